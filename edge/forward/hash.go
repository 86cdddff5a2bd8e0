package forward

import (
	"math"

	"github.com/grayfed/grayfed/edge/balance"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// hashKey hashes the first of the configured keys that the request has.
func (r *Request) hashKey() {
	s := &r.search
	if s.plan.rings == nil {
		return
	}
	keys := r.Route.Hash
	if keys == nil {
		keys = s.plan.policy.Hash
	}
	for _, key := range keys {
		if value := key.Value(&r.x.Request, r.Client, r.Identity); value != "" {
			s.hash, s.hashed = balance.HashKey(value), true
			return
		}
	}
}

// makeRings prepares the plan for hashed requests. The previous plan may be nil.
func (p *servicePlan) makeRings(previous *servicePlan) {
	p.rings = make([]*balance.Ring, p.Groups)
	factor := float64(p.policy.HashBalanceFactor) / 100
	for _, lane := range p.Lanes {
		var near []*federation.Endpoint // they share the hashed requests, see ownerGroup
		for _, group := range lane.Groups {
			if group.Near {
				near = append(near, group.Endpoints...)
			}
		}
		shared := balance.NewBound(factor, near)
		for _, group := range lane.Groups {
			bound := shared
			if !group.Near {
				bound = balance.NewBound(factor, group.Endpoints)
			}
			p.rings[group.Index] = balance.NewRing(group.Endpoints, bound, previous.ring(lane.Subset, group.Zone))
		}
	}
}

// ring returns the ring of a zone's part of a subset, nil when there is none.
func (p *servicePlan) ring(subset, zone string) *balance.Ring {
	if p == nil || p.rings == nil {
		return nil
	}
	for _, lane := range p.Lanes {
		for _, group := range lane.Groups {
			if lane.Subset == subset && group.Zone == zone {
				return p.rings[group.Index]
			}
		}
	}
	return nil
}

// ownerGroup returns the index of the group that a hashed request tries first, or -1. That
// is the group in this region, outside the zone to avoid, whose endpoint has the lowest
// score. So every edge of the region sends a key to the same endpoint.
func (w *walk) ownerGroup(lane *route.Lane, avoidZone string) int {
	owner, lowest := -1, math.Inf(1)
	for i, group := range lane.Groups {
		if !group.Near || group.Zone == avoidZone || w.isExcluded(group, false) {
			continue
		}
		if e, score := w.plan.rings[group.Index].Pick(w.hash, w.tried); e != nil && score < lowest {
			owner, lowest = i, score
		}
	}
	return owner
}

// ownerIgnoringHealth returns the endpoint that would own the hash if all were healthy.
func (w *walk) ownerIgnoringHealth() (owner candidate, ok bool) {
	lowest := math.Inf(1)
	ladder := w.lanes.PanicLadder()
	for group, rung, more := ladder.Next(); more; group, rung, more = ladder.Next() {
		if w.isExcluded(group, true) || owner.endpoint != nil && !group.Near {
			continue
		}
		for _, list := range [2][]*federation.Endpoint{group.Unhealthy, group.Endpoints} {
			for _, e := range list {
				if score := balance.Score(w.hash, e); score < lowest && w.usableInPanic(e) {
					owner, lowest = candidate{endpoint: e, group: group, rung: rung}, score
				}
			}
		}
	}
	return owner, owner.endpoint != nil
}
