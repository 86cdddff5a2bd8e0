package gateway

import (
	"math"
	"strings"

	"github.com/grayfed/grayfed/edge/balance"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// takeHash hashes the first of the keys that the request has.
func (c *activeRequest) takeHash() {
	c.hashed = false
	if c.plan.rings == nil {
		return
	}
	keys := c.plan.hash
	if c.route.seldom && c.route.config.Hash != nil {
		keys = c.route.config.Hash
	}
	for i := range keys {
		if value := c.keyValue(&keys[i]); value != "" {
			c.hash, c.hashed = balance.HashKey(value), true
			return
		}
	}
}

func (c *activeRequest) keyValue(key *HashKey) string {
	header := &c.x.Request.Header
	switch key.Source {
	case HashHeader:
		value, _ := header.GetName(key.Name)
		return value
	case HashCookie:
		return cookie(header, key.Name)
	case HashQuery:
		return parameter(c.x.Request.Query, key.Name)
	case HashClientIP:
		return c.client
	case HashUnknown:
	}
	return ""
}

// cookie returns the value of the first cookie of that name (RFC 6265, section
// 4.2.1; HTTP/2 may split the field, RFC 9113, section 8.2.3).
func cookie(header *exchange.Fields, name string) string {
	for _, field := range header.All() {
		if field.ID != exchange.FieldCookie {
			continue
		}
		for pair := range strings.SplitSeq(field.Value, ";") {
			if found, value, ok := strings.Cut(pair, "="); ok && strings.Trim(found, " \t") == name {
				return strings.TrimRight(value, " \t")
			}
		}
	}
	return ""
}

// parameter returns the value of the first parameter of that name, as written.
func parameter(query, name string) string {
	for pair := range strings.SplitSeq(query, "&") {
		if found, value, ok := strings.Cut(pair, "="); ok && found == name {
			return value
		}
	}
	return ""
}

// makeRings prepares the plan for hashed requests. The previous plan may be nil.
func (p *servicePlan) makeRings(policy *Policy, previous *servicePlan) {
	p.rings, p.hash = make([]*balance.Ring, p.Groups), policy.Hash
	for _, lane := range p.Lanes {
		var near []*federation.Endpoint // they share the hashed requests, see owner
		for _, group := range lane.Groups {
			if group.Near {
				near = append(near, group.Endpoints...)
			}
		}
		shared := balance.NewBound(policy.LoadBound, near)
		for _, group := range lane.Groups {
			bound := shared
			if !group.Near {
				bound = balance.NewBound(policy.LoadBound, group.Endpoints)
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

// openOwner picks the endpoint that has the hash when all are healthy, among those that are
// judged unhealthy.
func (w *walk) openOwner() (owner candidate, ok bool) {
	lowest := math.Inf(1)
	ladder := w.decision.PanicLadder()
	for {
		group, rung, more := ladder.Next()
		if !more {
			return owner, owner.endpoint != nil
		}
		if w.isExcluded(group, true) || owner.endpoint != nil && !group.Near {
			continue
		}
		for _, list := range [2][]*federation.Endpoint{group.Unhealthy, group.Endpoints} {
			for _, e := range list {
				rt, opens := e.Runtime.(*endpoint)
				if score := balance.Score(w.hash, e); score < lowest && opens && !isAmong(w.tried, e) && rt.admitsIgnoringHealth() {
					owner, lowest = candidate{endpoint: e, group: group, rung: rung}, score
				}
			}
		}
	}
}

// owner returns the index of the group that a hashed request goes to first: of all
// zones in this edge's region but the one to avoid, the one whose endpoint has the
// lowest score. So every edge of the region sends a key to the same endpoint. It
// returns -1 when no endpoint there is usable.
func (w *walk) owner(lane *route.Lane, avoid string) int {
	owner, lowest := -1, math.Inf(1)
	for i, group := range lane.Groups {
		if !group.Near || group.Zone == avoid || w.isExcluded(group, false) {
			continue
		}
		if e, score := w.plan.rings[group.Index].Pick(w.hash, w.tried); e != nil && score < lowest {
			owner, lowest = i, score
		}
	}
	return owner
}
