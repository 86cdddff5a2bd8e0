package registry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Heartbeat accepts an instance's heartbeat at any edge. The owner restarts the TTL. Another edge
// forwards the heartbeat to the owner. It adopts the instance instead if the owner is gone, or if
// only this edge is in the instance's zone.
//
// ErrNotFound asks the instance to register again: it is not registered, is marked as failed, or
// its queued registration was dropped.
//
// An owner without a lease also relays the heartbeat, because another edge may have adopted the
// instance. If it cannot, it returns ErrIsolated, and the instance should try another edge too.
func (r *Registry) Heartbeat(ctx context.Context, key federation.Key) error {
	own, err := r.heartbeat(ctx, key)
	if own && !r.lease.Held() {
		err = cmp.Or(err, r.relayHeartbeat(ctx, key))
	}
	return err
}

// heartbeat is Heartbeat without the relay. It reports whether this edge is the owner in its view.
func (r *Registry) heartbeat(ctx context.Context, key federation.Key) (own bool, err error) {
	i := r.instance(key)
	if r.pending.hasDropped(key, i) {
		return false, fmt.Errorf("heartbeat of %s, whose registration was dropped: %w", key, ErrNotFound)
	}
	own = r.refresh(key)
	if i != nil && i.Failed && r.pending.newest(key) == nil {
		// The view may be outdated. If etcd cannot confirm the failure, the heartbeat counts.
		if stored, err := r.lookUp(ctx, key); err == nil && stored.Failed {
			return own, fmt.Errorf("heartbeat of %s, which is reported as failed: %w", key, ErrNotFound)
		}
	}
	if own {
		return true, nil
	}
	return false, r.forwardOrAdopt(ctx, key, i)
}

// forwardOrAdopt handles the heartbeat of another edge's instance. i is nil if the view lacks it.
func (r *Registry) forwardOrAdopt(ctx context.Context, key federation.Key, i *federation.Instance) error {
	if i == nil {
		// Registered a moment ago at another edge, or not at all.
		var err error
		if i, err = r.lookUp(ctx, key); err != nil {
			return err
		}
	}
	if i.Owner == r.self && i.OrphanedAt.IsZero() {
		return nil // the watch is about to deliver it, with a full TTL
	}
	ownerLives := i.OrphanedAt.IsZero() && r.ownerState(i.Owner) == ownerAlive
	if ownerLives && (!r.isCloserThanOwner(i) || !r.lease.Held()) {
		return r.forwardHeartbeat(ctx, i.Owner, key)
	}
	err := r.adopt(ctx, i, "heartbeat")
	var owned *OwnedError
	switch {
	case errors.As(err, &owned): // another edge was faster
		return r.forwardHeartbeat(ctx, owned.Owner, key)
	case err != nil && ownerLives: // the owner can still accept the heartbeat
		return r.forwardHeartbeat(ctx, i.Owner, key)
	}
	return err
}

// lookUp reads an instance from etcd. Concurrent reads are limited, because a client can send many
// heartbeats for unknown ids.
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

func (r *Registry) forwardHeartbeat(ctx context.Context, owner string, key federation.Key) error {
	forward := r.forward.Load()
	if forward == nil {
		return fmt.Errorf("heartbeat of %s: %w: no connection to edge %s, which owns it", key, ErrUnavailable, owner)
	}
	if err := (*forward)(ctx, owner, key); err != nil {
		return unavailable(ctx, "heartbeat of "+key.String()+" to edge "+owner, err)
	}
	r.counters.forwarded.Add(1)
	return nil
}

// HeartbeatFromPeer accepts a heartbeat that another edge has forwarded. If this edge is no longer
// the owner, it counts and drops the heartbeat: the other edge will soon see the new owner.
func (r *Registry) HeartbeatFromPeer(key federation.Key) {
	if !r.refresh(key) {
		r.counters.misdirected.Add(1)
	}
}

// refresh restarts an instance's TTL if this edge owns it.
func (r *Registry) refresh(key federation.Key) (own bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.view.refresh(key, time.Now())
}

// RejectedHeartbeat records that a heartbeat was rejected, for example because of its token. The
// owner then keeps the instance as stale. Nothing else follows, since anybody can send such a
// heartbeat. It does not block.
func (r *Registry) RejectedHeartbeat(key federation.Key) {
	r.counters.rejectedHeartbeats.Add(1)
	if r.RejectedHeartbeatFromPeer(key) {
		return
	}
	select {
	case r.rejected <- key:
	default: // another one follows within the TTL
	}
}

// RejectedHeartbeatFromPeer records a heartbeat that another edge has rejected. It reports whether
// this edge owns the instance.
func (r *Registry) RejectedHeartbeatFromPeer(key federation.Key) (own bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	beat, own := r.view.heartbeats[key]
	if own {
		beat.rejected = time.Now()
		r.view.heartbeats[key] = beat
	}
	return own
}

// ObserveHealth records the results of this edge's health checks. An instance that answers with
// errors does not count as down.
func (r *Registry) ObserveHealth(records []federation.HealthRecord) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for n := range records {
		beat, own := r.view.heartbeats[records[n].Subject]
		switch {
		case !own, records[n].Status == federation.HealthUnknown:
			continue
		case records[n].Status == federation.Unhealthy && !records[n].Answers:
			beat.down, beat.returned = true, time.Time{}
		case beat.down && beat.returned.IsZero():
			beat.returned = records[n].Received
		}
		r.view.heartbeats[records[n].Subject] = beat
	}
}
