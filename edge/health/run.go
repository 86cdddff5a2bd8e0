package health

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/grayfed/grayfed/federation"
)

const (
	urgentPause  = 200 * time.Millisecond // between probes that connect failures trigger
	flushPause   = 100 * time.Millisecond // how long repeated records are batched
	flushSize    = 512
	backoffAfter = 10 // failed probes, after which the interval grows
	maxBackoff   = 5  // highest factor on the interval
)

type probeResult struct {
	tracker *Tracker
	began   moment
	class   int
	err     error
	// served is set if the endpoint responded to requests during the probe.
	served bool
}

// Run watches until ctx ends, and returns nil once its probes have ended.
func (m *Monitor) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer m.prober.close()
	defer wg.Wait()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-m.wake:
			for _, t := range m.takeWaiting() {
				m.handleTracker(t, time.Now())
			}
		case r := <-m.results:
			m.running[r.class]--
			m.finishProbe(r, time.Now())
		case <-timer.C:
		}
		now := time.Now()
		m.advance(now)
		m.startProbes(ctx, &wg, now)
		m.flush(now)
		timer.Reset(m.untilNext(now))
	}
}

func (m *Monitor) takeWaiting() []*Tracker {
	m.mu.Lock()
	defer m.mu.Unlock()
	waiting := m.waiting
	m.waiting = nil
	return waiting
}

// handleTracker handles a tracker that was enqueued.
func (m *Monitor) handleTracker(t *Tracker, now time.Time) {
	t.queued.Store(false) // first, so that a concurrent change enqueues it again
	if t.closed.Load() {
		if t.state != nil {
			m.unwatch(t)
			m.withdraw(t, now)
		}
		return
	}
	at := m.moment(now)
	if !t.watched.Load() {
		if !m.shouldWatch(t, now) {
			return
		}
		t.watched.Store(true)
		if t.state == nil {
			t.state = &state{scheduleEntry: scheduleEntry{index: -1}}
		}
		t.state.watch(m.siblingsOf(t.instance.Load()))
		// A random phase, so that a thousand new endpoints are not probed
		// at once.
		t.state.next = at.add(time.Duration(m.opts.Rand() * float64(m.opts.Probing.Interval)))
		m.schedule.put(t, t.state.next)
	}
	s := t.state
	if c := cause(t.ejectedFor.Load()); c != causeNone && s.status != federation.Unhealthy {
		s.eject(c, t.reason(c, now.UnixNano()), at)
		m.metrics.ejections.WithLabelValues(ejectionReasons[c]).Inc()
		m.reportChange(t, now)
	}
	if t.urgent.Load() && !s.probing {
		s.next = max(s.began.add(urgentPause), at)
	}
	m.reschedule(t)
}

// shouldWatch reports whether the endpoint is in this edge's zone, is in use, or is unhealthy
// or recovering according to this edge.
func (m *Monitor) shouldWatch(t *Tracker, now time.Time) bool {
	s := t.state
	return t.instance.Load().Zone == m.opts.Zone || t.used(now.UnixNano()) || t.Ejected() ||
		s != nil && (s.status == federation.Unhealthy || s.status == federation.Recovering)
}

func (m *Monitor) unwatch(t *Tracker) {
	t.watched.Store(false)
	t.state.watch(nil)
	m.schedule.remove(t)
}

// advance handles every tracker that is due.
func (m *Monitor) advance(now time.Time) {
	at := m.moment(now)
	for len(m.schedule) > 0 && m.schedule[0].state.wakeAt <= at {
		t := m.schedule[0]
		s := t.state
		if !m.shouldWatch(t, now) && !s.probing {
			m.unwatch(t)
			// A concurrent request may have seen the tracker as watched, and not enqueued it.
			if !t.used(now.UnixNano()) {
				t.state = nil
				continue
			}
			t.watched.Store(true)
			s.watch(m.siblingsOf(t.instance.Load()))
		}
		m.transition(t, func() {
			if s.isOutlier() {
				m.recount(t, now)
				if t.mayUneject(now.UnixNano()) {
					s.uneject(at)
				}
			}
			s.tick(&m.opts, at)
		}, now)
		if !s.probing && s.next <= at {
			s.probing = true
			class := s.class()
			m.ready[class].add(t)
		}
		if s.status != federation.HealthUnknown && at.sub(s.reported) >= m.opts.RefreshInterval {
			m.report(t, now, false)
		}
		m.reschedule(t)
	}
}

// class returns 1 if the last probe failed, else 0. Failing probes may hold a slot for the
// whole timeout, so they get at most half of the slots.
func (s *state) class() int {
	if s.failures > 0 {
		return 1
	}
	return 0
}

// startProbes starts the probes that are due, while slots are free.
func (m *Monitor) startProbes(ctx context.Context, wg *sync.WaitGroup, now time.Time) {
	at := m.moment(now)
	limit := m.opts.Probing.Concurrency
	for class := range m.ready {
		for m.ready[class].any() && m.running[0]+m.running[1] < limit && (class == 0 || m.running[1] < max(limit/2, 1)) {
			t := m.ready[class].next()
			if t.closed.Load() {
				continue
			}
			if at.sub(t.state.next) > m.opts.Probing.Interval {
				m.metrics.late.Inc()
			}
			t.state.began = at
			t.urgent.Store(false)
			m.running[class]++
			wg.Go(func() {
				began := time.Now().UnixNano()
				before := t.responses(began)
				err := m.Probe(ctx, t.instance.Load())
				m.results <- probeResult{tracker: t, began: at, class: class, err: err, served: t.responses(began) > before} // never blocks
			})
		}
	}
}

// finishProbe applies the outcome of a probe and schedules the next one.
func (m *Monitor) finishProbe(r probeResult, now time.Time) {
	t := r.tracker
	s, at := t.state, m.moment(now)
	s.probing = false
	if current := m.siblingsOf(t.instance.Load()); s.siblings != nil && s.siblings != current {
		s.watch(current)
	}
	outcome := "success"
	if r.err != nil {
		outcome = "failure"
	}
	m.metrics.probes.WithLabelValues(outcome).Inc()
	if t.closed.Load() || !t.watched.Load() {
		return
	}
	// When many endpoints of a zone are too busy for probes, those that respond to
	// requests stay in use. Without them the others would be busier still.
	late := errors.Is(r.err, context.DeadlineExceeded)
	s.setLate(late)
	if !late || !r.served || !s.siblings.manyAreLate() {
		m.transition(t, func() { s.probed(r.err, r.began, &m.opts, at) }, now)
	}
	pause := m.opts.Probing.Interval
	if s.failures > backoffAfter {
		pause *= time.Duration(min(s.failures-backoffAfter+1, maxBackoff))
	}
	pause = time.Duration(float64(pause) * (0.9 + 0.2*m.opts.Rand()))
	s.next = max(r.began.add(pause), at)
	if t.urgent.Load() {
		m.handleTracker(t, now)
		return
	}
	m.reschedule(t)
}

// transition runs step, and reports the state if step changed it.
func (m *Monitor) transition(t *Tracker, step func(), now time.Time) {
	s := t.state
	was, percent := s.status, s.percent
	step()
	if s.status == was && s.percent == percent {
		return
	}
	if was == federation.Unhealthy {
		// The endpoint is readmitted, so its earlier failures no longer count.
		if h := t.history.Load(); h != nil {
			h.reset()
		}
		t.streak.Store(0)
		t.ejectedFor.Store(uint32(causeNone))
	}
	m.reportChange(t, now)
}

// reschedule sets when the tracker is looked at next.
func (m *Monitor) reschedule(t *Tracker) {
	s := t.state
	if !t.watched.Load() {
		return
	}
	const never = moment(math.MaxInt64)
	at := never
	if !s.probing {
		at = min(at, s.next)
	}
	if s.status != federation.HealthUnknown {
		at = min(at, s.reported.add(m.opts.RefreshInterval))
	}
	if due := s.due(&m.opts); due != 0 {
		at = min(at, due)
	}
	if at == never {
		m.schedule.remove(t) // finishProbe schedules it again
		return
	}
	m.schedule.put(t, at)
}

// untilNext returns how long the loop may sleep.
func (m *Monitor) untilNext(now time.Time) time.Duration {
	next := time.Hour
	if len(m.schedule) > 0 {
		next = m.schedule[0].state.wakeAt.sub(m.moment(now))
	}
	if len(m.batch) > 0 {
		next = min(next, m.batchAt.Add(flushPause).Sub(now))
	}
	return max(next, 0)
}
