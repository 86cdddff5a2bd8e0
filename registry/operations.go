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

// PutOptions go with a write.
type PutOptions struct {
	// IfMatch, when not 0, is the revision that the instance must have:
	// ErrPreconditionFailed when it has another or is not registered.
	IfMatch int64
	// Author says who asked, for the audit: at most 256 bytes are kept.
	Author string
	// Allow is asked once before something is written to etcd, with its size in bytes. The write
	// ends with its error. nil allows everything. It is not asked about what is queued.
	Allow func(size int) error
}

// Register makes this edge the owner of an instance and stores it as a whole,
// last in etcd's order for its key. It counts as a heartbeat, and is no more than that if it says
// nothing new. The result is what is stored, with its stamp and revision.
//
// An id that is live under another living edge is refused with *OwnedError, unless the
// program that had it is gone: the instance is stale, this one has its address, or
// Options.Gone says so.
// The instance may also move when its owner is gone: without a lease, dead by
// gossip, or the instance orphaned or failed. A weight that an operator has set and
// fields that this version does not know are kept from what was stored before.
//
// While etcd is away, a registration of an instance that this edge owns already is queued
// and returned with revision 0. Any other registration is ErrUnavailable within Timing.Write.
func (r *Registry) Register(ctx context.Context, i federation.Instance, opts PutOptions) (federation.Instance, error) {
	i.Owner, i.OrphanedAt, i.Stale = r.self, time.Time{}, false
	i.Revision, i.Stamp, i.Registration, i.Fingerprint = 0, federation.Stamp{}, federation.Stamp{}, federation.Fingerprint{}
	if err := i.Validate(); err != nil {
		return federation.Instance{}, err
	}
	call, cancel := context.WithTimeout(ctx, r.timing.Write)
	defer cancel()
	var t tries
	defer r.slots.release(&t)
	err := r.lease.Wait(call)
	var stored record
	again := false // it says nothing new
	if err != nil {
		err = unavailable(ctx, "register "+i.String(), err)
	} else {
		stored, err = r.afterQueued(call, i.Key, &t, write{
			action: "register", author: opts.Author, allow: opts.Allow, replaces: true,
			decide: func(current record, living func(string) bool) (decision, error) {
				d, err := r.decideRegister(call, i, opts, current, living)
				again = errors.Is(err, errUnchanged)
				return d, err
			},
		})
	}
	switch {
	case err == nil && again && r.refresh(i.Key):
	case err == nil:
		r.granted(stored.instance, nil)
	case errors.Is(err, ErrUnavailable) && ctx.Err() == nil && opts.IfMatch == 0:
		stored, err = r.later(i.Key, "register", opts, err, change{registered: &i}, &t)
		if err != nil {
			return federation.Instance{}, err
		}
		r.refresh(i.Key) // it is a heartbeat all the same
		if !r.lease.Held() {
			_ = r.relayOn(ctx, i.Key) // at an isolated edge, the registration is queued all the same
		}
	default:
		return federation.Instance{}, err
	}
	r.pending.setDropped(i.Key, nil)
	return *stored.instance, nil
}

func (r *Registry) decideRegister(ctx context.Context, i federation.Instance, opts PutOptions, current record, living func(string) bool) (decision, error) {
	if err := precondition(current, opts); err != nil {
		return decision{}, err
	}
	if errors.Is(current.broken, federation.ErrSchema) {
		return decision{}, fmt.Errorf("register %s: stored %w", i.Key, current.broken)
	}
	absent, err := r.takenOver(current.instance, living)
	if err != nil && !r.replaced(ctx, current.instance, &i) {
		return decision{}, fmt.Errorf("register %s: %w", i.Key, err)
	}
	next := change{registered: &i}.apply(current)
	// Some programs register in place of heartbeats: then the last write was the same registration.
	// An instance that has lapsed is written, since it may be about to be removed.
	if now := current.instance; now != nil && now.Revision != 0 && now.Owner == r.self && now.Stamp == now.Registration &&
		sameState(now, next.instance) && !r.isLapsed(i.Key) {
		return decision{}, errUnchanged
	}
	return decision{next: next, absent: absent}, nil
}

// keepUnknown joins the unknown fields stored with those that came.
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

// granted starts the TTL of an instance that this edge has just written. before is what it has
// adopted, nil for a registration: the watch may have brought i already.
func (r *Registry) granted(i, before *federation.Instance) {
	r.mu.Lock()
	defer r.mu.Unlock()
	known := r.view.instances[i.Key]
	// The watch may already have brought a later write by somebody else.
	if known != nil && known.Revision > i.Revision || known == nil && r.view.Revision >= i.Revision {
		return
	}
	r.view.beats[i.Key] = grant(i, before, time.Now())
}

// Deregister puts a tombstone in the instance's place. Any edge may: it is told
// a key, not a claim to be it. ErrNotFound when nothing is registered. While
// etcd is away, the removal of an instance that this edge owns is queued: the
// instance stays registered and drains at this edge until etcd answers.
func (r *Registry) Deregister(ctx context.Context, key federation.Key, opts PutOptions) (queued bool, err error) {
	stored, err := r.change(ctx, key, "deregister", opts, change{removed: true})
	return err == nil && stored.mod == 0, err
}

// Update changes an instance, whoever owns it, and returns it as stored; an update
// that says nothing new writes nothing. ErrNotFound when nothing is registered. While
// etcd is away, what this edge owns is queued, and changed at this edge at once.
func (r *Registry) Update(ctx context.Context, key federation.Key, update federation.InstanceUpdate, opts PutOptions) (federation.Instance, error) {
	if err := update.Validate(); err != nil {
		return federation.Instance{}, err
	}
	stored, err := r.change(ctx, key, update.String(), opts, change{update: update})
	if err != nil {
		return federation.Instance{}, err
	}
	return *stored.instance, nil
}

// change writes what a change makes of the registered instance.
func (r *Registry) change(ctx context.Context, key federation.Key, action string, opts PutOptions, c change) (record, error) {
	call, cancel := context.WithTimeout(ctx, r.timing.Write)
	defer cancel()
	var t tries
	defer r.slots.release(&t)
	stored, err := r.afterQueued(call, key, &t, write{
		action: action, author: opts.Author, allow: opts.Allow,
		decide: func(current record, _ func(string) bool) (decision, error) {
			if err := precondition(current, opts); err != nil {
				return decision{}, err
			}
			if current.instance == nil {
				return decision{}, fmt.Errorf("%s %s: %w", action, key, ErrNotFound)
			}
			next := c.apply(current)
			if sameState(current.instance, next.instance) {
				return decision{}, errUnchanged
			}
			return decision{next: next}, nil
		},
	})
	switch {
	case err == nil:
		if stored.tomb != nil {
			r.disown(key, stored.mod)
		}
		return stored, nil
	case errors.Is(err, ErrUnavailable) && ctx.Err() == nil && opts.IfMatch == 0:
		return r.later(key, action, opts, err, c, &t)
	}
	return record{}, err
}

// disown forgets the heartbeat of an instance that ended at a revision.
func (r *Registry) disown(key federation.Key, revision int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.view.beats[key].mod <= revision {
		delete(r.view.beats, key)
	}
}
