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

	// The rest belongs to Flush.
	report        Report
	canary, total float64 // recent requests
}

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
	m.errors.observe(side, r.User, r.Failed, now)
	m.slow.observe(side, r.User, r.Slow, now)
}

// The canaries' share is estimated from about the last shareMemory requests. Before those, it assumes
// sharePrior requests with the release's percentage.
const shareMemory, sharePrior = 2000, 20

// Flush returns the report on all requests so far. percent is that of the current step, and age the
// time since [Run.Measured]. The caller sets the fields that say whose report it is.
func (m *Meter) Flush(percent float64, age time.Duration) Report {
	r := &m.report
	baseline, canary := m.sides[0].take(), m.sides[1].take()
	if r.Percent != percent {
		r.Percent, r.Canary, r.Baseline, m.canary, m.total = percent, Counts{}, Counts{}, 0, 0
	}
	r.Canary, r.Baseline = r.Canary.add(canary), r.Baseline.add(baseline)

	fresh := float64(canary.Requests + baseline.Requests)
	keep := shareMemory / (shareMemory + fresh)
	m.canary, m.total = keep*m.canary+float64(canary.Requests), keep*m.total+fresh
	// Bad requests follow the share of requests, but bursts follow the share of users. The higher one
	// keeps a busy user on either side from looking like harm.
	share := max(percent/100, (m.canary+sharePrior*percent/100)/(m.total+sharePrior))
	errors, slow := m.errors.take(share), m.slow.take(share)

	if r.Windows == nil {
		r.Windows = []Window{{}}
	}
	for i := range r.Windows {
		w := &r.Windows[i]
		w.Errors, w.Slow = w.Errors.add(errors), w.Slow.add(slow)
	}
	tick := uint64(max(age, 0) / windowSpacing)
	r.Windows = slices.DeleteFunc(r.Windows, func(w Window) bool { return !isWindowKept(w.Start, tick) })
	if tick > r.Windows[len(r.Windows)-1].Start {
		r.Windows = append(r.Windows, Window{Start: tick})
	}
	r.Sequence++
	result := *r
	result.Windows = slices.Clone(r.Windows)
	return result
}

// burstFilter counts bad requests, and each burst of them once. The test assumes that bad requests
// are independent, but a user retries, and a stalled instance ends many requests together. Whether a
// request counts depends only on earlier requests, and on the same rule for both sides.
type burstFilter struct {
	counted [2]atomic.Uint64
	last    atomic.Int64 // when the last one was counted
	users   [burstSlots]atomic.Uint64
}

const (
	burstSlots = 1024
	// together is how long after a counted request no other counts.
	together = 10 * time.Millisecond
	// userPause is how long after a counted request no other of the same user counts.
	userPause = time.Second
	// streakPause applies instead while the user has no good request. It grows fourfold with each
	// repetition, so one broken account counts five times in half an hour.
	streakPause = 15 * time.Second
	maxStreak   = 4
)

// userSlot is a user's last counted request, packed into 64 bits.
type userSlot struct {
	user   uint64 // 22 bits of the hash
	streak uint64 // counted requests since the user's last good one
	at     time.Duration
}

func (s userSlot) pack() uint64 { return s.user<<42 | s.streak<<39 | uint64(s.at.Milliseconds()) }

func unpackSlot(bits uint64) userSlot {
	return userSlot{user: bits >> 42, streak: bits >> 39 & 7, at: time.Duration(bits&(1<<39-1)) * time.Millisecond}
}

func (f *burstFilter) observe(side int, user uint64, bad bool, now time.Duration) {
	if user != 0 && f.repeats(mix(user+uint64(side)), bad, now) || !bad {
		return
	}
	if last := f.last.Load(); (last == 0 || now-time.Duration(last) >= together) && f.last.CompareAndSwap(last, int64(now)+1) {
		f.counted[side].Add(1)
	}
}

// repeats notes a user's request, and reports whether it belongs to an earlier burst.
func (f *burstFilter) repeats(hash uint64, bad bool, now time.Duration) bool {
	slot, user := &f.users[hash%burstSlots], hash>>42|1
	bits := slot.Load()
	s := unpackSlot(bits)
	if s.user != user {
		s = userSlot{user: user, at: -userPause}
	}
	pause := userPause
	if s.streak > 0 {
		pause = streakPause << (2 * (s.streak - 1))
	}
	switch {
	case bad && now-s.at >= pause:
		s.streak, s.at = min(s.streak+1, maxStreak), now
		return !slot.CompareAndSwap(bits, s.pack())
	case !bad && s.streak > 0:
		s.streak = 0
		slot.CompareAndSwap(bits, s.pack())
	}
	return true
}

func (f *burstFilter) take(share float64) Evidence {
	return NewEvidence(f.counted[1].Swap(0), f.counted[0].Swap(0), share)
}
