package consistency

import (
	"cmp"
	"slices"
	"time"
)

// MaxLag is how long a view may lack a change that a sibling has, before it is checked. The source
// design allows this time between a change and its arrival at all edges.
const MaxLag = 200 * time.Millisecond

const (
	// idleAfter is how long two summaries must stay unchanged before their digests are compared
	// regardless of their revisions.
	idleAfter = 500 * time.Millisecond
	// minPause is the least time between two checks of a view. Each range that was read although it
	// was right adds pausePerRange, so siblings can cause at most 500 needless reads a second.
	minPause      = 250 * time.Millisecond
	pausePerRange = 2 * time.Millisecond
	maxBackoff    = 30 * time.Second

	maxHistory = 1024 // own summaries
	maxPending = 64   // summaries of one sibling
)

// reason says why a view is checked.
type reason string

const (
	reasonDigest reason = "digest"
	reasonLag    reason = "lag"
)

// verdict is what comparing a sibling's summaries with this edge's has shown.
type verdict uint8

const (
	unknown verdict = iota // this edge has no digest for the sibling's revision
	settled                // the digests were equal, or a check has found this edge right
	differs                // the digests differed at an equal revision
)

// tracker decides when one view is checked, and with which sibling. It reads no clock and takes no
// lock.
type tracker struct {
	own       Summary
	ownSince  time.Time
	history   []Summary // the latest own summaries, by revision
	startedAt time.Time // of the last startOver; a check that began earlier proves nothing
	siblings  map[string]*sibling

	pauseUntil time.Time
	etcd       backoff // after failed reads
}

type sibling struct {
	last    announcement
	pending []announcement // that this edge has not reached yet, oldest first
	verdict verdict
	backoff backoff // after checks with this sibling that repaired nothing
	silent  bool    // it did not answer the last request
}

// announcement is a sibling's summary and when it arrived.
type announcement struct {
	Summary
	at time.Time
}

// backoff is a delay that doubles from minPause to maxBackoff.
type backoff struct {
	delay time.Duration
	until time.Time
}

func (b *backoff) extend(now time.Time) {
	b.delay = min(max(2*b.delay, minPause), maxBackoff)
	b.until = now.Add(b.delay)
}

// check is the decision to check a view.
type check struct {
	sibling  string
	reason   reason
	began    time.Time
	revision int64         // of the view
	lag      time.Duration // behind the sibling
	retry    bool          // an earlier check has failed, and none has succeeded since
}

// result is the outcome of a check.
type result struct {
	ranges     []string // that were read again
	repaired   int
	partial    bool // more ranges differ
	unanswered bool // err is about the sibling, not about etcd
	err        error
}

func newTracker() tracker { return tracker{siblings: make(map[string]*sibling)} }

// record stores this edge's current summary.
func (t *tracker) record(own Summary, now time.Time) {
	before := t.own
	if own == before {
		return
	}
	t.own, t.ownSince = own, now
	if own.Revision <= before.Revision { // the view was corrupted or repaired, or etcd was restored
		t.startOver(now)
		return
	}
	t.history = append(t.history[max(0, len(t.history)-maxHistory+1):], own)
	for _, s := range t.siblings {
		t.advance(s)
	}
}

// startOver drops the conclusions from this edge's earlier summaries, because those were wrong.
func (t *tracker) startOver(now time.Time) {
	t.history, t.startedAt = append(t.history[:0], t.own), now
	for _, s := range t.siblings {
		s.verdict, s.backoff = unknown, backoff{}
		if len(s.pending) == 0 {
			t.compare(s, s.last.Summary)
		}
		t.advance(s)
	}
}

// observe stores a sibling's summary. A summary without a revision removes the sibling.
func (t *tracker) observe(id string, theirs Summary, now time.Time) {
	if theirs.Revision == 0 {
		delete(t.siblings, id)
		return
	}
	s := t.siblings[id]
	if s == nil {
		s = &sibling{}
		t.siblings[id] = s
	}
	switch {
	case theirs == s.last.Summary:
		return
	case theirs.Revision < s.last.Revision: // etcd was restored, or the earlier summary was forged
		s.pending = nil
	case len(s.pending) == maxPending: // the oldest ones stay, because they measure the lag
		s.pending = s.pending[:maxPending-1]
	}
	s.last = announcement{Summary: theirs, at: now}
	s.pending = append(s.pending, s.last)
	t.advance(s)
}

// advance compares and removes the pending summaries that this edge has reached. An equal digest
// counts as reached at any revision: a list has etcd's newest revision, but a watch only that of
// its last event.
func (t *tracker) advance(s *sibling) {
	reached := 0
	for n, a := range s.pending {
		if a.Revision <= t.own.Revision || a.Digest == t.own.Digest {
			reached = n + 1
		}
	}
	for _, a := range s.pending[:reached] {
		t.compare(s, a.Summary)
	}
	s.pending = slices.Delete(s.pending, 0, reached)
}

// compare updates a sibling's verdict with one of its summaries.
func (t *tracker) compare(s *sibling, theirs Summary) {
	n, known := slices.BinarySearchFunc(t.history, theirs.Revision, func(own Summary, revision int64) int {
		return cmp.Compare(own.Revision, revision)
	})
	switch {
	case theirs.Digest == t.own.Digest, known && theirs == t.history[n]:
		s.verdict, s.backoff, s.silent = settled, backoff{}, false
	case known:
		s.verdict = differs
	case s.verdict == settled:
		s.verdict = unknown
	}
}

// lag returns the age of the oldest summary of a sibling that this edge has not reached.
func (t *tracker) lag(now time.Time) (lag time.Duration) {
	if t.own.Revision == 0 {
		return 0
	}
	for _, s := range t.siblings {
		lag = max(lag, s.lag(now))
	}
	return lag
}

func (s *sibling) lag(now time.Time) time.Duration {
	if len(s.pending) == 0 {
		return 0
	}
	return now.Sub(s.pending[0].at)
}

// suspicion returns why the view should be compared with a sibling's, or "".
func (t *tracker) suspicion(s *sibling, now time.Time) reason {
	idle := now.Sub(t.ownSince) >= idleAfter && now.Sub(s.last.at) >= idleAfter
	switch {
	case t.own.Revision == 0:
		return ""
	case s.lag(now) > MaxLag:
		return reasonLag
	case s.verdict == differs, s.verdict == unknown && idle && s.last.Digest != t.own.Digest:
		return reasonDigest
	}
	return ""
}

// next returns the check that is due, if any. It prefers the sibling with the fewest futile checks,
// and then the one that is furthest ahead.
func (t *tracker) next(now time.Time) (due check, ok bool) {
	var candidates []string
	suspected := false
	for id, s := range t.siblings {
		if t.suspicion(s, now) != "" {
			suspected = true
			if !now.Before(s.backoff.until) {
				candidates = append(candidates, id)
			}
		}
	}
	if !suspected {
		t.etcd = backoff{}
	}
	if len(candidates) == 0 || now.Before(t.pauseUntil) || now.Before(t.etcd.until) {
		return check{}, false
	}
	id := slices.MinFunc(candidates, func(a, b string) int {
		x, y := t.siblings[a], t.siblings[b]
		return cmp.Or(cmp.Compare(x.backoff.delay, y.backoff.delay), cmp.Compare(y.last.Revision, x.last.Revision), cmp.Compare(a, b))
	})
	s := t.siblings[id]
	return check{
		sibling: id, reason: t.suspicion(s, now), began: now, revision: t.own.Revision, lag: s.lag(now),
		retry: t.etcd.delay > 0 || s.silent,
	}, true
}

// finish stores the result of a check.
func (t *tracker) finish(done check, r result, now time.Time) {
	t.pauseUntil = now.Add(minPause + time.Duration(len(r.ranges)-r.repaired)*pausePerRange)
	s := cmp.Or(t.siblings[done.sibling], &sibling{}) // it may have gone meanwhile
	s.silent = r.unanswered
	switch {
	case r.unanswered:
		s.backoff.extend(now)
	case r.err != nil:
		t.etcd.extend(now)
	case r.repaired > 0:
		t.etcd = backoff{}
		t.startOver(now)
	default:
		t.etcd = backoff{}
		s.backoff.extend(now)
		if !r.partial && !t.startedAt.After(done.began) {
			s.dismiss(done.began)
		}
	}
}

// dismiss drops the suspicion that a sibling's summaries up to a time have raised. etcd has
// confirmed this edge's side of every difference, so the sibling is not ahead but wrong.
func (s *sibling) dismiss(until time.Time) {
	s.pending = slices.DeleteFunc(s.pending, func(a announcement) bool { return !a.at.After(until) })
	if !s.last.at.After(until) {
		s.verdict = settled
	}
}
