package registry

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// brief is for writes that are to time out.
func brief(o *Options) { o.Timing.Write = 250 * time.Millisecond }

// registers has a brief edge register an instance in etcd, not in its queue.
func (n *node) registers(id string) {
	n.t.Helper()
	eventually(n.t, "registered", func() bool {
		_, err := n.Register(context.Background(), instance(id, "az1"), PutOptions{})
		return err == nil && n.Status().Queued == 0
	})
}

// outage is an edge that owns some instances and has lost etcd.
func outage(t *testing.T, r *rig, ids []string, edits ...func(*Options)) *node {
	t.Helper()
	a := r.start("a", "az1", "east", append([]func(*Options){brief}, edits...)...)
	for _, id := range ids {
		a.registers(id)
	}
	r.agree(a)
	a.gate.shut()
	eventually(t, "stale", func() bool { return !a.Status().StaleSince.IsZero() })
	return a
}

// TestOnlyTheOwnerQueues: who asks another edge is told which one can queue the change.
func TestOnlyTheOwnerQueues(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start("b", "az2", "east").put(instance("u1", "az2"))
	a := outage(t, r, nil, lasting)
	if _, err := a.Drain(context.Background(), key("u1"), PutOptions{}); !errors.Is(err, ErrUnavailable) || !strings.Contains(err.Error(), "only edge b can queue this") {
		t.Errorf("drain: %v", err)
	}
}

func versioned(id, version string) federation.Instance {
	i := instance(id, "az1")
	i.Version = version
	return i
}

func TestWritesWaitForEtcd(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	r := newRig(t)
	a := outage(t, r, []string{"u1", "u2", "u3", "u4"})
	if a.get("u1") == nil || a.catalog.Snapshot().Instances != 4 {
		t.Error("the last snapshot is gone")
	}
	if err := a.Heartbeat(ctx, key("u1")); err != nil {
		t.Errorf("heartbeat: %v", err)
	}

	same, err := a.Register(ctx, instance("u1", "az1"), PutOptions{})
	if err != nil || same.Revision != 0 { // somebody may have changed the instance since
		t.Errorf("a registration that says nothing new: %+v, %v", same, err)
	}
	first, err := a.Register(ctx, versioned("u1", "v2"), PutOptions{})
	if err != nil || first.Revision != 0 || first.Version != "v2" || first.Stamp.Compare(same.Stamp) <= 0 {
		t.Errorf("queued as %+v, %v", first, err)
	}
	second, err := a.Register(ctx, versioned("u1", "v3"), PutOptions{})
	if err != nil || second.Stamp.Compare(first.Stamp) <= 0 {
		t.Errorf("queued as %+v, %v", second, err)
	}
	drained, err := a.Drain(ctx, key("u1"), PutOptions{})
	if err != nil || !drained.Draining || drained.Version != "v3" {
		t.Errorf("drained %+v, %v", drained, err)
	}
	if _, err := a.Drain(ctx, key("u2"), PutOptions{}); err != nil {
		t.Errorf("drain: %v", err)
	}
	for _, id := range []string{"u3", "u3", "u4"} { // u3 is not gone the second time either
		if queued, err := a.Deregister(ctx, key(id), PutOptions{}); err != nil || !queued {
			t.Errorf("deregister: queued %t, %v", queued, err)
		}
	}
	if _, err := a.Drain(ctx, key("u3"), PutOptions{}); !errors.Is(err, ErrNotFound) {
		t.Errorf("drain after delete: %v", err)
	}
	if _, err := a.Register(ctx, versioned("u4", "v4"), PutOptions{}); err != nil {
		t.Errorf("register after delete: %v", err)
	}

	if _, err := a.Register(ctx, instance("new", "az1"), PutOptions{}); !errors.Is(err, ErrUnavailable) {
		t.Errorf("an instance that is not this edge's: %v", err)
	}
	if _, err := a.Register(ctx, instance("u2", "az1"), PutOptions{IfMatch: 5}); !errors.Is(err, ErrUnavailable) {
		t.Errorf("what depends on etcd's revision: %v", err)
	}
	if err := a.Heartbeat(ctx, key("new")); !errors.Is(err, ErrUnavailable) {
		t.Errorf("heartbeat of an unknown instance: %v", err)
	}
	if s := a.Status(); s.Queued < 4 || s.Instances != 4 {
		t.Errorf("status %+v", s)
	}

	a.gate.reopen(r.etcd)
	eventually(t, "replayed", func() bool { return a.Status().Queued == 0 })
	r.agree(a)
	stored, tombs, _ := r.stored()
	if i := stored[key("u1")]; i == nil || i.Version != "v3" || !i.Draining || i.Stamp.Compare(drained.Stamp) <= 0 {
		t.Errorf("u1 is %+v", i)
	}
	if i := stored[key("u2")]; i == nil || !i.Draining || i.Version != "v1" {
		t.Errorf("u2 is %+v", i)
	}
	if stored[key("u3")] != nil || tombs[key("u3")] == nil {
		t.Errorf("u3 is %+v, its tombstone %+v", stored[key("u3")], tombs[key("u3")])
	}
	if i := stored[key("u4")]; i == nil || i.Version != "v4" {
		t.Errorf("u4 is %+v", i)
	}
	// In the order in which they were taken.
	if order := []int64{stored[key("u1")].Revision, stored[key("u2")].Revision, r.revision("u3"), stored[key("u4")].Revision}; order[0] >= order[1] || order[1] >= order[2] || order[2] >= order[3] {
		t.Errorf("replayed at %v", order)
	}
	if s := a.Status(); a.counters.rejectedReplays.Load() != 0 || s.Owned != 3 {
		t.Errorf("status %+v", s)
	}
}

// While an edge was cut off from etcd, others wrote to the instances whose registrations it
// has queued. The clocks decide nothing: either edge's may be ahead.
func TestReplayUndoesNoLaterWrite(t *testing.T) {
	t.Parallel()
	for _, ahead := range []string{"a", "b"} {
		t.Run(ahead+" is ahead", func(t *testing.T) {
			t.Parallel()
			ctx := t.Context()
			r := newRig(t)
			b := r.start("b", "az3", "south")
			ids := []string{"removed", "renewed", "moved", "replaced", "drained", "weighed", "untouched"}
			a := outage(t, r, ids, lasting)
			r.agree(b)
			map[string]*node{"a": a, "b": b}[ahead].opts.Clock.Witness(1000)
			if queued, err := a.Deregister(ctx, key("renewed"), PutOptions{}); err != nil || !queued {
				t.Fatal(queued, err)
			}
			for _, id := range ids {
				if _, err := a.Register(ctx, versioned(id, "v2"), PutOptions{}); err != nil {
					t.Fatalf("queue: %v", err)
				}
			}
			for _, id := range []string{"removed", "renewed"} {
				if _, err := b.Deregister(ctx, key(id), PutOptions{}); err != nil {
					t.Fatal(err)
				}
			}
			if _, err := b.Drain(ctx, key("drained"), PutOptions{}); err != nil {
				t.Fatal(err)
			}
			b.weigh("weighed", 7)
			r.registerAs("b", instance("moved", "az1"))
			successor := instance("replaced", "az1")
			successor.Address = "10.0.0.8:8080"
			r.registerAs("a", successor)

			a.gate.reopen(r.etcd)
			eventually(t, "replayed", func() bool { return a.Status().Queued == 0 })
			r.agree(a, b)
			stored, _, _ := r.stored()
			if stored[key("removed")] != nil || stored[key("renewed")] != nil {
				t.Errorf("removed instances are back: %+v, %+v", stored[key("removed")], stored[key("renewed")])
			}
			if i := stored[key("moved")]; i.Owner != "b" || i.Version != "v1" {
				t.Errorf("another edge's instance was overwritten: %+v", i)
			}
			if i := stored[key("replaced")]; i.Address != successor.Address || i.Version != "v1" {
				t.Errorf("another program's instance was overwritten: %+v", i)
			}
			if i := stored[key("drained")]; !i.Draining || i.Version != "v2" {
				t.Errorf("drained meanwhile: %+v", i)
			}
			if i := stored[key("weighed")]; i.Weight != 7 || i.OwnWeight() != 100 || i.Version != "v2" {
				t.Errorf("got another weight meanwhile: %+v", i)
			}
			if i := stored[key("untouched")]; i.Version != "v2" {
				t.Errorf("nobody else wrote: %+v", i)
			}
			for n, id := range ids {
				told := a.events.of(id, EventReplayRejected)
				if refused := n < 4; refused && (len(told) != 1 || told[0].Stamp.Origin != "a" || told[0].Revision != r.revision(id)) || !refused && len(told) != 0 {
					t.Errorf("of %s a was told %+v", id, told)
				}
			}
			if s := a.Status(); a.counters.rejectedReplays.Load() != 4 {
				t.Errorf("status %+v", s)
			}
		})
	}
}

// Updates and removals that were queued say nothing about an instance that another edge
// owns by then: it may be another program.
func TestReplayLeavesInstancesOfOtherEdgesAlone(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r := newRig(t)
	r.start("b", "az2", "east") // it lives, or a would adopt what it owns
	ids := []string{"drained", "failed", "weighed", "removed"}
	a := outage(t, r, ids, lasting)
	if _, err := a.Drain(ctx, key("drained"), PutOptions{}); err != nil {
		t.Error(err)
	}
	if _, err := a.Update(ctx, key("failed"), federation.InstanceUpdate{Failed: new(true)}, PutOptions{}); err != nil {
		t.Error(err)
	}
	a.weigh("weighed", 7)
	if queued, err := a.Deregister(ctx, key("removed"), PutOptions{}); err != nil || !queued {
		t.Error(queued, err)
	}
	before := make(map[string]int64)
	for _, id := range ids {
		r.registerAs("b", instance(id, "az1"))
		before[id] = r.revision(id)
	}
	a.gate.reopen(r.etcd)
	for _, id := range ids {
		eventually(t, "the change is refused", func() bool { return len(a.events.of(id, EventReplayRejected)) == 1 })
		if now := r.revision(id); now != before[id] {
			t.Errorf("%s was written at %d, and at %d by the replay", id, before[id], now)
		}
	}
}

// An edge alone is cut off from etcd, so that another one adopts its instances. What it has queued
// counts all the same: they are still the programs that were meant.
func TestReplayFollowsAdoptedInstances(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r := newRig(t)
	b := r.start("b", "az1", "east")
	ids := []string{"drained", "removed", "renewed"}
	a := outage(t, r, ids, lasting)
	if _, err := a.Register(ctx, versioned("renewed", "v2"), PutOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := a.Drain(ctx, key("drained"), PutOptions{}); err != nil {
		t.Fatal(err)
	}
	if queued, err := a.Deregister(ctx, key("removed"), PutOptions{}); err != nil || !queued {
		t.Fatal(queued, err)
	}
	r.endLease(a)
	for _, id := range ids {
		eventually(t, "adopted", b.ownedBy(id, "b"))
	}
	a.gate.reopen(r.etcd)
	eventually(t, "replayed", func() bool { return a.Status().Queued == 0 })
	r.agree(a, b)
	stored, _, _ := r.stored()
	if i := stored[key("drained")]; !i.Draining || i.Owner != "b" {
		t.Errorf("drain was lost: %+v", i)
	}
	if i := stored[key("removed")]; i != nil {
		t.Errorf("removal was lost: %+v", i)
	}
	if i := stored[key("renewed")]; i.Version != "v2" || i.Owner != "b" {
		t.Errorf("registration was lost: %+v", i)
	}
}

// A program registers in place of a heartbeat, which changes nothing, and is drained. Another edge
// adopts it before either is replayed.
func TestReplayAfterARegistrationThatSaysNothingNew(t *testing.T) {
	t.Parallel()
	for _, first := range []string{"a", "b"} {
		t.Run("first registered at "+first, func(t *testing.T) {
			t.Parallel()
			ctx := t.Context()
			r := newRig(t)
			b, a := r.start("b", "az1", "east"), r.start("a", "az1", "east", brief, lasting)
			if first == "a" {
				a.registers("u1")
			} else {
				b.put(instance("u1", "az1"))
				r.bury(b)
				b = r.start("b", "az1", "east")
			}
			eventually(t, "a has it", a.ownedBy("u1", "a"))
			a.gate.shut()
			if _, err := a.Register(ctx, instance("u1", "az1"), PutOptions{}); err != nil {
				t.Fatal(err)
			}
			registration := a.pending.first(key("u1"))
			registration.turn <- struct{}{} // a replay is tried, and the drain waits for itself
			if !a.pending.begin(registration) {
				t.Fatal("the registration does not wait")
			}
			if _, err := a.Drain(ctx, key("u1"), PutOptions{}); err != nil || a.Status().Queued != 2 {
				t.Fatalf("%v, %d queued", err, a.Status().Queued)
			}
			<-registration.turn
			r.endLease(a)
			eventually(t, "adopted", b.ownedBy("u1", "b"))
			a.gate.reopen(r.etcd)
			eventually(t, "replayed", func() bool { return a.Status().Queued == 0 })
			if stored, _, _ := r.stored(); !stored[key("u1")].Draining || a.counters.rejectedReplays.Load() != 0 {
				t.Errorf("the drain was lost: %+v", a.events.of("u1"))
			}
		})
	}
}

// While changes wait at an edge, other programs register with the ids and addresses at another edge.
// Their heartbeats make the first edge their owner before it replays the changes.
func TestReplayLeavesSuccessorsAlone(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r := newRig(t)
	b := r.start("b", "az2", "east")
	ids := []string{"drained", "removed"}
	a := outage(t, r, ids, lasting)
	if _, err := a.Drain(ctx, key("drained"), PutOptions{}); err != nil {
		t.Fatal(err)
	}
	if queued, err := a.Deregister(ctx, key("removed"), PutOptions{}); err != nil || !queued {
		t.Fatal(queued, err)
	}
	for _, id := range ids {
		b.put(instance(id, "az1"))
		a.pending.first(key(id)).turn <- struct{}{} // the replay waits
	}
	a.gate.reopen(r.etcd)
	for _, id := range ids {
		eventually(t, "a knows the successor", a.ownedBy(id, "b"))
		eventually(t, "a has it", func() bool { return a.Heartbeat(ctx, key(id)) == nil && a.ownedBy(id, "a")() })
	}
	for _, id := range ids {
		<-a.pending.first(key(id)).turn
	}
	eventually(t, "replayed", func() bool { return a.Status().Queued == 0 })
	stored, _, _ := r.stored()
	if i := stored[key("drained")]; i == nil || i.Draining || stored[key("removed")] == nil {
		t.Errorf("another program was drained or removed: %+v, %+v", i, stored[key("removed")])
	}
}

// A program registers again while etcd is down, and dies. Its instance is removed first.
func TestReplayBringsNoSilentInstanceBack(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := outage(t, r, []string{"u1"}, lasting, noProbe)
	if _, err := a.Register(t.Context(), versioned("u1", "v2"), PutOptions{}); err != nil {
		t.Fatal(err)
	}
	queued := a.pending.first(key("u1"))
	queued.turn <- struct{}{} // the replay waits
	a.age("u1", 2*time.Hour)
	a.gate.reopen(r.etcd)
	eventually(t, "removed", func() bool { _, tombs, _ := r.stored(); return tombs[key("u1")] != nil })
	<-queued.turn
	eventually(t, "replayed", func() bool { return a.Status().Queued == 0 })
	if stored, _, _ := r.stored(); stored[key("u1")] != nil {
		t.Errorf("it is back: %+v", stored[key("u1")])
	}
}

func TestReplayThatIsTooOldIsDropped(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := outage(t, r, []string{"u1"}, func(o *Options) { o.Timing.ReplayAge = time.Millisecond })
	queued, err := a.Register(context.Background(), versioned("u1", "v2"), PutOptions{})
	if err != nil {
		t.Fatal(err)
	}
	a.gate.reopen(r.etcd)
	eventually(t, "dropped", func() bool { return a.Status().Queued == 0 })
	told := a.events.of("u1", EventReplayExpired) // on a busy machine also of its first registration
	if n := len(told); n == 0 || told[n-1].Stamp != queued.Stamp {
		t.Errorf("told %+v", told)
	}
	if stored, _, _ := r.stored(); stored[key("u1")].Version != "v1" {
		t.Error("it was written all the same")
	}
}

// A write that could reach etcd waits for those that were queued before it.
func TestNoWriteOvertakesTheQueue(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r := newRig(t)
	queue := filepath.Join(t.TempDir(), "queue")
	a := outage(t, r, []string{"u1"}, lasting, queuedAt(queue))
	if _, err := a.Register(ctx, versioned("u1", "v2"), PutOptions{}); err != nil {
		t.Fatal(err)
	}
	// Without the goroutine that replays by itself.
	queued := a.pending.first(key("u1"))
	queued.turn <- struct{}{}
	a.gate.reopen(r.etcd)
	if i, err := a.Drain(ctx, key("u1"), PutOptions{}); err != nil || i.Revision != 0 {
		t.Errorf("a drain overtook a registration: %+v, %v", i, err)
	}
	<-queued.turn
	eventually(t, "written", func() bool {
		i, err := a.Update(ctx, key("u1"), federation.InstanceUpdate{Weight: new(7)}, PutOptions{})
		return err == nil && i.Revision != 0
	})
	if data, err := os.ReadFile(queue); err != nil || len(data) != 0 {
		t.Errorf("after a restart the queue would overtake it: %s, %v", data, err)
	}
	if stored, _, _ := r.stored(); stored[key("u1")].Version != "v2" || !stored[key("u1")].Draining || stored[key("u1")].Weight != 7 {
		t.Errorf("etcd holds %+v", stored[key("u1")])
	}
	r.agree(a)
}
