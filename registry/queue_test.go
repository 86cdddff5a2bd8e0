package registry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
)

func TestQueueIsBounded(t *testing.T) {
	t.Parallel()
	var q replayQueue
	q.init()
	write := func(n int) *queuedWrite {
		return &queuedWrite{key: key(fmt.Sprintf("u%d", n)), stamp: federation.Stamp{Lamport: uint64(n + 1), Origin: "a"}}
	}
	add := func(n int) error {
		w := write(n)
		_, err := q.add(q.newest(w.key), w, new(attempts))
		return err
	}
	const most = maxQueued / 2 // of one service
	for n := range most {
		if err := add(n); err != nil {
			t.Fatal(err)
		}
	}
	if err := add(most); !errors.Is(err, ErrUnavailable) {
		t.Errorf("one more: %v", err)
	}
	if err := add(7); err != nil {
		t.Errorf("another write of a key that waits: %v", err)
	}
	// A writer that did not see what waits has to look again.
	if added, err := q.add(nil, write(7), new(attempts)); added || err != nil {
		t.Errorf("added %v, %v", added, err)
	}
	first := q.first(key("u7"))
	if !q.begin(first) || q.begin(write(7)) {
		t.Error("the first write of a key is the next")
	}
	if err := add(7); !errors.Is(err, ErrUnavailable) {
		t.Errorf("a write that is being replayed took another one in: %v", err)
	}
	if queued, overflow := q.len(); queued != most || overflow != 2 {
		t.Errorf("%d queued, %d refused", queued, overflow)
	}
	q.end(first, true)
	if err := add(7); err != nil || q.begin(first) {
		t.Errorf("what is decided still waits: %v", err)
	}
	for range maxQueued { // while the disk stands still
		if err := add(7); err != nil {
			t.Fatal(err)
		}
	}
	waiting := len(q.lines)
	if lines, whole, _ := q.unsaved(false); waiting > maxQueued+1 || !whole || len(lines) != most {
		t.Errorf("%d lines waited for the disk, %d are written, the whole queue: %t", waiting, len(lines), whole)
	}
	all := q.inOrder()
	for n := 1; n < len(all); n++ {
		if all[n-1].stamp.Compare(all[n].stamp) >= 0 {
			t.Fatalf("%s before %s", all[n-1].stamp, all[n].stamp)
		}
	}
}

// Whoever may change one service, or a few, cannot keep others from draining or removing instances
// while etcd is down.
func TestQueueHasRoomForOtherServices(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "queue.json")
	var q replayQueue
	q.init()
	add := func(service string, n int) error {
		k := federation.Key{Service: service, ID: fmt.Sprintf("i%d", n)}
		w := &queuedWrite{key: k, stamp: federation.Stamp{Lamport: 1, Origin: "a"}, change: change{removed: true}, seen: new(instance("u1", "az1"))}
		_, err := q.add(q.newest(k), w, &attempts{id: uint64(q.count + 1)})
		return err
	}
	fill := func(service string) (added int) {
		for add(service, added) == nil {
			added++
		}
		return added
	}
	one, two := fill("one"), fill("two")
	if one != maxQueued/2 || two != maxQueued/4 {
		t.Errorf("services take %d and %d of %d", one, two, maxQueued)
	}
	if err := add("three", 0); err != nil {
		t.Errorf("another service: %v", err)
	}
	lines, _, _ := q.unsaved(true)
	if err := os.WriteFile(path, bytes.Join(lines, nil), 0o600); err != nil {
		t.Fatal(err)
	}
	q = replayQueue{}
	q.init()
	if _, err := q.load(path); err != nil {
		t.Fatal(err)
	}
	if err := add("two", two); !errors.Is(err, ErrUnavailable) {
		t.Errorf("after a restart: %v", err)
	}
	q.end(q.first(federation.Key{Service: "two", ID: "i0"}), true)
	if err := add("two", two); err != nil {
		t.Errorf("after one was written: %v", err)
	}
}

// Who drains or deregisters while etcd is down wants no more requests now.
func TestQueuedDrainTakesEffectAtOnce(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	r := newRig(t)
	a := outage(t, r, []string{"u1", "u2", "u3", "u4"})
	before := a.catalog.Snapshot()
	draining := func(id string) bool { i := a.get(id); return i != nil && i.Draining }
	if _, err := a.Drain(ctx, key("u1"), PutOptions{}); err != nil || !draining("u1") {
		t.Errorf("drained: %+v, %v", a.get("u1"), err)
	}
	if _, err := a.Deregister(ctx, key("u2"), PutOptions{}); err != nil || !draining("u2") {
		t.Errorf("deregistered: %+v, %v", a.get("u2"), err)
	}
	if _, err := a.Drain(ctx, key("u3"), PutOptions{}); err != nil || !draining("u3") {
		t.Errorf("drained: %+v, %v", a.get("u3"), err)
	}
	if _, err := a.Register(ctx, versioned("u3", "v2"), PutOptions{}); err != nil || draining("u3") {
		t.Errorf("registered again, not draining: %+v, %v", a.get("u3"), err)
	}
	if draining("u4") {
		t.Errorf("drains unasked: %+v", a.get("u4"))
	}
	if after := a.catalog.Snapshot(); after.Digest != before.Digest || after.Revision != before.Revision {
		t.Errorf("digest %s at %d became %s at %d, though etcd has confirmed nothing", before.Digest, before.Revision, after.Digest, after.Revision)
	}
	a.gate.reopen(r.etcd)
	eventually(t, "replayed", func() bool { return a.Status().Queued == 0 })
	r.agree(a)
	if !draining("u1") || a.get("u2") != nil || draining("u3") || a.get("u3").Version != "v2" {
		t.Errorf("after the replay: %+v, %+v, %+v", a.get("u1"), a.get("u2"), a.get("u3"))
	}
}

func TestRefusedDrainIsTakenBack(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := outage(t, r, []string{"u1"}, func(o *Options) { o.Timing.ReplayAge = time.Nanosecond })
	if _, err := a.Drain(context.Background(), key("u1"), PutOptions{}); err != nil || !a.get("u1").Draining {
		t.Errorf("drained: %+v, %v", a.get("u1"), err)
	}
	a.gate.reopen(r.etcd)
	eventually(t, "too old to be replayed", func() bool { return len(a.events.of("u1", EventReplayExpired)) > 0 && !a.get("u1").Draining })
	r.agree(a)
}

// dropRegistration has a queue the registration of a restarted program, and drop it because b
// has adopted the instance.
func dropRegistration(t *testing.T) (r *rig, a, b *node) {
	t.Helper()
	r = newRig(t)
	b = r.start("b", "az1", "east")
	a = outage(t, r, []string{"u1"}, lasting)
	if _, err := a.Register(t.Context(), versioned("u1", "v2"), PutOptions{}); err != nil {
		t.Fatal(err)
	}
	r.registerAs("b", instance("u1", "az1"))
	a.gate.reopen(r.etcd)
	eventually(t, "dropped", func() bool { return a.Status().Queued == 0 })
	return r, a, b
}

// The registration of a restarted program was dropped. etcd holds what the program said before, so it has to register again.
func TestDroppedRegistrationIsAskedForAgain(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r, a, b := dropRegistration(t)
	r.agree(a, b)
	eventually(t, "asked to register again", func() bool { return errors.Is(a.Heartbeat(ctx, key("u1")), ErrNotFound) })
	eventually(t, "registered", func() bool {
		i, err := a.Register(ctx, versioned("u1", "v2"), PutOptions{})
		return err == nil && i.Revision != 0
	})
	eventually(t, "heard", func() bool { return a.Heartbeat(ctx, key("u1")) == nil })
	if stored, _, _ := r.stored(); stored[key("u1")].Version != "v2" {
		t.Errorf("etcd holds %+v", stored[key("u1")])
	}
}

// The program did so at another edge, and returns to this one.
func TestDroppedRegistrationIsForgotten(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r, a, b := dropRegistration(t)
	b.put(versioned("u1", "v2"))
	r.agree(a, b)
	a.SetForward(func(context.Context, string, federation.Key) error { return nil })
	eventually(t, "heard", func() bool { return a.Heartbeat(ctx, key("u1")) == nil })
}
