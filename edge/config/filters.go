package config

import (
	"fmt"
	"reflect"
	"slices"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/cors"
	"github.com/grayfed/grayfed/edge/filter/ratelimit"
)

// routeFilters lists a route's filters in the order in which they run. To add a filter, add
// one line. The rewrite filter has three keys and follows the others; see FilterChain.
var routeFilters = []func(*Route, *object){
	filterKey[cors.Options]("cors", "Lets web pages of other origins call the route; the edge answers their preflights."),
	filterKey[ratelimit.Options]("rate_limit", "Limits the route's request rate on each edge; excess requests get 429.", "key", "shared"),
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
func filterKey[T filter.Config](name, meaning string, planned ...string) func(*Route, *object) {
	return func(r *Route, o *object) {
		o.optional(name, meaning, func(o *object) {
			var settings T
			for field, value := range reflect.ValueOf(&settings).Elem().Fields() {
				o.taggedField(field.Tag, value.Addr().Interface())
			}
			o.planned(planned...)
			_, err := settings.Compile(filter.Route{ID: r.ID, Service: r.Service}, nil)
			o.validate(err)
			r.Filters = append(r.Filters, Filter{name, settings})
		})
	}
}

func (o *object) taggedField(tag reflect.StructTag, into any) {
	var k *key
	switch name := tag.Get("key"); into := into.(type) {
	case *bool:
		k = o.flag(name, into).orTag(tag)
	case *string:
		k = o.text(name, into).orTag(tag)
	case *[]string:
		k = o.texts(name, into, maxList).orTag(tag)
	case *int:
		k = o.integer(name, into, tagValue[int](tag, "min"), tagValue[int](tag, "max")).orTag(tag)
	case *time.Duration:
		k = o.duration(name, into, tagValue[time.Duration](tag, "min"), tagValue[time.Duration](tag, "max")).orTag(tag)
	default:
		panic(fmt.Sprintf("config: filter key %q has the unsupported type %T", name, into))
	}
	k.doc(tag.Get("doc")).otherwise(tag.Get("otherwise"))
	if allowed := tag.Get("required"); allowed != "" {
		k.required(allowed)
	}
}

// orTag sets the default from a struct tag, if there is one.
func (k typedKey[T]) orTag(tag reflect.StructTag) *key {
	if tag.Get("default") == "" {
		return k.key
	}
	return k.or(tagValue[T](tag, "default"))
}

// tagValue parses a struct tag as YAML. The test of REFERENCE.md finds invalid ones.
func tagValue[T any](tag reflect.StructTag, name string) (value T) {
	if err := yaml.Unmarshal([]byte(tag.Get(name)), &value); err != nil {
		panic(fmt.Sprintf("config: tag %s of filter key %q: %v", name, tag.Get("key"), err))
	}
	return value
}
