package registry

import (
	"context"
	"errors"
	"testing"

	"github.com/grayfed/grayfed/federation"
)

// etcd makes a write, its answer is lost, and somebody else writes before the edge tries
// again. The retry must not undo that.
func TestRetryUndoesNoLaterWrite(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	undrain := federation.InstanceUpdate{Draining: new(false)}
	for name, c := range map[string]struct {
		write func(a *node) (revision int64, err error)
		later func(b *node) error
		want  func(i *federation.Instance) bool // what etcd holds in the end
	}{
		"a registration, then removed": {
			func(a *node) (int64, error) {
				i, err := a.Register(ctx, versioned("u1", "v2"), PutOptions{})
				return i.Revision, err
			},
			func(b *node) error { _, err := b.Deregister(ctx, key("u1"), PutOptions{}); return err },
			func(i *federation.Instance) bool { return i == nil },
		},
		"a registration, then drained": {
			func(a *node) (int64, error) {
				i, err := a.Register(ctx, versioned("u1", "v2"), PutOptions{})
				return i.Revision, err
			},
			func(b *node) error { _, err := b.Drain(ctx, key("u1"), PutOptions{}); return err },
			func(i *federation.Instance) bool { return i != nil && i.Draining && i.Version == "v2" },
		},
		"a drain, then ended": {
			func(a *node) (int64, error) {
				i, err := a.Drain(ctx, key("u1"), PutOptions{})
				return i.Revision, err
			},
			func(b *node) error { _, err := b.Update(ctx, key("u1"), undrain, PutOptions{}); return err },
			func(i *federation.Instance) bool { return i != nil && !i.Draining },
		},
		"a removal, then registered again": {
			func(a *node) (int64, error) {
				_, err := a.Deregister(ctx, key("u1"), PutOptions{})
				return 0, err
			},
			func(b *node) error { _, err := b.Register(ctx, instance("u1", "az2"), PutOptions{}); return err },
			func(i *federation.Instance) bool { return i != nil && i.Owner == "b" },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			a, b := r.start("a", "az1", "east", lasting), r.start("b", "az2", "east")
			before := a.put(instance("u1", "az1")).Revision
			r.agree(a, b)

			a.gate.loseNextWrite()
			written := make(chan int64, 1)
			go func() {
				revision, err := c.write(a)
				if err != nil {
					t.Errorf("write: %v", err)
				}
				written <- revision
			}()
			var made int64
			eventually(t, "etcd has made the write", func() bool {
				made = r.revision("u1")
				return made != before
			})
			if err := c.later(b); err != nil {
				t.Fatal(err)
			}
			later := r.revision("u1")
			a.gate.shut()
			a.gate.reopen(r.etcd)
			if revision := <-written; revision != 0 && revision != made {
				t.Errorf("the write was made at %d and is said to have been at %d", made, revision)
			}
			r.agree(a, b)
			stored, _, _ := r.stored()
			if now := r.revision("u1"); now != later || !c.want(stored[key("u1")]) {
				t.Errorf("etcd holds %+v since %d, the last write was at %d", stored[key("u1")], now, later)
			}
		})
	}
}

// A try that was given up arrives at etcd late: after the edge has looked for it, and
// before it tries again.
func TestLostTryThatArrivesLate(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a, b := r.start("a", "az1", "east", brief, lasting), r.start("b", "az2", "east")
	a.registers("u1")
	r.agree(a, b)
	var known attempts
	var made int64
	w := write{action: "test"}
	w.decide = func(current record, _ map[string]bool) (decision, error) {
		switch {
		case known.unanswered == nil:
			a.gate.shut()
		case made == 0:
			after, won, err := a.swap(t.Context(), key("u1"), &attempts{id: known.id, slot: known.slot}, known.unanswered, nil)
			if err != nil || !won {
				t.Errorf("the late try: %t, %v", won, err)
			}
			made = after.mod
			if _, err := b.Drain(t.Context(), key("u1"), PutOptions{}); err != nil {
				t.Error(err)
			}
		default:
			t.Errorf("it is decided again on revision %d", current.mod)
		}
		i := *current.instance
		i.Version = "v2"
		return decision{next: record{instance: &i}}, nil
	}
	try := func() (record, error) {
		ctx, cancel := context.WithTimeout(t.Context(), a.timing.Write)
		defer cancel()
		return a.resume(ctx, key("u1"), w, &known)
	}
	if _, err := try(); !errors.Is(err, ErrUnavailable) || known.unanswered == nil {
		t.Fatalf("without etcd: %v", err)
	}
	a.gate.reopen(r.etcd)
	eventually(t, "etcd answers", func() bool {
		after, err := try()
		if err == nil && (after.mod != made || after.instance.Version != "v2") {
			t.Errorf("written at %d, returned %+v", made, after)
		}
		return err == nil
	})
	if stored, _, _ := r.stored(); !stored[key("u1")].Draining || stored[key("u1")].Version != "v2" {
		t.Errorf("etcd holds %+v", stored[key("u1")])
	}
}

// A drain is made, and its answer is lost until the edge gives up and queues it. Another
// edge ends the drain. The replay must not begin it again, and the change that was queued
// behind it still counts.
func TestReplayOfAWriteThatWasMade(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r := newRig(t)
	a, b := r.start("a", "az1", "east", brief, lasting), r.start("b", "az2", "east")
	a.registers("u1")
	r.agree(a, b)
	before := r.revision("u1")
	a.gate.loseNextWrite()
	eventually(t, "etcd has made the drain", func() bool {
		if i, err := a.Drain(ctx, key("u1"), PutOptions{}); err != nil || i.Revision != 0 {
			t.Fatalf("drain: %+v, %v", i, err)
		}
		return r.revision("u1") != before
	})
	a.weigh("u1", 7)
	if queued := a.Status().Queued; queued != 2 {
		t.Errorf("%d writes are queued", queued)
	}
	if _, err := b.Update(ctx, key("u1"), federation.InstanceUpdate{Draining: new(false)}, PutOptions{}); err != nil {
		t.Fatal(err)
	}
	a.gate.shut()
	a.gate.reopen(r.etcd)
	eventually(t, "replayed", func() bool { return a.Status().Queued == 0 })
	r.agree(a, b)
	if i := b.get("u1"); i.Draining || i.Weight != 7 {
		t.Errorf("etcd holds draining %t, weight %d", i.Draining, i.Weight)
	}
	if told := a.events.of("u1", EventReplayRejected); len(told) != 0 {
		t.Errorf("told %+v", told)
	}
}

// A removal is made, and its answer is lost. The registration that was queued behind it
// follows.
func TestRegistrationBehindALostRemoval(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r := newRig(t)
	a := r.start("a", "az1", "east", brief, lasting)
	a.registers("u1")
	r.agree(a)
	before := r.revision("u1")
	a.gate.loseNextWrite()
	eventually(t, "etcd has made the removal", func() bool {
		if queued, err := a.Deregister(ctx, key("u1"), PutOptions{}); err != nil || !queued {
			t.Fatalf("deregister: queued %t, %v", queued, err)
		}
		return r.revision("u1") != before
	})
	if i, err := a.Register(ctx, versioned("u1", "v2"), PutOptions{}); err != nil || i.Revision != 0 {
		t.Errorf("register: %+v, %v", i, err)
	}
	a.gate.shut()
	a.gate.reopen(r.etcd)
	eventually(t, "replayed", func() bool { return a.Status().Queued == 0 })
	if stored, _, _ := r.stored(); stored[key("u1")] == nil || stored[key("u1")].Version != "v2" {
		t.Errorf("etcd holds %+v", stored[key("u1")])
	}
}

// A drain whose answer was lost, of an instance whose removal was queued meanwhile, may still
// be made: it must not be called impossible.
func TestLostChangeBeforeAQueuedRemoval(t *testing.T) {
	t.Parallel()
	a := outage(t, newRig(t), []string{"u1"}, lasting)
	if queued, err := a.Deregister(context.Background(), key("u1"), PutOptions{}); err != nil || !queued {
		t.Fatalf("queued %v, %v", queued, err)
	}
	drain := change{update: federation.InstanceUpdate{Draining: new(true)}}
	for lost, want := range map[*attempt]error{nil: ErrNotFound, {}: ErrUnavailable} {
		if _, err := a.enqueue(key("u1"), "drain", PutOptions{}, ErrUnavailable, drain, &attempts{unanswered: lost}); !errors.Is(err, want) {
			t.Errorf("lost %v: %v, want %v", lost != nil, err, want)
		}
	}
}

// A transaction that arrives twice must not take its own write for somebody else's.
func TestTransactionArrivesTwice(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	a := newRig(t).start("a", "az1", "east")
	a.put(instance("u1", "az1"))
	current, err := a.read(ctx, a.keys.instance(key("u1")), key("u1"))
	if err != nil {
		t.Fatal(err)
	}
	sent, err := a.newAttempt(write{action: "deregister"}, decision{next: record{tomb: tombstoneOf(current.instance, EventDeregistered)}}, current)
	if err != nil {
		t.Fatal(err)
	}
	var own attempts
	a.slots.take(&own)
	defer a.slots.release(&own)
	for range 2 {
		after, won, err := a.swap(ctx, key("u1"), &own, sent, nil)
		if err != nil || !won || after.tomb == nil {
			t.Errorf("made %v, %+v, %v", won, after, err)
		}
	}
}
