package admin

import (
	"slices"
	"sync"
)

const (
	// maxBodies limits the request bodies that are read at once, which take up to 70 MB. A body that
	// arrives within 40 ms of its request is read in time even if thousands of instances register.
	maxBodies = 1024
	// maxUnsent limits the memory of a listener's responses that wait for slow clients, in bytes.
	maxUnsent = 64 << 20
	// smallResponse is the size up to which a response does not count: the kernel takes it at once.
	smallResponse = 16 << 10
)

// budget limits the memory that slow clients hold. At the limit the oldest entries are evicted, so
// that slow clients cannot keep others out.
type budget[K comparable] struct {
	limit int

	mu      sync.Mutex
	used    int              // mu
	entries []budgetEntry[K] // mu; the oldest first
}

type budgetEntry[K comparable] struct {
	key  K
	size int
}

// add charges size to key. It calls evict, with the lock held, for each older entry that has to go.
func (b *budget[K]) add(key K, size int, evict func(K)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.used += size; b.used > b.limit && len(b.entries) > 0; {
		evict(b.entries[0].key)
		b.used -= b.entries[0].size
		b.entries = slices.Delete(b.entries, 0, 1)
	}
	b.entries = append(b.entries, budgetEntry[K]{key, size})
}

// remove releases the entry of key, and reports whether it was still there.
func (b *budget[K]) remove(key K) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	n := slices.IndexFunc(b.entries, func(e budgetEntry[K]) bool { return e.key == key })
	if n >= 0 {
		b.used -= b.entries[n].size
		b.entries = slices.Delete(b.entries, n, n+1)
	}
	return n >= 0
}
