package forward_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/forward/hop"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

// fakeEdge is another edge as its transport shows it.
type fakeEdge struct {
	id     string
	answer func(x *exchange.Exchange) error
	now    atomic.Pointer[func(x *exchange.Exchange) error] // instead of answer
	closed atomic.Bool
	asked  atomic.Int32
}

func (e *fakeEdge) RoundTrip(x *exchange.Exchange) error {
	if e.closed.Load() {
		return &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultGateway, Err: exchange.ErrClosed}
	}
	e.asked.Add(1)
	if now := e.now.Load(); now != nil {
		return (*now)(x)
	}
	return e.answer(x)
}

// answers changes what it does from now on.
func (e *fakeEdge) answers(answer func(x *exchange.Exchange) error) { e.now.Store(&answer) }

func (e *fakeEdge) Close() error { e.closed.Store(true); return nil }

// says answers with a verdict.
func says(status int, verdict string) func(*exchange.Exchange) error {
	return func(x *exchange.Exchange) error {
		x.Response.Reset()
		x.Response.Status = status
		x.Response.Header.Add("x-gray-hop", verdict)
		return nil
	}
}

// unreachable is an edge that nobody can connect to.
func unreachable(*exchange.Exchange) error {
	return &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultUpstream, Err: fmt.Errorf("connection refused")}
}

// silent is an edge that answers nothing until the request is taken back.
func silent(waiting chan<- struct{}) func(*exchange.Exchange) error {
	return silentUntil(waiting, nil)
}

// silentUntil is one that serves those that still wait when it is released.
func silentUntil(waiting chan<- struct{}, release <-chan struct{}) func(*exchange.Exchange) error {
	return func(x *exchange.Exchange) error {
		interrupted := make(forward.Interruption, 1)
		if cause := x.Await(interrupted); cause != nil {
			return &exchange.Error{Fault: exchange.FaultGateway, Wrote: true, Err: cause}
		}
		waiting <- struct{}{}
		select {
		case <-release:
			_ = x.Await(nil)
			return says(200, "served;instance=canary")(x)
		case <-interrupted:
		}
		_ = x.Await(nil)
		return &exchange.Error{Phase: exchange.PhaseAwait, Fault: exchange.FaultGateway, Wrote: true, Err: x.Cause()}
	}
}

// peered is a rig in az1 that reaches az2 through its edges.
func peered(t *testing.T, edges ...*fakeEdge) *Rig {
	t.Helper()
	byID := make(map[string]*fakeEdge)
	for _, e := range edges {
		byID[e.id] = e
	}
	r := NewRig(t, func(o *Options) {
		Patient(t)(o)
		o.Edge = "az1-edge"
		o.Through = func(zone string) bool { return zone == "az2" }
		o.NewPeer = func(e *federation.Edge) (forward.Upstream, error) { return byID[e.ID], nil }
	})
	for _, e := range edges {
		r.Forwarder.SetPeer(edgeOf(e.id, federation.EdgeAlive), false)
	}
	return r
}

func edgeOf(id string, status federation.EdgeStatus) federation.Edge {
	return federation.Edge{ID: id, Locality: federation.Locality{Zone: "az2", Region: "east"}, Incarnation: 1, Peer: "192.0.2.1:7443", Status: status}
}

// TestOtherEdgeOfTheZone: an edge that cannot be reached is passed over for
// another one of its zone, then for the rest of the ladder.
func TestOtherEdgeOfTheZone(t *testing.T) {
	dead, well := &fakeEdge{id: "a", answer: unreachable}, &fakeEdge{id: "b", answer: says(200, "served;instance=canary")}
	r := peered(t, dead, well)
	r.Configure(UsersConfig(federation.Permissive))
	stable := NewOrigin(t, Answering("stable"))
	r.Register(Instance("canary", "az2", "v2", "192.0.2.9:80"), Instance("stable", "az1", "v1", stable.Address))
	for n := range 10 {
		r.Ask("GET", "/", Tagged).Expect(t, 200, "")
		if n == forward.PeerFailures-1 {
			// However slow the machine is, its pause does not end in here.
			never := time.Now().Add(time.Hour)
			r.Forwarder.EjectPeer("a", &never)
		}
	}
	if dead.asked.Load() != forward.PeerFailures || well.asked.Load() != 10 {
		t.Errorf("asked %d and %d times", dead.asked.Load(), well.asked.Load())
	}
	well.answers(unreachable)
	a := r.Ask("POST", "/", Tagged, Explain, "Content-Length: 0")
	a.Expect(t, 200, "stable")
	if decision := a.Header.Get("x-gray-decision"); decision != "rung=baseline-local; reason=no-canary-usable; release=v2-beta; zone=az1; instance=stable" {
		t.Errorf("decision %q", decision)
	}
	if endpoint(r, "canary").Tracker().Ejected() {
		t.Error("the endpoint was blamed")
	}
}

// TestVerdicts: what another edge says decides what comes next.
func TestVerdicts(t *testing.T) {
	for name, c := range map[string]struct {
		answer func(*exchange.Exchange) error
		method string
		status int // of the answer
		asked  int32
		rest   string // how often the baseline was asked
	}{
		"served":                       {says(200, "served;instance=canary"), "POST", 200, 1, "0"},
		"served by one not known here": {says(200, "served;instance=new"), "POST", 200, 1, "0"},
		"an endpoint's own 503":        {says(503, "served;instance=canary"), "POST", 503, 1, "0"},
		"an endpoint's 503, again":     {says(503, "served;instance=canary"), "GET", 503, 1, "0"}, // in its lane there is no other
		"not processed":                {says(503, "not-processed;reason=no-endpoint"), "POST", 200, 1, "1"},
		"failed, not to be repeated":   {says(502, "failed;instance=canary"), "POST", 502, 1, "0"},
		"failed, again":                {says(502, "failed;instance=canary"), "GET", 200, 1, "1"},
		"too late, not again":          {says(504, "failed;timeout=1"), "POST", 504, 1, "0"},
		"closed as it was used":        {says(502, "failed;instance=canary;reused=1"), "GET", 200, 3, "1"}, // tried there again
		"no word":                      {says(200, ""), "POST", 502, 1, "0"},
		"an unknown word":              {says(200, "perhaps"), "POST", 502, 1, "0"},
		"refused for its form":         {says(431, ""), "POST", 200, 1, "1"},
	} {
		t.Run(name, func(t *testing.T) {
			edge := &fakeEdge{id: "a", answer: c.answer}
			r := peered(t, edge)
			r.Configure(UsersConfig(federation.Permissive))
			stable := NewOrigin(t, Answering("stable"))
			r.Register(Instance("canary", "az2", "v2", "192.0.2.9:80"), Instance("stable", "az1", "v1", stable.Address))
			r.Ask(c.method, "/", Tagged, "Content-Length: 0").Expect(t, c.status, "")
			if edge.asked.Load() != c.asked || fmt.Sprint(stable.Heads.Load()) != c.rest {
				t.Errorf("the edge was asked %d times, the baseline %d times; want %d and %s", edge.asked.Load(), stable.Heads.Load(), c.asked, c.rest)
			}
			r.Settled()
			if rt := endpoint(r, "canary"); rt.Tracker().Ejected() {
				t.Error("the endpoint was blamed")
			}
		})
	}
}

// TestRetryThroughAnEdgeOpensAConnection: the other edge's idle connections to the
// endpoint may all be dead.
func TestRetryThroughAnEdgeOpensAConnection(t *testing.T) {
	r := peered(t, &fakeEdge{id: "a", answer: func(x *exchange.Exchange) error {
		text, _ := x.Request.Header.Get(exchange.FieldXGrayHop)
		if h, _ := hop.Parse(text); h.NewConn {
			return says(200, "served;instance=canary")(x)
		}
		return says(502, "failed;instance=canary;reused=1")(x)
	}})
	r.Configure(UsersConfig(federation.Strict))
	r.Register(Instance("canary", "az2", "v2", "192.0.2.9:80"))
	r.Ask("GET", "/", Tagged).Expect(t, 200, "")
}

// TestNotProcessedAnywhere: of many zones, however many endpoints they have, as
// many are asked as a request has attempts, and one of those is for the lane that
// it falls back to.
func TestNotProcessedAnywhere(t *testing.T) {
	zones := []string{"az2", "az4", "az5", "az6", "az7"}
	edges := make(map[string]*fakeEdge)
	r := NewRig(t, func(o *Options) {
		Patient(t)(o)
		o.Edge = "az1-edge"
		o.Through = func(string) bool { return true }
		o.NewPeer = func(e *federation.Edge) (forward.Upstream, error) { return edges[e.ID], nil }
	})
	stable := NewOrigin(t, Answering("stable"))
	instances := []*federation.Instance{Instance("stable", "az1", "v1", stable.Address)}
	for _, zone := range zones {
		edges[zone] = &fakeEdge{id: zone, answer: says(503, "not-processed;reason=no-endpoint")}
		edge := edgeOf(zone, federation.EdgeAlive)
		edge.Zone = zone
		r.Forwarder.SetPeer(edge, false)
		for n := range 3 {
			instances = append(instances, Instance(fmt.Sprintf("canary-%s-%d", zone, n), zone, "v2", "192.0.2.9:80"))
		}
	}
	r.Register(instances...)
	for _, fallback := range []federation.Fallback{federation.Permissive, federation.Strict} {
		r.Configure(UsersConfig(fallback))
		a := r.Ask("POST", "/", Tagged, "Content-Length: 0")
		if fallback == federation.Permissive {
			a.Expect(t, 200, "stable")
		} else {
			a.Expect(t, 503, "no-canary-usable")
		}
		asked := int32(0)
		for zone, edge := range edges {
			n := edge.asked.Swap(0)
			if asked += n; n > 1 {
				t.Errorf("%s: the edge of %s was asked %d times", fallback, zone, n)
			}
		}
		if asked != hop.MaxTries {
			t.Errorf("%s: %d edges were asked, want %d", fallback, asked, hop.MaxTries)
		}
	}
}

// TestEdgeDiesWhileRequestsWait: they are moved on, once gossip says so.
func TestEdgeDiesWhileRequestsWait(t *testing.T) {
	waiting := make(chan struct{}, 1)
	frozen := &fakeEdge{id: "a", answer: silent(waiting)}
	r := peered(t, frozen)
	r.Configure(UsersConfig(federation.Strict))
	other := NewOrigin(t, Answering("az3"))
	r.Register(Instance("canary", "az2", "v2", "192.0.2.9:80"), Instance("far", "az3", "v2", other.Address))
	answered := make(chan Response, 1)
	go func() { answered <- r.Ask("GET", "/", Tagged) }()
	<-waiting
	r.Forwarder.SetPeer(edgeOf("a", federation.EdgeSuspect), false) // that alone moves nothing
	if frozen.closed.Load() {
		t.Error("an edge was given up on a suspicion")
	}
	r.Forwarder.SetPeer(edgeOf("a", federation.EdgeDead), false)
	(<-answered).Expect(t, 200, "az3")
	if !frozen.closed.Load() {
		t.Error("the transport to a dead edge stays open")
	}
	r.Ask("GET", "/", Tagged).Expect(t, 200, "az3")
	if n := frozen.asked.Load(); n != 1 {
		t.Errorf("a dead edge was asked %d times", n)
	}
	// It comes back in another life.
	again := edgeOf("a", federation.EdgeAlive)
	again.Incarnation = 2
	frozen.closed.Store(false)
	frozen.answers(says(200, "served;instance=canary"))
	r.Forwarder.SetPeer(again, false)
	r.Ask("GET", "/", Tagged).Expect(t, 200, "")
	if n := frozen.asked.Load(); n != 2 {
		t.Errorf("the edge is back and was asked %d times", n)
	}
}

// TestBusyEdgeLooksDead: a request that has nowhere else to go is still served by an edge that
// gossip considers dead.
func TestBusyEdgeLooksDead(t *testing.T) {
	waiting, release := make(chan struct{}, 1), make(chan struct{})
	r := peered(t, &fakeEdge{id: "a", answer: silentUntil(waiting, release)})
	r.Configure(UsersConfig(federation.Strict))
	r.Register(Instance("canary", "az2", "v2", "192.0.2.9:80"))
	answered := make(chan Response, 1)
	go func() { answered <- r.Ask("GET", "/", Tagged) }()
	<-waiting
	r.Forwarder.SetPeer(edgeOf("a", federation.EdgeDead), false)
	close(release)
	(<-answered).Expect(t, 200, "")
}

// TestNoLivingEdge: without one the zone's endpoints are not usable, whatever is
// known of them.
func TestNoLivingEdge(t *testing.T) {
	r := peered(t)
	r.Configure(UsersConfig(federation.Strict))
	r.Register(Instance("canary", "az2", "v2", "192.0.2.9:80"))
	for _, test := range []struct {
		edge   federation.Edge
		gone   bool
		usable bool
	}{
		{edgeOf("a", federation.EdgeUnknown), false, true}, // registered, never met
		{edgeOf("a", federation.EdgeDead), false, false},
		{edgeOf("a", federation.EdgeAlive), false, true},
		{edgeOf("a", federation.EdgeLeft), false, false},
		{edgeOf("a", federation.EdgeAlive), true, false},
		{federation.Edge{ID: "b", Locality: federation.Locality{Zone: "az2"}, Status: federation.EdgeAlive}, false, false}, // no listener for edges
		{federation.Edge{ID: "c", Locality: federation.Locality{Zone: "az3"}, Peer: "192.0.2.1:1", Status: federation.EdgeAlive}, false, false},
		{federation.Edge{ID: "az1-edge", Locality: federation.Locality{Zone: "az2"}, Peer: "192.0.2.1:1", Status: federation.EdgeAlive}, false, false}, // itself
	} {
		r.Forwarder.Options().NewPeer = func(*federation.Edge) (forward.Upstream, error) { return &fakeEdge{}, nil }
		r.Forwarder.SetPeer(test.edge, test.gone)
		x := r.Gateway.Explain(gateway.Query{Path: "/", Header: []exchange.Field{{Name: "x-release-tag", Value: "v2-beta", ID: exchange.FieldXReleaseTag}}})
		if (x.Chosen != nil) != test.usable || test.usable == (x.Steps[1].Unreachable == 1) {
			t.Errorf("edge %s %q, gone %t: %+v", test.edge.ID, test.edge.Status, test.gone, x.Steps)
		}
	}
}

// TestZonesAreTold: of a demotion and of its end, without locks.
func TestZonesAreTold(t *testing.T) {
	var mu sync.Mutex
	var told []string // mu
	var r *Rig
	r = NewRig(t, func(o *Options) {
		FirstByID(o)
		o.OnZone = func(zone string, demoted bool) {
			r.Forwarder.Refresh(time.Now()) // takes the lock of the plans
			mu.Lock()
			defer mu.Unlock()
			told = append(told, fmt.Sprint(zone, demoted))
		}
	})
	r.Configure(UsersConfig(federation.Strict))
	r.Register(Instance("canary", "az2", "v2", RefusingAddress(t)))
	r.Forwarder.SetZoneDead("az2", true)
	expect := func(want string) {
		t.Helper()
		mu.Lock()
		defer mu.Unlock()
		if got := fmt.Sprint(told); got != want {
			t.Errorf("told %s, want %s", got, want)
		}
	}
	expect("[]") // no endpoint has failed
	r.Ask("GET", "/", Tagged).Expect(t, 502, "")
	r.Forwarder.SetZoneDead("az2", true)
	r.Forwarder.SetZoneDead("az2", false)
	r.Forwarder.SetZoneDead("az2", false)
	expect("[az2true az2false]")
}
