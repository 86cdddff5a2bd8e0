package health

import (
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// maxStreak bounds a count of failures in a row.
const maxStreak = 1 << 20

// A streak packs gateway failures in a row (upper half) and connection
// failures in a row (lower half).
const (
	oneGateway = 1 << 32
	lowHalf    = 1<<32 - 1
)

// cause is why an endpoint is out.
type cause uint8

const (
	causeNone cause = iota
	causeConnect
	causeGateway
	causeWindow
	causeProbe
)

// Tracker takes what requests experience of one endpoint. The reporting methods
// never block and are safe for concurrent use; now is Unix nanoseconds, which
// the caller has at hand. Errors that the client caused are not reported at
// all.
//
// There may be 100,000 of them, most of which are neither probed nor sent a
// request: what only the others need lies elsewhere.
type Tracker struct {
	monitor  *Monitor
	instance atomic.Pointer[federation.Instance]
	history  atomic.Pointer[history] // nil until the first report; then it stays
	state    *state                  // of the monitor's loop; nil: not watched yet

	// out is the cause of an ejection, set by whoever reports the failure
	// that completes it, so that it counts before anybody is scheduled.
	out    atomic.Uint32
	streak atomic.Uint64
	urgent atomic.Bool // a probe is wanted at once
	queued atomic.Bool // is in the monitor's queue
	closed atomic.Bool
	listed atomic.Bool // is watched by the monitor's loop
}

// history is what requests experienced of one endpoint.
type history struct {
	window
	siblings atomic.Pointer[zoneSiblings]
	// row is what the siblings' counts were, by zone, when the current row of gateway
	// failures began.
	row atomic.Pointer[siblingSums]
	// badResponses is how many of the gateway failures were responses.
	badResponses atomic.Uint64
	lastFailed   atomic.Uint64 // see Tracker.IsNewFailure
	lastFailure  atomic.Uint32 // see Tracker.Failed
	// ejection is the last one for responses; nil: there was none.
	ejection atomic.Pointer[responseEjection]
}

// responseEjection is what an endpoint was ejected for.
type responseEjection struct {
	own      tally
	siblings *siblingSums // at that moment
}

// Instance returns the endpoint's instance as it was last known.
func (t *Tracker) Instance() *federation.Instance { return t.instance.Load() }

// experienced returns the history, made by the first report.
func (t *Tracker) experienced() *history {
	if h := t.history.Load(); h != nil {
		return h
	}
	h := new(history)
	h.siblings.Store(t.monitor.siblingsOf(t.instance.Load()))
	t.history.CompareAndSwap(nil, h) // else another's is the first
	return t.history.Load()
}

// Success reports a request that the endpoint answered, whatever a client did
// about it: answers below 500, and 500 and 501, which say that it works. It
// costs three loads and two additions.
func (t *Tracker) Success(now int64) {
	if t.streak.Load() != 0 {
		t.streak.Store(0)
	}
	h := t.experienced()
	if !t.Ejected() {
		h.siblings.Load().count(false)
	}
	if h.succeed(now) {
		t.opened(h, now)
	}
}

// IsNewFailure reports whether a failure of a request with this hash is to be reported: once in
// a second, unless others fail in between. One session that fails everywhere would take its
// endpoints out one after the other.
func (t *Tracker) IsNewFailure(hash uint64, now int64) bool {
	const bits = 16
	word := hash>>bits<<bits | uint64(now/int64(time.Second))&(1<<bits-1)
	return t.experienced().lastFailed.Swap(word) != word
}

// Failed notes how the latest request failed, for the reason of an ejection. Whether the
// failure counts is reported by the other methods.
func (t *Tracker) Failed(how Failure) { t.experienced().lastFailure.Store(uint32(how)) }

// SiblingResponse reports how an endpoint did that another edge has chosen in the place
// of this one: the endpoints that this edge sends to are compared with it as well.
func (t *Tracker) SiblingResponse(failed bool, now int64) {
	s := t.experienced().siblings.Load()
	s.opened(now)
	s.count(failed)
}

// ConnectFailure reports that no connection could be made. It also asks for a
// probe at once. It returns true to the one whose report made the row of them
// that ejects: nobody can reach the endpoint any more.
func (t *Tracker) ConnectFailure(now int64) (unreachable bool) {
	h := t.experienced()
	opened := t.failed(h, now)
	streak := t.streak.Add(1) & lowHalf
	if !t.Ejected() {
		if streak >= uint64(t.monitor.opts.OutlierDetection.ConsecutiveConnectFailures) {
			unreachable = t.eject(causeConnect)
		} else {
			t.judgeWindow(h, now)
		}
	}
	if t.urgent.CompareAndSwap(false, true) || opened {
		t.monitor.enqueue(t)
	}
	return unreachable
}

// BadResponse reports a response with 502, 503 or 504: a gateway failure.
func (t *Tracker) BadResponse(now int64) {
	t.experienced().badResponses.Add(1)
	t.GatewayFailure(now)
}

// GatewayFailure reports an exchange that the endpoint broke off, or answered too late.
// The connection stood, so a row of connection failures ends. It ejects the endpoint only
// if its siblings do better.
func (t *Tracker) GatewayFailure(now int64) {
	h := t.experienced()
	opened := t.failed(h, now)
	var row uint64
	for {
		old := t.streak.Load()
		next := old&^lowHalf + oneGateway
		if t.streak.CompareAndSwap(old, next) {
			row = next >> 32
			break
		}
	}
	if row == 1 {
		h.row.Store(h.siblings.Load().sums())
	}
	if !t.Ejected() && !t.judgeRow(h, row, now) {
		t.judgeWindow(h, now)
	}
	if opened {
		t.opened(h, now)
	}
}

// failed counts a failure and reports whether it opened a bucket.
func (t *Tracker) failed(h *history, now int64) (opened bool) {
	if !t.Ejected() { // else it would be taken for its siblings; see mayUneject
		h.siblings.Load().count(true)
	}
	return h.fail(now)
}

// Ejected reports whether observed failures have taken the endpoint out. It is
// true from the very failure on that completes the case; the snapshot follows.
func (t *Tracker) Ejected() bool { return t.out.Load() != uint32(causeNone) }

// Close ends the watch over the endpoint.
func (t *Tracker) Close() {
	if t.closed.CompareAndSwap(false, true) {
		t.monitor.tracked.Add(-1)
		t.monitor.enqueue(t)
	}
}

// judgeRow ejects an endpoint for gateway failures in a row.
func (t *Tracker) judgeRow(h *history, row uint64, now int64) (ejected bool) {
	wanted := uint64(t.monitor.opts.OutlierDetection.ConsecutiveGatewayFailures)
	if row < wanted || !h.rowCounts(row, wanted, now) {
		return false
	}
	return t.ejectFor(causeGateway, h, tally{row, row})
}

// rowCounts reports whether a row of failures is the endpoint's fault, by what its
// siblings have done in the last minute, and since the row began: what all depend on may
// have broken just then. The siblings of one zone are enough to show it, so that a zone is
// left where everything fails.
//
// If there is nothing to compare with, because only siblings that got no requests could do
// better, the row counts if it is new to the endpoint: the next requests will show what
// those are like. If the siblings of its own zone fail as well, it has to be four times as
// long.
func (h *history) rowCounts(row, wanted uint64, now int64) bool {
	own, began := h.siblings.Load(), h.row.Load()
	if began == nil {
		return false // the row has begun this moment
	}
	// Who wants fewer failures in a row than the default is content with less certainty.
	confidence := min(certain, 4*float64(wanted))
	failures, total := h.sums(now)
	mine, compared, elsewhere := tally{total, failures}, false, false
	for i, z := range *own.zones.Load() {
		since, minute := z.sum(), z.minute(now)
		if i < len(began.zones) {
			since = since.minus(began.zones[i])
		}
		if z == own {
			since, minute = since.minus(tally{row - 1, row - 1}), minute.minus(mine)
		}
		if since.responses == 0 {
			continue
		}
		compared, elsewhere = true, elsewhere || z != own
		if since.showsOutlier(row, confidence) && (minute.responses <= since.responses || minute.showsOutlier(row, confidence)) {
			return true
		}
	}
	if f := own.fallback.Load(); f != nil && row >= 4*wanted && f.sum().minus(began.fallback).showsOutlier(row, confidence) {
		return true // a release that responds to nothing is left for the baseline
	}
	untried := own.usableBut(own.zone)
	switch {
	case elsewhere, own.failAlike(now):
		return false
	case compared && (untried == 0 || row < 4*wanted):
		return false
	case !compared && untried == 0 && own.usable.Load() < 2 && own.known.Load() > 0:
		return false // there is nobody else
	}
	before := mine.minus(tally{row, row})
	return unlikely(row, (float64(before.failures)+0.01)/float64(before.responses+1), confidence)
}

// judgeWindow ejects an endpoint for its share of failures in the last minute, while at
// least half of the siblings stay in use: it still does a part of the work.
func (t *Tracker) judgeWindow(h *history, now int64) {
	e := &t.monitor.opts.OutlierDetection
	failures, total := h.sums(now)
	if total < uint64(e.FailurePercentageRequestVolume) || failures*100 < total*uint64(e.FailurePercentageThreshold) {
		return
	}
	own, s := tally{total, failures}, h.siblings.Load()
	if known := s.known.Load(); known > 0 && 2*(s.usableBut("")-1) < known {
		return
	}
	// Siblings that got no requests may do better: the next ones will show it.
	others := s.siblings.minute(now).minus(own)
	untried := others.responses == 0 && s.usableBut(s.zone) > 0 && !s.failAlike(now)
	if untried || others.responses > 0 && own.differs(others.share()) {
		t.ejectFor(causeWindow, h, own)
	}
}

func (t *Tracker) ejectFor(c cause, h *history, own tally) bool {
	s := h.siblings.Load()
	h.ejection.Store(&responseEjection{own: own, siblings: s.sums()})
	if !t.eject(c) {
		return false
	}
	s.usable.Add(-1) // until the snapshot says so
	return true
}

// mayUneject reports whether the siblings of an endpoint that was ejected for its
// responses have failed like it since then, in each zone that got requests, or cannot get
// requests at all.
func (t *Tracker) mayUneject(now int64) bool {
	const enough = 20 // responses
	h := t.history.Load()
	e, s := h.ejection.Load(), h.siblings.Load()
	if e == nil {
		return false
	}
	all := uint64(0)
	for i, z := range *s.zones.Load() {
		since := z.sum()
		if i < len(e.siblings.zones) {
			since = since.minus(e.siblings.zones[i])
		}
		if since.responses > 0 && 2*float64(since.failures)/float64(since.responses) < float64(e.own.failures)/float64(e.own.responses) {
			return false
		}
		all += since.responses
	}
	if all < enough && (s.usableBut("") > 0 || s.known.Load() == 0) {
		return false
	}
	if f := s.fallback.Load(); f != nil && f.sum().minus(e.siblings.fallback).showsOutlier(e.own.failures, certain) {
		return false
	}
	s.alike.Store(&commonFailure{until: now + int64(10*windowSpan), sums: s.sums()})
	return true
}

func (t *Tracker) eject(c cause) bool {
	if !t.out.CompareAndSwap(uint32(causeNone), uint32(c)) {
		return false
	}
	t.monitor.enqueue(t)
	return true
}

// opened is called when a bucket of the window begins: at most once in ten
// seconds. An endpoint of another zone gets into the monitor's care by it.
func (t *Tracker) opened(h *history, now int64) {
	h.siblings.Load().opened(now)
	if !t.listed.Load() {
		t.monitor.enqueue(t)
	}
}

// responses is a count that grows, for at least a minute after the given time, with each
// response of the endpoint.
func (t *Tracker) responses(since int64) uint64 {
	if h := t.history.Load(); h != nil {
		return h.successes(since, time.Now().UnixNano()) + h.badResponses.Load()
	}
	return 0
}

// used reports whether requests went there in the last minute.
func (t *Tracker) used(now int64) bool {
	h := t.history.Load()
	if h == nil {
		return false
	}
	_, total := h.sums(now)
	return total > 0
}
