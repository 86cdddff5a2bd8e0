package auth

import (
	"strings"
	"sync"
	"time"
)

// Cache remembers what was found out about credentials, in bounded memory. When it is full, random
// entries make room. It is safe for concurrent use.
type Cache[V any] struct {
	maxBytes int

	mu      sync.RWMutex
	entries map[string]cacheEntry[V]
	bytes   int
}

type cacheEntry[V any] struct {
	value   V
	bytes   int
	expires time.Time
}

// NewCache returns an empty cache, which grows to about maxBytes.
func NewCache[V any](maxBytes int) *Cache[V] {
	return &Cache[V]{maxBytes: maxBytes, entries: make(map[string]cacheEntry[V])}
}

// Get returns a key's value unless it has expired. It does not allocate.
func (c *Cache[V]) Get(key string, now time.Time) (value V, ok bool) {
	c.mu.RLock()
	e := c.entries[key]
	c.mu.RUnlock()
	if !now.Before(e.expires) {
		return value, false
	}
	return e.value, true
}

// Put adds a value that holds this many bytes. It copies the key.
func (c *Cache[V]) Put(key string, value V, bytes int, expires time.Time) {
	bytes += len(key) + 100
	c.mu.Lock()
	defer c.mu.Unlock()
	c.bytes += bytes - c.entries[key].bytes
	delete(c.entries, key)
	for other, e := range c.entries {
		if c.bytes <= c.maxBytes {
			break
		}
		delete(c.entries, other)
		c.bytes -= e.bytes
	}
	c.entries[strings.Clone(key)] = cacheEntry[V]{value, bytes, expires}
}
