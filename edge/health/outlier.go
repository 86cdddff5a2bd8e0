package health

import "math"

// certain is a confidence of e^-20: chance explains a difference once in 500 million
// times.
const certain = 20

// unlikely reports whether a streak of failures has a probability of at most e^-confidence, if
// the given share of all requests fails.
func unlikely(streak uint64, share, confidence float64) bool {
	return float64(streak)*-math.Log(share) >= confidence
}

// showsOutlier reports whether siblings with this tally show that a streak of failures is the
// endpoint's fault: most of their requests succeed, and chance hardly explains the streak.
func (t tally) showsOutlier(streak uint64, confidence float64) bool {
	share := t.share()
	return share <= 0.5 && unlikely(streak, share, confidence)
}

// differs reports whether an endpoint with this tally fails at least twice as often as
// its siblings, and chance explains that with a probability of at most e^-certain. That is
// the Chernoff bound of the binomial distribution: the number of responses times the
// relative entropy of the two shares.
func (t tally) differs(siblings float64) bool {
	own := float64(t.failures) / float64(t.responses)
	if own < 2*siblings {
		return false
	}
	entropy := own * math.Log(own/siblings)
	if own < 1 {
		entropy += (1 - own) * math.Log((1-own)/(1-siblings))
	}
	return float64(t.responses)*entropy >= certain
}

// ejectForStreak ejects the endpoint if its consecutive gateway failures make it an outlier.
func (t *Tracker) ejectForStreak(h *history, streak uint64, now int64) (ejected bool) {
	threshold := uint64(t.monitor.opts.OutlierDetection.ConsecutiveGatewayFailures)
	if streak < threshold || !h.streakIsOutlier(streak, threshold, now) {
		return false
	}
	return t.ejectFor(causeGateway, h, tally{streak, streak})
}

// streakIsOutlier reports whether a streak of failures is the endpoint's fault. It looks at
// the siblings both in the last minute and since the streak began, because a shared dependency
// may have broken just then. Better siblings in one zone are enough, so that requests leave a
// zone where everything fails.
//
// If only siblings without requests could do better, the streak counts if it is unusual for
// the endpoint. The next requests then test those siblings. If the siblings in its own zone
// fail too, the streak must be four times as long.
func (h *history) streakIsOutlier(streak, threshold uint64, now int64) bool {
	own, began := h.siblings.Load(), h.streakStart.Load()
	if began == nil {
		return false // the streak has only just begun
	}
	// A threshold below the default also lowers the required confidence.
	confidence := min(certain, 4*float64(threshold))
	failures, total := h.sums(now)
	mine, compared, elsewhere := tally{total, failures}, false, false
	for i, z := range *own.zones.Load() {
		since, minute := z.sum().minus(began.zone(i)), z.lastMinute(now)
		if z == own {
			since, minute = since.minus(tally{streak - 1, streak - 1}), minute.minus(mine)
		}
		if since.responses == 0 {
			continue
		}
		compared, elsewhere = true, elsewhere || z != own
		if since.showsOutlier(streak, confidence) && (minute.responses <= since.responses || minute.showsOutlier(streak, confidence)) {
			return true
		}
	}
	if f := own.fallback.Load(); f != nil && streak >= 4*threshold && f.sum().minus(began.fallback).showsOutlier(streak, confidence) {
		return true // a release that fails all requests falls back to the baseline
	}
	untried := own.usableOutside(own.zone)
	switch {
	case elsewhere, own.failAlike(now):
		return false
	case compared && (untried == 0 || streak < 4*threshold):
		return false
	case !compared && untried == 0 && own.usable.Load() < 2 && own.known.Load() > 0:
		return false // no sibling could take over
	}
	before := mine.minus(tally{streak, streak})
	return unlikely(streak, (float64(before.failures)+0.01)/float64(before.responses+1), confidence)
}

// ejectForPercentage ejects the endpoint for its share of failures in the last minute. It
// still does part of the work, so at least half of the siblings must stay in use.
func (t *Tracker) ejectForPercentage(h *history, now int64) {
	e := &t.monitor.opts.OutlierDetection
	failures, total := h.sums(now)
	if total < uint64(e.FailurePercentageRequestVolume) || failures*100 < total*uint64(e.FailurePercentageThreshold) {
		return
	}
	own, s := tally{total, failures}, h.siblings.Load()
	if known := s.known.Load(); known > 0 && 2*(s.usableOutside("")-1) < known {
		return
	}
	// Siblings that got no requests may do better: the next ones will show it.
	others := s.siblings.lastMinute(now).minus(own)
	untried := others.responses == 0 && s.usableOutside(s.zone) > 0 && !s.failAlike(now)
	if untried || others.responses > 0 && own.differs(others.share()) {
		t.ejectFor(causePercentage, h, own)
	}
}

func (t *Tracker) ejectFor(c cause, h *history, own tally) bool {
	s := h.siblings.Load()
	h.ejection.Store(&responseEjection{own: own, siblings: s.sums()})
	if !t.eject(c) {
		return false
	}
	s.usable.Add(-1) // until the next snapshot is counted
	return true
}

// mayUneject reports whether an ejection for responses was useless: since then, the siblings
// in every zone with requests have failed similarly, or no sibling is usable.
func (t *Tracker) mayUneject(now int64) bool {
	const enough = 20 // responses
	h := t.history.Load()
	e, s := h.ejection.Load(), h.siblings.Load()
	if e == nil {
		return false
	}
	all := uint64(0)
	for i, z := range *s.zones.Load() {
		since := z.sum().minus(e.siblings.zone(i))
		if since.responses > 0 && 2*float64(since.failures)/float64(since.responses) < float64(e.own.failures)/float64(e.own.responses) {
			return false
		}
		all += since.responses
	}
	if all < enough && (s.usableOutside("") > 0 || s.known.Load() == 0) {
		return false
	}
	if f := s.fallback.Load(); f != nil && f.sum().minus(e.siblings.fallback).showsOutlier(e.own.failures, certain) {
		return false
	}
	s.alike.Store(&commonFailure{until: now + int64(10*windowSpan), sums: s.sums()})
	return true
}

func (t *Tracker) eject(c cause) bool {
	if !t.ejectedFor.CompareAndSwap(uint32(causeNone), uint32(c)) {
		return false
	}
	t.monitor.enqueue(t)
	return true
}
