package forward_test

import (
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/guard"
)

// A mistake in what a request is decided by costs that request, and no slot.
func TestPanicCostsOneRequest(t *testing.T) {
	var armed atomic.Bool
	panics := make(chan *guard.Panic, 10)
	r := NewRig(t, func(o *Options) {
		Patient(t)(o)
		o.Gateway.OnPanic = func(p *guard.Panic) { panics <- p }
		o.Gateway.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
		o.Rand = func() uint64 {
			if armed.Load() {
				panic("no randomness")
			}
			return 0
		}
	})
	r.Configure(limited(policy.Service{MaxRequestsPerEndpoint: 1, MaxRequestsPerService: 1, Queue: admission.Options{Size: 2, Wait: time.Minute}}))
	waits, open := gate("ok")
	r.Stage(Backend{"a", "az1", "v1", waits})
	service := r.Forwarder.Service("users")

	// One in the queue, whose turn comes when the first is done.
	got := make(chan Response, 2)
	for n := range 2 {
		go func() { got <- r.Ask("GET", "/", "X-Request-ID: mine") }()
		Eventually(t, "it is where it belongs", func() bool {
			return service.Queue("baseline", forward.KindPlain).Waiting() == int64(n) && service.Slots().Int64.Load() == 1
		})
	}
	armed.Store(true)
	close(open)
	if a, b := (<-got).StatusCode, (<-got).StatusCode; a+b != 200+500 {
		t.Fatalf("got %d and %d", a, b)
	}
	if n := service.Queue("baseline", forward.KindPlain).Waiting(); n != 0 {
		t.Fatalf("%d wait", n)
	}
	// One at its endpoint's choice, one at its very beginning.
	for _, fields := range [][]string{{"X-Request-ID: mine"}, nil} {
		a := r.Ask("GET", "/", fields...)
		a.Expect(t, 500, "")
		if !a.Close {
			t.Error("the connection goes on")
		}
	}
	armed.Store(false)
	for range 3 {
		r.Ask("GET", "/").Expect(t, 200, "ok")
	}
	r.Settled()
	Eventually(t, "no slot is taken", func() bool { return service.Slots().Int64.Load() == 0 })
	named := 0
	for range 3 {
		p := <-panics
		if strings.Contains(fmt.Sprintln(p.Context...), "request_id mine") {
			named++
		}
		if p.Value != "no randomness" || !strings.Contains(string(p.Stack), "panic_test.go") {
			t.Errorf("recovered from %v\n%s", p, p.Stack)
		}
	}
	if more := len(panics); more != 0 || named != 2 { // one had no id yet
		t.Errorf("%d panics more, %d with their request's id", more, named)
	}
	Eventually(t, "three lines", func() bool { return strings.Count(r.Log.String(), `"status":500`) == 3 })
}

// panicUpstream panics while it uses the exchange.
type panicUpstream struct{ released bool }

func (u *panicUpstream) RoundTrip(x *exchange.Exchange) error {
	x.Keep(u)
	panic("transport")
}
func (u *panicUpstream) Release()   { u.released = true }
func (*panicUpstream) Close() error { return nil }

// A transport that panics costs the request that it had.
func TestPanicOfTransport(t *testing.T) {
	var recovered *guard.Panic
	upstream := new(panicUpstream)
	g, prepare, x := Pipeline(t, func(_ *gateway.Config, o *Options) {
		o.Gateway.OnPanic = func(p *guard.Panic) { recovered = p }
		o.NewTransport = func(*federation.Instance) (forward.Upstream, error) { return upstream, nil }
	})
	prepare(x)
	g.Serve(x)
	if x.Response.Status != 500 || recovered == nil || recovered.Value != "transport" {
		t.Errorf("answered %d after %v", x.Response.Status, recovered)
	}
	if !upstream.released { // it might still read the request's body
		t.Error("the transport still has the exchange")
	}
	g.Done(x, nil)
	if n := g.Forwarder.Service("users").Slots().Int64.Load(); n != 0 {
		t.Errorf("%d requests are in flight", n)
	}
}
