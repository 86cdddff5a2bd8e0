package config

import (
	"cmp"
	"maps"
	"slices"

	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// Destination is where a request goes. It is zero if no route matches.
type Destination struct {
	Route, Service string
	Subset         string // the selector of the instances; empty for all
	Path           string // as the upstream gets it; empty if it is not rewritten
	Auth           string // see [Route.AuthText]
}

// Reroute is a sample request that two sets send to different destinations.
type Reroute struct {
	Request       string
	Before, After Destination
}

// Reroutes returns the sample requests that go elsewhere in newer. Besides the given ones, it
// tries one request for each route that a change touches or overlaps, without a release tag and
// with each that covers the route's service. states has the baselines that releases have replaced.
func Reroutes(older, newer *Documents, changes Changes, samples []route.Sample, states federation.ReleaseStates) (all []Reroute) {
	tags := make(map[string][]string) // by service
	for _, release := range slices.Concat(older.Releases, newer.Releases) {
		for service := range release.Services {
			if len(tags[service]) < maxSampledTags && !slices.Contains(tags[service], release.Name) {
				tags[service] = append(tags[service], release.Name)
			}
		}
	}
	samples = slices.Clone(samples)
	for _, d := range []*Documents{older, newer} {
		limit := len(samples) + maxSamples
		for _, r := range d.touchedRoutes(changes, older, newer) {
			if len(samples) >= limit {
				break
			}
			sample := r.compiled.Sample()
			samples = append(samples, sample)
			for _, tag := range tags[r.Service] {
				sample.Header = maps.Clone(sample.Header)
				sample.Header[releaseTag] = tag
				samples = append(samples, sample)
			}
		}
	}
	seen := make(map[string]bool)
	for _, sample := range samples {
		if r := (Reroute{sample.String(), older.destination(sample, states), newer.destination(sample, states)}); r.Before != r.After && !seen[r.Request] {
			all, seen[r.Request] = append(all, r), true
		}
	}
	return all
}

const (
	releaseTag = "x-release-tag"
	// These bound the work of Reroutes: the samples made from each set, and the tags per route.
	maxSamples     = 20_000
	maxSampledTags = 20
)

// touchedRoutes returns the routes of d that have changed, that overlap a route that was added,
// removed or matches other requests, or whose service, releases or authenticators have changed.
func (d *Documents) touchedRoutes(changes Changes, older, newer *Documents) (routes []*Route) {
	touched := make(map[int]bool)
	for _, ref := range slices.Concat(changes.Added, changes.Changed, changes.Removed) {
		for _, doc := range []*decoded{older.byRef[ref], newer.byRef[ref]} {
			if doc != nil && doc.route != nil && len(touched) < len(d.Routes) {
				for i := range d.Table.Overlapping(doc.route.compiled) {
					touched[i] = true
				}
			}
		}
	}
	services := changedServices(changes, older, newer)
	isChanged := func(a *decoded) bool { return slices.Contains(changes.Changed, a.Ref) }
	anyAuthenticator := slices.ContainsFunc(changes.Changed, func(ref Ref) bool { return ref.Kind == KindAuthenticator })
	for i, r := range d.Routes {
		if touched[i] || anyAuthenticator && slices.ContainsFunc(r.authenticators, isChanged) || len(services) > 0 && services[r.Service] {
			routes = append(routes, r)
		}
	}
	return routes
}

// changedServices returns the services whose document or releases are among the changes.
func changedServices(changes Changes, sets ...*Documents) map[string]bool {
	services := make(map[string]bool)
	for _, ref := range slices.Concat(changes.Added, changes.Changed, changes.Removed) {
		for _, d := range sets {
			switch doc := d.byRef[ref]; {
			case doc == nil:
			case doc.service != nil:
				services[doc.Name] = true
			case doc.release != nil:
				for name := range doc.release.Services {
					services[name] = true
				}
			}
		}
	}
	return services
}

// AffectedRoutes returns the ids of the routes, in either set, whose requests the differences
// between two sets can affect.
func AffectedRoutes(older, newer *Documents) map[string]bool {
	ids, changes := make(map[string]bool), Diff(older, newer)
	for _, r := range slices.Concat(older.touchedRoutes(changes, older, newer), newer.touchedRoutes(changes, older, newer)) {
		ids[r.ID] = true
	}
	return ids
}

func (d *Documents) destination(sample route.Sample, states federation.ReleaseStates) (to Destination) {
	index, path, result := d.Table.MatchSample(sample)
	if result != route.Matched {
		return to
	}
	r := d.Routes[index]
	to.Route, to.Service, to.Auth = r.ID, r.Service, r.AuthText()
	if rewritten, ok := r.Rewrite.Path.Apply(path); ok && rewritten != path {
		to.Path = rewritten
	}
	var subset *federation.Selector
	if doc := d.byRef[Ref{KindRelease, sample.Header[releaseTag]}]; doc != nil && !doc.release.Paused {
		if selector, covers := doc.release.Services[r.Service]; covers {
			subset = &selector
		}
	}
	if doc := d.byRef[Ref{KindService, r.Service}]; doc != nil {
		subset = cmp.Or(subset, states.Baseline(doc.service.Service))
	}
	if subset != nil {
		to.Subset = subset.String()
	}
	return to
}
