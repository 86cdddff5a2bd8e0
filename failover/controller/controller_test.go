package controller

import (
	"maps"
	"net/netip"
	"testing"
	"time"

	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/failover/consul"
	"github.com/grayfed/grayfed/failover/dnsserver"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/members"
)

// TestOlderViewProvesNothing: what a leader said before an edge went out, perhaps before
// the edge was in, does not tell that it is out.
func TestOlderViewProvesNothing(t *testing.T) {
	f := newController(t)
	f.publisher, f.outSince = new(consul.Publisher), time.Now()
	if f.isOut() {
		t.Error("it is out before a leader was asked")
	}
	for later, want := range map[time.Duration]bool{-time.Millisecond: false, time.Millisecond: true} {
		f.view.Store(&consul.View{Confirmed: f.outSince.Add(later)})
		if got := f.isOut(); got != want {
			t.Errorf("out %v by a view of %v later", got, later)
		}
	}
}

// TestServesUntilAnswersHaveRunOut: an edge that leaves serves for the time that resolvers keep
// answers, however short requests are to take.
func TestServesUntilAnswersHaveRunOut(t *testing.T) {
	for ttl, want := range map[time.Duration]time.Duration{0: time.Second, time.Minute: time.Minute} {
		server, err := dnsserver.New(t.Context(), dnsserver.Options{Address: "127.0.0.1:0", Domain: "example.test", TTL: ttl})
		if err != nil {
			t.Fatal(err)
		}
		defer server.Close()
		f := &Controller{opts: Options{DNS: server}}
		if got := f.propagationDelay(); got < want {
			t.Errorf("with a ttl of %s it serves for %s", ttl, got)
		}
	}
}

// edgeWithEntry is another edge with an entry, alive by gossip.
func edgeWithEntry(id string, share int) federation.Edge {
	e := federation.Edge{
		ID: id, Locality: federation.Locality{Zone: "az2"}, Status: federation.EdgeAlive, Data: "10.0.0.2:8081", DNSWeight: share,
		EntryState: federation.EntryWaiting,
		DNSEntry:   federation.DNSEntry{Role: "primary", Port: 443, Weight: 50, Addresses: federation.AddressesOf([]netip.Addr{netip.MustParseAddr("203.0.113.2")})},
	}
	if share > 0 {
		e.EntryState = federation.EntryInService
	}
	return e
}

// TestMemberOf is what the registry and gossip say of an edge, for failover.
func TestMemberOf(t *testing.T) {
	for status, want := range map[federation.EdgeStatus]failover.Verdict{
		federation.EdgeUnknown: failover.VerdictUnknown, federation.EdgeAlive: failover.Alive, federation.EdgeSuspect: failover.Alive,
		federation.EdgeDead: failover.Dead, federation.EdgeLeft: failover.Dead,
	} {
		e := edgeWithEntry("e2", 35)
		e.Status = status
		heard, ok := memberOf(&e, false)
		if !ok || heard.Gossip != want || heard.Weight != 35 || heard.Full != 50 || (heard.State == federation.EntryLeaving) != (status == federation.EdgeLeft) {
			t.Errorf("%s: %+v, %t", status, heard, ok)
		}
	}
	out := edgeWithEntry("e2", 0)
	if heard, _ := memberOf(&out, true); heard.Weight != 50 || heard.State != federation.EntryWaiting || !heard.OneWay {
		t.Errorf("out: %+v", heard)
	}
	for what, spoil := range map[string]func(*federation.Edge){
		"role":      func(e *federation.Edge) { e.DNSEntry.Role = "spare" },
		"port":      func(e *federation.Edge) { e.DNSEntry.Port = 0 },
		"addresses": func(e *federation.Edge) { e.DNSEntry.Addresses = federation.Addresses{} },
	} {
		e := edgeWithEntry("e2", 35)
		spoil(&e)
		if heard, ok := memberOf(&e, false); ok {
			t.Errorf("without %s, yet %+v", what, heard)
		}
	}
}

// TestEdgesThatAreOutCountAlike: where nobody is in, every edge answers with all
// primaries, each with its full weight, its own too, which is to climb from a
// tenth.
func TestEdgesThatAreOutCountAlike(t *testing.T) {
	f := newController(t)
	other := edgeWithEntry("az2-edge", 0)
	f.opts.Members.Observe(other)
	f.observe()
	for _, c := range []struct {
		decision failover.Decision
		want     map[string]int
	}{
		{failover.Decision{State: federation.EntryWaiting, Weight: 5}, map[string]int{"az1-edge": 50, "az2-edge": 50}},
		{failover.Decision{InService: true, State: federation.EntryInService, Weight: 5}, map[string]int{"az1-edge": 5}},
	} {
		f.answer(Snapshot{Decision: c.decision})
		got := make(map[string]int)
		for _, share := range f.Snapshot().Shares {
			got[share.Edge] = share.Weight
		}
		if !maps.Equal(got, c.want) {
			t.Errorf("%+v: answered %v, want %v", c.decision, got, c.want)
		}
	}
}

// TestStartingEdgeSendsNobodyToItself: while it has no view of the federation, others may serve.
// Later it is the last resort.
func TestStartingEdgeSendsNobodyToItself(t *testing.T) {
	f := newController(t)
	for ago, want := range map[time.Duration]int{0: 0, f.opts.ReadyWithin: 1} {
		f.started = time.Now().Add(-ago)
		f.answer(*f.Snapshot())
		if got := f.Snapshot().Shares; len(got) != want {
			t.Errorf("started %s ago: DNS answers %v", ago, got)
		}
	}
}

func newController(t *testing.T) *Controller {
	t.Helper()
	c, err := New(Options{
		Self: edgeWithEntry("az1-edge", 0), Members: members.New("az1-edge", time.Now, func(federation.Edge, bool) {}),
		Policy:   failover.Options{CheckInterval: time.Second, ConsecutiveChecks: 3, Hold: time.Second, Steps: []int{100}, StepInterval: time.Second},
		LastSeen: func(string) time.Time { return time.Time{} }, RejectedConnections: func() uint64 { return 0 }, ReadyWithin: time.Minute,
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}
