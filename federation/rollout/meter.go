package rollout

import (
	"slices"
	"sync/atomic"
	"time"
)

// Request is a finished request, as the analysis sees it.
type Request struct {
	Canary       bool
	Failed, Slow bool
	// User is from [HashUser], or 0 if the user is unknown.
	User uint64
}

// Meter counts the requests to one service of one release at one edge. Observe is safe for
// concurrent use and does not allocate. Only one goroutine may call Flush.
type Meter struct {
	sides        [2]sideCounters // baseline, canary
	errors, slow burstFilter

	// These belong to Flush.
	report                Report
	firstError, lastError time.Duration // see Report.Failing
}

// failingPause ends [Report.Failing].
const failingPause = 3 * time.Second

type sideCounters struct{ requests, errors, slow atomic.Uint64 }

func (c *sideCounters) take() Counts {
	errors, slow := c.errors.Swap(0), c.slow.Swap(0) // first, so that they rarely exceed the requests
	return Counts{Requests: c.requests.Swap(0), Errors: errors, Slow: slow}
}

// Observe counts a request. now is a monotonic time, from any origin before the first request.
func (m *Meter) Observe(r Request, now time.Duration) {
	side := 0
	if r.Canary {
		side = 1
	}
	counters := &m.sides[side]
	counters.requests.Add(1)
	if r.Failed {
		counters.errors.Add(1)
	}
	if r.Slow {
		counters.slow.Add(1)
	}
	m.errors.observe(side, r.User, r.Failed, now, errorsTogether)
	m.slow.observe(side, r.User, r.Slow, now, slowTogether)
}

// Flush returns the report on all requests so far. percent is that of the current step, and age the
// time since [Run.Measured]. The caller sets the fields that say whose report it is.
func (m *Meter) Flush(percent float64, age time.Duration) Report {
	r := &m.report
	baseline, canary := m.sides[0].take(), m.sides[1].take()
	if r.Percent != percent {
		r.Percent, r.Canary, r.Baseline = percent, Counts{}, Counts{}
		m.errors.recent, m.slow.recent = [2]float64{}, [2]float64{}
	}
	r.Canary, r.Baseline = r.Canary.add(canary), r.Baseline.add(baseline)
	if age-m.lastError > failingPause || age < m.lastError {
		m.firstError = age
	}
	if canary.Errors > 0 {
		m.lastError = age
	}
	r.Failing = uint64(max(0, m.lastError-m.firstError) / time.Second)

	requests := [2]uint64{baseline.Requests, canary.Requests}
	errors, slow := m.errors.take(requests, percent), m.slow.take(requests, percent)
	if slow.Canary > 0 {
		slow.moments = 1 << (max(age, 0) / momentLength % 32)
	}

	if r.Windows == nil {
		r.Windows = []Window{{}}
	}
	for i := range r.Windows {
		w := &r.Windows[i]
		w.Errors, w.Slow = w.Errors.add(errors), w.Slow.add(slow)
	}
	// If the clock steps back, the windows stay. A start that was used twice would have twice its weight.
	if tick := uint64(max(age, 0) / windowSpacing); tick > r.Windows[len(r.Windows)-1].Start {
		r.Windows = slices.DeleteFunc(r.Windows, func(w Window) bool { return !isWindowKept(w.Start, tick) })
		r.Windows = append(r.Windows, Window{Start: tick})
	}
	r.Sequence++
	result := *r
	result.Windows = slices.Clone(r.Windows)
	return result
}
