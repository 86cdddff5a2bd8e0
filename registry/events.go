package registry

import (
	"reflect"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// EventKind says what happened to an instance.
type EventKind string

// The kinds. Those up to EventOrphanExpired are seen by every edge, in etcd's
// order; the others only by the edge that made the write.
const (
	EventRegistered    EventKind = "registered"
	EventUpdated       EventKind = "updated"
	EventDraining      EventKind = "draining"
	EventFailed        EventKind = "failed"   // its program ended unexpectedly
	EventAdopted       EventKind = "adopted"  // another edge owns it now
	EventOrphaned      EventKind = "orphaned" // owner gone, nobody adopted it
	EventStale         EventKind = "stale"    // kept although no heartbeat is accepted
	EventResumed       EventKind = "resumed"  // a heartbeat of it was accepted again
	EventDeregistered  EventKind = "deregistered"
	EventExpired       EventKind = "expired"        // its heartbeats ended
	EventOrphanExpired EventKind = "orphan-expired" // orphaned for the orphan TTL

	// EventSuperseded: a write of this edge was overwritten, by another edge
	// or by a concurrent write of this one.
	EventSuperseded EventKind = "superseded"
	// EventReplayRejected: a write that was queued while etcd was down was
	// dropped, because the instance was removed, registered by another program
	// or taken over by another edge since.
	EventReplayRejected EventKind = "replay-rejected"
	// EventReplayExpired: a queued write grew too old to be replayed safely.
	EventReplayExpired EventKind = "replay-expired"
)

// Event is one change of one instance.
type Event struct {
	Kind EventKind
	federation.Key
	// Stamp is the stamp of the write. If two writes are involved, it is that of the loser.
	Stamp federation.Stamp
	// By is the stamp of the winner, if two writes are involved.
	By federation.Stamp
	// Revision is etcd's revision of the winning write, or 0 if it is unknown.
	Revision int64
	// Owner is the owner after the event. Previous is the one before, if it differs.
	Owner    string
	Previous string
	Time     time.Time // when this edge saw it
}

func (r *Registry) emit(events ...Event) {
	if r.opts.OnEvent == nil {
		return
	}
	now := time.Now()
	for _, e := range events {
		e.Time = now
		r.opts.OnEvent(e)
	}
}

// appendEvents appends the events between two states of an instance, of which one may be nil.
// removed is its tombstone, if it has one.
func (r *Registry) appendEvents(events []Event, before, after *federation.Instance, removed *tombstone, revision int64) []Event {
	if after == nil {
		e := Event{Kind: EventDeregistered, Key: before.Key, Stamp: before.Stamp, Revision: revision, Owner: before.Owner}
		if removed != nil {
			e.Kind, e.Stamp = removed.Reason, removed.Stamp
		}
		return append(events, e)
	}
	e := Event{Kind: EventUpdated, Key: after.Key, Stamp: after.Stamp, Revision: revision, Owner: after.Owner}
	if before != nil && before.Owner != after.Owner {
		e.Previous = before.Owner
	}
	switch {
	case before == nil:
		e.Kind = EventRegistered
	case before.OrphanedAt.IsZero() && !after.OrphanedAt.IsZero():
		e.Kind = EventOrphaned
	case before.Owner != after.Owner, !before.OrphanedAt.IsZero() && after.OrphanedAt.IsZero():
		e.Kind = EventAdopted
	case !before.Stale && after.Stale:
		e.Kind = EventStale
	case before.Stale && !after.Stale:
		e.Kind = EventResumed
	case !before.Draining && after.Draining:
		e.Kind = EventDraining
	case !before.Failed && after.Failed:
		e.Kind = EventFailed
	}
	events = append(events, e)
	// Another edge supersedes a write of this edge if it changes the content or ends a drain.
	if before != nil && before.Stamp.Origin == r.self && after.Stamp.Origin != r.self &&
		(!sameContent(before, after) || before.Draining && !after.Draining) {
		e.Kind, e.Stamp, e.By = EventSuperseded, before.Stamp, after.Stamp
		events = append(events, e)
	}
	return events
}

// sameState reports whether writing after over before would change nothing.
func sameState(before, after *federation.Instance) bool {
	return before != nil && after != nil && sameContent(before, after) &&
		before.Draining == after.Draining && before.Failed == after.Failed && before.Stale == after.Stale &&
		before.Weight == after.Weight
}

// sameContent reports whether two instances were registered with the same data. It ignores the
// owner, the stamps, and the fields that edges and operators set.
func sameContent(a, b *federation.Instance) bool {
	return reflect.DeepEqual(content(a), content(b))
}

func content(i *federation.Instance) federation.Instance {
	c := *i
	c.Owner, c.OrphanedAt, c.Stale, c.Draining, c.Failed = "", time.Time{}, false, false, false
	c.Weight, c.RegisteredWeight = i.OwnWeight(), nil
	c.Stamp, c.Registration, c.Revision, c.Fingerprint = federation.Stamp{}, federation.Stamp{}, 0, federation.Fingerprint{}
	if len(c.Tags) == 0 {
		c.Tags = nil
	}
	if len(c.Unknown) == 0 {
		c.Unknown = nil
	}
	return c
}
