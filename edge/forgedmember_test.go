package edge

import (
	"context"
	"errors"
	"net/netip"
	"testing"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/gossip"
)

// TestForgedMemberIsNotAnswered: somebody who has the gossip key, but cannot write
// to etcd, makes up an edge with an address of his own.
func TestForgedMemberIsNotAnswered(t *testing.T) {
	t.Parallel()
	etcd, stopEtcd := startEtcd(t)
	one := start(t, failoverSettings(t, "az1", etcd))
	one.ready()
	honest := map[string]int{"203.0.113.1": 50}
	eventually(t, "the edge is answered", one.answers(honest))
	eventually(t, "the edge has heard from etcd who counts", func() error {
		if _, only := one.edge.members.JoinAddresses(); !only {
			return errors.New("anybody does")
		}
		return nil
	})

	forge(t, "az9", "203.0.113.66", one)
	ignored := one.edge.gossip.Stats().Unknown.Load()
	eventually(t, "what it says is ignored", func() error {
		if now := one.edge.gossip.Stats().Unknown.Load(); now < ignored+3 {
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
		if _, only := one.edge.members.JoinAddresses(); only {
			return errors.New("etcd still decides who counts")
		}
		return nil
	})
	forge(t, "az8", "203.0.113.67", one)
	withNew := map[string]int{"203.0.113.1": 50, "203.0.113.67": federation.MaxWeight}
	eventually(t, "without etcd, a new edge counts by gossip", one.answers(withNew))
	ignored = one.edge.gossip.Stats().Unknown.Load()
	eventually(t, "what the refused edge says is still ignored", func() error {
		if now := one.edge.gossip.Stats().Unknown.Load(); now < ignored+3 {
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
