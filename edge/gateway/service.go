package gateway

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/balance"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// service is a service that a route of one configuration names.
type service struct {
	name    string
	current atomic.Pointer[servicePlan] // never nil once requests come
	*serviceMemory
}

// serviceMemory is what a service keeps from one configuration to the next.
type serviceMemory struct {
	budget    budget
	inFlight  load // only of services with a limit
	queues    atomic.Pointer[queues]
	waiting   atomic.Int64    // requests that wait in the queues, or are about to
	highWater route.HighWater // Gateway.mu
	// unhealthySince is when all its instances had become unhealthy; zero: not all are.
	unhealthySince time.Time // Gateway.mu
}

// servicePlan is a plan with what is kept beside it: immutable.
type servicePlan struct {
	*route.Plan
	pickers []balance.Picker // by Group.Index; for requests without a hash
	rings   []*balance.Ring  // by Group.Index; nil unless the balance is ConsistentHash
	hash    []HashKey        // for routes without their own
	most    int64            // requests to the service at once; 0: no limit
	http2   bool             // endpoints speak HTTP/2
	wait    time.Duration    // how long a request waits for a place at most
	// panicking: so few endpoints of the service are healthy that the unhealthy ones are
	// used when every rung is empty.
	panicking bool
	zones     []*zone // in which it has endpoints
	metered   []meter // endpoints that declare their capacity
}

// meter is an endpoint whose load other edges want to know.
type meter struct {
	key      federation.Key
	endpoint *endpoint
}

// SetSnapshot takes a new view of the instances: the names of the services
// that changed since the last call, or all. It takes what a catalog's
// subscription gives, and is to be called once for each.
func (g *Gateway) SetSnapshot(snap *federation.Snapshot, changed []string, all bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.snapshot.Store(snap)
	services := g.routing.Load().services
	if all {
		for _, s := range services {
			g.plan(s)
		}
	} else {
		for _, name := range changed {
			if s := services[name]; s != nil {
				g.plan(s)
			}
		}
	}
	g.closeGone(snap)
}

// plan makes the plan of a service anew. Held under mu.
func (g *Gateway) plan(s *service) {
	in := route.PlanInput{
		Name:      s.name,
		Releases:  g.config.Releases,
		Topology:  &g.opts.Topology,
		Demoted:   g.lostZones(),
		HighWater: &s.highWater,
		Now:       g.opts.Now(),
	}
	if snap := g.snapshot.Load(); snap != nil {
		in.View = snap.Service(s.name)
	}
	for _, declared := range g.config.Services {
		if declared.Name == s.name {
			in.Service = declared
		}
	}
	policy := g.config.Policies[s.name]
	sp := &servicePlan{Plan: route.NewPlan(in), most: int64(policy.MaxServiceRequests), wait: policy.Queue.Wait}
	g.balance(s, sp, &policy)
	if in.View != nil {
		sp.panicking = route.InPanicMode(len(in.View.Endpoints), in.View.Unhealthy, g.opts.PanicThreshold)
		for _, e := range in.View.Endpoints {
			g.adopt(sp, e, &policy)
		}
	}
	g.reportUnhealthy(s, in.View, sp.panicking, in.Now)
	s.setPlaces(sp, &policy)
	s.current.Store(sp)
	s.stirred()
}

// reportUnhealthy logs when the last healthy instance of a service becomes unhealthy, and
// when that ends. view is nil when there is no instance. Held under mu.
func (g *Gateway) reportUnhealthy(s *service, view *federation.ServiceView, used bool, now time.Time) {
	all := view != nil && len(view.Endpoints) > 0 && view.Unhealthy == len(view.Endpoints)
	switch {
	case all && s.unhealthySince.IsZero():
		s.unhealthySince = now
		g.opts.Log.Warn("all instances of the service are unhealthy; grayfed get instances says why",
			"service", s.name, "instances", view.Unhealthy, "still_used", used)
	case !all && !s.unhealthySince.IsZero():
		g.opts.Log.Info("instances of the service are no longer all unhealthy",
			"service", s.name, "after", now.Sub(s.unhealthySince).Round(time.Millisecond).String())
		s.unhealthySince = time.Time{}
	}
}

// balance makes what picks the endpoints of each group. Held under mu.
func (g *Gateway) balance(s *service, sp *servicePlan, policy *Policy) {
	sp.pickers = make([]balance.Picker, sp.Groups)
	for _, lane := range sp.Lanes {
		for _, group := range lane.Groups {
			if policy.Balance == P2C {
				sp.pickers[group.Index] = balance.NewP2C(group.Endpoints)
			} else {
				sp.pickers[group.Index] = balance.NewWeightedRoundRobin(group.Endpoints)
			}
		}
	}
	if policy.Balance == ConsistentHash {
		sp.makeRings(policy, s.current.Load())
	}
}

// adopt brings an endpoint's runtime up to date with facts and policy.
func (g *Gateway) adopt(sp *servicePlan, e *federation.Endpoint, policy *Policy) {
	rt, ok := e.Runtime.(*endpoint)
	if !ok {
		return
	}
	sp.http2 = sp.http2 || e.Protocol == federation.H2 || e.Protocol == federation.H2C
	z := rt.zone.Load()
	if z.name != e.Zone {
		z = g.zone(e.Zone)
		rt.zone.Store(z)
	}
	capacity := int64(0)
	if e.Capacity > 0 && z.peers == nil {
		sp.metered = append(sp.metered, meter{e.Key, rt})
		if e.Zone != g.opts.Topology.Zone {
			capacity = int64(e.Capacity)
		}
	}
	g.bind(rt, e.Instance, policy, capacity, z.peers)
	g.setDraining(rt, e.Draining)
	if !slices.Contains(sp.zones, z) {
		sp.zones = append(sp.zones, z)
	}
}

// Refresh does what only the passing of time brings about; it is to be called
// once a second.
func (g *Gateway) Refresh(now time.Time) {
	g.mu.Lock()
	services := g.routing.Load().services
	for _, s := range services {
		s.budget.tick()
		if s.highWater.Expired(now) {
			g.plan(s)
		} else {
			// Ejections end, and other edges' requests.
			s.stirred()
		}
	}
	over := g.overstayed(now)
	g.mu.Unlock()
	g.limitLog.report(g.opts.Log, now)
	g.endLasting(over)
	if g.opts.PublishLoad == nil {
		return
	}
	for _, s := range services {
		for _, m := range s.current.Load().metered {
			g.opts.PublishLoad(m.key, m.endpoint.inFlight.Load())
		}
	}
}

// replan makes the plans of all services with endpoints in the zone anew.
func (g *Gateway) replan(z *zone) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, s := range g.routing.Load().services {
		if sp := s.current.Load(); slices.Contains(sp.zones, z) {
			g.plan(s)
		}
	}
}
