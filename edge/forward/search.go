package forward

import (
	"slices"

	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// search is where a request may go, and where it has been.
type search struct {
	plan      *servicePlan // nil until the release decision
	decision  route.Decision
	hash      uint64
	hashed    bool   // hash picks the endpoint
	avoidZone string // the zone of the first failure; it comes last in each lane
	tried     []*federation.Endpoint
	excluded  []excludedGroup
	full      []*route.Group // excluded groups whose edges reported that all slots are taken
}

// excludedGroup is a group that its zone's edges could not serve, on the panic rung or on
// the others.
type excludedGroup struct {
	group     *route.Group
	panicking bool
}

// candidate is an endpoint that was picked for an attempt.
type candidate struct {
	endpoint           *federation.Endpoint
	group              *route.Group
	rung               route.Rung
	responded, endless bool // see outcome
	permit             permit
}

// lanes selects the lanes in which to look for an endpoint.
type lanes uint8

const (
	allLanes lanes = iota
	firstLane
	fallbackLane
)

// pick returns the next endpoint in these lanes and acquires a slot there.
func (r *Request) pick(in lanes) (candidate, bool) {
	s := &r.search
	w := s.newWalk(r.f.opts.Rand())
	switch in {
	case allLanes:
	case firstLane:
		w.lanes.Fallback, w.panicking = nil, false
	case fallbackLane:
		w.lanes, w.panicking = route.Decision{Lane: s.decision.Fallback}, false
	}
	for {
		next, ok := w.next()
		if !ok {
			s.tried = s.tried[:w.failed]
			return next, false
		}
		if next.permit, ok = runtimeOf(next.endpoint).acquire(r.asUpload()); ok {
			s.tried = append(s.tried[:w.failed], next.endpoint)
			return next, true
		}
		s.tried = append(s.tried, next.endpoint)
	}
}

// allowLastAgain lets the endpoint of the last attempt be picked again.
func (s *search) allowLastAgain() { s.tried = s.tried[:len(s.tried)-1] }

// laneOf returns the lane that a rung belongs to.
func (s *search) laneOf(rung route.Rung) *route.Lane {
	if isBaseline(rung) && s.decision.Fallback != nil {
		return s.decision.Fallback
	}
	return s.decision.Lane
}

func isBaseline(rung route.Rung) bool {
	return rung == route.RungBaselineLocal || rung == route.RungBaselineCrossZone
}

// hasUntried reports whether a lane has an untried endpoint that admits the request, outside
// of one group. Lane and group may be nil.
func (s *search) hasUntried(lane *route.Lane, except *route.Group) bool {
	if lane == nil {
		return false
	}
	for _, group := range lane.Groups {
		if group == except || s.isExcluded(group, false) {
			continue
		}
		for _, e := range group.Endpoints {
			if e.Runtime.Admits() && !slices.Contains(s.tried, e) {
				return true
			}
		}
	}
	return false
}

func (s *search) isExcluded(group *route.Group, panicking bool) bool {
	return slices.Contains(s.excluded, excludedGroup{group, panicking})
}

// walk is one pass down the ladder. Requests and Explain use the same walk.
type walk struct {
	*search
	lanes route.Decision // the decision, or a part of it
	// random picks the zone by its lowest 16 bits, and the endpoint by the others.
	random    uint64
	panicking bool // unhealthy endpoints are used if every rung is empty
	failed    int  // tried[:failed] have failed the request; the rest had no free slot
	// busy are groups that count as busy whatever their endpoints look like.
	busy      []*route.Group
	localOnly bool
	onSkip    func(*route.Group) // if set, is called for each group without an endpoint
}

func (s *search) newWalk(random uint64) walk {
	return walk{search: s, lanes: s.decision, random: random, panicking: s.plan.panicking, failed: len(s.tried), busy: s.full}
}

// next returns the next endpoint to try. It does not leave a lane that is only busy.
func (w *walk) next() (candidate, bool) {
	ladder := w.ladder()
	for group, rung, ok := ladder.Next(); ok; group, rung, ok = ladder.Next() {
		if w.lanes.Canary && isBaseline(rung) && w.isBusy(w.lanes.Lane) {
			return candidate{}, false
		}
		if w.isExcluded(group, false) {
			continue
		}
		if e := w.pickHealthy(group); e != nil {
			return candidate{endpoint: e, group: group, rung: rung}, true
		}
		if w.onSkip != nil {
			w.onSkip(group)
		}
	}
	if !w.panicking || w.busyLane() != nil {
		return candidate{}, false
	}
	if w.hashed {
		return w.ownerIgnoringHealth()
	}
	ladder = w.lanes.PanicLadder()
	for group, rung, ok := ladder.Next(); ok; group, rung, ok = ladder.Next() {
		if w.isExcluded(group, true) {
			continue
		}
		if e := w.pickIgnoringHealth(group); e != nil {
			return candidate{endpoint: e, group: group, rung: rung}, true
		}
	}
	return candidate{}, false
}

// ladder orders the groups for this request.
func (w *walk) ladder() route.Ladder {
	avoid := w.avoidZone
	if !w.hashed {
		return w.lanes.LadderAvoiding(uint32(w.random), avoid)
	}
	if !slices.ContainsFunc(w.tried, func(e *federation.Endpoint) bool { return e.Zone == avoid }) {
		avoid = "" // the session's endpoint has only closed a connection, and may be tried again
	}
	fallback := -1
	if w.lanes.Fallback != nil {
		fallback = w.ownerGroup(w.lanes.Fallback, avoid)
	}
	return w.lanes.LadderFrom(w.ownerGroup(w.lanes.Lane, avoid), fallback, avoid)
}

func (w *walk) pickHealthy(group *route.Group) *federation.Endpoint {
	if w.hashed {
		e, _ := w.plan.rings[group.Index].Pick(w.hash, w.tried)
		return e
	}
	return w.plan.pickers[group.Index].Pick(w.random, w.tried)
}

// pickIgnoringHealth picks for the panic rung. It also looks at group.Endpoints, because
// the plan lists endpoints there that were ejected a moment ago.
func (w *walk) pickIgnoringHealth(group *route.Group) *federation.Endpoint {
	for _, list := range [2][]*federation.Endpoint{group.Unhealthy, group.Endpoints} {
		for n := range list {
			if e := list[(w.random>>16+uint64(n))%uint64(len(list))]; w.usableInPanic(e) {
				return e
			}
		}
	}
	return nil
}

func (w *walk) usableInPanic(e *federation.Endpoint) bool {
	rt, ok := e.Runtime.(*endpoint)
	return ok && !containsInstance(w.tried, e) && rt.admitsIgnoringHealth()
}

// busyLane returns the first lane with an endpoint that lacks at most a free slot, or nil.
// A busy endpoint is healthy, so the request waits for it.
func (w *walk) busyLane() *route.Lane {
	for _, lane := range [...]*route.Lane{w.lanes.Lane, w.lanes.Fallback} {
		if lane != nil && w.isBusy(lane) {
			return lane
		}
	}
	return nil
}

func (w *walk) isBusy(lane *route.Lane) bool {
	for _, group := range lane.Groups {
		if slices.Contains(w.busy, group) {
			return true
		}
		if w.isExcluded(group, false) || w.localOnly && !group.Local {
			continue
		}
		for _, e := range group.Endpoints {
			rt, ok := e.Runtime.(*endpoint)
			if ok && rt.admitsIgnoringLimits() && (!w.localOnly || rt.peerPool() == nil) && !containsInstance(w.tried[:w.failed], e) {
				return true
			}
		}
	}
	return false
}

func containsInstance(list []*federation.Endpoint, e *federation.Endpoint) bool {
	return slices.ContainsFunc(list, func(other *federation.Endpoint) bool { return other.Instance == e.Instance })
}
