package members

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
)

func TestJoinRegistryAndGossip(t *testing.T) {
	now := time.Unix(1000, 0)
	shown := make(map[string]federation.Edge)
	p := New("e1", func() time.Time { return now }, func(e federation.Edge, gone bool) {
		if gone {
			delete(shown, e.ID)
			return
		}
		shown[e.ID] = e
	})
	az2 := federation.Locality{Zone: "az2"}
	registered := federation.Edge{ID: "e2", Locality: az2, Incarnation: 2, Admin: "http://e2:9081", Gossip: "e2:7946"}
	p.PutEdge(registered)
	if e := shown["e2"]; e.Status != federation.EdgeUnknown || e.Admin == "" {
		t.Errorf("registered, never met: %+v", e)
	}
	p.Observe(federation.Edge{ID: "e2", Locality: az2, Incarnation: 2, Status: federation.EdgeAlive, Revision: 7, DNSWeight: 35})
	if e := shown["e2"]; e.Status != federation.EdgeAlive || e.Revision != 7 || e.DNSWeight != 35 || e.Admin == "" {
		t.Errorf("registered and alive: %+v", e)
	}
	if p.IsZoneDead("az2") || p.IsZoneDead("az9") {
		t.Error("a zone with a live edge, or with none ever, counts as lost")
	}
	p.Observe(federation.Edge{ID: "e2", Locality: az2, Incarnation: 2, Status: federation.EdgeDead})
	if !p.IsZoneDead("az2") {
		t.Error("a zone whose only edge is dead does not count as lost")
	}
	p.PutEdge(federation.Edge{ID: "e2", Locality: az2, Incarnation: 3, Gossip: "e2:7946"})
	if p.IsZoneDead("az2") {
		t.Error("news of an edge's former life counts against its new one")
	}
	if all := p.All(); len(all) != 1 || all[0].DNSWeight != 0 || all[0].Incarnation != 3 {
		t.Errorf("what an edge asked for in its former life counts: %+v", all)
	}
	p.Observe(federation.Edge{ID: "e1", Incarnation: 1, Status: federation.EdgeAlive, Gossip: "e1:7946"})
	if got, only := p.JoinAddresses(); !maps.Equal(got, map[string]string{"e2": "e2:7946"}) || only {
		t.Errorf("addresses to rejoin: %v, %v", got, only)
	}
	p.Observe(federation.Edge{ID: "e2", Locality: az2, Incarnation: 3, Status: federation.EdgeDead})
	p.RemoveEdge("e2")
	p.Expire()
	if _, still := shown["e2"]; !still {
		t.Error("a dead edge is not shown to people")
	}
	now = now.Add(forgetAfter + 1)
	p.Expire()
	if len(shown) != 1 || len(p.known) != 1 {
		t.Errorf("a long dead edge is kept: %v", shown)
	}
}

func TestForgetsARegistrationThatGossipNeverMet(t *testing.T) {
	gone := ""
	p := New("self", time.Now, func(e federation.Edge, g bool) {
		if g {
			gone = e.ID
		}
	})
	p.PutEdge(federation.Edge{ID: "e2"})
	p.RemoveEdge("e2")
	if gone != "e2" {
		t.Error("the end of the registration was not told")
	}
}

// An edge that was replaced is remembered for a while, and must not keep its
// zone from counting as lost when its successor dies.
func TestAZoneIsLostBesidesAnEdgeThatLeft(t *testing.T) {
	p := New("self", time.Now, func(federation.Edge, bool) {})
	edge := func(id string, status federation.EdgeStatus) federation.Edge {
		return federation.Edge{ID: id, Locality: federation.Locality{Zone: "az2"}, Incarnation: 1, Status: status}
	}
	p.Observe(edge("old", federation.EdgeLeft))
	if p.IsZoneDead("az2") {
		t.Error("a zone whose only edge left on purpose counts as lost")
	}
	p.Observe(edge("new", federation.EdgeAlive))
	if p.IsZoneDead("az2") {
		t.Error("a zone with a live edge counts as lost")
	}
	p.Observe(edge("new", federation.EdgeDead))
	if !p.IsZoneDead("az2") {
		t.Error("the edge that left stands for its dead successor")
	}
}

// The registry and gossip bring news of one edge at the same time: whoever is
// slower must not have the last word with what is no longer so.
func TestNotifiesInOrder(t *testing.T) {
	var p *Set
	var told []federation.EdgeStatus
	dead := federation.Edge{ID: "e2", Incarnation: 1, Status: federation.EdgeDead}
	heard := false
	p = New("self", time.Now, func(e federation.Edge, _ bool) {
		if e.Status == federation.EdgeAlive && !heard {
			// Gossip comes between the joining of the view and its telling.
			heard = true
			other := make(chan struct{})
			go func() {
				defer close(other)
				p.Observe(dead)
			}()
			<-other
		}
		told = append(told, e.Status)
	})
	p.Observe(federation.Edge{ID: "e2", Incarnation: 1, Status: federation.EdgeAlive})
	if len(told) == 0 || told[len(told)-1] != federation.EdgeDead {
		t.Errorf("told %v, and gossip's last word is dead", told)
	}
}

func TestNearestFreshEdge(t *testing.T) {
	p := New("self", time.Now, func(federation.Edge, bool) {})
	hear := func(id, zone, region string, status federation.EdgeStatus, age time.Duration) {
		p.Observe(federation.Edge{
			ID: id, Locality: federation.Locality{Zone: zone, Region: region}, Incarnation: 1,
			Status: status, Revision: 7, ViewAge: federation.Duration(age),
		})
	}
	self := federation.Edge{ID: "self", Locality: federation.Locality{Zone: "az1", Region: "east"}}
	expect := func(want string) {
		t.Helper()
		if got := p.NearestFresh(&self); got != want {
			t.Errorf("nearest is %q, want %q", got, want)
		}
	}
	hear("self", "az1", "east", federation.EdgeAlive, 0)
	expect("")
	hear("far", "az3", "south", federation.EdgeAlive, time.Second)
	expect("far")
	hear("east-b", "az2", "east", federation.EdgeAlive, time.Second)
	hear("east-a", "az2", "east", federation.EdgeAlive, time.Second)
	expect("east-a")
	hear("zone", "az1", "east", federation.EdgeAlive, time.Second)
	expect("zone")
	hear("zone", "az1", "east", federation.EdgeAlive, freshAge+1)
	hear("east-a", "az2", "east", federation.EdgeDead, 0)
	expect("east-b")
	hear("east-b", "az2", "east", federation.EdgeAlive, time.Minute)
	hear("far", "az3", "south", federation.EdgeAlive, time.Minute)
	expect("")
}

// TestUnregisteredEdges: while etcd answers, an edge that it never knew does not
// count; one that started during an outage has time to register.
func TestUnregisteredEdges(t *testing.T) {
	now := time.Unix(1000, 0)
	shown := make(map[string]federation.Edge)
	p := New("self", func() time.Time { return now }, func(e federation.Edge, gone bool) {
		if gone {
			delete(shown, e.ID)
			return
		}
		shown[e.ID] = e
	})
	alive := func(id string, incarnation uint64, data string) federation.Edge {
		return federation.Edge{ID: id, Incarnation: incarnation, Status: federation.EdgeAlive, Data: data}
	}
	expect := func(when string, only bool, ids ...string) {
		t.Helper()
		p.Expire()
		addresses, got := p.JoinAddresses()
		if got != only || len(addresses) != len(ids) || len(shown) != len(ids)+1 || len(p.All()) != len(ids)+1 {
			t.Errorf("%s: %v count, only %v; shown %v; want %v, only %v", when, addresses, got, shown, ids, only)
		}
		for _, id := range ids {
			if _, counts := addresses[id]; !counts || p.IsRejected(id) {
				t.Errorf("%s: %s does not count", when, id)
			}
		}
	}
	p.Observe(alive("self", 1, "self:1"))
	p.PutEdge(federation.Edge{ID: "known", Incarnation: 1, Data: "known:1"})
	p.Observe(alive("known", 1, "known:1"))
	p.Observe(alive("early", 1, "early:1"))
	expect("before etcd answers", false, "known", "early")
	p.SetEtcdReachable(true)
	expect("etcd answers at the start", true, "known")
	if !p.IsRejected("early") {
		t.Error("the stranger is not refused")
	}
	if news, _ := p.Observe(alive("early", 2, "early:1")); news {
		t.Error("news of a stranger is reported")
	}

	// An edge that lost etcd still counts, at the addresses that etcd knew.
	p.RemoveEdge("known")
	p.Observe(alive("known", 2, "elsewhere:1"))
	expect("the registration of a living edge ended", true, "known")
	if e := shown["known"]; e.Data != "known:1" || e.Status != federation.EdgeAlive {
		t.Errorf("it is shown as %+v", e)
	}

	now = now.Add(time.Hour)
	p.SetEtcdReachable(false)
	p.Observe(alive("known", 2, "elsewhere:1"))
	p.Observe(alive("new", 1, "new:1"))
	p.Observe(alive("newer", 1, "newer:1"))
	expect("etcd is away", false, "known", "new", "newer")
	if e := shown["known"]; e.Data != "elsewhere:1" {
		t.Errorf("without etcd, an edge that moved is shown as %+v", e)
	}
	now = now.Add(time.Hour)
	p.SetEtcdReachable(true)
	expect("etcd is back", true, "known", "new", "newer")
	now = now.Add(registerWithin - 1)
	p.SetEtcdReachable(true)
	p.PutEdge(federation.Edge{ID: "new", Incarnation: 1, Data: "new:1"})
	expect("one has registered", true, "known", "new", "newer")
	now = now.Add(1)
	expect("the other has not", true, "known", "new")
	p.PutEdge(federation.Edge{ID: "early", Incarnation: 1, Data: "early:1"})
	expect("an early one has, late", true, "known", "early", "new")
}

// TestHaveTimeToRegister: an edge that started during an outage has all of it, even if etcd
// first answers for a moment only.
func TestHaveTimeToRegister(t *testing.T) {
	now := time.Unix(1000, 0)
	p := New("self", func() time.Time { return now }, func(federation.Edge, bool) {})
	after := func(pause time.Duration, answers, refused bool) {
		t.Helper()
		now = now.Add(pause)
		p.SetEtcdReachable(answers)
		p.Expire()
		if got := p.IsRejected("new"); got != refused {
			t.Errorf("%s after the start, etcd answers: %t, the edge is refused: %t", now.Sub(time.Unix(1000, 0)), answers, got)
		}
	}
	after(0, true, false)
	after(time.Hour, false, false)
	p.Observe(federation.Edge{ID: "new", Incarnation: 1, Status: federation.EdgeAlive})
	after(time.Hour, true, false)
	after(freshAge+1, false, false)
	after(time.Second, true, false)
	after(registerWithin-1, true, false)
	after(1, true, true)
}

// TestIsIsolated: other edges may have taken over instances only if there are some.
func TestIsIsolated(t *testing.T) {
	for _, c := range []struct {
		others []federation.EdgeStatus
		want   bool
	}{
		{nil, false},
		{[]federation.EdgeStatus{federation.EdgeDead, federation.EdgeAlive}, false},
		{[]federation.EdgeStatus{federation.EdgeSuspect}, false},
		{[]federation.EdgeStatus{federation.EdgeLeft}, false},
		{[]federation.EdgeStatus{federation.EdgeDead, federation.EdgeLeft}, true},
		{[]federation.EdgeStatus{federation.EdgeUnknown}, true}, // it was registered before this edge started
	} {
		p := New("e0", time.Now, func(federation.Edge, bool) {})
		p.Observe(federation.Edge{ID: "e0", Status: federation.EdgeAlive})
		for n, status := range c.others {
			p.Observe(federation.Edge{ID: fmt.Sprintf("e%d", n+1), Status: status})
		}
		if got := p.IsIsolated(); got != c.want {
			t.Errorf("others are %q: %v", c.others, got)
		}
	}
}
