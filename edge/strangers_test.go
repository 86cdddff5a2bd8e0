package edge

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/gossip"
)

// TestPeersStrangers: while etcd answers, an edge that it never knew does not
// count; one that started during an outage has time to register.
func TestPeersStrangers(t *testing.T) {
	now := time.Unix(1000, 0)
	shown := make(map[string]federation.Edge)
	p := newPeers("self", func() time.Time { return now }, func(e federation.Edge, gone bool) {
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
		p.expire()
		addresses, got := p.addresses()
		if got != only || len(addresses) != len(ids) || len(shown) != len(ids)+1 || len(p.all()) != len(ids)+1 {
			t.Errorf("%s: %v count, only %v; shown %v; want %v, only %v", when, addresses, got, shown, ids, only)
		}
		for _, id := range ids {
			if _, counts := addresses[id]; !counts || p.refuses(id) {
				t.Errorf("%s: %s does not count", when, id)
			}
		}
	}
	p.hear(alive("self", 1, "self:1"))
	p.PutEdge(federation.Edge{ID: "known", Incarnation: 1, Data: "known:1"})
	p.hear(alive("known", 1, "known:1"))
	p.hear(alive("early", 1, "early:1"))
	expect("before etcd answers", false, "known", "early")
	p.setAnswered(true)
	expect("etcd answers at the start", true, "known")
	if !p.refuses("early") {
		t.Error("the stranger is not refused")
	}
	if news, _ := p.hear(alive("early", 2, "early:1")); news {
		t.Error("news of a stranger is reported")
	}

	// An edge that lost etcd still counts, at the addresses that etcd knew.
	p.RemoveEdge("known")
	p.hear(alive("known", 2, "elsewhere:1"))
	expect("the registration of a living edge ended", true, "known")
	if e := shown["known"]; e.Data != "known:1" || e.Status != federation.EdgeAlive {
		t.Errorf("it is shown as %+v", e)
	}

	now = now.Add(time.Hour)
	p.setAnswered(false)
	p.hear(alive("known", 2, "elsewhere:1"))
	p.hear(alive("new", 1, "new:1"))
	p.hear(alive("newer", 1, "newer:1"))
	expect("etcd is away", false, "known", "new", "newer")
	if e := shown["known"]; e.Data != "elsewhere:1" {
		t.Errorf("without etcd, an edge that moved is shown as %+v", e)
	}
	now = now.Add(time.Hour)
	p.setAnswered(true)
	expect("etcd is back", true, "known", "new", "newer")
	now = now.Add(registerWithin - 1)
	p.setAnswered(true)
	p.PutEdge(federation.Edge{ID: "new", Incarnation: 1, Data: "new:1"})
	expect("one has registered", true, "known", "new", "newer")
	now = now.Add(1)
	expect("the other has not", true, "known", "new")
	p.PutEdge(federation.Edge{ID: "early", Incarnation: 1, Data: "early:1"})
	expect("an early one has, late", true, "known", "early", "new")
}

// TestPeersHaveTimeToRegister: an edge that started during an outage has all of it, even if etcd
// first answers for a moment only.
func TestPeersHaveTimeToRegister(t *testing.T) {
	now := time.Unix(1000, 0)
	p := newPeers("self", func() time.Time { return now }, func(federation.Edge, bool) {})
	after := func(pause time.Duration, answers, refused bool) {
		t.Helper()
		now = now.Add(pause)
		p.setAnswered(answers)
		p.expire()
		if got := p.refuses("new"); got != refused {
			t.Errorf("%s after the start, etcd answers: %t, the edge is refused: %t", now.Sub(time.Unix(1000, 0)), answers, got)
		}
	}
	after(0, true, false)
	after(time.Hour, false, false)
	p.hear(federation.Edge{ID: "new", Incarnation: 1, Status: federation.EdgeAlive})
	after(time.Hour, true, false)
	after(freshLag+1, false, false)
	after(time.Second, true, false)
	after(registerWithin-1, true, false)
	after(1, true, true)
}

// TestForgedMemberIsNotAnswered: somebody who has the gossip key, but cannot write
// to etcd, makes up an edge with an address of his own.
func TestForgedMemberIsNotAnswered(t *testing.T) {
	etcd, stopEtcd := startEtcd(t)
	one := start(t, failoverSettings(t, "az1", etcd))
	one.ready()
	honest := map[string]int{"203.0.113.1": 50}
	eventually(t, "the edge is answered", one.answers(honest))
	eventually(t, "the edge has heard from etcd who counts", func() error {
		if _, only := one.edge.members.addresses(); !only {
			return errors.New("anybody does")
		}
		return nil
	})

	forge(t, "az9", "203.0.113.66", one)
	ignored := one.edge.gossip.Stats().Unknown
	eventually(t, "what it says is ignored", func() error {
		if now := one.edge.gossip.Stats().Unknown; now < ignored+3 {
			return errors.New("it has hardly said anything")
		}
		return nil
	})
	if err := one.answers(honest)(); err != nil {
		t.Error(err)
	}
	if edges := one.edge.catalog.Snapshot().Edges; len(edges) != 1 {
		t.Errorf("it counts among the edges: %+v", edges)
	}

	stopEtcd()
	eventually(t, "the edge has lost etcd", func() error {
		if _, only := one.edge.members.addresses(); only {
			return errors.New("etcd still decides who counts")
		}
		return nil
	})
	forge(t, "az8", "203.0.113.67", one)
	withNew := map[string]int{"203.0.113.1": 50, "203.0.113.67": federation.MaxWeight}
	eventually(t, "without etcd, a new edge counts by gossip", one.answers(withNew))
	ignored = one.edge.gossip.Stats().Unknown
	eventually(t, "what the refused edge says is still ignored", func() error {
		if now := one.edge.gossip.Stats().Unknown; now < ignored+3 {
			return errors.New("it counts, or has hardly said anything")
		}
		return nil
	})
	if err := one.answers(withNew)(); err != nil {
		t.Error(err)
	}
}

// forge has an edge that etcd does not know take part in gossip until the test ends.
func forge(t *testing.T, zone, address string, to *running) {
	t.Helper()
	forged, err := gossip.New(gossip.Options{
		Self: federation.Edge{
			ID: zone + "-edge", Locality: federation.Locality{Zone: zone, Region: "east"}, Incarnation: 1, Data: "127.0.0.1:1",
			DNSEntry: federation.DNSEntry{
				Role: "primary", Port: 443, Weight: federation.MaxWeight,
				Addresses: federation.AddressesOf([]netip.Addr{netip.MustParseAddr(address)}),
			},
		},
		Bind: "127.0.0.1:0", Peers: []string{to.edge.gossip.Address()},
	})
	if err != nil {
		t.Fatal(err)
	}
	forged.SetState(gossip.State{Revision: 1, DNSWeight: federation.MaxWeight})
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- forged.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}
