package quota

import (
	"hash/maphash"
	"sync"
	"time"
)

const (
	shards = 256
	// sweepEvery is the least time between the sweeps of two shards.
	sweepEvery = 10 * time.Millisecond
)

// shard is a part of the table of buckets. Keys are hashes with a secret seed, so a long key
// takes no more memory than a short one, and nobody can choose keys that collide.
type shard struct {
	mu       sync.Mutex
	entries  entries
	leases   map[uint64]*lease // of the entries that are in use and global
	inFlight map[uint64]int    // of concurrency limits
	global   uint64            // decisions of global limits
	_        [40]byte          // fills two cache lines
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

// lock makes b the bucket that its limit has for a key, and locks its shard.
func (b *bucket) lock(key *Key) {
	s := b.store
	for swept := false; ; {
		var buffer [maxSharedName]byte
		b.slot = maphash.Bytes(s.keySeed, key.name(b.level, &buffer)) ^ b.hash | shards // never 0
		b.shard = &s.shards[b.slot%shards]
		b.shard.mu.Lock()
		// Not the request's start: a client that sends slowly could choose that time.
		b.now = s.now()
		if b.entry = b.shard.entries.find(b.slot); b.entry != nil {
			return
		}
		if next := s.nextSweep.Load(); !swept && int64(b.now) >= next && s.nextSweep.CompareAndSwap(next, int64(b.now+sweepEvery)) {
			b.shard.mu.Unlock()
			s.sweep(b.now)
			swept = true
			continue
		}
		if b.insert(key) {
			return
		}
		b.shard.mu.Unlock()
		b.level++
		s.metrics.overflows.Inc()
	}
}

// insert adds the entry of a full bucket, unless the client's wide network or the workspace has too
// many. What they may have is a multiple of the room that is left, so they never get all of it
// (Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet switches", 1998).
// One network can fill 2/3 of the table with keys, and one workspace 8/9, or 32/33 with keys from many networks.
func (b *bucket) insert(key *Key) bool {
	s := b.store
	var buffer [maxSharedName]byte
	o := owner{network: uint16(maphash.Bytes(s.keySeed, key.name(levelWideNetwork, &buffer)) ^ b.owner), workspace: uint8(b.owner)}
	network, workspace := int64(s.byNetwork[o.network].Load()), int64(s.byWorkspace[o.workspace].Load())
	room := (int64(s.opts.MaxKeys) - s.keys.Load()) << b.level
	if network < room/16 {
		room *= 4 // several networks that flood together do not use up their workspace's room for others
	}
	// The configuration bounds the number of buckets that belong to a whole limit.
	if b.level < levelLimit && len(key.value) > 0 && (network >= 2*room || workspace >= 8*room) {
		return false
	}
	s.count(o, 1)
	b.entry = b.shard.entries.add(entry{b.slot, b.now}, o)
	return true
}

func (s *Store) count(o owner, change int32) {
	s.keys.Add(int64(change))
	s.byNetwork[o.network].Add(change)
	s.byWorkspace[o.workspace].Add(change)
}

// sweep drops the full buckets of the next shard. New keys call it, since only they need room.
func (s *Store) sweep(now time.Duration) {
	shard := &s.shards[s.sweeps.Add(1)%shards]
	shard.mu.Lock()
	defer shard.mu.Unlock()
	shard.entries.drop(func(e entry, o owner) bool {
		// The second keeps a key that is in use from being dropped and added all the time.
		gone := e.fullAt < now-time.Second && shard.leases[e.hash] == nil
		if gone {
			s.count(o, -1)
		}
		return gone
	})
}
