package registry

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

// maxQueued limits the writes that wait for etcd. Further ones are rejected and counted, and
// clients retry. A service may have as many as are still free, so one service gets half at most.
const maxQueued = 10_000

// queuedWrite is a write that was accepted while etcd did not answer.
type queuedWrite struct {
	key      federation.Key
	stamp    federation.Stamp // of when it was accepted
	accepted time.Time        // wall clock: the monotonic one stops during a suspend
	action   string
	author   string
	change   change
	seen     *federation.Instance // the instance when the write was accepted, or nil
	next     record               // the record that the client was promised
	tries    attempts
	line     []byte        // of the file
	turn     chan struct{} // 1-buffered: held during a replay
	closed   bool          // queue's mu; an attempt is in flight or unanswered, so nothing can be merged
}

// replayQueue holds each key's writes in order. A change is merged into the last write unless that
// has been attempted, so a key rarely has more than two.
type replayQueue struct {
	added   chan struct{} // 1-buffered: something was queued
	changed chan struct{} // 1-buffered: there are lines to write
	atRisk  atomic.Bool   // the last change is not on disk, and that was logged

	mu       sync.Mutex
	writes   map[federation.Key][]*queuedWrite       // mu
	count    int                                     // mu; of all keys
	services map[string]int                          // mu; the same for each service
	dropped  map[federation.Key]*federation.Instance // mu; registrations that were not replayed
	overflow uint64                                  // mu
	lines    [][]byte                                // mu; not yet written to the file
	saved    chan struct{}                           // mu; closed when all changes are on disk, or cannot be
}

func (q *replayQueue) init() {
	q.added, q.changed, q.saved = make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{})
	close(q.saved)
	q.writes, q.services = make(map[federation.Key][]*queuedWrite), make(map[string]int)
	q.dropped = make(map[federation.Key]*federation.Instance)
}

func (q *replayQueue) len() (queued int, overflow uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.count, q.overflow
}

// first returns the oldest write of a key, nil if none waits.
func (q *replayQueue) first(key federation.Key) *queuedWrite {
	q.mu.Lock()
	defer q.mu.Unlock()
	if all := q.writes[key]; len(all) > 0 {
		return all[0]
	}
	return nil
}

// newest returns the newest write of a key, nil if none waits.
func (q *replayQueue) newest(key federation.Key) *queuedWrite {
	q.mu.Lock()
	defer q.mu.Unlock()
	return last(q.writes[key])
}

func last(writes []*queuedWrite) *queuedWrite {
	if len(writes) == 0 {
		return nil
	}
	return writes[len(writes)-1]
}

// add queues w, which takes over t, or merges it into behind. behind is the key's newest write as
// the caller saw it, or nil. add reports false if that is no longer the newest.
func (q *replayQueue) add(behind, w *queuedWrite, t *attempts) (bool, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := q.writes[w.key]
	merged := behind != nil && !behind.closed && t.unanswered == nil
	switch {
	case last(all) != behind:
		return false, nil
	case merged:
		w.change, w.seen, w.tries = behind.change.then(w.change), behind.seen, behind.tries
	case q.count+q.services[w.key.Service] >= maxQueued:
		q.overflow++
		return false, fmt.Errorf("%s %s: %w: %d writes wait for etcd already, %d of them of this service",
			w.action, w.key, ErrUnavailable, q.count, q.services[w.key.Service])
	default:
		w.closed, w.tries = t.unanswered != nil, *t
	}
	var err error
	if w.line, err = w.encode(); err != nil {
		return false, fmt.Errorf("%s %s: %w", w.action, w.key, err)
	}
	if merged {
		all[len(all)-1] = w
	} else {
		q.writes[w.key], *t = append(all, w), attempts{}
		q.addCount(w.key, 1)
	}
	q.log(w.line)
	wait.Wake(q.added)
	return true, nil
}

// addCount adjusts the numbers of queued writes. The caller holds mu.
func (q *replayQueue) addCount(key federation.Key, by int) {
	q.count += by
	if q.services[key.Service] += by; q.services[key.Service] == 0 {
		delete(q.services, key.Service)
	}
}

// begin reports whether a write is the next of its key, and closes it.
func (q *replayQueue) begin(w *queuedWrite) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if all := q.writes[w.key]; len(all) == 0 || all[0] != w {
		return false
	}
	w.closed = true
	return true
}

// end ends a replay, and removes the write if it is decided.
func (q *replayQueue) end(w *queuedWrite, decided bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch all := q.writes[w.key]; {
	case !decided:
		w.closed = w.tries.unanswered != nil
		return
	case len(all) == 1:
		delete(q.writes, w.key)
	default:
		q.writes[w.key] = all[1:]
	}
	q.addCount(w.key, -1)
	q.log(fmt.Appendf(nil, "{\"id\":%d}\n", w.tries.id))
}

// setDropped records that an instance's last registration was dropped, so that its program is asked
// to register again. nil clears that.
func (q *replayQueue) setDropped(key federation.Key, registered *federation.Instance) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case registered == nil:
		delete(q.dropped, key)
	case len(q.dropped) < maxQueued:
		q.dropped[key] = registered
	}
}

// hasDropped reports whether the last registration of an instance was dropped, and its program
// has not registered at another edge since. stored is what etcd holds by now, nil for nothing.
func (q *replayQueue) hasDropped(key federation.Key, stored *federation.Instance) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	registered := q.dropped[key]
	if registered != nil && stored != nil && sameContent(registered, stored) {
		delete(q.dropped, key)
		registered = nil
	}
	return registered != nil
}

// inOrder returns the queued writes, sorted by stamp.
func (q *replayQueue) inOrder() []*queuedWrite {
	q.mu.Lock()
	all := make([]*queuedWrite, 0, q.count)
	for _, writes := range q.writes {
		all = append(all, writes...)
	}
	q.mu.Unlock()
	slices.SortFunc(all, func(a, b *queuedWrite) int { return a.stamp.Compare(b.stamp) })
	return all
}
