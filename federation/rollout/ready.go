package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/federation"
)

// Ready says which healthy instances a release needs, in each of its services.
type Ready struct {
	// AllZones means each cluster of each zone in which the service's baseline has a healthy
	// instance. A zone that is lost has none, so it does not hold a release back.
	AllZones bool
	// Zones names the zones instead. With neither, instances of all zones count together.
	Zones        []string
	MinInstances int
}

// Shortfall is a place with too few healthy instances of a release.
type Shortfall struct {
	Service string `json:"service"`
	// Zone is empty if instances of all zones count. Cluster is empty if those of all clusters do.
	Zone       string `json:"zone,omitempty"`
	Cluster    string `json:"cluster,omitempty"`
	Registered int    `json:"registered"`
	Healthy    int    `json:"healthy"`
	Needed     int    `json:"needed"`
}

// String returns "orders has 1 of 2 healthy instances in az2 (2 registered)".
func (s Shortfall) String() string {
	place := cmp.Or(s.Zone, "any zone")
	if s.Cluster != "" && s.Cluster != s.Zone {
		place += ", cluster " + s.Cluster
	}
	return fmt.Sprintf("%s has %d of %d healthy instances in %s (%d registered)", s.Service, s.Healthy, s.Needed, place, s.Registered)
}

// DescribeMissing returns the first shortfalls as one line.
func DescribeMissing(missing []Shortfall) string {
	const most = 3
	var texts []string
	for _, s := range missing[:min(len(missing), most)] {
		texts = append(texts, s.String())
	}
	if len(missing) > most {
		texts = append(texts, fmt.Sprintf("%d more places", len(missing)-most))
	}
	return strings.Join(texts, "; ")
}

// Missing returns what the release lacks to be ready, sorted. Without a condition it needs one
// healthy instance of each service. baseline returns the selector of a service's baseline.
func (s *Spec) Missing(snap *federation.Snapshot, baseline func(service string) federation.Selector) (missing []Shortfall) {
	ready := cmp.Or(s.Ready, &Ready{MinInstances: 1})
	for _, service := range slices.Sorted(maps.Keys(s.Services)) {
		var endpoints []*federation.Endpoint
		if view := snap.Service(service); view != nil {
			endpoints = view.Endpoints
		}
		selector := s.Services[service]
		for _, place := range ready.places(endpoints, baseline(service)) {
			place.Service, place.Needed = service, ready.MinInstances
			for _, e := range endpoints {
				if (place.Zone == "" || place.Zone == e.Zone) && (place.Cluster == "" || place.Cluster == e.Cluster) && selector.Matches(e.Instance) {
					if place.Registered++; isHealthy(e) {
						place.Healthy++
					}
				}
			}
			if place.Healthy < place.Needed {
				missing = append(missing, place)
			}
		}
	}
	return missing
}

func isHealthy(e *federation.Endpoint) bool { return e.Weight > 0 && e.Eligible() }

// places returns where a service needs instances: at least one place, with only zone and cluster set.
func (r *Ready) places(endpoints []*federation.Endpoint, baseline federation.Selector) []Shortfall {
	places := make(map[Shortfall]bool)
	for _, zone := range r.Zones {
		places[Shortfall{Zone: zone}] = true
	}
	for _, e := range endpoints {
		if r.AllZones && isHealthy(e) && baseline.Matches(e.Instance) {
			places[Shortfall{Zone: e.Zone, Cluster: e.Cluster}] = true
		}
	}
	if len(places) == 0 {
		return []Shortfall{{}}
	}
	return slices.SortedFunc(maps.Keys(places), func(a, b Shortfall) int {
		return cmp.Or(cmp.Compare(a.Zone, b.Zone), cmp.Compare(a.Cluster, b.Cluster))
	})
}
