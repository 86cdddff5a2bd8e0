package edge

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"time"

	"github.com/grayfed/grayfed/edge/certs"
	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/http2"
	"github.com/grayfed/grayfed/edge/listen"
	"github.com/grayfed/grayfed/federation"
)

const (
	// peerConnections limits the connections from other edges. Each edge needs a few.
	peerConnections = 10_000
	// peerTimeoutMargin is added to the timeouts for clients, so that the sending edge times out
	// first.
	peerTimeoutMargin = 5 * time.Second
	// peerStreamWindow fits a round trip between regions.
	peerStreamWindow = 256 << 10
	// The header limits cover the highest limits that another edge can have for its clients, plus
	// the fields that it adds. Exceeding them closes the connection with all its requests.
	peerMaxHeaderBytes = 1 << 20
	peerMaxHeaders     = 2 * 1000
	// Pings detect connections whose packets are dropped. All requests to an edge share a few.
	peerPing        = 500 * time.Millisecond
	peerPingTimeout = time.Second
)

// peerListener connects this edge with others. Its fields are nil without peer.address.
type peerListener struct {
	tls      *certs.Client
	codec    *http2.Server
	listener *listen.Listener
}

// openPeerListener binds the listener for other edges, which requires an edge's certificate.
func (e *Edge) openPeerListener(ctx context.Context) (err error) {
	p := e.bootstrap.Peer
	if p.Address == "" {
		return nil
	}
	pair := certs.Pair{CertFile: p.TLS.CertFile, KeyFile: p.TLS.KeyFile}
	if e.peer.tls, err = e.newTLSClient(certs.ClientOptions{Name: "peers", CAFile: p.TLS.CAFile, Pair: pair}); err != nil {
		return err
	}
	store, err := e.newTLSStore(certs.Options{
		Name: "peer", Pairs: []certs.Pair{pair},
		ClientCAFile: p.TLS.CAFile, ClientAuth: certs.ClientAuthRequire, Protocols: []string{"h2"},
	})
	if err != nil {
		return err
	}
	if e.peer.codec, err = http2.NewServer(e.peerCodec()); err != nil {
		return fmt.Errorf("http/2 codec for other edges: %w", err)
	}
	slots := listen.NewSlots(peerConnections, true)
	e.peer.listener, err = listen.Open(ctx, listen.Options{
		Name: "peer", Address: p.Address, MaxConnections: 2 * peerConnections, Gate: slots,
		HTTP1: noHTTP1{}, HTTP2: authenticated{e.peer.codec, slots}, TLS: store.Config(),
		HeadTimeout: e.bootstrap.Listen.Timeouts.ReadHeader, Registerer: e.metrics, Log: e.log, OnPanic: e.onPanic("listener"),
	})
	if err != nil {
		return fmt.Errorf("peer listener: %w", err)
	}
	e.opened.push("peer listener", e.peer.listener.Close)
	e.self.Peer = cmp.Or(p.Advertise, e.peer.listener.Address().String())
	return nil
}

// peerCodec returns options that accept every request that another edge has accepted.
func (e *Edge) peerCodec() codec.ServerOptions {
	t := e.bootstrap.Listen.Timeouts
	return codec.ServerOptions{
		Handler: e.gateway.PeerHandler(), Engine: e.data.engine, Gateway: true,
		HeadTimeout: t.ReadHeader, BodyTimeout: t.Body + peerTimeoutMargin, WriteTimeout: t.Write + peerTimeoutMargin, IdleTimeout: t.Idle,
		MaxStreams: 1024, StreamWindow: peerStreamWindow,
		MaxHeadBytes: peerMaxHeaderBytes, MaxTargetBytes: peerMaxHeaderBytes, MaxFields: peerMaxHeaders,
		MinBodyRate: -1, // enforced by the client's edge
	}
}

// authenticated serves connections whose client has shown a certificate. They no longer compete for
// slots with anonymous connections.
type authenticated struct {
	codec listen.Codec
	slots *listen.Slots
}

func (c authenticated) ServeConn(conn net.Conn, info exchange.Conn) {
	if !c.slots.Authenticate(info.ID, info.TLS.PeerCertificates[0].SerialNumber.String()) {
		_ = conn.Close() // the other edge exceeds its share of the slots
		return
	}
	c.codec.ServeConn(conn, info)
}

// noHTTP1 closes connections that did not negotiate HTTP/2.
type noHTTP1 struct{}

func (noHTTP1) ServeConn(conn net.Conn, _ exchange.Conn) {
	_ = conn.Close()
}

// throughPeers reports whether a zone's endpoints are reached through its edges.
func (e *Edge) throughPeers(zone string) bool {
	return e.bootstrap.ReachOf(zone) == config.ReachGateway
}

// newPeer returns a transport to another edge.
func (e *Edge) newPeer(other *federation.Edge) (forward.Upstream, error) {
	host, _, err := net.SplitHostPort(other.Peer)
	if err != nil {
		return nil, fmt.Errorf("edge %s: address %s: %w", other.ID, federation.Quote(other.Peer), err)
	}
	u := e.bootstrap.Upstream
	return http2.NewTransport(codec.TransportOptions{
		Address: other.Peer, Engine: e.data.engine, TLS: e.peer.tls.Config(host, "h2"), HoldBodies: true,
		ConnectTimeout: u.ConnectTimeout, IdleTimeout: u.IdleTimeout, MaxConns: u.MaxConnections,
		PingInterval: peerPing, PingTimeout: peerPingTimeout,
		StreamWindow: peerStreamWindow, MaxHeadBytes: 64 << 10, MaxFields: 256,
	})
}
