package controller

import (
	"time"

	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// oneService is the capacity that each service counts for.
const oneService = 10_000

// zoneCapacity tracks the usable fraction of a zone's capacity. It is not safe for concurrent use.
type zoneCapacity struct {
	zone     string
	services map[string]*serviceCapacity
}

// serviceCapacity sums the weights of one service's instances in the zone, in hundredths.
type serviceCapacity struct {
	view              *federation.ServiceView // the source of the sums
	usable, unhealthy int64
	ready             int64 // like usable, with the reduced weight of recovering instances
	full              route.Watermark
}

func newZoneCapacity(zone string) *zoneCapacity {
	return &zoneCapacity{zone: zone, services: make(map[string]*serviceCapacity)}
}

// measure returns the zone's capacity and its usable part. All registered services count equally:
// instances choose their own weights, which must not affect other services. A capacity that a
// document declares replaces the observed one.
func (z *zoneCapacity) measure(snap *federation.Snapshot, documents []*federation.Service, now time.Time) (capacity, healthy int64) {
	for _, name := range snap.Services() {
		if z.services[name] == nil && !(federation.Key{Service: name}).Local() {
			z.services[name] = &serviceCapacity{}
		}
	}
	declared := make(map[string]int64)
	for _, service := range documents {
		declared[service.Name] = int64(service.ZoneCapacity[z.zone]) * 100
	}
	for name, s := range z.services {
		s.update(snap.Service(name), z.zone)
		full := s.full.Observe(now, s.usable, s.unhealthy)
		if declared[name] > 0 {
			full = declared[name]
		}
		if full == 0 {
			delete(z.services, name)
			continue
		}
		capacity += oneService
		healthy += (min(full, s.ready)*oneService + full - 1) / full // above 0 if anything is usable
	}
	return capacity, healthy
}

// update recomputes the sums if the view has changed.
func (s *serviceCapacity) update(view *federation.ServiceView, zone string) {
	if view == s.view {
		return
	}
	s.view, s.usable, s.unhealthy, s.ready = view, 0, 0, 0
	if view == nil {
		return
	}
	for _, e := range view.Endpoints {
		switch {
		case e.Zone != zone || e.Draining:
		case e.Health.Usable():
			s.usable += int64(e.Weight) * 100
			s.ready += e.EffectiveWeight()
		default:
			s.unhealthy += int64(e.Weight) * 100
		}
	}
}
