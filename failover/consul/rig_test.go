package consul

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/grayfed/grayfed/failover"
)

// settle bounds what a test waits for.
const settle = 30 * time.Second

// entryOf is what edge publishes in these tests.
func entryOf(edge string, role failover.Role) failover.Entry {
	return failover.Entry{
		Edge: edge, Zone: "az1", Role: role, Port: 8081, Weight: 50,
		Addresses: []netip.Addr{netip.MustParseAddr("203.0.113.5"), netip.MustParseAddr("2001:db8::5")},
	}
}

// running is a publisher that runs.
type running struct {
	*Publisher
	t    *testing.T
	last atomic.Pointer[View]
	stop func() // ends it and waits; may be called twice
}

// start runs a publisher until stopped or the end of the test. Each edit is made
// before that.
func start(t *testing.T, o Options, edits ...func(*Publisher)) *running {
	t.Helper()
	r := &running{t: t}
	r.last.Store(&View{})
	o.OnView = func(v View) { r.last.Store(&v) }
	p, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	for _, edit := range edits {
		edit(p)
	}
	r.Publisher = p
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- p.Run(ctx) }()
	var stopped atomic.Bool
	r.stop = func() {
		cancel()
		if stopped.Swap(true) {
			return
		}
		select {
		case err := <-ended:
			if err != nil {
				t.Errorf("Run: %v", err)
			}
		case <-time.After(settle):
			t.Errorf("Run did not end")
		}
	}
	t.Cleanup(r.stop)
	return r
}

// asks has a publisher ask this handler, at any http address, without a network:
// so a simulated clock can end its waits, and a slow machine none.
func asks(agent http.HandlerFunc) func(*Publisher) {
	return func(p *Publisher) { p.transport.RegisterProtocol("http", direct(agent)) }
}

type direct http.HandlerFunc

func (agent direct) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	agent(w, r)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return w.Result(), nil
}

// until waits for what must become true.
func until(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(settle); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%s: not so after %s", what, settle)
		}
	}
}

// sees waits until the view has edge so.
func (r *running) sees(edge string, weight int, passing bool) failover.ConsulEntry {
	r.t.Helper()
	var found failover.ConsulEntry
	until(r.t, fmt.Sprintf("%s sees %s with weight %d, passing %v", r.opts.Entry.Edge, edge, weight, passing), func() bool {
		at := slices.IndexFunc(r.last.Load().Entries, func(e failover.ConsulEntry) bool { return e.Edge == edge })
		if at < 0 {
			return false
		}
		found = r.last.Load().Entries[at]
		return found.Weight == weight && found.InService() == passing
	})
	return found
}

// missing waits until the view is without edge.
func (r *running) missing(edge string) {
	r.t.Helper()
	until(r.t, r.opts.Entry.Edge+" sees no "+edge, func() bool {
		v := r.last.Load()
		return !v.Confirmed.IsZero() && !slices.ContainsFunc(v.Entries, func(e failover.ConsulEntry) bool { return e.Edge == edge })
	})
}

// confirmed waits for a view that a leader confirmed after now.
func (r *running) confirmed() {
	r.t.Helper()
	now := time.Now()
	until(r.t, "a leader confirms what "+r.opts.Entry.Edge+" sees", func() bool { return r.last.Load().Confirmed.After(now) })
}

// settled waits until Consul holds what was published, and nothing that has put it
// right is in flight.
func (r *running) settled(c *api.Client) {
	r.t.Helper()
	for n := 0; ; n++ {
		corrections := r.counters.corrections.Load()
		// What is decided next has its turn after what came before. Its reason is seen at
		// the agent alone.
		d := *r.decision.Load()
		d.Reason = fmt.Sprint("settled ", n)
		r.Set(d)
		until(r.t, r.opts.Entry.Edge+" has said all", func() bool {
			checks, err := c.Agent().Checks()
			own := checks[ttlCheckID(r.id)]
			return err == nil && own != nil && own.Output == checkOutput(d)
		})
		until(r.t, "Consul holds what "+r.opts.Entry.Edge+" published", func() bool {
			held := service(r.t, c, r.id)
			return held != nil && r.opts.matches(asHeld(held), &publication{inService: d.InService, weight: d.Weight})
		})
		r.confirmed()
		if r.counters.corrections.Load() == corrections {
			return
		}
		if n == 5 {
			r.t.Fatalf("%s puts its entry right without end", r.opts.Entry.Edge)
		}
	}
}

// service returns what a leader holds under that id, or nil.
func service(t *testing.T, c *api.Client, id string) *api.ServiceEntry {
	t.Helper()
	found, _, err := c.Health().Service(defaultService, "", false, &api.QueryOptions{RequireConsistent: true})
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range found {
		if f.Service.ID == id {
			return f
		}
	}
	return nil
}
