package preview

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"

	"github.com/grayfed/grayfed/edge/preview/wire"
	"github.com/grayfed/grayfed/federation"
)

// relayTimeout limits connecting to the owner of a preview, with the handshake.
const relayTimeout = 5 * time.Second

// tlsConfig returns the configuration for both ends of a relay. Each proves that it has the
// preview's key, which only the edges know.
func (p *preview) tlsConfig() (*tls.Config, error) {
	key := ed25519.NewKeyFromSeed(p.Key)
	public, template := key.Public().(ed25519.PublicKey), new(x509.Certificate)
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	if err != nil {
		return nil, fmt.Errorf("make a certificate: %w", err)
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: p.Name, SessionTicketsDisabled: true,
		Certificates: []tls.Certificate{{Certificate: [][]byte{certificate}, PrivateKey: key}},
		ClientAuth:   tls.RequireAnyClientCert, InsecureSkipVerify: true, // VerifyConnection does it
		VerifyConnection: func(state tls.ConnectionState) error {
			if len(state.PeerCertificates) == 0 || !public.Equal(state.PeerCertificates[0].PublicKey) {
				return errors.New("the other side lacks the key of the preview")
			}
			return nil
		},
	}, nil
}

// relayConn closes at once. TLS would first wait until it has sent close_notify.
type relayConn struct {
	io.ReadWriter
	io.Closer
}

// AcceptRelay serves another edge that connects to this edge's gossip port with TLS. That is the
// one port that edges reach in every setup. The caller limits the time for the handshake. If the
// result is true, the manager owns the connection.
func (m *Manager) AcceptRelay(conn net.Conn) bool {
	var p *preview
	secure := tls.Server(conn, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if p = (*m.routed.Load())[hello.ServerName]; p == nil || p.Edge != m.opts.Bootstrap.ID {
			return nil, errors.New("no such preview")
		}
		return p.tlsConfig()
	}})
	if secure.Handshake() != nil || conn.SetDeadline(time.Time{}) != nil {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stopping {
		return false
	}
	m.running.Go(func() {
		defer context.AfterFunc(p.ctx, func() { _ = conn.Close() })()
		wire.Serve(relayConn{secure, conn}, p.dial)
	})
	return true
}

// relay is this edge's connection to the owner of a preview. It is opened by the first request,
// and again after it broke.
type relay struct {
	peers  func() []federation.Edge
	dialer chan *wire.Dialer // holds the dialer or nil; who takes it out may replace it
}

func newRelay(peers func() []federation.Edge) *relay {
	r := &relay{peers: peers, dialer: make(chan *wire.Dialer, 1)}
	r.dialer <- nil
	return r
}

func (r *relay) dial(ctx context.Context, p *preview) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	var dialer *wire.Dialer
	select {
	case dialer = <-r.dialer:
		defer func() { r.dialer <- dialer }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err := context.Cause(p.ctx); err != nil {
		return nil, err
	}
	if dialer != nil {
		select {
		case <-dialer.Done():
		default:
			return dialer.Dial(), nil
		}
	}
	var err error
	if dialer, err = r.connect(ctx, p); err != nil {
		return nil, fmt.Errorf("edge %s: %w", p.Edge, err)
	}
	return dialer.Dial(), nil
}

func (r *relay) connect(ctx context.Context, p *preview) (*wire.Dialer, error) {
	peers := r.peers()
	owner := slices.IndexFunc(peers, func(e federation.Edge) bool { return e.ID == p.Edge })
	if owner < 0 {
		return nil, errors.New("it is not alive")
	}
	config, err := p.tlsConfig()
	if err != nil {
		return nil, err
	}
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", peers[owner].Gossip)
	if err != nil {
		return nil, err
	}
	return wire.NewDialer(relayConn{conn, conn.(*tls.Conn).NetConn()})
}

// close ends the connection. The preview must have ended.
func (r *relay) close() {
	if dialer := <-r.dialer; dialer != nil {
		dialer.Close()
	}
	r.dialer <- nil
}
