package registry

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/disk"
)

func queuedAt(path string) func(*Options) { return func(o *Options) { o.QueuePath = path } }

// copied returns a copy of a file as it is now: what a process leaves that is killed now.
func copied(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	path = filepath.Join(t.TempDir(), "copy")
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// again is for the next process of an edge.
func again(n *node) func(*Options) {
	return func(o *Options) { o.PreviousIncarnations = []uint64{n.opts.Self.Incarnation} }
}

func TestQueueOutlivesItsEdge(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	r := newRig(t)
	cache, queue := filepath.Join(t.TempDir(), "cache"), filepath.Join(t.TempDir(), "queue")
	a := outage(t, r, []string{"renewed", "drained", "weighed", "removed", "replaced", "untouched"}, lasting, cachedAt(cache), queuedAt(queue))
	if _, err := a.Register(ctx, versioned("renewed", "v2"), PutOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := a.Drain(ctx, key("renewed"), PutOptions{}); err != nil { // one write with the registration
		t.Fatal(err)
	}
	if _, err := a.Drain(ctx, key("drained"), PutOptions{}); err != nil {
		t.Fatal(err)
	}
	a.weigh("weighed", 7)
	for _, id := range []string{"removed", "replaced"} {
		if queued, err := a.Deregister(ctx, key(id), PutOptions{}); err != nil || !queued {
			t.Fatal(queued, err)
		}
	}
	if _, err := a.Register(ctx, another("replaced"), PutOptions{}); err != nil {
		t.Fatal(err)
	}
	left := copied(t, queue)
	a.kill()

	a = r.node("a", "az1", "east", brief, lasting, again(a), cachedAt(cache), queuedAt(left))
	a.gate.shut()
	a.run()
	<-a.Ready()
	for _, id := range []string{"renewed", "drained", "removed"} {
		if i := a.get(id); i == nil || !i.Draining {
			t.Errorf("%s gets requests after the restart: %+v", id, i)
		}
	}
	if i := a.get("weighed"); i.Weight != 7 {
		t.Errorf("weight %d after the restart", i.Weight)
	}
	if a.get("untouched").Draining {
		t.Error("drains unasked")
	}
	a.gate.reopen(r.etcd)
	eventually(t, "replayed", func() bool { return a.Status().Queued == 0 })
	r.agree(a)
	stored, tombs, _ := r.stored()
	if i := stored[key("renewed")]; i == nil || i.Version != "v2" || !i.Draining {
		t.Errorf("renewed and drained: %+v", i)
	}
	if i := stored[key("drained")]; i == nil || !i.Draining {
		t.Errorf("drained: %+v", i)
	}
	if i := stored[key("weighed")]; i == nil || i.Weight != 7 || i.OwnWeight() != 100 {
		t.Errorf("weighed: %+v", i)
	}
	if tombs[key("removed")] == nil {
		t.Errorf("removed: %+v", stored[key("removed")])
	}
	if i := stored[key("replaced")]; i == nil || i.Address != another("replaced").Address {
		t.Errorf("replaced: %+v", i)
	}
	eventually(t, "the file is empty", func() bool {
		data, err := os.ReadFile(left)
		return err == nil && len(data) == 0
	})
}

// etcd has made a queued drain, and the edge is killed before its file says so. Another edge
// ends the drain. The next process must not begin it again.
func TestRestartRepeatsNoWriteThatWasMade(t *testing.T) {
	t.Parallel()
	for name, drain := range map[string]func(a *node, r *rig){
		"before it was queued": func(a *node, r *rig) {
			before := r.revision("u1")
			a.gate.loseNextWrite()
			eventually(r, "etcd has made the drain", func() bool {
				if i, err := a.Drain(context.Background(), key("u1"), PutOptions{}); err != nil || i.Revision != 0 {
					r.Fatalf("drain: %+v, %v", i, err)
				}
				return r.revision("u1") != before
			})
		},
		"from the queue": func(a *node, r *rig) {
			a.gate.shut()
			if i, err := a.Drain(context.Background(), key("u1"), PutOptions{}); err != nil || i.Revision != 0 {
				r.Fatalf("drain: %+v, %v", i, err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			queue := filepath.Join(t.TempDir(), "queue")
			a, b := r.start("a", "az1", "east", brief, lasting, queuedAt(queue)), r.start("b", "az2", "east")
			a.registers("u1")
			r.agree(a, b)
			drain(a, r)
			left := copied(t, queue)
			a.gate.shut()
			a.gate.reopen(r.etcd)
			eventually(t, "made", func() bool { return a.Status().Queued == 0 })
			r.agree(a, b)
			if _, err := b.Update(t.Context(), key("u1"), federation.InstanceUpdate{Draining: new(false)}, PutOptions{}); err != nil {
				t.Fatal(err)
			}
			ended := r.revision("u1")
			a.kill()

			a = r.node("a", "az1", "east", lasting, again(a), queuedAt(left))
			if queued := a.Status().Queued; queued != 1 {
				t.Errorf("%d writes are queued after the restart", queued)
			}
			a.run()
			eventually(t, "decided", func() bool { return a.Status().Queued == 0 })
			if now := r.revision("u1"); now != ended {
				t.Errorf("the drain was ended at %d, and the instance written again at %d", ended, now)
			}
			if told := a.events.of("u1", EventReplayRejected); len(told) != 0 {
				t.Errorf("told %+v", told)
			}
		})
	}
}

// filledQueue returns a queue in which some writes wait, and its file.
func filledQueue(t *testing.T, count int) (q *replayQueue, file *disk.Journal) {
	t.Helper()
	q, file = new(replayQueue), &disk.Journal{Path: filepath.Join(t.TempDir(), "queue")}
	t.Cleanup(file.Close)
	q.init()
	for n := range count {
		drains(t, q, file, fmt.Sprintf("u%d", n), n+1)
	}
	return q, file
}

// drains queues a drain and writes that to the file.
func drains(t *testing.T, q *replayQueue, file *disk.Journal, id string, lamport int) {
	t.Helper()
	i := instance(id, "az1")
	w := &queuedWrite{
		key: i.Key, stamp: federation.Stamp{Lamport: uint64(lamport), Origin: "a"}, author: strings.Repeat("x", 10_000),
		change: change{update: federation.InstanceUpdate{Draining: new(true)}}, seen: &i,
	}
	if added, err := q.add(q.newest(w.key), w, &attempts{id: uint64(lamport)}); err != nil || !added {
		t.Fatal(added, err)
	}
	lines, whole, _ := q.unsaved(file.NeedsRewrite())
	if err := file.Write(bytes.Join(lines, nil), whole); err != nil {
		t.Fatal(err)
	}
}

func TestQueueFileThatIsDamaged(t *testing.T) {
	t.Parallel()
	_, file := filledQueue(t, 3)
	good, err := os.ReadFile(file.Path)
	if err != nil {
		t.Fatal(err)
	}
	lines := bytes.SplitAfter(good, []byte("\n"))
	for name, c := range map[string]struct {
		data               []byte
		queued, unreadable int
	}{
		"whole":                {good, 3, 0},
		"empty":                {nil, 0, 0},
		"torn":                 {good[:len(good)-10], 2, 0},
		"without its line end": {good[:len(good)-1], 2, 0},
		"a hole":               {append(make([]byte, len(lines[0])-1), good[len(lines[0])-1:]...), 2, 1},
		"of a newer version":   {bytes.Replace(good, []byte(`{"id":2,`), []byte(`{"id":2,"unless":"moved",`), 1), 2, 1},
		"without an instance":  {bytes.Replace(good, []byte(`"seen"`), []byte(`"registered"`), 1)[:len(lines[0])+6], 1, 0},
		"nothing to change":    {append([]byte(`{"id":9,"key":{"service":"s","id":"i"},"update":{"draining":true}}`+"\n"), good...), 3, 1},
	} {
		path := filepath.Join(t.TempDir(), "queue")
		if err := os.WriteFile(path, c.data, 0o600); err != nil {
			t.Fatal(err)
		}
		var q replayQueue
		q.init()
		unreadable, err := q.load(path)
		if queued, _ := q.len(); queued != c.queued || unreadable != c.unreadable || (err != nil) != (unreadable > 0) {
			t.Errorf("%s: %d queued, %d unreadable, %v; want %d and %d", name, queued, unreadable, err, c.queued, c.unreadable)
		}
	}
}

// Programs register again and again while etcd is down.
func TestQueueFileStaysShort(t *testing.T) {
	t.Parallel()
	q, file := filledQueue(t, 2)
	const last = 500
	for n := 3; n <= last; n++ {
		drains(t, q, file, "u1", n)
	}
	data, err := os.ReadFile(file.Path)
	if err != nil || len(data) > 2<<20 {
		t.Errorf("%d bytes for 2 writes, %v", len(data), err)
	}
	var next replayQueue
	next.init()
	if unreadable, err := next.load(file.Path); unreadable != 0 || err != nil {
		t.Error(unreadable, err)
	}
	if all := next.inOrder(); len(all) != 2 || all[0].key != key("u0") || all[1].stamp.Lamport != last {
		t.Errorf("%d writes in the file", len(all))
	}
}

// Without the disk a write is queued in memory, and that is said once.
func TestQueueWithoutDisk(t *testing.T) {
	t.Parallel()
	const warning = "writes that wait for etcd are not on disk"
	r := newRig(t)
	full := outage(t, r, []string{"u1", "u2"}, lasting, queuedAt(filepath.Join(t.TempDir(), "no", "such", "folder")))
	// Its file is not written, as if the disk stood still.
	hangs := r.node("hangs", "az1", "east", brief, func(o *Options) { o.Timing.Save = time.Millisecond })
	hangs.gate.shut()
	for _, id := range []string{"u1", "u2"} {
		i := instance(id, "az1")
		i.Owner = "hangs"
		hangs.mu.Lock()
		hangs.view.put(&i, time.Now())
		hangs.mu.Unlock()
	}
	for _, n := range []*node{full, hangs} {
		for _, id := range []string{"u1", "u2"} {
			if i, err := n.Drain(t.Context(), key(id), PutOptions{}); err != nil || !i.Draining {
				t.Errorf("%s: %+v, %v", n.self, i, err)
			}
		}
		if queued, told := n.Status().Queued, n.log.count(warning); queued != 2 || told != 1 {
			t.Errorf("%s: %d queued, told %d times", n.self, queued, told)
		}
	}
	full.gate.reopen(r.etcd)
	eventually(t, "replayed", func() bool { return full.Status().Queued == 0 })
}

func TestQueuedWritesKeepTheirSlots(t *testing.T) {
	t.Parallel()
	const high = minSlots + 5
	var slots receiptSlots
	slots.init([]*queuedWrite{{tries: attempts{id: 1, slot: 7}}, {tries: attempts{id: 2, slot: high}}})
	taken := map[uint64]bool{7: true, high: true}
	for range 2 * minSlots {
		var next attempts
		slots.take(&next)
		if taken[next.slot] {
			t.Fatalf("slot %d has two writes", next.slot)
		}
		taken[next.slot] = true
	}
}
