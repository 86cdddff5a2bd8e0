package auth

import (
	"hash/maphash"
	"strings"
	"sync"
	"time"
	"unsafe"
)

// Cache remembers what was found out about credentials, in bounded memory. When it is full, entries
// that expire early make room. It is safe for concurrent use.
type Cache[V any] struct {
	seed       maphash.Seed
	shardBytes int
	shards     []cacheShard[V]
}

const (
	// A large cache has shards, so that cores do not contend for one lock.
	maxShards, minShardBytes = 64, 256 << 10
	// evictionSample is how many entries compete for eviction. Redis takes as many.
	evictionSample = 5
)

type cacheShard[V any] struct {
	mu      sync.RWMutex
	entries map[uint64]cacheEntry[V] // by the hash of the key, which is then computed only once
	bytes   int
	_       [24]byte // fills a cache line
}

type cacheEntry[V any] struct {
	key     string
	value   V
	expires time.Time
	bytes   int
}

// NewCache returns an empty cache, which grows to about maxBytes.
func NewCache[V any](maxBytes int) *Cache[V] {
	shards := min(max(maxBytes/minShardBytes, 1), maxShards)
	return &Cache[V]{seed: maphash.MakeSeed(), shardBytes: maxBytes / shards, shards: make([]cacheShard[V], shards)}
}

func (c *Cache[V]) shardOf(hash uint64) *cacheShard[V] {
	return &c.shards[(hash>>32)*uint64(len(c.shards))>>32]
}

// Get returns a key's value unless it has expired. It does not allocate. It compares the whole key,
// but only with one of the same secret hash, so its time does not tell how much of a guess is right.
func (c *Cache[V]) Get(key string, now time.Time) (value V, ok bool) {
	hash := maphash.Comparable(c.seed, key) // maphash.String takes long keys in pieces, and is slower
	s := c.shardOf(hash)
	s.mu.RLock()
	e := s.entries[hash]
	s.mu.RUnlock()
	if e.key != key || !now.Before(e.expires) {
		return value, false
	}
	return e.value, true
}

// Put adds a value that holds this many bytes, unless it is too large. It copies the key.
func (c *Cache[V]) Put(key string, value V, bytes int, expires time.Time) {
	// The allocator rounds up by as much as an eighth, and a map may be less than half full.
	bytes = (bytes+len(key))*9/8 + 3*int(unsafe.Sizeof(cacheEntry[V]{}))
	hash := maphash.Comparable(c.seed, key)
	s := c.shardOf(hash)
	key = strings.Clone(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.remove(hash)
	if bytes > c.shardBytes {
		return
	}
	for s.bytes+bytes > c.shardBytes {
		s.evict()
	}
	if s.entries == nil {
		s.entries = make(map[uint64]cacheEntry[V])
	}
	s.entries[hash] = cacheEntry[V]{key, value, expires, bytes}
	s.bytes += bytes
}

func (s *cacheShard[V]) remove(hash uint64) {
	s.bytes -= s.entries[hash].bytes
	delete(s.entries, hash)
}

// evict removes the entry that expires first among a few. A map is iterated from a random place.
func (s *cacheShard[V]) evict() {
	var victim uint64
	var earliest time.Time
	seen := 0
	for hash, e := range s.entries {
		if seen == 0 || e.expires.Before(earliest) {
			victim, earliest = hash, e.expires
		}
		if seen++; seen == evictionSample {
			break
		}
	}
	s.remove(victim)
}
