package health

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// siblings are the instances that can take each other's requests: one subset of one service.
// An endpoint is ejected for its responses only if its siblings do better. If all fail alike,
// the cause is the requests or a shared dependency, and ejecting them would only add to the
// loss.
type siblings struct {
	zones atomic.Pointer[[]*zoneSiblings] // append-only, never nil
	known atomic.Int64                    // instances with a weight that are not draining; 0 until the first snapshot
	alike atomic.Pointer[commonFailure]   // the last time that all failed alike; nil: never

	// fallback is the baseline if these are the instances of a permissive release.
	fallback atomic.Pointer[siblings]

	counted time.Time // time of the last recount; used only by [Monitor.Run]
}

// commonFailure is a time at which all siblings failed alike.
type commonFailure struct {
	until int64 // Unix nanoseconds
	sums  *siblingSums
}

// failAlike reports whether all siblings recently failed alike, and have had few good
// responses since.
func (s *siblings) failAlike(now int64) bool {
	const enough = 20 // good responses
	last := s.alike.Load()
	if last == nil || now >= last.until {
		return false
	}
	good := uint64(0)
	for i, z := range *s.zones.Load() {
		sum := z.sum().minus(last.sums.zone(i))
		good += sum.responses - min(sum.failures, sum.responses)
	}
	return good < enough
}

// zoneSiblings counts the outcomes of this edge's requests to the siblings in one zone.
type zoneSiblings struct {
	*siblings
	zone                string
	usable              atomic.Int64  // instances that may get requests
	responses, failures atomic.Uint64 // since the first request; responses includes failures

	// watched counts the instances that are probed, and late those whose last probe timed out.
	// Only [Monitor.Run] uses them.
	watched, late int

	mu sync.Mutex
	// totals are the counts at the start of each bucket of the last minute.
	totals [windowSpan / bucketSpan]tally // mu; the oldest first
	bucket int64                          // mu; the number of the latest
}

// tally counts responses, and those among them that were failures.
type tally struct{ responses, failures uint64 }

func (t tally) minus(o tally) tally {
	return tally{t.responses - min(o.responses, t.responses), t.failures - min(o.failures, t.failures)}
}

func (t tally) plus(o tally) tally { return tally{t.responses + o.responses, t.failures + o.failures} }

// share estimates the share of failures from what is counted, between 0 and 1. With few
// responses it is near a half (Laplace's rule of succession).
func (t tally) share() float64 { return float64(t.failures+1) / float64(t.responses+2) }

// in returns the siblings in a zone. The caller holds Monitor.mu.
func (s *siblings) in(zone string) *zoneSiblings {
	all := *s.zones.Load()
	if n := slices.IndexFunc(all, func(z *zoneSiblings) bool { return z.zone == zone }); n >= 0 {
		return all[n]
	}
	z := &zoneSiblings{siblings: s, zone: zone}
	s.zones.Store(new(append(slices.Clone(all), z)))
	return z
}

// siblingSums are counts since the first request.
type siblingSums struct {
	zones    []tally // in the order of siblings.zones
	fallback tally
}

// zone returns the tally of a zone by index. It is zero for a zone that was added later.
func (s *siblingSums) zone(i int) tally {
	if i < len(s.zones) {
		return s.zones[i]
	}
	return tally{}
}

func (s *siblings) sums() *siblingSums {
	zones := *s.zones.Load()
	sums := &siblingSums{zones: make([]tally, len(zones))}
	for i, z := range zones {
		sums.zones[i] = z.sum()
	}
	if f := s.fallback.Load(); f != nil {
		sums.fallback = f.sum()
	}
	return sums
}

// sum returns the tally of all zones since the first request.
func (s *siblings) sum() (all tally) {
	for _, z := range *s.zones.Load() {
		all = all.plus(z.sum())
	}
	return all
}

// usableOutside counts the usable instances outside a zone, or in all zones for "".
func (s *siblings) usableOutside(zone string) (n int64) {
	for _, z := range *s.zones.Load() {
		if z.zone != zone {
			n += z.usable.Load()
		}
	}
	return n
}

// count counts the response to one request.
func (z *zoneSiblings) count(failed bool) {
	if failed {
		z.failures.Add(1)
	}
	z.responses.Add(1)
}

func (z *zoneSiblings) sum() tally { return tally{z.responses.Load(), z.failures.Load()} }

// rotate advances totals to the bucket of now, which is in Unix nanoseconds.
func (z *zoneSiblings) rotate(now int64) {
	bucket := now / int64(bucketSpan)
	z.mu.Lock()
	defer z.mu.Unlock()
	passed := bucket - z.bucket
	if passed < -1 { // the clock was set back
		passed = int64(len(z.totals))
	}
	if passed <= 0 {
		return
	}
	for range min(passed, int64(len(z.totals))) {
		copy(z.totals[:], z.totals[1:])
		z.totals[len(z.totals)-1] = z.sum()
	}
	z.bucket = bucket
}

// lastMinute returns the tally of about the last minute.
func (z *zoneSiblings) lastMinute(now int64) tally {
	z.rotate(now)
	z.mu.Lock()
	defer z.mu.Unlock()
	return z.sum().minus(z.totals[0])
}

// lastMinute returns the tally of all zones in about the last minute.
func (s *siblings) lastMinute(now int64) (all tally) {
	for _, z := range *s.zones.Load() {
		all = all.plus(z.lastMinute(now))
	}
	return all
}

// manyAreLate is called for an endpoint whose probe timed out. It reports whether that is also
// true of at least a third of its siblings in the zone. For an endpoint that is alone in its
// zone, it reports whether no other zone is usable.
func (z *zoneSiblings) manyAreLate() bool {
	if z.watched == 1 {
		return z.usableOutside(z.zone) == 0
	}
	return 3*(z.late-1) >= z.watched-1
}

// lane selects the instances of a release, or of the baseline.
type lane struct {
	subset    string // empty: the baseline
	selector  federation.Selector
	fallsBack bool // to the baseline
}

// SetLanes defines which instances are siblings: those that the same release selects, and
// those that the baseline selects. If a service has no baseline selector, all instances
// outside of releases are siblings.
func (m *Monitor) SetLanes(services []*federation.Service, releases []*federation.Release) {
	lanes := make(map[string][]lane)
	for _, r := range releases {
		for service, selector := range r.Services {
			lanes[service] = append(lanes[service], lane{r.Name, selector, r.Fallback == federation.Permissive})
		}
	}
	for _, s := range services {
		if s.Baseline != nil {
			lanes[s.Name] = append(lanes[s.Name], lane{selector: *s.Baseline})
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.lanes = lanes
	if m.snapshot != nil {
		for _, name := range m.snapshot.Services() {
			m.countSiblings(name)
		}
	}
}

// siblingsOf returns an instance's siblings in its zone, including itself.
func (m *Monitor) siblingsOf(i *federation.Instance) *zoneSiblings {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.siblings(i, m.subsetOf(i))
}

// siblings is like siblingsOf, for a caller that holds mu.
func (m *Monitor) siblings(i *federation.Instance, subset string) *zoneSiblings {
	subsets := m.subsets[i.Service]
	if subsets == nil {
		subsets = make(map[string]*siblings, 1)
		m.subsets[i.Service] = subsets
	}
	s := subsets[subset]
	if s == nil {
		s = new(siblings)
		s.zones.Store(new([]*zoneSiblings))
		subsets[subset] = s
	}
	return s.in(i.Zone)
}

// unselected is the subset of instances that get no requests. It is not a valid release name.
const unselected = "-"

// subsetOf names the lane of an instance. The caller holds mu.
func (m *Monitor) subsetOf(i *federation.Instance) string {
	lanes := m.lanes[i.Service]
	for n := range lanes {
		if lanes[n].selector.Matches(i) {
			return lanes[n].subset
		}
	}
	if len(lanes) > 0 && lanes[len(lanes)-1].subset == "" {
		return unselected
	}
	return ""
}

// countSiblings regroups a service's instances and counts the usable ones. The caller holds
// mu.
func (m *Monitor) countSiblings(service string) {
	view := m.snapshot.Service(service)
	if view == nil {
		delete(m.subsets, service)
		return
	}
	// With hundreds of releases, subsetOf is slow. All instances of a version are in the same
	// lane, unless a lane selects by tags.
	byVersion := make(map[string]string, 2)
	tags := slices.ContainsFunc(m.lanes[service], func(l lane) bool { return len(l.selector.Tags) > 0 })
	type count struct{ known, usable int64 }
	counts := make(map[*zoneSiblings]count, 4)
	subsets := make(map[*siblings]bool, 2)
	for _, e := range view.Endpoints {
		subset, found := byVersion[e.Version]
		if !found || tags {
			subset = m.subsetOf(e.Instance)
			byVersion[e.Version] = subset
		}
		s := m.siblings(e.Instance, subset)
		subsets[s.siblings] = true
		rt, tracked := e.Runtime.(Tracked)
		if tracked {
			if h := rt.Tracker().history.Load(); h != nil && h.siblings.Load() != s {
				h.siblings.Store(s)
				h.streakStart.Store(s.sums())
				h.ejection.Store(nil)
			}
		}
		c := counts[s]
		if !e.Draining && e.Weight > 0 {
			c.known++
			if e.Usable() {
				c.usable++
			}
		}
		counts[s] = c
	}
	maps.DeleteFunc(m.subsets[service], func(_ string, s *siblings) bool { return !subsets[s] })
	for subset, s := range m.subsets[service] {
		var fallback *siblings
		if slices.ContainsFunc(m.lanes[service], func(l lane) bool { return l.fallsBack && l.subset == subset }) {
			fallback = m.subsets[service][""]
		}
		s.fallback.Store(fallback)
		known := int64(0)
		for _, z := range *s.zones.Load() {
			known += counts[z].known
			z.usable.Store(counts[z].usable)
		}
		s.known.Store(known)
	}
}

// CountOthers counts the usable instances that can take an instance's requests: its siblings,
// and the baseline if its release falls back to it.
func (m *Monitor) CountOthers(snap *federation.Snapshot, of federation.Key) (n int) {
	view, self := snap.Service(of.Service), snap.Endpoint(of)
	if self == nil {
		return 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	subset := m.subsetOf(self.Instance)
	fallsBack := slices.ContainsFunc(m.lanes[of.Service], func(l lane) bool { return l.fallsBack && l.subset == subset })
	for _, e := range view.Endpoints {
		if e == self || !e.Usable() {
			continue
		}
		if other := m.subsetOf(e.Instance); other == subset || fallsBack && other == "" {
			n++
		}
	}
	return n
}
