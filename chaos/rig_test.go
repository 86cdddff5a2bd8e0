package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/chaos/fault"
	"github.com/grayfed/grayfed/chaos/report"
	"github.com/grayfed/grayfed/edge/api"
)

// site is a target of edges that do as they are told. Its answers take their time
// by the clock of the bubble that it is in, if any, so that no machine is too slow
// for a drill.
type site struct {
	target *Target
	edges  []*fakeEdge
	broke  atomic.Int64 // faults that are broken now
	tried  atomic.Int64 // breaks
}

var _ sender = (*site)(nil)

// simulated has a test run by the clock of a bubble.
func simulated(test func(*testing.T)) func(*testing.T) {
	return func(t *testing.T) { synctest.Test(t, test) }
}

// answering is how long an edge takes to answer the load.
const answering = time.Millisecond

// send implements sender.
func (s *site) send(_ context.Context, j job, o *outcome) {
	time.Sleep(answering)
	s.edges[j.edge].answer(o, &s.target.Request)
}

func (s *site) close() {}

// fakeEdge is an edge.
type fakeEdge struct {
	zone      int
	failing   atomic.Bool
	lying     atomic.Bool // answers with a version that nobody asked for
	falling   atomic.Bool // answers what is permissive with the baseline
	homeless  atomic.Bool // has no instances: those of a neighbour answer
	secret    atomic.Bool // tells nobody who is who
	notReady  atomic.Bool
	neighbour int
	known     api.Federation
	release   *api.ReleaseStatus
	events    chan api.Event // each is told to one who follows them
}

var _ Client = (*fakeEdge)(nil)

func (e *fakeEdge) answer(o *outcome, r *Request) {
	version := r.Baseline
	switch {
	case e.failing.Load():
		o.fail("answered 502")
		return
	case e.lying.Load():
		version = "v9"
	case o.class == strict, o.class == permissive && !e.falling.Load():
		version = r.Strict.Version
	}
	o.zone = e.zone
	if e.homeless.Load() {
		o.zone = e.neighbour
	}
	o.answeredBy(version, r)
}

func (e *fakeEdge) Ready(context.Context) error {
	if e.notReady.Load() {
		return errors.New("not ready")
	}
	return nil
}

func (e *fakeEdge) Federation(context.Context) (*api.Federation, error) {
	if e.secret.Load() {
		return nil, errors.New("forbidden")
	}
	return &e.known, nil
}

func (e *fakeEdge) Services(context.Context) (*api.Services, error) {
	return &api.Services{Services: []api.Service{{Name: "users", Instances: 2}, {Name: "crowd", Instances: 1_000_000}}}, nil
}

func (e *fakeEdge) Instances(_ context.Context, service string) (*api.Instances, error) {
	if service != "users" {
		return nil, fmt.Errorf("asked for the instances of %s", service)
	}
	return &api.Instances{Service: service, Instances: []api.Instance{{ID: "i1", Zone: "dc-az1"}, {ID: "i2", Zone: "dc-az2"}}}, nil
}

func (e *fakeEdge) Release(context.Context, string) (*api.Release, error) {
	if e.release == nil {
		return nil, errors.New("no such release")
	}
	return &api.Release{Status: *e.release}, nil
}

func (e *fakeEdge) Events(ctx context.Context, _ string) iter.Seq2[api.Event, error] {
	return func(yield func(api.Event, error) bool) {
		for {
			select {
			case <-ctx.Done():
				return
			case event := <-e.events:
				if !yield(event, nil) {
					return
				}
			}
		}
	}
}

func (e *fakeEdge) Close() {}

// hooks is a fault that does what a test says.
type hooks struct {
	site        *site
	name        string
	inject      func(context.Context) error
	revert      func(context.Context) error
	effect      func(context.Context) error // nil: it always has one
	begun, done bool
}

var _ fault.Effective = (*hooks)(nil)

func (h *hooks) Effect(ctx context.Context) error {
	if h.effect == nil {
		return nil
	}
	return h.effect(ctx)
}

func (h *hooks) String() string { return h.name }

func (h *hooks) Inject(ctx context.Context) error {
	h.begun = true
	h.site.tried.Add(1)
	h.site.broke.Add(1)
	return h.inject(ctx)
}

func (h *hooks) Revert(ctx context.Context) error {
	if !h.begun || h.done {
		return nil
	}
	if err := h.revert(ctx); err != nil {
		return err
	}
	h.done = true
	h.site.broke.Add(-1)
	return nil
}

// faults are by kind what a site can do.
type faults map[string]func() *hooks

func (f faults) Command(spec fault.Spec) (fault.Fault, bool) {
	if f[spec.Kind] == nil {
		return nil, false
	}
	return f[spec.Kind](), true
}

func newSite(zones ...string) *site {
	s := &site{target: testTarget(zones...)}
	// What the edges call their zones is not what the target calls them.
	var known []api.Edge
	for _, zone := range append(zones, "az9") {
		known = append(known, api.Edge{ID: zone + "-edge", Zone: "dc-" + zone})
	}
	for n, zone := range zones {
		e := &fakeEdge{
			zone: n, neighbour: (n + 1) % len(zones), events: make(chan api.Event, 10),
			known: api.Federation{Edge: zone + "-edge", Edges: known},
		}
		s.target.Edges[n].Data, s.target.Edges[n].Client = fmt.Sprintf("http://10.0.0.%d:80", n+1), e
		s.edges = append(s.edges, e)
	}
	s.target.sender = s
	s.target.Faults = faults{"kill": func() *hooks { return s.failing(0) }}
	return s
}

// failing is a fault that makes an edge fail.
func (s *site) failing(edge int) *hooks {
	zone := s.target.Edges[edge].Zone
	return &hooks{site: s, name: "fail " + zone,
		inject: func(context.Context) error {
			s.edges[edge].failing.Store(true)
			s.edges[edge].events <- api.Event{Type: api.EventEdge, Edge: zone + "-edge", Status: "dead"}
			return nil
		},
		revert: func(context.Context) error { s.edges[edge].failing.Store(false); return nil },
	}
}

// runner is what runs a drill against the site, which it has met already.
func (s *site) runner(t *testing.T, d *Drill) *runner {
	t.Helper()
	r, err := newRunner(&Options{Drill: d, Target: s.target, Progress: report.NewProgress(io.Discard, false)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.client.close)
	if r.zones, err = newZoneIndex(t.Context(), s.target); err != nil {
		t.Fatal(err)
	}
	return r
}
