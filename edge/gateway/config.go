package gateway

import (
	"fmt"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/lane"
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
	route.Access
}

// routing is a compiled configuration. It is immutable.
type routing struct {
	table      *route.Table
	protection *route.Protection    // nil if no route is protected
	routes     []compiledRoute      // by the table's index
	series     map[string]seriesSet // of peer routes and none, by route id
	// These let the next configuration reuse what has not changed.
	filters  [][]filter.Config // by the table's index
	releases []*federation.Release
}

// compiledRoute is what requests need of a route. Among thousands of routes it is rarely in
// a CPU cache, so what every request reads comes first.
type compiledRoute struct {
	series  seriesSet
	filters *filter.Chain
	service *lane.Service
	tags    route.TagMode
	explain bool
	preview bool
	// identityHeaders are removed from requests; see [filter.IdentityFilter].
	identityHeaders []string
	workspace       string
	forward         forward.Route
	methods         []string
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
// an error nothing has changed. The caller may reuse the array of c.Routes, and must not modify
// anything else of c afterwards.
func (g *Gateway) SetConfig(c Config) error {
	g.configMu.Lock()
	defer g.configMu.Unlock()
	old := g.routing.Load()
	next, kept, err := g.compile(&c, old)
	if err != nil {
		return err
	}
	g.addSeries(next)
	forwarding := forward.Config{Routes: make([]*forward.Route, len(next.routes)), Services: c.Services, Releases: c.Releases, Policies: c.Policies}
	for i := range next.routes {
		forwarding.Routes[i] = &next.routes[i].forward
	}
	if err := g.opts.Forwarder.SetConfig(forwarding); err != nil {
		g.forgetSeries(old)
		return err
	}
	// Nothing fails from here on.
	g.addLanes(next)
	g.opts.Host.Activate(func(yield func(*filter.Chain) bool) {
		for i := 0; i < len(next.routes) && yield(next.routes[i].filters); i++ {
		}
	})
	g.routing.Store(next)
	if kept < len(old.routes) {
		g.forgetSeries(next)
	}
	return nil
}

// addLanes gives each route the service that counts its dropped tags, and puts the releases' rules into effect.
func (g *Gateway) addLanes(r *routing) {
	g.opts.Lanes.SetAccess(r.releases, g.opts.TagKeys)
	names := make(map[string]bool)
	for i := range r.routes {
		names[r.routes[i].forward.Service] = true
	}
	services := g.opts.Lanes.SetServices(names)
	for i := range r.routes {
		r.routes[i].service = services[r.routes[i].forward.Service]
	}
}

// compile returns the next routing, and how many routes have kept their series from the old one.
func (g *Gateway) compile(c *Config, old *routing) (next *routing, kept int, err error) {
	next = &routing{table: c.Table, routes: make([]compiledRoute, len(c.Routes)), filters: make([][]filter.Config, len(c.Routes)), releases: c.Releases}
	sameReleases, finder := slices.Equal(c.Releases, old.releases), routeFinder{routes: old.routes}
	protects := false
	for i := range c.Routes {
		r, compiled := &c.Routes[i], &next.routes[i]
		next.filters[i], protects = r.Filters, protects || r.Protected
		*compiled = compiledRoute{tags: r.Tags, explain: r.Explain, preview: r.Preview, methods: r.Methods, workspace: r.Workspace,
			forward: forward.Route{ID: r.ID, Service: r.Service, Forwarding: r.Forwarding}}
		if n, found := finder.find(r.ID); found {
			before := &old.routes[n]
			compiled.filters = before.filters
			sameService := before.forward.Service == r.Service
			if sameService && sameReleases {
				compiled.series = before.series
				kept++
			}
			if sameService && isSameSlice(r.Filters, old.filters[n]) {
				continue
			}
		}
		compiled.filters, err = filter.Compile(r.Filters, filter.Route{ID: r.ID, Service: r.Service, Workspace: r.Workspace, Edge: g.opts.Edge, Zone: g.opts.Zone, Host: g.opts.Host}, compiled.filters)
		if err != nil {
			return nil, 0, fmt.Errorf("route %q: %w", r.ID, err)
		}
	}
	next.addIdentityHeaders(c.Routes)
	if next.table == nil {
		matchers := make([]route.Route, len(c.Routes))
		for i := range c.Routes {
			matchers[i] = c.Routes[i].Route
		}
		next.table, err = route.NewTable(matchers)
	}
	if err == nil && protects {
		access := make([]route.Access, len(c.Routes))
		for i := range c.Routes {
			access[i] = c.Routes[i].Access
		}
		next.protection = route.NewProtection(next.table, access)
	}
	return next, kept, err
}

// addIdentityHeaders finds the headers that each route removes. A service cannot tell by which route
// a request came, so a public route must not let through what a protected one sets. A workspace decides
// that for its own routes, and for all routes to its services.
func (r *routing) addIdentityHeaders(routes []Route) {
	type destination struct{ workspace, service string }
	headers := make(map[destination][]string)
	for i := range routes {
		sets, _ := r.routes[i].filters.IdentityHeaders()
		for _, name := range sets {
			// Lookalike takes only "-" as the separator.
			to, name := destination{routes[i].Workspace, routes[i].Service}, strings.NewReplacer("_", "-", ".", "-").Replace(strings.ToLower(name))
			if !slices.Contains(headers[to], name) {
				headers[to] = append(headers[to], name)
			}
		}
	}
	for i := 0; len(headers) > 0 && i < len(routes); i++ {
		names := headers[destination{routes[i].Workspace, routes[i].Service}]
		if owner := routes[i].ServiceWorkspace; owner != routes[i].Workspace {
			for _, name := range headers[destination{owner, routes[i].Service}] {
				if !slices.Contains(names, name) {
					names = append(slices.Clip(names), name)
				}
			}
		}
		_, reads := r.routes[i].filters.IdentityHeaders()
		for _, read := range reads {
			if n := slices.IndexFunc(names, func(name string) bool { return exchange.Lookalike(name, read) }); n >= 0 {
				names = slices.Concat(names[:n], names[n+1:])
			}
		}
		r.routes[i].identityHeaders = names
	}
}

// isSameSlice reports whether two slices are the same memory. A configuration is never modified,
// so they then have the same content.
func isSameSlice(a, b []filter.Config) bool {
	return len(a) == len(b) && (len(a) == 0 || &a[0] == &b[0])
}

// routeFinder finds routes by id. It needs no map as long as they are asked for in their order.
type routeFinder struct {
	routes []compiledRoute
	next   int
	byID   map[string]int
}

func (f *routeFinder) find(id string) (index int, found bool) {
	if index = f.next; index >= len(f.routes) || f.routes[index].forward.ID != id {
		if f.byID == nil {
			f.byID = make(map[string]int, len(f.routes))
			for i := range f.routes {
				f.byID[f.routes[i].forward.ID] = i
			}
		}
		if index, found = f.byID[id]; !found {
			return 0, false
		}
	}
	f.next = index + 1
	return index, true
}

// addSeries creates the request metrics of each subset, for the routes that have none yet.
func (g *Gateway) addSeries(r *routing) {
	if g.opts.Requests == nil {
		return
	}
	newSet := func(id string, subsets []string) (set seriesSet) {
		for _, subset := range subsets {
			set = append(set, subsetSeries{subset, g.opts.Requests.For(id, subset)})
		}
		return set
	}
	r.series = map[string]seriesSet{none: newSet(none, []string{none})}
	subsets := make(map[string][]string)
	for i := range r.routes {
		m := &r.routes[i].forward
		if subsets[m.Service] == nil {
			subsets[m.Service] = subsetsOf(m.Service, r.releases)
			if id := forward.PeerRouteID(m.Service); g.opts.Peers {
				r.series[id] = newSet(id, subsets[m.Service])
			}
		}
		if r.routes[i].series == nil {
			r.routes[i].series = newSet(m.ID, subsets[m.Service])
		}
	}
}

// forgetSeries removes the request metrics that a configuration does not use.
func (g *Gateway) forgetSeries(r *routing) {
	if g.opts.Requests == nil {
		return
	}
	finder := routeFinder{routes: r.routes}
	g.opts.Requests.Forget(func(id, subset string) bool {
		if n, found := finder.find(id); found && r.routes[n].series.of(subset) != nil {
			return true
		}
		return r.series[id].of(subset) != nil
	})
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
