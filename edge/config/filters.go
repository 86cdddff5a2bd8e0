package config

import (
	"slices"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/addresses"
	"github.com/grayfed/grayfed/edge/filter/cors"
)

// routeFilters lists a route's filters in the order in which they run. To add a filter, add
// one line. The rewrite filter has three keys and follows the others; see FilterChain.
var routeFilters = []func(*setBuilder, *draft){
	filterKey[cors.Options]("cors", "Lets web pages of other origins call the route; the edge answers their preflights."),
	filterKey[addresses.Options]("addresses", "Allows and denies clients by their IP address; others get 403."),
	(*setBuilder).readAuth,
	(*setBuilder).readRateLimits,
	(*setBuilder).readConcurrencyLimits,
}

// Filter is a filter's settings, and the route's key that they were read from.
type Filter struct {
	Key string
	filter.Config
}

// FilterChain returns all filters of the route, in the order in which they run.
func (r *Route) FilterChain() []Filter {
	if r.Rewrite.Empty() {
		return r.Filters
	}
	return append(slices.Clip(r.Filters), Filter{"rewrite", r.UpstreamRewrite()})
}

func configsOf(filters []Filter) (configs []filter.Config) {
	for _, f := range filters {
		configs = append(configs, f.Config)
	}
	return configs
}

// filterKey returns the reader for a filter whose settings are the struct T. The fields' tags
// declare the keys; edge/filter/README.md describes them. Compile checks everything else.
func filterKey[T filter.Config](name, meaning string, planned ...string) func(*setBuilder, *draft) {
	return func(_ *setBuilder, doc *draft) {
		doc.spec.optional(name, meaning, func(o *object) {
			settings := readTagged[T](doc, o)
			o.planned(planned...)
			o.validate(doc.route.checkFilter(settings, filter.NewHost(filter.HostOptions{})))
			doc.route.Filters = append(doc.route.Filters, Filter{name, settings})
		})
	}
}

// checkFilter compiles a filter to find its problems.
func (r *Route) checkFilter(settings filter.Config, host *filter.Host) error {
	_, err := settings.Compile(filter.Route{ID: r.ID, Service: r.Service, Workspace: r.Workspace, Host: host}, nil)
	return err
}
