package quota

import (
	"hash/maphash"
	"sync"
	"time"
)

const (
	shards = 256
	// sweepEvery is the least time between the sweeps of two shards. A sweep of a full shard
	// takes about a hundredth of it.
	sweepEvery = 10 * time.Millisecond
)

// shard is a part of the table of buckets. Keys are hashes with a secret seed, so a long key
// takes no more memory than a short one, and nobody can choose keys that collide.
type shard struct {
	mu       sync.Mutex
	entries  map[uint64]entry  // without pointers, so that the garbage collector skips it
	leases   map[uint64]*lease // of the entries that are in use and global
	inFlight map[uint64]int    // of concurrency limits
	global   uint64            // decisions of global limits
	_        [24]byte          // fills a cache line
}

// entry is a bucket that is not full. A bucket without an entry is full.
type entry struct {
	fullAt time.Duration // since the store's start
	// The counters of Store.byNetwork and Store.byWorkspace that include this entry.
	network   uint16
	workspace uint8
}

// level says who shares a bucket. A bucket is never dropped before it is full, because that would
// reset a quota. If there is no room for a new key, it gets the bucket of the next level instead.
type level uint8

const (
	levelKey         level = iota
	levelNetwork           // the new keys from an IPv4 /24 or IPv6 /48
	levelWideNetwork       // the new keys from an IPv4 /16 or IPv6 /32
	levelLimit             // all new keys
)

// lock returns a key's bucket, with its shard locked.
func (l *Limit) lock(key *Key) (b bucket) {
	s := l.store
	b.Limit = l
	for swept := false; ; {
		var buffer [maxSharedName]byte
		b.slot = maphash.Bytes(s.keySeed, key.name(b.level, &buffer)) ^ l.hash
		b.shard = &s.shards[b.slot%shards]
		b.shard.mu.Lock()
		// Not the request's start: a client that sends slowly could choose that time.
		b.now = s.now()
		var found bool
		if b.entry, found = b.shard.entries[b.slot]; found {
			return b
		}
		if next := s.nextSweep.Load(); !swept && int64(b.now) >= next && s.nextSweep.CompareAndSwap(next, int64(b.now+sweepEvery)) {
			b.shard.mu.Unlock()
			s.sweep(b.now)
			swept = true
			continue
		}
		if b.insert(key) {
			return b
		}
		b.shard.mu.Unlock()
		b.level++
		s.metrics.overflows.Inc()
	}
}

// insert adds the entry of a full bucket, unless the client's wide network or the workspace has too
// many. What they may have is a multiple of the room that is left, so they never get all of it
// (Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet switches", 1998).
// One network can fill 2/3 of the table with keys, and one workspace 8/9.
func (b *bucket) insert(key *Key) bool {
	s := b.store
	var buffer [maxSharedName]byte
	b.entry = entry{fullAt: b.now, network: uint16(maphash.Bytes(s.keySeed, key.name(levelWideNetwork, &buffer)) ^ b.owner), workspace: uint8(b.owner)}
	network, workspace := &s.byNetwork[b.network], &s.byWorkspace[b.workspace]
	room := (int64(s.opts.MaxKeys) - s.keys.Load()) << b.level
	// The configuration bounds the number of buckets that belong to a whole limit.
	if b.level < levelLimit && len(key.value) > 0 && (int64(network.Load()) >= 2*room || int64(workspace.Load()) >= 8*room) {
		return false
	}
	s.count(b.entry, 1)
	if b.shard.entries == nil {
		b.shard.entries = make(map[uint64]entry)
	}
	b.shard.entries[b.slot] = b.entry
	return true
}

func (s *Store) count(e entry, change int32) {
	s.keys.Add(int64(change))
	s.byNetwork[e.network].Add(change)
	s.byWorkspace[e.workspace].Add(change)
}

// sweep drops the full buckets of the next shard. New keys call it, since only they need room.
func (s *Store) sweep(now time.Duration) {
	shard := &s.shards[s.sweeps.Add(1)%shards]
	shard.mu.Lock()
	defer shard.mu.Unlock()
	for slot, e := range shard.entries {
		// The second keeps a key that is in use from being dropped and added all the time.
		if e.fullAt < now-time.Second && shard.leases[slot] == nil {
			delete(shard.entries, slot)
			s.count(e, -1)
		}
	}
}
