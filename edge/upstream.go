package edge

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"

	"github.com/grayfed/grayfed/edge/certs"
	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/http1"
	"github.com/grayfed/grayfed/edge/http2"
	"github.com/grayfed/grayfed/federation"
)

// loadUpstreamTLS reads the TLS files for instances and for upstreams that are URLs. URLs may
// belong to third parties, so they get neither the server name nor the client certificate, and
// public authorities are trusted for them too.
func (e *Edge) loadUpstreamTLS(context.Context) (err error) {
	c := e.bootstrap.Upstream.TLS
	e.upstreamTLS, err = e.newTLSClient(certs.ClientOptions{
		Name: "upstream", CAFile: c.CAFile, ServerName: c.ServerName,
		Pair: certs.Pair{CertFile: c.CertFile, KeyFile: c.KeyFile},
	})
	if err != nil {
		return err
	}
	e.urlTLS, err = e.newTLSClient(certs.ClientOptions{Name: "upstream_url", CAFile: c.CAFile, SystemRoots: true})
	return err
}

var _ forward.Multiplexer = (*http2.Transport)(nil)

// streamsPerConn limits the concurrent requests on an HTTP/2 connection to an endpoint.
const streamsPerConn = 100

// maxRequests returns how many requests the transport to an endpoint carries at once.
func (e *Edge) maxRequests(i *federation.Instance) int {
	if i.Protocol == federation.H2 || i.Protocol == federation.H2C {
		return streamsPerConn * e.bootstrap.Upstream.MaxConnections
	}
	return e.bootstrap.Upstream.MaxConnections
}

// newTransport returns a transport to an endpoint, for its protocol.
func (e *Edge) newTransport(i *federation.Instance) (forward.Upstream, error) {
	u := e.bootstrap.Upstream
	switch i.Protocol {
	case federation.HTTP1, federation.HTTPS, "":
		return http1.NewTransport(codec.TransportOptions{
			Address: i.Address, Engine: e.data.engine, TLS: e.clientTLS(i, "http/1.1"),
			ConnectTimeout: u.ConnectTimeout, IdleTimeout: u.IdleTimeout, MaxConns: u.MaxConnections,
		})
	case federation.H2C, federation.H2:
		return http2.NewTransport(codec.TransportOptions{
			Address: i.Address, Engine: e.data.engine, TLS: e.clientTLS(i, "h2"), MaxStreamsPerConn: streamsPerConn,
			ConnectTimeout: u.ConnectTimeout, IdleTimeout: u.IdleTimeout, MaxConns: u.MaxConnections,
		})
	}
	return nil, fmt.Errorf("instance %s: protocol %s is not supported by this version", i.Key, federation.Quote(string(i.Protocol)))
}

// clientTLS returns the TLS configuration for an endpoint, or nil for cleartext. The certificate
// must be valid for the host of the URL or of the instance's address. A configured server name
// replaces the latter.
func (e *Edge) clientTLS(i *federation.Instance, protocol string) *tls.Config {
	if i.Protocol != federation.HTTPS && i.Protocol != federation.H2 {
		return nil
	}
	client, address := e.upstreamTLS, i.Address
	if i.Local() {
		client, address = e.urlTLS, i.Service
	}
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	return client.Config(host, protocol)
}
