package gateway

import (
	"fmt"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/observe"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// Config is a complete set of routes, services and releases.
type Config struct {
	Routes []Route
	// Table may be the table of Routes, with the same indexes. If it is nil, SetConfig builds it.
	Table    *route.Table
	Services []*federation.Service
	Releases []*federation.Release
	// Policies are by service name. A service without an entry has the zero value.
	Policies map[string]policy.Service
}

// Route is what a route matches, how it forwards, and its filters in the order of running.
type Route struct {
	route.Route
	policy.Forwarding
	Filters []filter.Config
}

// routing is a compiled configuration. It is immutable.
type routing struct {
	table  *route.Table
	routes []compiledRoute      // by the table's index
	series map[string]seriesSet // by route id, including peer routes and none
}

// compiledRoute is what requests need of a route. Among thousands of routes it is rarely in
// a CPU cache, so what every request reads comes first.
type compiledRoute struct {
	series  seriesSet
	filters *filter.Chain
	tags    route.TagMode
	explain bool
	forward forward.Route
}

// seriesSet holds a route's request metrics. It is short: one entry per subset.
type seriesSet []subsetSeries

type subsetSeries struct {
	subset string
	series *observe.RequestSeries
}

// of returns the series of a subset, or nil.
func (s seriesSet) of(subset string) *observe.RequestSeries {
	for _, entry := range s {
		if entry.subset == subset {
			return entry.series
		}
	}
	return nil
}

// SetConfig replaces routes, services and releases together, for all later requests. After
// an error nothing has changed. The caller must not modify c afterwards.
func (g *Gateway) SetConfig(c Config) error {
	g.configMu.Lock()
	defer g.configMu.Unlock()
	next, err := g.compile(&c, g.routing.Load())
	if err != nil {
		return err
	}
	g.addSeries(next, c.Releases)
	defer g.forgetSeries()
	forwarding := forward.Config{Services: c.Services, Releases: c.Releases, Policies: c.Policies}
	for i := range next.routes {
		forwarding.Routes = append(forwarding.Routes, &next.routes[i].forward)
	}
	if err := g.opts.Forwarder.SetConfig(forwarding); err != nil {
		return err
	}
	// Nothing fails from here on.
	g.routing.Store(next)
	return nil
}

func (g *Gateway) compile(c *Config, old *routing) (_ *routing, err error) {
	previous := make(map[string]*filter.Chain)
	for i := range old.routes {
		if r := &old.routes[i]; r.filters != nil {
			previous[r.forward.ID] = r.filters
		}
	}
	next := &routing{table: c.Table, routes: make([]compiledRoute, len(c.Routes))}
	for i := range c.Routes {
		r := &c.Routes[i]
		filters, err := filter.Compile(r.Filters, filter.Route{ID: r.ID, Service: r.Service, Edge: g.opts.Edge, Zone: g.opts.Zone}, previous[r.ID])
		if err != nil {
			return nil, fmt.Errorf("route %q: %w", r.ID, err)
		}
		next.routes[i] = compiledRoute{
			filters: filters, tags: r.Tags, explain: r.Explain,
			forward: forward.Route{ID: r.ID, Service: r.Service, Forwarding: r.Forwarding},
		}
	}
	if next.table == nil {
		matchers := make([]route.Route, len(c.Routes))
		for i := range c.Routes {
			matchers[i] = c.Routes[i].Route
		}
		next.table, err = route.NewTable(matchers)
	}
	return next, err
}

// addSeries creates the request metrics of each route and subset.
func (g *Gateway) addSeries(r *routing, releases []*federation.Release) {
	if g.opts.Requests == nil {
		return
	}
	r.series = make(map[string]seriesSet)
	add := func(id string, subsets []string) seriesSet {
		for _, subset := range subsets {
			r.series[id] = append(r.series[id], subsetSeries{subset, g.opts.Requests.For(id, subset)})
		}
		return r.series[id]
	}
	add(none, []string{none})
	subsets := make(map[string][]string)
	for i := range r.routes {
		m := &r.routes[i].forward
		if subsets[m.Service] == nil {
			subsets[m.Service] = subsetsOf(m.Service, releases)
			if g.opts.Peers {
				add(forward.PeerRouteID(m.Service), subsets[m.Service])
			}
		}
		r.routes[i].series = add(m.ID, subsets[m.Service])
	}
}

// forgetSeries removes the request metrics that the current configuration does not use.
func (g *Gateway) forgetSeries() {
	if series := g.routing.Load().series; g.opts.Requests != nil {
		g.opts.Requests.Forget(func(id, subset string) bool { return series[id].of(subset) != nil })
	}
}

// subsetsOf returns the subset labels that requests to a service can have.
func subsetsOf(service string, releases []*federation.Release) []string {
	subsets := []string{route.Baseline}
	for _, release := range releases {
		if _, covers := release.Services[service]; covers {
			subsets = append(subsets, release.Name)
		}
	}
	return append(subsets, none)
}
