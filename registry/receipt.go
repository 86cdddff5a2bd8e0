package registry

import (
	"math"
	"math/rand/v2"
	"sync"

	"github.com/grayfed/grayfed/federation"
)

// receipt proves that etcd has committed a write. It is stored in the write's own slot, in the
// same transaction. If etcd's answer is lost, the instance's value proves nothing: others may have
// overwritten it, and repeating the write would undo their changes.
type receipt struct {
	Write uint64           `json:"write"` // random; the same for all attempts of one write
	Stamp federation.Stamp `json:"stamp"` // of the attempt that was committed
}

// minSlots is the least number of receipt slots per edge. A slot is reused only after so many
// writes, so that a late attempt of an abandoned write overwrites no receipt that is needed.
const minSlots = 4096

// receiptSlots gives each write a slot for its receipt, the least recently used one. It adds
// slots when all are taken.
type receiptSlots struct {
	mu    sync.Mutex
	free  []uint64 // mu; in the order in which they were released
	count uint64   // mu; of all slots
}

// init creates the slots, except those that queued writes hold. It begins at a random slot, since
// the previous process may have attempts in flight.
func (a *receiptSlots) init(queued []*queuedWrite) {
	a.count = minSlots
	taken := make(map[uint64]bool)
	for _, w := range queued {
		taken[w.tries.slot] = true
		a.count = max(a.count, w.tries.slot+1)
	}
	first := rand.Uint64N(a.count)
	for n := range a.count {
		if slot := (first + n) % a.count; !taken[slot] {
			a.free = append(a.free, slot)
		}
	}
}

// take gives a write its slot and its id, unless it has them.
func (a *receiptSlots) take(t *attempts) {
	if t.id != 0 {
		return
	}
	t.id = 1 + rand.Uint64N(math.MaxUint64)
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.free) == 0 {
		t.slot = a.count
		a.count++
		return
	}
	t.slot = a.free[0]
	a.free = a.free[1:]
}

// release frees a write's slot, even if its last attempt is unanswered.
func (a *receiptSlots) release(t *attempts) {
	if t.id == 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.free = append(a.free, t.slot)
	*t = attempts{}
}
