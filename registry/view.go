package registry

import (
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/etcd"
)

// view is this edge's copy of the registry, and the heartbeats of the instances that it owns.
// Registry.mu guards it.
type view struct {
	self string
	etcd.Position
	mark int64 // revision of the compaction mark; a lower one shows that etcd was restored
	// live: the view came from etcd. A view from the cache leads to no adoption and no removal.
	live bool
	// cached: the instances that etcd lacks came from the cache, and may have been removed since.
	cached     bool
	instances  map[federation.Key]*federation.Instance
	edges      map[string]knownEdge
	owned      map[string]int // instances by owner, orphans left out
	orphans    int
	stale      int // of all edges
	heartbeats map[federation.Key]liveness
	byAddress  map[string][]federation.Key // the instances of this edge by address
	changes    uint64                      // counts the changes of instances and edges, for the cache
}

type knownEdge struct {
	federation.Edge
	mod  int64
	seen time.Time
}

// isUnreadable reports whether only the edge's id is known.
func (e knownEdge) isUnreadable() bool { return e.Zone == "" }

// liveness is the owner's record of an instance's heartbeats.
type liveness struct {
	until    time.Time     // its TTL after the last accepted heartbeat; zero: it sends none
	mod      int64         // ModRevision of the write that this belongs to
	interval time.Duration // between its last two heartbeats; 0: not known
	rejected time.Time     // when its last rejected heartbeat came
	// unanswered counts the latest consecutive probes that it did not answer, while it is
	// stale.
	unanswered int
	// These are about the time since its last accepted heartbeat.
	down     bool      // it did not answer at some time
	returned time.Time // when it answered again after that; zero: it did not
	replaced bool      // another instance has got its address
}

// newLiveness returns the liveness of an instance that this edge has begun to own: one full TTL. A stale
// instance gets no time, because only a heartbeat makes it fresh. An orphan counts as having been
// down: no edge could reach it, so another program may answer at its address now.
func newLiveness(i, before *federation.Instance, now time.Time) liveness {
	b := liveness{mod: i.Revision}
	if before != nil && !before.OrphanedAt.IsZero() && before.Registration == i.Registration {
		b.down, b.returned = true, now
	}
	switch {
	case i.TTL == 0:
	case i.Stale:
		b.until = now
	default:
		b.until = now.Add(time.Duration(i.TTL))
	}
	return b
}

func newView(self string) view {
	return view{
		self:       self,
		instances:  make(map[federation.Key]*federation.Instance),
		edges:      make(map[string]knownEdge),
		owned:      make(map[string]int),
		heartbeats: make(map[federation.Key]liveness),
		byAddress:  make(map[string][]federation.Key),
	}
}

func (v *view) count(i *federation.Instance, by int) {
	if i != nil && i.Stale {
		v.stale += by
	}
	if i != nil && i.Owner == v.self {
		v.index(i, by > 0)
	}
	switch {
	case i == nil:
	case !i.OrphanedAt.IsZero():
		v.orphans += by
	case v.owned[i.Owner]+by == 0:
		delete(v.owned, i.Owner)
	default:
		v.owned[i.Owner] += by
	}
}

func (v *view) index(i *federation.Instance, put bool) {
	all := v.byAddress[i.Address]
	if put {
		v.byAddress[i.Address] = append(all, i.Key)
		return
	}
	all = slices.DeleteFunc(all, func(key federation.Key) bool { return key == i.Key })
	if v.byAddress[i.Address] = all; len(all) == 0 {
		delete(v.byAddress, i.Address)
	}
}

// put applies the write of an instance.
func (v *view) put(i *federation.Instance, now time.Time) {
	v.changes++
	before := v.instances[i.Key]
	v.instances[i.Key] = i
	v.count(before, -1)
	v.count(i, 1)
	v.track(i, before, now)
	if v.live {
		v.markReplaced(i, before)
	}
}

// markReplaced marks this edge's instances whose address another instance of their zone has taken.
// They count as gone unless they send another heartbeat.
func (v *view) markReplaced(by, before *federation.Instance) {
	if before != nil && before.Address == by.Address {
		return
	}
	for _, key := range v.byAddress[by.Address] {
		beat, own := v.heartbeats[key]
		if own && key != by.Key && v.instances[key].Zone == by.Zone {
			beat.replaced = true
			v.heartbeats[key] = beat
		}
	}
}

// track starts or stops tracking an instance's heartbeats. A new or restarted owner grants a full
// TTL.
func (v *view) track(i, before *federation.Instance, now time.Time) {
	beat, have := v.heartbeats[i.Key]
	switch {
	case have && beat.mod > i.Revision: // a write of this edge that the watch has not delivered yet
	case i.Owner != v.self || !i.OrphanedAt.IsZero():
		delete(v.heartbeats, i.Key)
	case !have || i.TTL == 0 || beat.until.IsZero() || before != nil && before.TTL != i.TTL:
		v.heartbeats[i.Key] = newLiveness(i, before, now)
	default:
		beat.mod = i.Revision
		v.heartbeats[i.Key] = beat
	}
}

// remove applies the removal of an instance at a revision.
func (v *view) remove(key federation.Key, revision int64) {
	if before := v.instances[key]; before != nil {
		v.changes++
		v.count(before, -1)
		delete(v.instances, key)
	}
	if v.heartbeats[key].mod <= revision {
		delete(v.heartbeats, key)
	}
}

// refresh restarts an instance's TTL, and reports whether this edge owns it.
func (v *view) refresh(key federation.Key, now time.Time) bool {
	beat, ok := v.heartbeats[key]
	if !ok {
		return false
	}
	if beat.until.IsZero() {
		return true
	}
	i := v.instances[key]
	if i == nil || i.TTL == 0 {
		// Until the watch delivers the write, the TTL that began with it applies.
		return true
	}
	ttl := time.Duration(i.TTL)
	beat.interval = now.Sub(beat.until.Add(-ttl))
	beat.until, beat.unanswered = now.Add(ttl), 0
	beat.down, beat.returned, beat.replaced = false, time.Time{}, false
	v.heartbeats[key] = beat
	return true
}

// hasOwnerless reports cheaply whether any instance is orphaned or has an owner without a lease.
func (v *view) hasOwnerless() bool {
	if v.orphans > 0 {
		return true
	}
	for owner := range v.owned {
		if _, lives := v.edges[owner]; !lives && owner != v.self {
			return true
		}
	}
	return false
}

// restartTTLs restarts the TTL of this edge's instances, except the stale ones.
func (v *view) restartTTLs(now time.Time) {
	for key, beat := range v.heartbeats {
		if i := v.instances[key]; i != nil && !beat.until.IsZero() && (!i.Stale || beat.until.After(now)) {
			beat.until = now.Add(time.Duration(i.TTL))
			v.heartbeats[key] = beat
		}
	}
}
