package gatewaytest

import (
	"net/netip"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/gateway"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// FixedUpstream is a fake that answers from memory, so that only the pipeline is measured.
type FixedUpstream struct {
	body exchange.BytesBody
	data []byte
}

// RoundTrip implements [exchange.Transport].
func (u *FixedUpstream) RoundTrip(x *exchange.Exchange) error {
	x.Response.Status = 200
	x.Response.Header.Append(exchange.Field{Name: "Content-Type", Value: "text/plain", ID: exchange.FieldContentType})
	u.body.Set(u.data)
	x.Response.Body, x.Response.ContentLength = &u.body, int64(len(u.data))
	return nil
}

// Close implements [io.Closer].
func (u *FixedUpstream) Close() error { return nil }

// NewExchange returns an exchange from an untrusted client.
func NewExchange() *exchange.Exchange {
	return &exchange.Exchange{Conn: &exchange.Conn{Remote: netip.MustParseAddrPort("192.0.2.7:1234")}}
}

// Edge is a gateway and its forwarder.
type Edge struct {
	*gateway.Gateway
	Forwarder *forward.Forwarder
}

// Pipeline returns a gateway in front of FixedUpstream, a function that prepares a request, and
// an exchange.
func Pipeline(t testing.TB, change func(*gateway.Config, *Options)) (*Edge, func(x *exchange.Exchange), *exchange.Exchange) {
	t.Helper()
	config := UsersConfig(federation.Permissive)
	options := Options{Options: forward.Options{
		Topology: route.Topology{Zone: "az1", Region: "east"},
		NewTransport: func(*federation.Instance) (forward.Upstream, error) {
			return &FixedUpstream{data: make([]byte, 1024)}, nil
		},
		Monitor: NewMonitor(t),
	}}
	options.Gateway.Requests = NewRequests(t)
	if change != nil {
		change(&config, &options)
	}
	g := new(Edge)
	g.Gateway, g.Forwarder = options.build(t)
	if err := g.SetConfig(config); err != nil {
		t.Fatal(err)
	}
	catalog := federation.NewCatalog(federation.CatalogOptions{Self: "edge-1", NewRuntime: g.Forwarder.NewRuntime, RecordTTL: time.Minute})
	catalog.Replace([]*federation.Instance{
		Instance("v1-a", "az1", "v1", "10.0.0.1:80"), Instance("v1-b", "az1", "v1", "10.0.0.2:80"),
		Instance("v1-c", "az2", "v1", "10.0.0.3:80"),
		Instance("v2-a", "az1", "v2", "10.0.0.4:80"), Instance("v2-b", "az2", "v2", "10.0.0.5:80"),
	}, 1)
	g.Forwarder.SetSnapshot(catalog.Snapshot(), nil, true)
	prepare := func(x *exchange.Exchange) {
		header := x.Request.Header
		header.Reset()
		x.Request = exchange.Request{
			Method: "GET", Scheme: "http", Authority: "users.test:8080", Path: "/api/v1/users/17",
			Proto: exchange.HTTP11, Header: header,
		}
		for _, field := range []exchange.Field{
			{Name: "User-Agent", Value: "bench"}, {Name: "Accept", Value: "*/*"},
			{Name: "x-release-tag", Value: "v2-beta", ID: exchange.FieldXReleaseTag},
		} {
			x.Request.Header.Append(field)
		}
		x.Response.Reset()
		x.Start = time.Now()
		x.ClearCancel()
	}
	return g, prepare, NewExchange()
}
