package registry

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
)

func (n *node) isStale(id string) func() bool {
	return func() bool { i := n.get(id); return i != nil && i.Stale }
}

// putAll registers instances that send heartbeats, each with an address of its own.
func (n *node) putAll(ids ...string) {
	n.t.Helper()
	for _, id := range ids {
		i := instance(id, "az1")
		i.Address = fmt.Sprintf("10.0.0.%d:8080", 1+addresses.Add(1)%250)
		n.put(i)
	}
	for _, id := range ids {
		eventually(n.t, id+" is known", n.has(id))
	}
}

var addresses atomic.Int64

// silence makes as if instances of the node had been silent for their TTL, until that has had
// its effect: when the process stands still, they get their time again.
func (n *node) silence(effect string, ok func() bool, ids ...string) {
	n.t.Helper()
	eventually(n.t, effect, func() bool {
		n.mu.Lock()
		for _, id := range ids {
			if held, own := n.view.heartbeats[key(id)]; own {
				held.until = time.Now()
				n.view.heartbeats[key(id)] = held
			}
		}
		n.mu.Unlock()
		return ok()
	})
}

// expired reports whether the node has told that an instance was removed.
func (n *node) expired(id string) bool { return len(n.events.of(id, EventExpired)) == 1 }

// TestRejectedHeartbeatsKeepAnInstance wherever they come, and do nothing else.
func TestRejectedHeartbeatsKeepAnInstance(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	r := newRig(t)
	a, b := r.start("a", "az1", "east"), r.start("b", "az2", "east")
	forwarded := make(chan bool, 1)
	b.SetForwardRejected(func(_ context.Context, owner string, k federation.Key) error {
		forwarded <- owner == "a" && a.RejectedHeartbeatFromPeer(k)
		return nil
	})
	a.putAll("heard", "here", "there", "silent", "failed")
	if _, err := a.Update(ctx, key("failed"), federation.InstanceUpdate{Failed: new(true)}, PutOptions{}); err != nil {
		t.Fatal(err)
	}
	r.agree(a, b)
	a.RejectedHeartbeat(key("here"))
	a.RejectedHeartbeat(key("failed"))
	b.RejectedHeartbeat(key("there"))
	if !<-forwarded {
		t.Error("the owner was not told")
	}
	a.silence("two are removed, two kept", func() bool {
		return a.expired("silent") && a.expired("failed") && a.isStale("here")() && a.isStale("there")()
	}, "here", "there", "silent", "failed")
	for _, n := range []*node{a, b} {
		for _, id := range []string{"silent", "failed"} {
			eventually(t, id+" is removed", func() bool { return n.expired(id) })
			if len(n.events.of(id, EventStale)) != 0 {
				t.Errorf("%s was kept before", id)
			}
		}
		for _, id := range []string{"here", "there"} {
			eventually(t, id+" is stale", n.isStale(id))
			eventually(t, "told", func() bool { return len(n.events.of(id, EventStale)) == 1 })
		}
		if s := n.Status(); s.Stale != 2 {
			t.Errorf("%s counts %d stale instances", n.self, s.Stale)
		}
	}
	a.RejectedHeartbeat(key("silent"))
	a.RejectedHeartbeat(key("there"))
	if err := a.Heartbeat(ctx, key("here")); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the end is told", func() bool { return len(b.events.of("here", EventResumed)) == 1 })
	if !a.isStale("there")() || a.get("silent") != nil {
		t.Error("a refused heartbeat counted as one, or brought an instance back")
	}
}

// TestLastInstancesOfAService stay while they answer probes, and are removed when they do not.
func TestLastInstancesOfAService(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	var dead atomic.Bool
	a := r.start("a", "az1", "east", func(o *Options) {
		o.Probe = func(_ context.Context, i *federation.Instance) bool { return i.ID != "u3" && !dead.Load() }
	})
	a.putAll("u1", "u2", "u3")
	a.silence("the dead one is removed, the others stay", func() bool {
		return a.expired("u3") && a.isStale("u1")() && a.isStale("u2")()
	}, "u1", "u2", "u3")
	if len(a.events.of("u3", EventStale)) != 0 {
		t.Error("an instance that does not answer was kept")
	}
	dead.Store(true)
	eventually(t, "they are removed when they have not answered for long", func() bool { return a.get("u1") == nil && a.get("u2") == nil })
}

// TestExpireAfterMarkedAsStale: the view may still have an instance as it was before this edge
// marked it as stale. One probe that fails then does not remove it.
func TestExpireAfterMarkedAsStale(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.start("a", "az1", "east", func(o *Options) {
		o.Probe = func(context.Context, *federation.Instance) bool { return true }
	})
	a.putAll("u1")
	before := a.get("u1")
	a.silence("stale", a.isStale("u1"), "u1")
	a.expire(context.Background(), before)
	r.agree(a)
	if !a.isStale("u1")() {
		t.Error("it was removed")
	}
}

// TestStaleInstanceIsAdopted: its new owner does not know why it is stale, and keeps it.
func TestStaleInstanceIsAdopted(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a, b := r.start("a", "az1", "east"), r.start("b", "az1", "east")
	b.putAll("heard", "silent")
	a.putAll("u1")
	a.RejectedHeartbeat(key("u1"))
	a.silence("stale", b.isStale("u1"), "u1")
	r.bury(a)
	eventually(t, "adopted", b.ownedBy("u1", "b"))
	b.silence("another one is removed", func() bool { return b.expired("silent") }, "silent")
	if !b.isStale("u1")() {
		t.Errorf("the new owner made %+v of it", b.get("u1"))
	}
	if err := b.Heartbeat(context.Background(), key("u1")); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the end is told", func() bool { return len(b.events.of("u1", EventResumed)) == 1 })
}

// TestStaleIDIsFree: its owner does not hear the program that had it, so that another one may
// register it at any edge.
func TestStaleIDIsFree(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	r := newRig(t)
	a, b := r.start("a", "az1", "east"), r.start("b", "az2", "east")
	a.putAll("u1")
	r.agree(a, b)
	next := *a.get("u1")
	next.Address = "10.0.1.1:8080"
	if _, err := b.Register(ctx, next, PutOptions{}); err == nil {
		t.Error("an id whose program is heard was given to another one")
	}
	a.silence("stale", b.isStale("u1"), "u1")
	if stored := b.put(next); stored.Owner != "b" || stored.Stale {
		t.Errorf("stored %+v", stored)
	}
}

// TestStaleInstanceIsReplaced by another one that registers with its address, in its zone.
func TestStaleInstanceIsReplaced(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a, b := r.start("a", "az1", "east"), r.start("b", "az2", "east")
	all := []string{"elsewhere", "other-service", "same-service"}
	a.putAll(all...)
	a.silence("all are stale", func() bool { return a.Status().Stale == len(all) }, all...)
	for _, id := range all {
		next := instance("next-"+id, "az1")
		next.Address = a.get(id).Address
		switch id {
		case "elsewhere":
			next.Zone = "az2" // perhaps another network with the same addresses
		case "other-service":
			next.Service = id
		}
		b.put(next)
		if id != "elsewhere" {
			eventually(t, id+" is removed", func() bool { return a.get(id) == nil })
		}
	}
	if !a.isStale("elsewhere")() {
		t.Error("an instance of another zone has replaced one")
	}
}
