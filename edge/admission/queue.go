package admission

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/federation/wait"
)

// Errors of [Queue.Join] and [Waiter.AwaitTurn].
var (
	ErrFull        = errors.New("the request queue is full")
	ErrTimeout     = errors.New("timed out in the request queue")
	ErrInterrupted = errors.New("the wait in the request queue was interrupted")
	ErrClosed      = errors.New("the request queue is closed")
)

// manySlots stands for an unknown number of free slots. It is more than can exist, and small
// enough that adding it never overflows.
const manySlots = int64(1) << 32

// Queue holds requests that wait for interchangeable slots, strictly first come, first served.
// Only the first waiter tries to take a slot, and then wakes the next. The queue does not own
// the slots: their owner calls [Queue.Freed], which costs one atomic load if the queue is
// empty.
//
// No free slot is missed. A request joins before it tries, and a slot is free before Freed
// checks for waiters, so one of the two sees the other.
type Queue struct {
	waiting  atomic.Int64 // waiters in the list; written under mu
	rejected atomic.Uint64
	timeouts atomic.Uint64
	closed   atomic.Bool // written under mu

	mu          sync.Mutex
	opts        Options // mu
	first, last *Waiter // mu
	// free is how many slots may be free. While it is positive, it is the first waiter's turn.
	// It is 0 if the queue is empty.
	free int64 // mu
}

// NewQueue returns an empty queue. The options must be valid.
func NewQueue(o Options) *Queue { return &Queue{opts: o} }

// SetOptions changes the options for new waiters. They must be valid.
func (q *Queue) SetOptions(o Options) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.opts = o
}

// Waiting returns the number of waiters. If there are any, a new request must join them
// instead of taking a slot ahead of them.
func (q *Queue) Waiting() int64 { return q.waiting.Load() }

// Rejected returns how many requests found the queue full.
func (q *Queue) Rejected() uint64 { return q.rejected.Load() }

// Timeouts returns how many waiters timed out.
func (q *Queue) Timeouts() uint64 { return q.timeouts.Load() }

// Freed reports that one slot was released.
func (q *Queue) Freed() {
	if q.waiting.Load() > 0 {
		q.addFree(1)
	}
}

// Changed reports that any number of slots may be free, because a limit was raised or an
// endpoint became usable.
func (q *Queue) Changed() {
	if q.waiting.Load() > 0 {
		q.addFree(manySlots)
	}
}

func (q *Queue) addFree(slots int64) {
	q.mu.Lock()
	var turn *Waiter
	if q.first != nil {
		if q.free == 0 {
			turn = q.first
		}
		q.free += slots
	}
	q.mu.Unlock()
	turn.signal()
}

// Close makes all current and future waiters fail with [ErrClosed].
func (q *Queue) Close() {
	q.mu.Lock()
	q.closed.Store(true)
	var all []*Waiter
	for w := q.first; w != nil; w = w.next {
		all = append(all, w)
	}
	q.mu.Unlock()
	for _, w := range all {
		w.signal()
	}
}

// Join adds a waiter, or returns [ErrFull] or [ErrClosed]. The waiter must call Acquired or
// Leave, unless AwaitTurn returns an error.
func (q *Queue) Join() (*Waiter, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed.Load() {
		return nil, ErrClosed
	}
	if q.waiting.Load() >= int64(q.opts.Size) {
		q.rejected.Add(1)
		return nil, ErrFull
	}
	w := &Waiter{q: q, until: time.Now().Add(q.opts.Wait), wake: make(chan struct{}, 1), prev: q.last}
	if q.last == nil {
		q.first = w
		// Slots that were released while the queue was empty were not counted.
		q.free = manySlots
	} else {
		q.last.next = w
	}
	q.last = w
	q.waiting.Add(1)
	return w, nil
}

// Waiter is a request in a queue. Only Interrupt may be called from other goroutines.
type Waiter struct {
	q           *Queue
	until       time.Time
	wake        chan struct{}
	interrupted atomic.Bool
	timer       *time.Timer // nil until it sleeps

	prev, next *Waiter // q.mu
	left       bool    // q.mu
	trying     bool    // q.mu; AwaitTurn has returned nil, and the result is not known yet
	freeAtTurn int64   // q.mu; q.free at that time
}

// AwaitTurn blocks until the waiter may try to take a slot. If it gets one, it calls Acquired;
// otherwise it calls AwaitTurn again. [ErrTimeout] is returned after Options.Wait or at the
// deadline, whichever is first; a zero deadline means none. The other errors are
// [ErrInterrupted] and [ErrClosed]. After an error, the waiter has left the queue.
func (w *Waiter) AwaitTurn(deadline time.Time) error {
	if deadline.IsZero() || w.until.Before(deadline) {
		deadline = w.until
	}
	for {
		if w.interrupted.Load() {
			w.Leave()
			return ErrInterrupted
		}
		if w.q.closed.Load() {
			w.Leave()
			return ErrClosed
		}
		if w.takeTurn() {
			return nil
		}
		if !w.sleep(deadline) {
			w.q.timeouts.Add(1)
			w.Leave()
			return ErrTimeout
		}
	}
}

// takeTurn records a failed try, if any, and reports whether it is the waiter's turn.
func (w *Waiter) takeTurn() bool {
	q := w.q
	q.mu.Lock()
	defer q.mu.Unlock()
	w.missed()
	w.trying = q.first == w && q.free > 0
	w.freeAtTurn = q.free
	return w.trying
}

// missed records a failed try: the slots reported before it are taken. The caller holds q.mu.
func (w *Waiter) missed() {
	if w.trying {
		w.trying = false
		w.q.free = max(0, w.q.free-w.freeAtTurn)
	}
}

// sleep reports whether the waiter was woken before the deadline.
func (w *Waiter) sleep(deadline time.Time) bool {
	if w.timer == nil {
		w.timer = time.NewTimer(time.Until(deadline))
	} else {
		w.timer.Reset(time.Until(deadline))
	}
	select {
	case <-w.wake:
		return true
	case <-w.timer.C:
		return false
	}
}

// Acquired leaves the queue with a slot.
func (w *Waiter) Acquired() {
	w.q.mu.Lock()
	w.trying = false
	w.q.free = max(0, w.q.free-1)
	turn := w.remove()
	w.q.mu.Unlock()
	turn.signal()
}

// Leave leaves the queue without a slot, which counts as a failed try. It is idempotent.
func (w *Waiter) Leave() {
	w.q.mu.Lock()
	var turn *Waiter
	if !w.left {
		w.missed()
		turn = w.remove()
	}
	w.q.mu.Unlock()
	turn.signal()
}

// remove unlinks the waiter and returns the one to wake, or nil. The caller holds q.mu.
func (w *Waiter) remove() (turn *Waiter) {
	q := w.q
	w.left = true
	if w.prev == nil {
		q.first, turn = w.next, w.next
	} else {
		w.prev.next = w.next
	}
	if w.next == nil {
		q.last = w.prev
	} else {
		w.next.prev = w.prev
	}
	w.prev, w.next = nil, nil
	q.waiting.Add(-1)
	if w.timer != nil {
		w.timer.Stop()
	}
	if q.first == nil {
		q.free = 0
	}
	if q.free == 0 {
		return nil
	}
	return turn
}

// Interrupt ends the wait, from any goroutine and without blocking.
func (w *Waiter) Interrupt() {
	w.interrupted.Store(true)
	w.signal()
}

// signal wakes the waiter, which may be nil.
func (w *Waiter) signal() {
	if w != nil {
		wait.Wake(w.wake)
	}
}
