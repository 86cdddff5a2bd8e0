package forward

import (
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/health"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// newForwarder returns a forwarder with five endpoints in two zones, all served by upstream.
// There is no gateway and no route table. prepare makes a request a GET for their service.
func newForwarder(t *testing.T, upstream Upstream) (f *Forwarder, prepare func(*Request)) {
	t.Helper()
	monitor, err := health.NewMonitor(health.Options{Self: "edge-1", Zone: "az1", Incarnation: 1})
	if err != nil {
		t.Fatal(err)
	}
	f, err = New(Options{
		Topology: route.Topology{Zone: "az1"}, Monitor: monitor, Rand: func() uint64 { return 0 },
		NewTransport: func(*federation.Instance) (Upstream, error) { return upstream, nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	users := &Route{ID: "users", Service: "users", Forwarding: policy.Forwarding{Retries: 1}}
	if err := f.SetConfig(Config{Routes: []*Route{users}}); err != nil {
		t.Fatal(err)
	}
	var instances []*federation.Instance
	for n := range 5 {
		instances = append(instances, &federation.Instance{
			Key: federation.Key{Service: "users", ID: fmt.Sprint("i", n)}, Locality: federation.Locality{Zone: fmt.Sprint("az", 1+n%2)},
			Address: fmt.Sprintf("10.0.0.%d:80", 1+n), Weight: 100,
		})
	}
	catalog := federation.NewCatalog(federation.CatalogOptions{Self: "edge-1", NewRuntime: f.NewRuntime})
	catalog.Replace(instances, 1)
	f.SetSnapshot(catalog.Snapshot(), nil, true)
	return f, func(r *Request) {
		r.x.Begin(new(exchange.Conn))
		r.x.Request.Method, r.x.Start, r.Route = "GET", time.Now(), users
	}
}

func serve(r *Request) Reason {
	if reason := r.Decide(); reason != OK {
		return reason
	}
	return r.Send()
}

func finish(r *Request) {
	r.Finish(nil, time.Now())
	r.Reset()
}

// failingUpstream fails every attempt in the same way. It is a fake, so that each kind of
// failure can be chosen.
type failingUpstream struct{ failure exchange.Error }

func (u failingUpstream) RoundTrip(*exchange.Exchange) error { return &u.failure }
func (failingUpstream) Close() error                         { return nil }

func TestReasons(t *testing.T) {
	const upstream, client = exchange.FaultUpstream, exchange.FaultClient
	for want, c := range map[Reason]struct {
		failure exchange.Error
		retries int
	}{
		ConnectFailed:   {exchange.Error{Phase: exchange.PhaseConnect, Fault: upstream, Err: io.EOF}, 2},
		UpstreamFailed:  {exchange.Error{Phase: exchange.PhaseAwait, Fault: upstream, Wrote: true, Err: io.EOF}, 1},
		UpstreamTimeout: {exchange.Error{Phase: exchange.PhaseAwait, Fault: upstream, Wrote: true, Timeout: true}, 1},
		ConnectionLimit: {exchange.Error{Fault: exchange.FaultGateway, Err: exchange.ErrPoolExhausted}, 2},
		MalformedBody:   {exchange.Error{Fault: client}, 0},
		BodyTimeout:     {exchange.Error{Fault: client, Timeout: true}, 0},
		ClientGone:      {exchange.Error{Fault: client, Err: exchange.ErrClientGone}, 0},
	} {
		f, prepare := newForwarder(t, failingUpstream{c.failure})
		r := f.NewRequest(new(exchange.Exchange))
		prepare(r)
		if got := serve(r); got != want || r.Retries != c.retries {
			t.Errorf("got %q after %d retries, want %q after %d", got, r.Retries, want, c.retries)
		}
		finish(r)
		for _, e := range f.snapshot.Load().Service("users").Endpoints {
			if n := e.Runtime.InFlight(); n != 0 {
				t.Errorf("%s: %d requests are left at %s", want, n, e.ID)
			}
		}
	}
}
