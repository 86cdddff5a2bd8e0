package quota

import (
	"fmt"
	"hash/maphash"
)

// Counter counts the requests in flight for each key. Only keys with such requests take memory.
type Counter struct {
	store *Store
	hash  uint64
}

// Counter returns a workspace's counter. Counters with equal arguments have the same counts.
func (s *Store) Counter(workspace, name string) Counter {
	return Counter{s, maphash.String(s.limitSeed, fmt.Sprintf("%q %q", workspace, name))}
}

// Slot is a request that is counted.
type Slot struct {
	shard *shard
	hash  uint64
}

// Acquire counts a request, unless its key has most already.
func (c Counter) Acquire(key *Key, most int) (Slot, bool) {
	hash := maphash.Bytes(c.store.keySeed, key.value) ^ c.hash
	shard := &c.store.shards[hash%shards]
	shard.mu.Lock()
	defer shard.mu.Unlock()
	if shard.inFlight[hash] >= most {
		return Slot{}, false
	}
	if shard.inFlight == nil {
		shard.inFlight = make(map[uint64]int)
	}
	shard.inFlight[hash]++
	return Slot{shard, hash}, true
}

// Release ends the request. It must be called once.
func (s Slot) Release() {
	s.shard.mu.Lock()
	defer s.shard.mu.Unlock()
	if s.shard.inFlight[s.hash]--; s.shard.inFlight[s.hash] == 0 {
		delete(s.shard.inFlight, s.hash)
	}
}
