package registry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Heartbeat takes an instance's sign of life at any edge: it refreshes what
// this edge owns, passes it on to a living owner, and adopts what has none, or has one in
// another zone while this edge is in the instance's.
// ErrNotFound when nothing is registered, so that the instance registers anew, when
// it is said to have failed: it lives, and when its last registration was queued and dropped.
//
// Without its lease this edge may have lost what it owns to another that does
// not hear the heartbeats, so they are relayed as well. ErrIsolated when that cannot be:
// this edge has taken the heartbeat, and another one should get it too.
func (r *Registry) Heartbeat(ctx context.Context, key federation.Key) error {
	own, err := r.heartbeat(ctx, key)
	if own && !r.lease.Held() {
		err = cmp.Or(err, r.relayOn(ctx, key))
	}
	return err
}

// heartbeat also reports whether this edge believes to own the instance.
func (r *Registry) heartbeat(ctx context.Context, key federation.Key) (own bool, err error) {
	r.mu.Lock()
	i := r.view.instances[key]
	r.mu.Unlock()
	if r.pending.hasDropped(key, i) {
		return false, fmt.Errorf("heartbeat of %s, whose registration was dropped: %w", key, ErrNotFound)
	}
	own = r.refresh(key)
	if i != nil && i.Failed && r.pending.held(key) == nil {
		// This view may be old. Without etcd it has to do.
		if stored, err := r.lookUp(ctx, key); err == nil && stored.Failed {
			return own, fmt.Errorf("heartbeat of %s, which is reported as failed: %w", key, ErrNotFound)
		}
	}
	if own {
		return true, nil
	}
	return false, r.beatOfAnother(ctx, key, i)
}

// beatOfAnother takes the heartbeat of an instance that this edge does not own,
// nil for one that it does not know.
func (r *Registry) beatOfAnother(ctx context.Context, key federation.Key, i *federation.Instance) error {
	if i == nil {
		// Registered a moment ago at another edge, or not at all.
		var err error
		if i, err = r.lookUp(ctx, key); err != nil {
			return err
		}
	}
	if i.Owner == r.self && i.OrphanedAt.IsZero() {
		return nil // the watch is about to bring it, with a full TTL
	}
	ownerLives := i.OrphanedAt.IsZero() && r.ownerState(i.Owner) == ownerAlive
	if ownerLives && (!r.returnsHome(i) || !r.lease.Held()) {
		return r.passOn(ctx, i.Owner, key)
	}
	call, cancel := context.WithTimeout(ctx, r.timing.Write)
	defer cancel()
	err := r.adopt(call, i, "heartbeat")
	var owned *OwnedError
	switch {
	case errors.As(err, &owned): // somebody was faster
		return r.passOn(ctx, owned.Owner, key)
	case err != nil && ownerLives: // its owner can take the heartbeat still
		return r.passOn(ctx, i.Owner, key)
	}
	return err
}

// lookUp reads an instance that the view does not have from etcd. It is
// bounded, because who sends heartbeats for unknown ids may send many.
func (r *Registry) lookUp(ctx context.Context, key federation.Key) (*federation.Instance, error) {
	if !federation.ValidName(key.Service) || !federation.ValidName(key.ID) {
		return nil, fmt.Errorf("heartbeat: %w", ErrNotFound)
	}
	what := "heartbeat of " + key.String()
	call, cancel := context.WithTimeout(ctx, r.timing.Write)
	defer cancel()
	select {
	case r.reads <- struct{}{}:
		defer func() { <-r.reads }()
	case <-call.Done():
		return nil, unavailable(ctx, what, call.Err())
	}
	got, err := r.read(call, r.keys.instance(key), key)
	if err != nil {
		return nil, unavailable(ctx, what, err)
	}
	if got.instance == nil {
		return nil, fmt.Errorf("%s: %w", what, ErrNotFound)
	}
	return got.instance, nil
}

func (r *Registry) passOn(ctx context.Context, owner string, key federation.Key) error {
	forward := r.forward.Load()
	if forward == nil {
		return fmt.Errorf("heartbeat of %s: %w: no way to edge %s, which owns it", key, ErrUnavailable, owner)
	}
	if err := (*forward)(ctx, owner, key); err != nil {
		return unavailable(ctx, "heartbeat of "+key.String()+" to edge "+owner, err)
	}
	r.counters.forwarded.Add(1)
	return nil
}

// HeartbeatFromPeer takes a heartbeat that another edge passed on. One for an
// instance that is not owned here any more is counted and dropped: the other
// edge is about to see who owns it.
func (r *Registry) HeartbeatFromPeer(key federation.Key) {
	if !r.refresh(key) {
		r.counters.strayBeats.Add(1)
	}
}

// refresh takes a heartbeat if this edge owns the instance.
func (r *Registry) refresh(key federation.Key) (own bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.view.refresh(key, time.Now())
}

// RejectedHeartbeat notes that a heartbeat of an instance has come and was refused, for its
// token for example. So the instance is not silent, and its owner keeps it as stale. That is
// all: anybody can send such a heartbeat. RejectedHeartbeat does not block.
func (r *Registry) RejectedHeartbeat(key federation.Key) {
	r.counters.refusedBeats.Add(1)
	if r.RejectedHeartbeatFromPeer(key) {
		return
	}
	select {
	case r.refused <- key:
	default: // it comes again: a TTL has several
	}
}

// RejectedHeartbeatFromPeer takes a heartbeat that another edge has refused. It reports whether
// this edge owns the instance.
func (r *Registry) RejectedHeartbeatFromPeer(key federation.Key) (own bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	held, own := r.view.beats[key]
	if own {
		held.refused = time.Now()
		r.view.beats[key] = held
	}
	return own
}

// ObserveHealth takes this edge's own judgements. An instance that is unhealthy for what it answers
// is not down.
func (r *Registry) ObserveHealth(records []federation.HealthRecord) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for n := range records {
		held, own := r.view.beats[records[n].Subject]
		switch {
		case !own, records[n].Status == federation.HealthUnknown:
			continue
		case records[n].Status == federation.Unhealthy && !records[n].Answers:
			held.down, held.returned = true, time.Time{}
		case held.down && held.returned.IsZero():
			held.returned = records[n].Received
		}
		r.view.beats[records[n].Subject] = held
	}
}
