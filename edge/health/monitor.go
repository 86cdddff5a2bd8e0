// Package health judges endpoints by active probes and by the outcomes of requests (outlier
// detection). Health is kept per endpoint, whatever route the requests took.
//
// Requests report their outcomes to a [Tracker] without locks, and an ejection takes effect at
// once (see [Tracker.Ejected]). The [Monitor] probes the endpoints in its own zone and those
// that got requests in the last minute. It moves each endpoint through its states and passes
// the resulting records to its sink.
package health

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

var errProbePanicked = errors.New("the probe panicked")

// Monitor watches endpoints. Its methods are safe for concurrent use.
type Monitor struct {
	opts    Options
	prober  *prober
	metrics *metrics
	checks  atomic.Pointer[map[string]Check] // by service
	wake    chan struct{}                    // 1-buffered
	results chan probeResult

	epoch time.Time // moment 0

	mu       sync.Mutex
	waiting  []*Tracker                      // mu; each at most once, so bounded by the trackers
	lanes    map[string][]lane               // mu; by service, the baseline's last
	snapshot *federation.Snapshot            // mu; the latest, nil before the first
	subsets  map[string]map[string]*siblings // mu; by service, and by the release that selects them

	// Only the goroutine of Run uses the rest.
	schedule schedule
	ready    [2]fairQueue // due probes waiting for a slot, by state.class
	running  [2]int       // probes in flight, by state.class
	batch    []federation.HealthRecord
	urgent   bool      // the batch holds a change
	batchAt  time.Time // when its first record was put in
	seq      uint64
}

// NewMonitor returns a monitor. It watches nothing until Run is called.
func NewMonitor(opts Options) (*Monitor, error) {
	if !federation.ValidName(opts.Self) {
		return nil, fmt.Errorf("health: edge id %s is not a valid name", federation.Quote(opts.Self))
	}
	opts = opts.withDefaults()
	m := &Monitor{
		opts:    opts,
		prober:  newProber(opts.Probing),
		metrics: newMetrics(opts.Registerer),
		wake:    make(chan struct{}, 1),
		results: make(chan probeResult, opts.Probing.Concurrency),
		epoch:   time.Now().Add(-time.Hour),
		subsets: make(map[string]map[string]*siblings),
	}
	if opts.probe == nil {
		m.opts.probe = m.prober.probe
	}
	m.SetChecks(nil)
	return m, nil
}

// Tracker returns a new tracker for an instance at its current address. It neither blocks nor
// calls back. The caller closes the tracker when the endpoint is removed.
func (m *Monitor) Tracker(i *federation.Instance) *Tracker {
	t := &Tracker{monitor: m}
	t.instance.Store(i)
	m.metrics.tracked.Inc()
	if i.Zone == m.opts.Zone {
		m.enqueue(t)
	}
	return t
}

// moment converts a time to the monitor's clock.
func (m *Monitor) moment(now time.Time) moment { return moment(now.Sub(m.epoch)) }

// Tracked is a runtime that keeps the tracker of its endpoint.
type Tracked interface {
	Tracker() *Tracker
}

// Update applies what may change while a tracker lives: the instance's zone, health path and
// siblings. Its arguments come from [federation.Subscription.Take]. It finds the trackers
// through the runtimes that implement [Tracked].
func (m *Monitor) Update(snap *federation.Snapshot, changed []string, all bool) {
	if all {
		changed = snap.Services()
	}
	for _, name := range changed {
		view := snap.Service(name)
		if view != nil {
			for _, e := range view.Endpoints {
				if rt, ok := e.Runtime.(Tracked); ok {
					m.update(rt.Tracker(), e.Instance)
				}
			}
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.snapshot = snap
	for _, name := range changed {
		m.countSiblings(name)
	}
}

// recount counts an endpoint's siblings again, at most once a second, because they may become
// unreachable without a new snapshot.
func (m *Monitor) recount(t *Tracker, now time.Time) {
	s := t.ensureHistory().siblings.Load()
	if now.Sub(s.counted) < time.Second {
		return
	}
	s.counted = now
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.snapshot != nil {
		m.countSiblings(t.instance.Load().Service)
	}
}

func (m *Monitor) update(t *Tracker, i *federation.Instance) {
	if t.instance.Load() != i && t.instance.Swap(i).Zone != i.Zone {
		m.enqueue(t)
	}
}

// Probe sends one probe, bounded by the probe timeout, and returns nil if it succeeds. It does
// not change the instance's health. A panic in the probe is an error.
func (m *Monitor) Probe(ctx context.Context, i *federation.Instance) error {
	ctx, cancel := context.WithTimeout(ctx, m.opts.Probing.Timeout)
	defer cancel()
	err := errProbePanicked
	m.opts.OnPanic.Do(func() { err = m.opts.probe(ctx, i, m.check(i)) })
	return err
}

// Answers reports whether an instance responds to a probe at all, even with an error.
func (m *Monitor) Answers(ctx context.Context, i *federation.Instance) bool {
	return isAnswer(m.Probe(ctx, i))
}

// SetChecks sets how the instances that declare no path are probed, by service.
func (m *Monitor) SetChecks(checks map[string]Check) { m.checks.Store(&checks) }

// enqueue asks Run to look at a tracker.
func (m *Monitor) enqueue(t *Tracker) {
	if !t.queued.CompareAndSwap(false, true) {
		return
	}
	m.mu.Lock()
	m.waiting = append(m.waiting, t)
	m.mu.Unlock()
	wait.Wake(m.wake)
}
