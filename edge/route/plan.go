package route

import (
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Topology is this edge's location among the zones.
type Topology struct {
	Zone, Region string
	// ZoneOrder is the configured order in which zones of other regions are
	// tried; zones that it does not name come last, by name.
	ZoneOrder []string
}

// Baseline is the Subset of every baseline lane.
const Baseline = "baseline"

// Group is one zone's part of one subset. It is immutable.
type Group struct {
	// Index is unique within the plan, from 0 to Plan.Groups-1, so callers can keep state per
	// group.
	Index        int
	Zone, Region string
	Local        bool // this edge's zone
	Near         bool // in this edge's region, and not demoted
	Demoted      bool // all of the zone's edges are dead and one of its endpoints failed
	// Endpoints are the eligible endpoints with a weight, sorted by id. Their Runtime says whether
	// they are usable right now.
	Endpoints []*federation.Endpoint
	// Unhealthy are the unhealthy endpoints that have a weight and are not draining, sorted by id.
	// Only panic mode uses them.
	Unhealthy []*federation.Endpoint
	// Draining is the number of draining endpoints.
	Draining int
	// Weightless is the number of other endpoints with weight 0.
	Weightless int
	// Weight is the sum of the Endpoints' weights, rounded up. A recovering endpoint counts in
	// part.
	Weight int
	// Full is the weight that counts as the zone's full capacity.
	Full int
	// Share is the zone's part of 65536 first attempts, except for hashed requests. A lane's
	// shares add up to 65536, or are all 0 if it has no endpoint.
	Share uint32
}

// Lane is one subset of a service in every zone, in ladder order: this edge's
// zone, other zones of its region, zones of other regions by the configured
// order and then by name, and demoted zones last. It is immutable.
type Lane struct {
	// Subset is [Baseline] or the release's name.
	Subset string
	// SelectorHash is a hash of the selector. Edges with different documents use it to notice that
	// the same subset name means different instances.
	SelectorHash uint64
	// Groups are the zones in which an instance of the subset is registered.
	Groups []*Group
}

// Single reports whether the lane has one zone, with exactly one eligible endpoint.
func (l *Lane) Single() bool { return len(l.Groups) == 1 && len(l.Groups[0].Endpoints) == 1 }

// first returns the index of the group that the point selects by share, or -1 if no group has
// a share.
func (l *Lane) first(point uint32) int {
	point %= fullShare
	for i, g := range l.Groups {
		if point < g.Share {
			return i
		}
		point -= g.Share
	}
	return -1
}

// firstExcept is like first, but replaces the given zone by another near one, chosen by
// weight. Otherwise all edges that avoid a zone would turn to the same other one.
func (l *Lane) firstExcept(point uint32, zone string) int {
	first := l.first(point)
	if first < 0 || l.Groups[first].Zone != zone {
		return first
	}
	others := func(g *Group) int {
		if !g.Near || g.Zone == zone {
			return 0
		}
		return g.Weight
	}
	sum := 0
	for _, g := range l.Groups {
		sum += others(g)
	}
	at := int(uint64(point%fullShare) * uint64(sum) / fullShare)
	for i, g := range l.Groups {
		weight := others(g)
		if at < weight {
			return i
		}
		at -= weight
	}
	return -1
}

// Plan holds the routing data of one service. It is a pure function of its input, immutable
// and safe for concurrent use.
type Plan struct {
	Service string
	// Lanes are the baseline's, then one for each release that covers the
	// service, in the order of the configuration.
	Lanes []*Lane
	// Groups is how many groups all lanes have together.
	Groups int

	baseline *Lane
	covered  map[string]coveredRelease
	releases []*federation.Release
}

type coveredRelease struct {
	release *federation.Release
	lane    *Lane
	closure federation.Closure
	empty   *Lane // stands for lane while the release is not ready
}

// PlanInput is all that a [Plan] depends on. It is not changed, and what it
// points to must not change afterwards.
type PlanInput struct {
	Name    string                  // of the service
	View    *federation.ServiceView // nil: no instance
	Service *federation.Service     // nil: no document
	// Releases are all configured releases. Any other tag is unknown.
	Releases []*federation.Release
	States   federation.ReleaseStates
	Topology *Topology
	Demoted  map[string]bool // demoted zones
	// HighWater is the service's capacity history, which NewPlan updates. If it is nil, full
	// capacity is the registered weight without draining instances.
	HighWater *HighWater
	Now       time.Time
}

// NewPlan works out lanes, ladder order and shares. One pass over the
// endpoints serves all lanes.
//
// The service's selector, or a complete release, defines the baseline. Without a selector, all
// instances are the baseline unless a release covers the service. In that case the baseline is empty, because
// nothing says which instances untagged requests should get.
func NewPlan(in PlanInput) *Plan {
	b := newPlanBuilder(&in)
	if in.View != nil {
		b.sort(in.View.Endpoints)
	}
	b.gather()
	b.measure()
	p := &Plan{
		Service:  in.Name,
		Lanes:    make([]*Lane, len(b.lanes)),
		releases: in.Releases,
		covered:  make(map[string]coveredRelease, len(b.lanes)-1),
	}
	for i := range b.lanes {
		l := &b.lanes[i]
		lane := b.lane(l)
		for _, g := range lane.Groups {
			g.Index = p.Groups
			p.Groups++
		}
		p.Lanes[i] = lane
		if l.release != nil {
			c := coveredRelease{release: l.release, lane: lane, closure: in.States.Closed[l.release.Name]}
			if c.closure == federation.ReleaseNotReady {
				c.empty = &Lane{Subset: lane.Subset}
			}
			p.covered[l.release.Name] = c
		}
	}
	p.baseline = p.Lanes[0]
	return p
}

// known reports whether a release has this tag. It is only called for tags that do not cover
// the service, so a linear search is cheaper than a set in every service's plan.
func (p *Plan) known(tag string) bool {
	return slices.ContainsFunc(p.releases, func(r *federation.Release) bool { return r.Name == tag })
}
