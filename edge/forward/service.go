package forward

import (
	"cmp"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/balance"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// service is a service in one configuration.
type service struct {
	name    string
	current atomic.Pointer[servicePlan] // set before the first request
	*serviceState
	peerRoute Route // for requests from other edges
}

// serviceState is the part of a service that outlives configurations.
type serviceState struct {
	budget         admission.RetryBudget
	inFlight       load // counted only if the service has a limit
	queues         atomic.Pointer[queues]
	waiting        atomic.Int64    // requests that are queued, or about to be
	highWater      route.HighWater // Forwarder.mu
	unhealthySince time.Time       // Forwarder.mu; zero unless all instances are unhealthy
}

// servicePlan is everything that a request needs to pick an endpoint. It is immutable.
type servicePlan struct {
	*route.Plan
	pickers      []balance.Picker // by Group.Index; for requests without a hash
	rings        []*balance.Ring  // by Group.Index; nil except with ConsistentHash
	http2        bool             // some endpoints speak HTTP/2
	panicking    bool             // see Options.PanicThreshold
	policy       policy.Service
	zones        []*zone                // the zones with endpoints
	withCapacity []*federation.Endpoint // the endpoints whose load is published
}

// PeerRouteID returns the route id of the requests that other edges send for a service. No
// configured route can have this id.
func PeerRouteID(service string) string { return "peer/" + service }

// newService returns a service that continues the state of previous, which may be nil.
func newService(name string, previous *service) *service {
	s := &service{name: name, serviceState: new(serviceState)}
	if previous != nil {
		s.serviceState = previous.serviceState
		s.current.Store(previous.current.Load()) // the next plan reuses its rings
	}
	s.peerRoute = Route{ID: PeerRouteID(name), Service: name, service: s}
	return s
}

// service returns a service of the current configuration, or nil.
func (f *Forwarder) service(name string) *service { return (*f.services.Load())[name] }

// SetSnapshot updates the plans of the changed services, or of all. Call it with each update
// of a catalog subscription.
func (f *Forwarder) SetSnapshot(snap *federation.Snapshot, changed []string, all bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.snapshot.Store(snap)
	if all {
		changed = slices.Collect(maps.Keys(*f.services.Load()))
	}
	for _, name := range changed {
		if s := f.service(name); s != nil {
			f.plan(s)
		}
	}
	f.closeRemoved(snap)
}

// plan builds and publishes a new plan for a service. The caller holds mu.
func (f *Forwarder) plan(s *service) {
	in := route.PlanInput{
		Name:      s.name,
		Service:   f.declared[s.name],
		Releases:  f.config.Releases,
		States:    f.states,
		Topology:  &f.opts.Topology,
		Demoted:   f.demotedZones(),
		HighWater: &s.highWater,
		Now:       f.opts.Now(),
	}
	if snap := f.snapshot.Load(); snap != nil {
		in.View = snap.Service(s.name)
	}
	p := &servicePlan{Plan: route.NewPlan(in), policy: f.config.Policies[s.name]}
	p.makePickers(s.current.Load())
	if in.View != nil {
		p.panicking = route.InPanicMode(len(in.View.Endpoints), in.View.Unhealthy, f.opts.PanicThreshold)
		for _, e := range in.View.Endpoints {
			f.addEndpoint(p, e)
		}
	}
	f.logAllUnhealthy(s, in.View, p.panicking, in.Now)
	s.updateQueues(p)
	s.current.Store(p)
	s.wakeQueues()
}

// makePickers creates the load balancer of each group. The previous plan may be nil.
func (p *servicePlan) makePickers(previous *servicePlan) {
	p.pickers = make([]balance.Picker, p.Groups)
	for _, lane := range p.Lanes {
		for _, group := range lane.Groups {
			if cmp.Or(p.policy.Balance, policy.P2C) == policy.P2C {
				p.pickers[group.Index] = balance.NewP2C(group.Endpoints)
			} else {
				p.pickers[group.Index] = balance.NewWeightedRoundRobin(group.Endpoints)
			}
		}
	}
	if p.policy.Balance == policy.ConsistentHash {
		p.makeRings(previous)
	}
}

// addEndpoint notes an endpoint in a plan, and updates its zone, limits and drain.
func (f *Forwarder) addEndpoint(p *servicePlan, e *federation.Endpoint) {
	rt, ok := e.Runtime.(*endpoint)
	if !ok {
		return
	}
	p.http2 = p.http2 || e.Protocol == federation.H2 || e.Protocol == federation.H2C
	z := rt.zone.Load()
	if z.name != e.Zone {
		z = f.zone(e.Zone)
		rt.zone.Store(z)
	}
	capacity := int64(0)
	if e.Capacity > 0 && z.peers == nil {
		p.withCapacity = append(p.withCapacity, e)
		if e.Zone != f.opts.Topology.Zone {
			capacity = int64(e.Capacity)
		}
	}
	f.setLimits(rt, e.Instance, &p.policy, capacity, z.peers)
	f.setDraining(rt, e.Draining)
	if !slices.Contains(p.zones, z) {
		p.zones = append(p.zones, z)
	}
}

// logAllUnhealthy logs when a service loses its last healthy instance, and when that ends.
// view is nil if there are no instances.
func (f *Forwarder) logAllUnhealthy(s *service, view *federation.ServiceView, used bool, now time.Time) {
	all := view != nil && len(view.Endpoints) > 0 && view.Unhealthy == len(view.Endpoints)
	switch {
	case all && s.unhealthySince.IsZero():
		s.unhealthySince = now
		f.opts.Log.Warn("all instances of the service are unhealthy; grayfed get instances says why",
			"service", s.name, "instances", view.Unhealthy, "still_used", used)
	case !all && !s.unhealthySince.IsZero():
		f.opts.Log.Info("instances of the service are no longer all unhealthy",
			"service", s.name, "after", now.Sub(s.unhealthySince).Round(time.Millisecond).String())
		s.unhealthySince = time.Time{}
	}
}
