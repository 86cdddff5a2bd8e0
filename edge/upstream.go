package edge

import (
	"crypto/tls"
	"fmt"
	"net"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/certs"
	"github.com/grayfed/grayfed/edge/gateway"
	"github.com/grayfed/grayfed/edge/http1"
	"github.com/grayfed/grayfed/edge/http2"
	"github.com/grayfed/grayfed/federation"
)

// newUpstreamTLS reads the files for TLS to instances and to upstreams that are
// URLs. The latter may be strangers: the server name and the client certificate
// are for instances only, and public authorities are trusted as well.
func (e *Edge) newUpstreamTLS(reg prometheus.Registerer) error {
	c := e.bootstrap.Upstream.TLS
	var err error
	e.upstreamTLS, err = certs.NewClient(certs.ClientOptions{
		Name: "upstream", CAFile: c.CAFile, ServerName: c.ServerName,
		Pair: certs.Pair{CertFile: c.CertFile, KeyFile: c.KeyFile}, Registerer: reg, Log: e.log, Now: e.now,
	})
	if err != nil {
		return err
	}
	e.urlTLS, err = certs.NewClient(certs.ClientOptions{
		Name: "upstream_url", CAFile: c.CAFile, SystemRoots: true, Registerer: reg, Log: e.log, Now: e.now,
	})
	return err
}

var _ gateway.Carrier = (*http2.Transport)(nil)

// streamsPerConn is how many requests an HTTP/2 connection to an endpoint carries at
// once.
const streamsPerConn = 100

// maxRequests returns how many requests the transport to an endpoint carries at once.
func (e *Edge) maxRequests(i *federation.Instance) int {
	if i.Protocol == federation.H2 || i.Protocol == federation.H2C {
		return streamsPerConn * e.bootstrap.Upstream.MaxConnections
	}
	return e.bootstrap.Upstream.MaxConnections
}

// newTransport carries requests to an endpoint, in its protocol.
func (e *Edge) newTransport(i *federation.Instance) (gateway.Upstream, error) {
	switch i.Protocol {
	case federation.HTTP1, "":
		return http1.NewTransport(e.http1Transport(i))
	case federation.HTTPS:
		options := e.http1Transport(i)
		options.TLS = e.clientTLS(i, "http/1.1")
		return http1.NewTransport(options)
	case federation.H2C:
		return http2.NewTransport(e.http2Transport(i))
	case federation.H2:
		options := e.http2Transport(i)
		options.TLS = e.clientTLS(i, "h2")
		return http2.NewTransport(options)
	}
	return nil, fmt.Errorf("instance %s: protocol %s is not served by this version", i.Key, federation.Quote(string(i.Protocol)))
}

func (e *Edge) http1Transport(i *federation.Instance) http1.TransportOptions {
	u := e.bootstrap.Upstream
	return http1.TransportOptions{
		Address: i.Address, Engine: e.data.engine1,
		ConnectTimeout: u.ConnectTimeout, IdleTimeout: u.IdleTimeout, MaxConns: u.MaxConnections,
	}
}

func (e *Edge) http2Transport(i *federation.Instance) http2.TransportOptions {
	u := e.bootstrap.Upstream
	return http2.TransportOptions{
		Address: i.Address, Engine: e.data.engine2, MaxStreamsPerConn: streamsPerConn,
		ConnectTimeout: u.ConnectTimeout, IdleTimeout: u.IdleTimeout, MaxConns: u.MaxConnections,
	}
}

// clientTLS returns the TLS configuration for connections to an endpoint. The
// certificate of an upstream URL must be for the URL's host. That of an instance
// must be for the host of its address, unless the settings name another.
func (e *Edge) clientTLS(i *federation.Instance, protocol string) *tls.Config {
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
