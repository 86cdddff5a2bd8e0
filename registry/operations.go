package registry

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// PutOptions are the options of a write.
type PutOptions struct {
	// IfMatch, unless 0, is the revision that the instance must have. Otherwise the write fails
	// with ErrPreconditionFailed.
	IfMatch int64
	// Author is who asked for the write. The history keeps its first 256 bytes.
	Author string
	// Allow may reject the write. It is called once, with the value's size in bytes, before anything is
	// sent to etcd. It is not called when a write is queued or replayed, and may be nil.
	Allow func(size int) error
}

// Register stores an instance with this edge as its owner, and returns it with stamp and revision.
// It counts as a heartbeat, and writes nothing if nothing has changed. An operator's weight and the
// fields that this version does not know are kept.
//
// If another living edge owns the id, Register returns *OwnedError, unless the stored instance is
// stale, failed or orphaned, has the same address, or has ended according to Options.Gone. An edge
// is not living if it has no lease or gossip considers it dead.
//
// If etcd does not answer within Timing.Write, the registration of an instance that this edge owns
// is queued and returned with revision 0. Any other one fails with ErrUnavailable.
func (r *Registry) Register(ctx context.Context, i federation.Instance, opts PutOptions) (federation.Instance, error) {
	i.Owner, i.OrphanedAt, i.Stale = r.self, time.Time{}, false
	i.Revision, i.Stamp, i.Registration, i.Fingerprint = 0, federation.Stamp{}, federation.Stamp{}, federation.Fingerprint{}
	if err := i.Validate(); err != nil {
		return federation.Instance{}, err
	}
	stored, unchanged, err := r.submit(ctx, i.Key, "register", opts, change{registered: &i})
	switch {
	case err != nil:
		return federation.Instance{}, err
	case stored.mod == 0: // queued, but still a heartbeat
		r.refresh(i.Key)
		if !r.lease.Held() {
			_ = r.relayHeartbeat(ctx, i.Key) // an isolated edge has queued the registration too
		}
	case !unchanged || !r.refresh(i.Key):
		r.startTTL(stored.instance, nil)
	}
	r.pending.setDropped(i.Key, nil)
	return *stored.instance, nil
}

func (r *Registry) decideRegister(ctx context.Context, i federation.Instance, current record, living map[string]bool) (decision, error) {
	if errors.Is(current.broken, federation.ErrSchema) {
		return decision{}, fmt.Errorf("register %s: stored %w", i.Key, current.broken)
	}
	absent, err := r.checkOwner(current.instance, living)
	if err != nil && !r.isReplaced(ctx, current.instance, &i) {
		return decision{}, fmt.Errorf("register %s: %w", i.Key, err)
	}
	next := change{registered: &i}.apply(current)
	// Some programs register instead of sending heartbeats: then the last write was the same registration.
	// An instance whose TTL is over is written anyway, since it may be about to be removed.
	if now := current.instance; now != nil && now.Revision != 0 && now.Owner == r.self && now.Stamp == now.Registration &&
		sameState(now, next.instance) && !r.isExpired(i.Key) {
		return decision{}, errUnchanged
	}
	return decision{next: next, absent: absent}, nil
}

// keepUnknown merges the stored instance's unknown fields with those of i.
func keepUnknown(stored *federation.Instance, i federation.Instance) map[string]json.RawMessage {
	if stored == nil || len(stored.Unknown) == 0 {
		return i.Unknown
	}
	all := maps.Clone(stored.Unknown)
	maps.Copy(all, i.Unknown)
	return all
}

func precondition(current record, opts PutOptions) error {
	if opts.IfMatch == 0 || current.instance != nil && current.mod == opts.IfMatch {
		return nil
	}
	found := "no instance"
	if current.instance != nil {
		found = fmt.Sprintf("revision %d", current.mod)
	}
	return fmt.Errorf("%w: found %s, wanted %d", ErrPreconditionFailed, found, opts.IfMatch)
}

// startTTL starts the TTL of an instance that this edge has just written. before is its state before
// an adoption, nil for a registration. It is an argument because the view may have i already.
func (r *Registry) startTTL(i, before *federation.Instance) {
	r.mu.Lock()
	defer r.mu.Unlock()
	known := r.view.instances[i.Key]
	// The watch may already have delivered a later write of another edge.
	if known != nil && known.Revision > i.Revision || known == nil && r.view.Revision >= i.Revision {
		return
	}
	r.view.heartbeats[i.Key] = newLiveness(i, before, time.Now())
}

// Deregister replaces an instance with a tombstone, whoever owns it, or returns ErrNotFound. If
// etcd does not answer and this edge is the owner, the removal is queued, and the instance drains
// at this edge meanwhile.
func (r *Registry) Deregister(ctx context.Context, key federation.Key, opts PutOptions) (queued bool, err error) {
	stored, _, err := r.submit(ctx, key, "deregister", opts, change{removed: true})
	return err == nil && stored.mod == 0, err
}

// Update changes an instance, whoever owns it, and returns it as stored, or returns ErrNotFound. It
// writes nothing if nothing changes. If etcd does not answer and this edge is the owner, the update
// is queued, and takes effect at this edge at once.
func (r *Registry) Update(ctx context.Context, key federation.Key, update federation.InstanceUpdate, opts PutOptions) (federation.Instance, error) {
	if err := update.Validate(); err != nil {
		return federation.Instance{}, err
	}
	stored, _, err := r.submit(ctx, key, update.String(), opts, change{update: update})
	if err != nil {
		return federation.Instance{}, err
	}
	return *stored.instance, nil
}

// submit writes a client's change. If etcd does not answer it queues the change, and the returned
// record has mod 0. unchanged says that etcd needed no write.
func (r *Registry) submit(ctx context.Context, key federation.Key, action string, opts PutOptions, c change) (stored record, unchanged bool, err error) {
	call, cancel := context.WithTimeout(ctx, r.timing.Write)
	defer cancel()
	var t attempts
	defer r.slots.release(&t)
	w := write{action: action, author: opts.Author, allow: opts.Allow, replaces: c.registered != nil}
	w.decide = func(current record, living map[string]bool) (d decision, err error) {
		switch err = precondition(current, opts); {
		case err != nil:
		case c.registered != nil:
			d, err = r.decideRegister(call, *c.registered, current, living)
		case current.instance == nil:
			err = fmt.Errorf("%s %s: %w", action, key, ErrNotFound)
		default:
			if d.next = c.apply(current); sameState(current.instance, d.next.instance) {
				err = errUnchanged
			}
		}
		unchanged = errors.Is(err, errUnchanged)
		return d, err
	}
	if c.registered != nil { // without the lease, other edges would see an instance without an owner
		err = r.waitForLease(call, action, key)
	}
	if err == nil {
		stored, err = r.writeAfterQueued(call, key, &t, w)
	}
	switch {
	case err == nil && stored.tomb != nil:
		r.disown(key, stored.mod)
	case errors.Is(err, ErrUnavailable) && ctx.Err() == nil && opts.IfMatch == 0:
		stored, err = r.enqueue(key, action, opts, err, c, &t)
	}
	return stored, unchanged, err
}

func (r *Registry) waitForLease(ctx context.Context, action string, key federation.Key) error {
	if err := r.lease.Wait(ctx); err != nil {
		return unavailable(ctx, action+" "+key.String(), err)
	}
	return nil
}

// disown stops tracking the heartbeats of an instance that was removed at a revision.
func (r *Registry) disown(key federation.Key, revision int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.view.heartbeats[key].mod <= revision {
		delete(r.view.heartbeats, key)
	}
}
