package route

import (
	"maps"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Lost capacity counts for ten minutes after it last worked. It is recorded in steps of ten
// seconds to limit memory, so it may count that much longer.
const (
	highWaterWindow = 10 * time.Minute
	highWaterStep   = 10 * time.Second
	// surge is how long old and new instances may be there at once, in a deployment, before
	// they count as more capacity.
	surge = time.Minute
)

// HighWater keeps a [Watermark] for each subset of one service in each zone.
// [NewPlan] feeds and reads it. Its zero value is ready; it is not safe for
// concurrent use.
//
// If a subset's selector changes, its history is reset, because it described other instances.
type HighWater struct {
	subsets map[string]*subsetHistory // by release; "" is the baseline's
	expires time.Time                 // when the first maximum ages out; zero: none does
}

// subsetHistory is the history of one subset.
type subsetHistory struct {
	selector federation.Selector
	zones    map[string]*Watermark
	observed bool // by the plan that is being built
}

// Expired reports whether a maximum has expired since the last plan was built, so that a new
// plan could have different shares.
func (h *HighWater) Expired(now time.Time) bool {
	return !h.expires.IsZero() && !now.Before(h.expires)
}

// begin starts the observations of one plan.
func (h *HighWater) begin() {
	if h.subsets == nil {
		h.subsets = make(map[string]*subsetHistory)
	}
	h.expires = time.Time{}
	for _, history := range h.subsets {
		history.observed = false
	}
}

// observe records the groups of one subset and sets their full capacity.
func (h *HighWater) observe(now time.Time, subset string, selector federation.Selector, groups []*groupDraft) {
	history := h.subsets[subset]
	if history == nil || !sameSelector(history.selector, selector) {
		history = &subsetHistory{selector: selector, zones: make(map[string]*Watermark)}
		h.subsets[subset] = history
	}
	history.observed = true
	for _, g := range groups {
		mark := history.zones[g.Zone]
		if mark == nil {
			mark = &Watermark{}
			history.zones[g.Zone] = mark
		}
		g.full = mark.Observe(now, g.usableWeight, g.unhealthyWeight)
	}
	for zone, mark := range history.zones {
		gone := !slices.ContainsFunc(groups, func(g *groupDraft) bool { return g.Zone == zone })
		if gone && mark.Observe(now, 0, 0) == 0 {
			delete(history.zones, zone)
		}
		if at := mark.level.expires(); !at.IsZero() && (h.expires.IsZero() || at.Before(h.expires)) {
			h.expires = at
		}
	}
}

// end forgets the subsets that the plan no longer has.
func (h *HighWater) end() {
	maps.DeleteFunc(h.subsets, func(_ string, history *subsetHistory) bool { return !history.observed })
}

func sameSelector(a, b federation.Selector) bool {
	return a.Version == b.Version && maps.Equal(a.Tags, b.Tags)
}

// Watermark estimates the full capacity of a group of instances: the highest weight that was
// usable for a minute within the last ten minutes, minus planned removals since then.
//
// A removal is planned if the instance was healthy, drains or had its weight lowered: an
// autoscaler, a deployment or an operator wanted it. An instance that was unhealthy when it
// was removed is lost capacity. When the last instance has left, the highest weight counts
// again, so that the first one to return does not get all requests.
//
// Its zero value is ready; it is not safe for concurrent use.
type Watermark struct {
	usable, unhealthy int64 // as last observed
	recent            recentMinimum
	highest           pastMaximum
	level             pastMaximum // highest, minus planned removals
}

// Observe takes the weights of the group's usable and of its unhealthy instances,
// without those that drain, and returns its full capacity.
func (m *Watermark) Observe(now time.Time, usable, unhealthy int64) int64 {
	if fell := m.usable - usable; fell > 0 {
		worked := m.recent.lowest(now)
		m.highest.hold(worked, now)
		m.level.hold(worked, now)
		if usable+unhealthy == 0 {
			m.level = slices.Clone(m.highest)
		} else if left := fell - max(0, unhealthy-m.unhealthy); left > 0 {
			for i := range m.level {
				m.level[i].weight -= left
			}
		}
	}
	if usable != m.usable {
		m.recent.set(usable, now)
	}
	m.usable, m.unhealthy = usable, unhealthy
	m.highest.forget(usable, now)
	m.level.forget(usable, now)
	if len(m.level) > 0 {
		return max(m.level[0].weight, usable+unhealthy)
	}
	return usable + unhealthy
}

// recentMinimum is a sliding minimum over the last minute. Its weights are ascending, each
// with its start time. Except for the first, they are at least six seconds apart.
type recentMinimum []pastWeight

func (m *recentMinimum) set(weight int64, now time.Time) {
	for last := len(*m) - 1; last >= 0 && (*m)[last].weight >= weight; last-- {
		*m = (*m)[:last]
	}
	last := len(*m) - 1
	if last >= 0 && ((*m)[last].seen.Equal(now) || last > 0 && now.Sub((*m)[last].seen) < surge/10) {
		(*m)[last].weight = weight
		return
	}
	*m = append(*m, pastWeight{weight: weight, seen: now})
}

// lowest returns the lowest weight of the last minute.
func (m *recentMinimum) lowest(now time.Time) int64 {
	for len(*m) > 1 && now.Sub((*m)[1].seen) >= surge {
		*m = (*m)[1:]
	}
	return (*m)[0].weight
}

// pastMaximum is a sliding maximum. It holds the weights above the current one in descending
// order, each with the time it was last seen. The times are at least highWaterStep apart.
type pastMaximum []pastWeight

type pastWeight struct {
	weight int64
	seen   time.Time
}

// hold records a weight that was present until now.
func (m *pastMaximum) hold(weight int64, now time.Time) {
	m.drop(weight)
	if last := len(*m) - 1; last < 0 || now.Sub((*m)[last].seen) >= highWaterStep {
		*m = append(*m, pastWeight{weight: weight, seen: now})
	}
}

// forget drops the weights that have expired or are not above the present one.
func (m *pastMaximum) forget(present int64, now time.Time) {
	for len(*m) > 0 && !now.Before(m.expires()) {
		*m = (*m)[1:]
	}
	m.drop(present)
}

// drop drops the weights up to the given one.
func (m *pastMaximum) drop(weight int64) {
	for last := len(*m) - 1; last >= 0 && (*m)[last].weight <= weight; last-- {
		*m = (*m)[:last]
	}
}

// expires returns when the highest weight expires, or zero if there is none.
func (m pastMaximum) expires() time.Time {
	if len(m) == 0 {
		return time.Time{}
	}
	return m[0].seen.Add(highWaterWindow + highWaterStep)
}
