package registry

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
	"github.com/grayfed/grayfed/registry/etcd"
)

// follow keeps the view and the sink equal to etcd: it lists at a revision and watches from there.
// If etcd has compacted that revision or was rolled back, it lists again.
func (r *Registry) follow(ctx context.Context) {
	var reading sync.WaitGroup
	defer reading.Wait()
	r.firstList(ctx, &reading)
	retry := r.backoff()
	// The first timeout ends before the view counts as stale. It grows for an etcd that needs
	// longer to catch the watch up.
	silence := 2 * r.timing.Progress
	listed := true // since the last watch
	for ctx.Err() == nil {
		progressed, err := r.watch(ctx, silence, listed)
		listed = false
		silence = min(2*silence, 20*r.timing.Progress)
		if progressed {
			retry.Reset()
			silence = 2 * r.timing.Progress
		}
		if !errors.Is(err, errRestart) {
			r.recordFailure(ctx, err)
		}
		if !retry.Sleep(ctx) || !errors.Is(err, etcd.ErrRelist) {
			continue
		}
		r.counters.relists.Add(1)
		rolledBack := errors.Is(err, etcd.ErrRolledBack)
		l, err := r.list(ctx, func() {})
		if err != nil {
			r.recordFailure(ctx, err)
			continue // the next watch asks for a list again
		}
		r.accept(l, rolledBack)
		listed = true
	}
}

// firstList lists until it succeeds or ctx ends. If etcd does not begin to answer in time, the
// cache is used meanwhile. A goroutine in the group reads the cache, but only once a healthy etcd
// would have begun to answer: reading it slows the list down.
func (r *Registry) firstList(ctx context.Context, reading *sync.WaitGroup) {
	readAt, useAt := time.After(r.timing.CacheAfter/4), time.After(r.timing.CacheAfter)
	cached := make(chan func(), 1)
	var wanted chan func() // cached, from useAt on
	for retry := r.backoff(); ctx.Err() == nil; retry.Sleep(ctx) {
		var l *listing
		done := make(chan error)
		waiting, stopWaiting := context.WithCancel(ctx)
		go func() {
			var err error
			l, err = r.list(ctx, stopWaiting)
			stopWaiting()
			done <- err
		}()
		for waiting.Err() == nil {
			select {
			case <-waiting.Done():
			case <-readAt:
				reading.Go(func() { cached <- r.readCache() })
			case <-useAt:
				wanted = cached
			case use := <-wanted:
				use()
			}
		}
		err := <-done
		if err == nil {
			r.accept(l, false)
			return
		}
		r.recordFailure(ctx, err)
	}
}

// watch follows etcd from the view's position until the watch breaks, and reports whether etcd
// answered. Unless the view was listed just now, it first checks that etcd has the view's history.
func (r *Registry) watch(ctx context.Context, silence time.Duration, listed bool) (progressed bool, err error) {
	r.mu.Lock()
	from := r.view.Position
	r.mu.Unlock()
	if !listed {
		if err := r.watched.Verify(ctx, from); err != nil {
			return false, err
		}
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	r.stopWatch.Store(&stop)
	err = r.watched.Watch(ctx, from, silence, func(events []*clientv3.Event, at etcd.Position, caughtUp bool) {
		progressed = true
		if len(events) > 0 {
			r.applyEvents(events, at)
		}
		if caughtUp {
			r.recordConfirmation()
		}
	})
	return progressed, cmp.Or(context.Cause(ctx), err)
}

var errRestart = errors.New("watch is replaced")

// restartWatch ends the current watch, if any. The next one continues at the view's position.
func (r *Registry) restartWatch() {
	if stop := r.stopWatch.Load(); stop != nil {
		(*stop)(errRestart)
	}
}

// applyEvents applies the events of one response to the view and then to the sinks. If a value is
// unreadable, the last readable one stays.
func (r *Registry) applyEvents(received []*clientv3.Event, at etcd.Position) {
	r.applying.Lock()
	defer r.applying.Unlock()
	entries := make([]entry, len(received))
	var lamport uint64
	for n, event := range received {
		e := r.decode(event.Kv)
		e.deleted = event.Type == mvccpb.DELETE
		if e.instance != nil {
			r.names.instance(e.instance)
		} else if e.broken != nil && !e.deleted {
			r.counters.malformed.Add(1)
			r.log.Warn("registry value cannot be read", "key", string(event.Kv.Key), "error", e.broken)
		}
		entries[n], lamport = e, max(lamport, e.stamp().Lamport)
	}
	changes, events := r.updateView(entries, at)

	r.opts.Clock.Witness(lamport)
	for _, e := range entries {
		switch {
		case e.edge == nil:
		case e.deleted:
			r.opts.Edges.RemoveEdge(e.edge.ID)
			wait.Wake(r.wakeSweep)
			if e.edge.ID == r.self {
				r.lease.Recheck()
			}
		case !e.edge.isUnreadable():
			r.opts.Edges.PutEdge(e.edge.Edge)
		}
	}
	r.opts.Sink.Apply(changes, at.Revision)
	r.emit(events...)
}

// updateView applies decoded events to the view, and returns what changed.
func (r *Registry) updateView(entries []entry, at etcd.Position) (changes []federation.Change, events []Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	v, now := &r.view, time.Now()
	for _, e := range entries {
		before, changed := v.instances[e.key], false
		switch {
		case e.mark && !e.deleted:
			v.mark = e.mod
		case e.edge != nil && e.deleted:
			delete(v.edges, e.edge.ID)
			v.changes++
		case e.edge != nil:
			e.edge.seen = now
			v.edges[e.edge.ID] = *e.edge
			v.changes++
		case e.deleted, e.tomb != nil:
			v.remove(e.key, e.mod)
			changed = before != nil // most deletes are of expired tombstones
		case e.instance != nil && (before == nil || before.Revision < e.mod):
			v.put(e.instance, now)
			changed = true
		}
		if changed {
			changes = append(changes, federation.Change{Put: e.instance, Key: e.key, Revision: e.mod})
			events = r.appendEvents(events, before, e.instance, e.tomb, e.mod)
		}
	}
	v.Position = at
	return changes, events
}
