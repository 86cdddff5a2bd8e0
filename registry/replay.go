package registry

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

// later queues a change that etcd could not take, when this edge owns the instance, and
// returns what the key will hold. For any other instance it returns cause, and who its owner
// is. A queued write keeps the lost try of t.
func (r *Registry) later(key federation.Key, action string, opts PutOptions, cause error, c change, t *tries) (record, error) {
	for {
		r.mu.Lock()
		i := r.view.instances[key]
		r.mu.Unlock()
		switch {
		case i == nil, !i.OrphanedAt.IsZero():
			return record{}, cause
		case i.Owner != r.self:
			return record{}, fmt.Errorf("%w: while etcd does not answer, only edge %s can queue this, which owns the instance", cause, i.Owner)
		}
		known, behind := record{instance: i}, r.pending.held(key)
		if behind != nil {
			known = behind.next
		}
		switch {
		case known.instance == nil && c.removed:
			r.awaitSaved()
			return known, nil // that is queued already
		case known.instance == nil && c.registered == nil && t.lost != nil:
			return record{}, cause // etcd may still make the change before the removal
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
			key: key, stamp: stamp, taken: time.Now().Round(0), action: action, author: opts.Author,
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

// anticipate shows at once, at this edge, what a queued write says of an instance's
// drain, failure and weight: nobody who asks for that wants to wait until etcd is back.
// An instance that is to be removed drains. Without a queued write it shows what etcd
// said last.
func (r *Registry) anticipate(key federation.Key) {
	w := r.pending.held(key)
	r.mu.Lock()
	known := r.view.instances[key]
	r.mu.Unlock()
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

// replayPending writes what was queued, in its order, when etcd is back.
func (r *Registry) replayPending(ctx context.Context) {
	for wait.For(ctx, r.pending.kick) {
		retry := r.backoff()
		for ctx.Err() == nil && r.lease.Wait(ctx) == nil && !r.replayAll(ctx) {
			retry.Sleep(ctx)
		}
	}
}

// replayAll writes what is queued until etcd does not answer, and reports
// whether nothing is left of it.
func (r *Registry) replayAll(ctx context.Context) bool {
	for _, w := range r.pending.inOrder() {
		call, cancel := context.WithTimeout(ctx, r.timing.Write)
		err := r.replay(call, w)
		cancel()
		if err != nil {
			r.log.Debug("queued write waits on", "instance", w.key.String(), "error", err)
			return false
		}
	}
	return true
}

// afterQueued makes a write when what is queued for its key is written: a write must not
// overtake those before it.
func (r *Registry) afterQueued(ctx context.Context, key federation.Key, t *tries, w write) (record, error) {
	for q := r.pending.first(key); q != nil; q = r.pending.first(key) {
		if err := r.lease.Wait(ctx); err != nil {
			return record{}, unavailable(ctx, w.action+" "+key.String(), err)
		}
		if err := r.replay(ctx, q); err != nil {
			return record{}, err
		}
	}
	r.awaitSaved() // or what is written could come again after this
	return r.resume(ctx, key, w, t)
}

// replay makes one queued write or drops it, unless it returns an error: then it waits on.
func (r *Registry) replay(ctx context.Context, w *queuedWrite) error {
	select {
	case w.turn <- struct{}{}:
		defer func() { <-w.turn }()
	case <-ctx.Done():
		return unavailable(ctx, w.action+" "+w.key.String(), ctx.Err())
	}
	if !r.pending.begin(w) {
		return nil // made by another goroutine, or a part of a newer one
	}
	var stored record
	_, err := r.resume(ctx, w.key, write{
		action: w.action, author: w.author, replaces: w.change.registered != nil || w.change.removed,
		decide: func(current record, _ func(string) bool) (decision, error) {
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
	r.counters.refusedPlays.Add(1)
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

// decideReplay applies a queued change to what etcd holds by now. The change is void if
// the instance that its writer saw was removed since, or registered by another program or at
// another edge. What others changed since stays as they left it.
func (r *Registry) decideReplay(w *queuedWrite, current record) (decision, error) {
	i, stamp, seen := current.instance, current.stamp(), w.seen
	if stamp.Origin == r.self && stamp.Compare(w.stamp) < 0 {
		seen = i // the view did not have this edge's own last write yet
	}
	// The program that was meant has not registered since, or did so here before this write.
	same := i != nil && (seen != nil && i.Registration == seen.Registration ||
		i.Registration.Origin == r.self && i.Registration.Compare(w.stamp) < 0)
	switch {
	case time.Since(w.taken) > r.timing.ReplayAge:
		return decision{}, errReplayAge
	case current.broken != nil:
		return decision{}, fmt.Errorf("%w: stored %w", errNotReplayed, current.broken)
	case i == nil && w.change.removed:
		return decision{}, errUnchanged
	case i == nil && w.change.registered != nil && stamp.Origin == r.self &&
		(current.tomb.Reason == EventDeregistered || stamp.Compare(w.stamp) < 0):
		// This edge removed it before: it makes the writes of an instance in their order. Only
		// the removal of a silent instance does not wait for those before it.
		return decision{next: w.change.apply(current)}, nil
	case i == nil:
		return decision{}, errRemoved
	case i.Owner != r.self && (i.Registration.IsZero() || !same):
		return decision{}, fmt.Errorf("%w: %w", errNotReplayed, &OwnedError{Owner: i.Owner})
	case seen != nil && i.Address != seen.Address, !i.Registration.IsZero() && !same:
		return decision{}, errReplaced
	}
	next := w.change.keeping(seen, i).apply(current)
	if next.instance != nil && i.Owner != r.self { // which has adopted it
		next.instance.Owner, next.instance.OrphanedAt, next.instance.Stale = i.Owner, i.OrphanedAt, i.Stale
	}
	if sameState(i, next.instance) {
		return decision{}, errUnchanged
	}
	return decision{next: next}, nil
}
