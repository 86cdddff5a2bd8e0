package gateway

import (
	"slices"

	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// walk looks for an endpoint along the ladder. Requests and Explain walk alike.
type walk struct {
	plan     *servicePlan
	decision route.Decision
	// rnd decides within a group by its high bits, between the zones of a lane
	// by the lowest 16.
	rnd uint64
	// hash decides instead of rnd when hashed; see owner.
	hash   uint64
	hashed bool
	// avoid is the zone whose groups come after the others of their lane.
	avoid string
	// panicking opens unhealthy endpoints once every rung is empty.
	panicking bool
	tried     []*federation.Endpoint
	failed    int             // of tried, the first ones, which have failed the request; the others had no room
	excluded  []excludedGroup // groups that there is no way into
	full      []*route.Group  // of these, those that lack nothing but room
	here      bool            // only this zone's endpoints may answer
	// onSkip is told of each group that had none; nil: nobody asks.
	onSkip func(*route.Group, route.Rung)
}

// next returns the next endpoint to try. It does not leave a lane for want of room: see
// busyLane.
func (w *walk) next() (candidate, bool) {
	ladder := w.ladder()
	for {
		group, rung, ok := ladder.Next()
		if !ok {
			break
		}
		if w.decision.Canary && (rung == route.RungBaselineLocal || rung == route.RungBaselineCrossZone) && w.isBusy(w.decision.Lane) {
			return candidate{}, false
		}
		if len(w.excluded) > 0 && w.isExcluded(group, false) {
			continue
		}
		if e := w.pick(group); e != nil {
			return candidate{endpoint: e, group: group, rung: rung}, true
		}
		if w.onSkip != nil {
			w.onSkip(group, rung)
		}
	}
	if !w.panicking || w.busyLane() != nil {
		return candidate{}, false
	}
	if w.hashed {
		return w.openOwner()
	}
	ladder = w.decision.PanicLadder()
	for {
		group, rung, ok := ladder.Next()
		if !ok {
			return candidate{}, false
		}
		if len(w.excluded) > 0 && w.isExcluded(group, true) {
			continue
		}
		if e := w.open(group); e != nil {
			return candidate{endpoint: e, group: group, rung: rung}, true
		}
		if w.onSkip != nil {
			w.onSkip(group, rung)
		}
	}
}

// busyLane returns the first lane in which an endpoint lacks nothing but room, nil when
// there is none. A busy endpoint is healthy: the request waits for it.
func (w *walk) busyLane() *route.Lane {
	for _, lane := range [...]*route.Lane{w.decision.Lane, w.decision.Fallback} {
		if lane != nil && w.isBusy(lane) {
			return lane
		}
	}
	return nil
}

func (w *walk) isBusy(lane *route.Lane) bool {
	for _, group := range lane.Groups {
		if slices.Contains(w.full, group) {
			return true
		}
		if w.isExcluded(group, false) || w.here && !group.Local {
			continue
		}
		for _, e := range group.Endpoints {
			rt, ok := e.Runtime.(*endpoint)
			if ok && rt.admitsIgnoringLimits() && (!w.here || rt.peerPool() == nil) && !isAmong(w.tried[:w.failed], e) {
				return true
			}
		}
	}
	return false
}

// ladder orders the groups for this request.
func (w *walk) ladder() route.Ladder {
	if !w.hashed {
		return w.decision.LadderAvoiding(uint32(w.rnd), w.avoid)
	}
	avoid := w.avoid
	if !slices.ContainsFunc(w.tried, func(e *federation.Endpoint) bool { return e.Zone == avoid }) {
		avoid = "" // the request may go to its endpoint again, which has only closed a connection
	}
	fallback := -1
	if w.decision.Fallback != nil {
		fallback = w.owner(w.decision.Fallback, avoid)
	}
	return w.decision.LadderFrom(w.owner(w.decision.Lane, avoid), fallback, avoid)
}

func (w *walk) pick(group *route.Group) *federation.Endpoint {
	if w.hashed {
		e, _ := w.plan.rings[group.Index].Pick(w.hash, w.tried)
		return e
	}
	return w.plan.pickers[group.Index].Pick(w.rnd, w.tried)
}

// open picks an endpoint of the group although it is judged unhealthy. Those
// that requests have just ejected are still among the healthy of the plan.
func (w *walk) open(group *route.Group) *federation.Endpoint {
	for _, list := range [2][]*federation.Endpoint{group.Unhealthy, group.Endpoints} {
		for n := range list {
			e := list[(w.rnd>>16+uint64(n))%uint64(len(list))]
			if rt, ok := e.Runtime.(*endpoint); ok && !isAmong(w.tried, e) && rt.admitsIgnoringHealth() {
				return e
			}
		}
	}
	return nil
}

func (w *walk) isExcluded(group *route.Group, panicking bool) bool {
	for _, s := range w.excluded {
		if s.group == group && s.panicking == panicking {
			return true
		}
	}
	return false
}

func isAmong(list []*federation.Endpoint, e *federation.Endpoint) bool {
	for _, other := range list {
		if other.Instance == e.Instance {
			return true
		}
	}
	return false
}
