package chaos

import (
	"cmp"
	"context"
	"fmt"

	"github.com/grayfed/grayfed/edge/api"
)

// maxListed limits the instances in a zoneIndex. A service that does not fit is skipped,
// and events about its instances have no zone.
const maxListed = 10_000

// zoneIndex maps edges and instances to their zones. It uses the target's zone names,
// which may differ from those that the edges use.
type zoneIndex struct {
	zones     map[string]string // the target's name by the edges' name
	edges     map[string]string // zone by edge
	instances map[instanceKey]string
}

type instanceKey struct{ service, id string }

// newZoneIndex asks every edge for its zone, and the first edge for all instances.
func newZoneIndex(ctx context.Context, t *Target) (*zoneIndex, error) {
	z := &zoneIndex{zones: make(map[string]string), edges: make(map[string]string), instances: make(map[instanceKey]string)}
	var members []api.Edge
	for _, e := range t.Edges {
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		status, err := e.Client.Federation(limited)
		cancel()
		if err != nil {
			return nil, fmt.Errorf("ask the edge of %s for the edges: %w", e.Zone, err)
		}
		for _, member := range status.Edges {
			if member.ID == status.Edge {
				z.zones[member.Zone] = e.Zone
			}
		}
		members = append(members, status.Edges...)
	}
	for _, member := range members { // including edges that the target does not list
		z.edges[member.ID] = z.zone(member.Zone)
	}
	if err := z.addInstances(ctx, &t.Edges[0]); err != nil {
		return nil, fmt.Errorf("ask the edge of %s for the instances: %w", t.Edges[0].Zone, err)
	}
	return z, nil
}

func (z *zoneIndex) addInstances(ctx context.Context, e *Edge) error {
	limited, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	services, err := e.Client.Services(limited)
	if err != nil {
		return err
	}
	left := maxListed
	for _, s := range services.Services {
		if s.Instances > left {
			continue
		}
		left -= s.Instances
		found, err := e.Client.Instances(limited, s.Name)
		if err != nil {
			return err
		}
		for _, i := range found.Instances {
			z.instances[instanceKey{s.Name, i.ID}] = z.zone(i.Zone)
		}
	}
	return nil
}

// zone translates a zone name of the edges into the target's.
func (z *zoneIndex) zone(name string) string { return cmp.Or(z.zones[name], name) }

// zoneOf returns the zone that an event is about, or "". source is the reporting edge's zone.
func (z *zoneIndex) zoneOf(e *api.Event, source string) string {
	switch {
	case e.Type == api.EventDocumentsRejected:
		return source
	case e.Instance != "":
		return z.instances[instanceKey{e.Service, e.Instance}]
	case e.Zone != "":
		return z.zone(e.Zone)
	default:
		return z.edges[e.Edge]
	}
}
