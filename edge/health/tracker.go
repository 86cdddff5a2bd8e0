package health

import (
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Tracker.streak packs the consecutive gateway failures (upper half) and connect failures
// (lower half).
const (
	oneGateway = 1 << 32
	lowHalf    = 1<<32 - 1
)

// cause is why an endpoint is unhealthy.
type cause uint8

const (
	causeNone cause = iota
	causeConnect
	causeGateway
	causePercentage
	causeProbe
)

// Tracker records the outcomes of requests to one endpoint. Its methods never block and are
// safe for concurrent use. Their argument now is in Unix nanoseconds. Errors that the client
// caused must not be reported.
//
// An edge may have 100,000 trackers, and most get neither probes nor requests. So history and
// state are allocated on demand.
type Tracker struct {
	monitor  *Monitor
	instance atomic.Pointer[federation.Instance]
	history  atomic.Pointer[history] // nil until the first report; then it stays
	state    *state                  // used only by Monitor.Run; nil until the endpoint is watched

	// ejectedFor is the cause of an ejection. The failing request sets it, so that the
	// ejection takes effect before the monitor runs.
	ejectedFor atomic.Uint32
	streak     atomic.Uint64
	urgent     atomic.Bool // a probe is wanted at once
	queued     atomic.Bool // the tracker is in Monitor.waiting
	closed     atomic.Bool
	watched    atomic.Bool // the monitor probes the endpoint
}

// history holds the outcomes of requests to one endpoint.
type history struct {
	window
	siblings atomic.Pointer[zoneSiblings]
	// streakStart has the siblings' counts from when the streak of gateway failures began.
	streakStart atomic.Pointer[siblingSums]
	// badResponses is how many of the gateway failures were responses.
	badResponses atomic.Uint64
	lastFailed   atomic.Uint64 // see Tracker.IsNewFailure
	lastFailure  atomic.Uint32 // see Tracker.Failed
	// ejection is the last ejection for responses, if any.
	ejection atomic.Pointer[responseEjection]
}

// responseEjection holds the counts that caused an ejection.
type responseEjection struct {
	own      tally
	siblings *siblingSums // at that moment
}

// Instance returns the endpoint's instance as it was last known.
func (t *Tracker) Instance() *federation.Instance { return t.instance.Load() }

// ensureHistory returns the history, and creates it on first use.
func (t *Tracker) ensureHistory() *history {
	if h := t.history.Load(); h != nil {
		return h
	}
	h := new(history)
	h.siblings.Store(t.monitor.siblingsOf(t.instance.Load()))
	t.history.CompareAndSwap(nil, h) // a concurrent call may win
	return t.history.Load()
}

// Success reports a response that shows that the endpoint works: a status up to 501, whatever
// the client did with it. It costs three atomic loads and two additions.
func (t *Tracker) Success(now int64) {
	if t.streak.Load() != 0 {
		t.streak.Store(0)
	}
	h := t.ensureHistory()
	if !t.Ejected() {
		h.siblings.Load().count(false)
	}
	if h.succeed(now) {
		t.bucketOpened(h, now)
	}
}

// IsNewFailure reports whether the failure of a request with this hash should be reported.
// That is once a second, unless other hashes fail in between. Otherwise one session that fails
// everywhere would eject one endpoint after another.
func (t *Tracker) IsNewFailure(hash uint64, now int64) bool {
	const bits = 16
	word := hash>>bits<<bits | uint64(now/int64(time.Second))&(1<<bits-1)
	return t.ensureHistory().lastFailed.Swap(word) != word
}

// Failed records how the latest request failed, for the reason of an ejection. It does not
// count the failure: the other methods do.
func (t *Tracker) Failed(how Failure) { t.ensureHistory().lastFailure.Store(uint32(how)) }

// SiblingResponse reports the outcome of a request that another edge sent to a sibling instead
// of this endpoint, so that the comparison of siblings includes it.
func (t *Tracker) SiblingResponse(failed bool, now int64) {
	s := t.ensureHistory().siblings.Load()
	s.rotate(now)
	s.count(failed)
}

// ConnectFailure reports a failed connection and triggers a probe. It returns true for the one
// call that ejects the endpoint for consecutive connect failures.
func (t *Tracker) ConnectFailure(now int64) (unreachable bool) {
	h := t.ensureHistory()
	opened := t.countFailure(h, now)
	streak := t.streak.Add(1) & lowHalf
	if !t.Ejected() {
		if streak >= uint64(t.monitor.opts.OutlierDetection.ConsecutiveConnectFailures) {
			unreachable = t.eject(causeConnect)
		} else {
			t.ejectForPercentage(h, now)
		}
	}
	if t.urgent.CompareAndSwap(false, true) || opened {
		t.monitor.enqueue(t)
	}
	return unreachable
}

// BadResponse reports a response with 502, 503 or 504: a gateway failure.
func (t *Tracker) BadResponse(now int64) {
	t.ensureHistory().badResponses.Add(1)
	t.GatewayFailure(now)
}

// GatewayFailure reports a request that the endpoint aborted or answered too late. The
// connection worked, so a streak of connect failures ends. The endpoint is ejected only if its
// siblings do better.
func (t *Tracker) GatewayFailure(now int64) {
	h := t.ensureHistory()
	opened := t.countFailure(h, now)
	var streak uint64
	for {
		old := t.streak.Load()
		next := old&^lowHalf + oneGateway
		if t.streak.CompareAndSwap(old, next) {
			streak = next >> 32
			break
		}
	}
	if streak == 1 {
		h.streakStart.Store(h.siblings.Load().sums())
	}
	if !t.Ejected() && !t.ejectForStreak(h, streak, now) {
		t.ejectForPercentage(h, now)
	}
	if opened {
		t.bucketOpened(h, now)
	}
}

// countFailure counts a failure and reports whether it opened a bucket.
func (t *Tracker) countFailure(h *history, now int64) (opened bool) {
	if !t.Ejected() { // otherwise mayUneject would blame the siblings
		h.siblings.Load().count(true)
	}
	return h.fail(now)
}

// Ejected reports whether failed requests have ejected the endpoint. It is true as soon as the
// deciding failure is reported; the snapshot follows later.
func (t *Tracker) Ejected() bool { return t.ejectedFor.Load() != uint32(causeNone) }

// Close stops tracking the endpoint.
func (t *Tracker) Close() {
	if t.closed.CompareAndSwap(false, true) {
		t.monitor.metrics.tracked.Dec()
		t.monitor.enqueue(t)
	}
}

// bucketOpened is called when a bucket of the window begins, at most once in ten seconds. It
// makes the monitor watch an endpoint of another zone.
func (t *Tracker) bucketOpened(h *history, now int64) {
	h.siblings.Load().rotate(now)
	if !t.watched.Load() {
		t.monitor.enqueue(t)
	}
}

// responses returns a count that grows with each response of the endpoint, for at least a
// minute after since.
func (t *Tracker) responses(since int64) uint64 {
	if h := t.history.Load(); h != nil {
		return h.successes(since, time.Now().UnixNano()) + h.badResponses.Load()
	}
	return 0
}

// used reports whether the endpoint got requests in the last minute.
func (t *Tracker) used(now int64) bool {
	h := t.history.Load()
	if h == nil {
		return false
	}
	_, total := h.sums(now)
	return total > 0
}
