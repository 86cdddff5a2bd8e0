package registry

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// An edge that alone has lost etcd continues hearing its instances. Whoever has
// adopted them does not, and must not take them for dead.
func TestHeartbeatsAtAnEdgeWithoutEtcdReachWhoAdopted(t *testing.T) {
	t.Parallel()
	const ttl = time.Minute
	ctx := context.Background()
	r := newRig(t)
	a, b := r.start("a", "az1", "east"), r.start("b", "az1", "east")
	for _, id := range []string{"heard", "silent"} {
		i := instance(id, "az1")
		i.TTL = federation.Duration(ttl)
		a.put(i)
	}
	r.agree(b)
	relayed := make(chan federation.Key, 1000)
	a.SetRelay(func(_ context.Context, key federation.Key) error {
		relayed <- key
		b.RelayedHeartbeat(key)
		return nil
	})
	if err := a.Heartbeat(ctx, key("heard")); err != nil || len(relayed) != 0 {
		t.Fatalf("an edge with its lease relayed %d heartbeats, %v", len(relayed), err)
	}
	a.gate.shut()
	r.endLease(a)
	eventually(t, "both are adopted", func() bool { return b.ownedBy("heard", "b")() && b.ownedBy("silent", "b")() })
	for range 4 { // two TTLs go by
		b.age("heard", ttl/2)
		if err := a.Heartbeat(ctx, key("heard")); err != nil {
			t.Fatal(err)
		}
		eventually(t, "who adopted it hears of it", func() bool { return b.left("heard") > ttl*3/4 })
	}
	eventually(t, "what nobody hears of expires", func() bool {
		b.age("silent", ttl)
		return len(b.events.of("silent", EventExpired)) == 1
	})
	if i := b.get("heard"); i == nil || i.Owner != "b" {
		t.Errorf("adopted, alive and heard: %+v, told %+v", i, b.events.of("heard"))
	}
	if s := a.Status(); a.counters.relayed.Load() == 0 {
		t.Errorf("status %+v", s)
	}
	// Both have etcd again: the heartbeats go the usual way.
	a.gate.reopen(r.etcd)
	eventually(t, "a has its lease and knows the new owner", func() bool { return a.Status().Registered && a.ownedBy("heard", "b")() })
	forwarded := 0
	a.SetForward(func(_ context.Context, owner string, _ federation.Key) error {
		if owner == "b" {
			forwarded++
		}
		return nil
	})
	if err := a.Heartbeat(ctx, key("heard")); err != nil || forwarded != 1 {
		t.Errorf("heartbeat: %v, forwarded %d times", err, forwarded)
	}
}

// Some programs register in place of heartbeats.
func TestQueuedRegistrationsReachWhoAdopted(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := outage(t, r, []string{"u1"}, lasting)
	relayed := 0
	a.SetRelay(func(context.Context, federation.Key) error {
		relayed++
		return ErrIsolated
	})
	for _, want := range []int{0, 1} {
		if want > 0 {
			r.endLease(a)
		}
		if i, err := a.Register(t.Context(), instance("u1", "az1"), PutOptions{}); err != nil || i.Revision != 0 || relayed != want {
			t.Errorf("registered as %+v, %v, and relayed %d times, want %d", i, err, relayed, want)
		}
	}
}

// A heartbeat is relayed once: an edge that is cut off as well keeps it.
func TestRelayedHeartbeatsStopAtTheSecondEdge(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	r := newRig(t)
	a := r.start("a", "az1", "east")
	a.put(instance("u1", "az1"))
	r.agree(a)
	calls := make(chan federation.Key, 10)
	a.SetRelay(func(_ context.Context, key federation.Key) error {
		calls <- key
		return errors.New("nobody has etcd")
	})
	a.gate.shut()
	r.endLease(a)
	a.RelayedHeartbeat(key("u1"))
	eventually(t, "it is taken", func() bool { return len(a.relayed) == 0 })
	// What is not relayed to anybody is kept all the same.
	if err := a.Heartbeat(ctx, key("u1")); err != nil {
		t.Errorf("heartbeat: %v", err)
	}
	if len(calls) != 1 {
		t.Errorf("relayed %d times, want once: only what came from the instance itself", len(calls))
	}
	if s := a.Status(); a.counters.relayed.Load() != 0 {
		t.Errorf("status %+v", s)
	}
	// Others may have taken the instance over, and cannot be told.
	a.SetRelay(func(context.Context, federation.Key) error { return ErrIsolated })
	a.age("u1", 30*time.Minute)
	if err := a.Heartbeat(ctx, key("u1")); !errors.Is(err, ErrUnavailable) || a.left("u1") < 45*time.Minute {
		t.Errorf("heartbeat at an isolated edge: %v, %s left", err, a.left("u1"))
	}
}

func TestTooManyRelayedHeartbeatsAreDropped(t *testing.T) {
	t.Parallel()
	n := newRig(t).node("a", "az1", "east") // not run: nobody takes them
	for range relayedQueue + 3 {
		n.RelayedHeartbeat(key("u1"))
	}
	if lost := n.counters.relayOverflows.Load(); lost != 3 {
		t.Errorf("%d are counted as lost, want 3", lost)
	}
}
