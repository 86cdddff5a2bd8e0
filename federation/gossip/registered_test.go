package gossip

import (
	"fmt"
	"testing"

	"github.com/hashicorp/memberlist"

	"github.com/grayfed/grayfed/federation"
)

// While the registry answers, an edge that it does not know takes part in nothing;
// once it is registered, it counts without being met again.
func TestOnlyRegisteredEdgesCount(t *testing.T) {
	n0 := startNode(t, "e0", nil)
	n0.gossip.SetJoinAddresses(nil, true)
	n1 := startNode(t, "e1", func(o *Options) { o.Peers = []string{n0.gossip.Address()} })
	n1.gossip.PublishHealth(unhealthy(subject, 1))
	n1.gossip.PublishLoad(subject, 7)
	unknown := n0.gossip.Stats().Unknown.Load()
	eventually(t, "e1 speaks, and nobody listens", func() bool { return n1.gossip.Alive("e0") && n0.gossip.Stats().Unknown.Load() > unknown+2 })
	n0.mu.Lock()
	if len(n0.edges)+len(n0.health)+len(n0.loads) != 0 || n0.gossip.Alive("e1") || len(n0.gossip.Edges()) != 1 {
		t.Errorf("an outsider counts: edges %+v, health %+v, loads %+v", n0.edges, n0.health, n0.loads)
	}
	n0.mu.Unlock()

	rejoins := n0.gossip.Stats().Rejoins.Load()
	n0.gossip.SetJoinAddresses(map[string]string{"e1": "ill-formed"}, true)
	eventually(t, "its record counts", func() bool { return n0.record("e1", subject).Status == federation.Unhealthy })
	if n := n0.gossip.Stats().Rejoins.Load(); n != rejoins {
		t.Errorf("it was joined again, %d times", n-rejoins)
	}

	n0.gossip.SetJoinAddresses(nil, true)
	eventually(t, "it does not count any more", func() bool {
		return !n0.gossip.Alive("e1") && n0.record("e1", subject).Status == federation.HealthUnknown && len(n0.gossip.Edges()) == 1
	})
	n0.gossip.SetJoinAddresses(nil, false)
	startNode(t, "e2", func(o *Options) { o.Peers = []string{n0.gossip.Address()} })
	eventually(t, "without a registry, a new edge counts", func() bool { return n0.gossip.Alive("e2") })
	unknown = n0.gossip.Stats().Unknown.Load()
	eventually(t, "e1 still speaks", func() bool { return n0.gossip.Stats().Unknown.Load() > unknown+2 })
	if n0.gossip.Alive("e1") {
		t.Error("an edge that the registry did not know counts once the registry is away")
	}
	n0.gossip.SetJoinAddresses(map[string]string{"e1": "ill-formed"}, false)
	eventually(t, "it has registered", func() bool { return n0.gossip.Alive("e1") })
}

// Members that somebody made up take no slot of an edge that the registry knows.
func TestUnregisteredEdgesAreLimited(t *testing.T) {
	for _, c := range []struct {
		only  bool
		limit int
	}{{true, maxUnregisteredExclusive}, {false, maxUnregistered}} {
		g, err := New(Options{Self: federation.Edge{ID: "e0", Incarnation: 1}, Bind: "127.0.0.1:0"})
		if err != nil {
			t.Fatal(err)
		}
		g.SetJoinAddresses(map[string]string{"e1": "127.0.0.1:1"}, c.only)
		d := &delegate{gossip: g}
		g.membership.reset(d)
		join := func(id string) error {
			node := &memberlist.Node{Name: id, Addr: []byte{127, 0, 0, 1}, Port: 1, Meta: encodeMeta("grayfed", &federation.Edge{ID: id, Incarnation: 1})}
			if err := d.NotifyAlive(node); err != nil {
				return err
			}
			d.NotifyJoin(node)
			return nil
		}
		admitted := 0
		for i := range 2 * maxEdges {
			if join(fmt.Sprintf("fake%d", i)) == nil {
				admitted++
			}
		}
		if admitted != c.limit {
			t.Errorf("with only %v: %d outsiders are admitted, want %d", c.only, admitted, c.limit)
		}
		for _, id := range []string{"e0", "e1", "fake0"} {
			if err := join(id); err != nil {
				t.Errorf("with only %v: %s is refused: %v", c.only, id, err)
			}
		}
		d.NotifyLeave(&memberlist.Node{Name: "fake0"})
		if err := join("another"); err != nil {
			t.Errorf("with only %v: a slot that became free is not given: %v", c.only, err)
		}
	}
}
