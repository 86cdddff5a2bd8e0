package registry

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

// enqueue queues a change that etcd did not answer, and returns the key's future record. The queued
// write takes over t. If this edge does not own the instance, it returns cause instead.
func (r *Registry) enqueue(key federation.Key, action string, opts PutOptions, cause error, c change, t *attempts) (record, error) {
	for {
		i := r.instance(key)
		switch {
		case i == nil, !i.OrphanedAt.IsZero():
			return record{}, cause
		case i.Owner != r.self:
			return record{}, fmt.Errorf("%w: while etcd does not answer, only edge %s can queue this, because it owns the instance", cause, i.Owner)
		}
		known, behind := record{instance: i}, r.pending.newest(key)
		if behind != nil {
			known = behind.next
		}
		switch {
		case known.instance == nil && c.removed:
			r.awaitSaved()
			return known, nil // that is queued already
		case known.instance == nil && c.registered == nil && t.unanswered != nil:
			return record{}, cause // etcd may still commit the change before the removal
		case known.instance == nil && c.registered == nil:
			return record{}, fmt.Errorf("%s %s: %w", action, key, ErrNotFound)
		}
		stamp, err := r.opts.Clock.Tick()
		if err != nil {
			return record{}, fmt.Errorf("%s %s: %w", action, key, err)
		}
		if c.registered != nil {
			c.registered.Registration = stamp
			if known.instance != nil && sameContent(known.instance, c.registered) { // it may write nothing
				c.registered.Registration = known.instance.Registration
			}
		}
		next := c.apply(known).withStamp(stamp)
		if next.instance != nil {
			next.instance.Revision, next.instance.Fingerprint = 0, federation.Fingerprint{}
		}
		r.slots.take(t)
		added, err := r.pending.add(behind, &queuedWrite{
			key: key, stamp: stamp, accepted: time.Now().Round(0), action: action, author: opts.Author,
			change: c, seen: known.instance, next: next, turn: make(chan struct{}, 1),
		}, t)
		if added {
			r.anticipate(key)
			r.awaitSaved()
		}
		if added || err != nil {
			return next, err
		}
	}
}

// anticipate applies the drain, failure and weight of a queued write to this edge's sink at once.
// An instance whose removal is queued drains. Without a queued write, the sink gets the view's
// state.
func (r *Registry) anticipate(key federation.Key) {
	w := r.pending.newest(key)
	known := r.instance(key)
	if known == nil {
		return
	}
	shown := *known
	switch {
	case w == nil:
	case w.next.instance == nil:
		shown.Draining = true
	default:
		next := w.next.instance
		shown.Draining, shown.Failed = next.Draining, next.Failed
		shown.Weight, shown.RegisteredWeight = next.Weight, next.RegisteredWeight
	}
	r.opts.Sink.Anticipate(&shown)
}

// replayPending replays the queue whenever it has writes and etcd answers.
func (r *Registry) replayPending(ctx context.Context) {
	for wait.For(ctx, r.pending.added) {
		retry := r.backoff()
		for ctx.Err() == nil && r.lease.Wait(ctx) == nil && !r.replayAll(ctx) {
			retry.Sleep(ctx)
		}
	}
}

// replayAll replays the queued writes in order. It stops and reports false at the first failure.
func (r *Registry) replayAll(ctx context.Context) bool {
	for _, w := range r.pending.inOrder() {
		call, cancel := context.WithTimeout(ctx, r.timing.Write)
		err := r.replay(call, w)
		cancel()
		if err != nil {
			r.log.Debug("write stays queued", "instance", w.key.String(), "error", err)
			return false
		}
	}
	return true
}

// writeAfterQueued replays a key's queued writes and then makes w, which must not overtake them.
func (r *Registry) writeAfterQueued(ctx context.Context, key federation.Key, t *attempts, w write) (record, error) {
	for q := r.pending.first(key); q != nil; q = r.pending.first(key) {
		if err := r.waitForLease(ctx, w.action, key); err != nil {
			return record{}, err
		}
		if err := r.replay(ctx, q); err != nil {
			return record{}, err
		}
	}
	r.awaitSaved() // otherwise a restart could repeat the replayed writes after this one
	return r.resume(ctx, key, w, t)
}

// replay commits or drops one queued write. After an error the write stays queued.
func (r *Registry) replay(ctx context.Context, w *queuedWrite) error {
	select {
	case w.turn <- struct{}{}:
		defer func() { <-w.turn }()
	case <-ctx.Done():
		return unavailable(ctx, w.action+" "+w.key.String(), ctx.Err())
	}
	if !r.pending.begin(w) {
		return nil // replayed by another goroutine, or merged into a newer write
	}
	var stored record
	_, err := r.resume(ctx, w.key, write{
		action: w.action, author: w.author, replaces: w.change.registered != nil || w.change.removed,
		decide: func(current record, _ map[string]bool) (decision, error) {
			stored = current
			return r.decideReplay(w, current)
		},
	}, &w.tries)
	if !errors.Is(err, errNotReplayed) {
		r.pending.end(w, err == nil)
		if err == nil {
			r.slots.release(&w.tries)
		}
		return err
	}
	e := Event{Kind: EventReplayRejected, Key: w.key, Stamp: w.stamp, By: stored.stamp(), Revision: stored.mod}
	if errors.Is(err, errReplayAge) {
		e.Kind = EventReplayExpired
	}
	if stored.instance != nil {
		e.Owner = stored.instance.Owner
	}
	r.counters.rejectedReplays.Add(1)
	r.log.Warn("queued write was dropped", "instance", w.key.String(), "action", w.action, "error", err)
	r.emit(e)
	if w.change.registered != nil {
		r.pending.setDropped(w.key, w.change.registered)
	}
	r.pending.end(w, true)
	r.slots.release(&w.tries)
	r.anticipate(w.key)
	return nil
}

// Why a queued write is dropped.
var (
	errNotReplayed = errors.New("queued write is not replayed")
	errReplayAge   = fmt.Errorf("%w: it is too old", errNotReplayed)
	errRemoved     = fmt.Errorf("%w: the instance was removed since", errNotReplayed)
	errReplaced    = fmt.Errorf("%w: another program has registered the instance since", errNotReplayed)
)

// decideReplay applies a queued change to the current record. The change is dropped if the instance
// was removed since, or registered by another program or at another edge. Fields that others have
// changed since keep their values.
func (r *Registry) decideReplay(w *queuedWrite, current record) (decision, error) {
	i, stamp, seen := current.instance, current.stamp(), w.seen
	if stamp.Origin == r.self && stamp.Compare(w.stamp) < 0 {
		seen = i // the view did not have this edge's own last write yet
	}
	// The same program still has the id: it has not registered since, or only here
	// before this write.
	same := i != nil && (seen != nil && i.Registration == seen.Registration ||
		i.Registration.Origin == r.self && i.Registration.Compare(w.stamp) < 0)
	switch {
	case time.Since(w.accepted) > r.timing.ReplayAge:
		return decision{}, errReplayAge
	case current.broken != nil:
		return decision{}, fmt.Errorf("%w: stored %w", errNotReplayed, current.broken)
	case i == nil && w.change.removed:
		return decision{}, errUnchanged
	case i == nil && w.change.registered != nil && stamp.Origin == r.self &&
		(current.tomb.Reason == EventDeregistered || stamp.Compare(w.stamp) < 0):
		// This edge removed it earlier. It writes an instance's changes in order; only an expiry
		// can overtake them.
		return decision{next: w.change.apply(current)}, nil
	case i == nil:
		return decision{}, errRemoved
	case i.Owner != r.self && (i.Registration.IsZero() || !same):
		return decision{}, fmt.Errorf("%w: %w", errNotReplayed, &OwnedError{Owner: i.Owner})
	case seen != nil && i.Address != seen.Address, !i.Registration.IsZero() && !same:
		return decision{}, errReplaced
	}
	next := w.change.keeping(seen, i).apply(current)
	if next.instance != nil && i.Owner != r.self { // another edge has adopted it
		next.instance.Owner, next.instance.OrphanedAt, next.instance.Stale = i.Owner, i.OrphanedAt, i.Stale
	}
	if sameState(i, next.instance) {
		return decision{}, errUnchanged
	}
	return decision{next: next}, nil
}
