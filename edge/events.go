package edge

import (
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/logging"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry"
)

// deniedEndpoint reports an endpoint whose address is denied.
func (e *Edge) deniedEndpoint(i *federation.Instance, reason string) {
	e.log.Warn("instance gets no requests and no probes, as its address is denied",
		"instance", i.String(), "address", i.Address, "reason", reason)
}

// publish sends an event to clients of the HTTP API, with the current time.
func (e *Edge) publish(event api.Event) {
	event.Time = e.now()
	e.events.Publish(event)
}

// zoneEvent reports that a zone was demoted or restored.
func (e *Edge) zoneEvent(zone string, demoted bool) {
	event := api.Event{Type: api.EventZoneRestored, Zone: zone}
	if demoted {
		event.Type = api.EventZoneDemoted
	}
	e.publish(event)
}

// ejections holds when this edge ejected each instance. Only the health monitor's goroutine uses
// it.
type ejections map[federation.Key]time.Time

// ejectionEvents reports the instances that this edge has newly ejected, or readmitted.
func (e *Edge) ejectionEvents(records []federation.HealthRecord) {
	for n := range records {
		r := &records[n]
		since, ejected := e.ejected[r.Subject]
		event := api.Event{Service: r.Subject.Service, Instance: r.Subject.ID, Detail: r.Reason}
		switch {
		case r.Status == federation.Unhealthy && !ejected:
			e.ejected[r.Subject] = r.Received
			event.Type = api.EventInstanceEjected
			e.log.Warn("instance ejected, sending its requests to others", "instance", r.Subject.String(), "reason", r.Reason,
				"usable_others", logging.Lazy(func() any { return e.monitor.CountOthers(e.catalog.Snapshot(), r.Subject) }))
		case r.Status != federation.Unhealthy && ejected:
			delete(e.ejected, r.Subject)
			if r.Status == federation.HealthUnknown {
				continue // it is gone
			}
			lasted := r.Received.Sub(since).Round(time.Millisecond).String()
			event.Type, event.Detail = api.EventInstanceReadmitted, "after "+lasted
			if r.Reason != "" {
				event.Detail += ": " + r.Reason
			}
			e.log.Info("instance readmitted, ramping up its requests", "instance", r.Subject.String(), "after", lasted)
		default:
			continue
		}
		e.publish(event)
	}
}

// instanceEvent reports a change of an instance in the registry.
func (e *Edge) instanceEvent(ev registry.Event) {
	event := api.Event{
		Type: api.EventType("instance." + string(ev.Kind)), Time: ev.Time.UTC(),
		Service: ev.Service, Instance: ev.ID, Owner: ev.Owner, PreviousOwner: ev.Previous, Revision: ev.Revision,
		Stamp: ev.Stamp, SupersededBy: ev.By,
	}
	event.Detail = map[registry.EventKind]string{
		registry.EventExpired:        "its heartbeats have ended",
		registry.EventStale:          "kept without accepted heartbeats; only health checks decide whether it gets requests",
		registry.EventReplayRejected: "a change that waited for etcd was dropped: the instance was removed, replaced or taken over in the meantime",
		registry.EventReplayExpired:  "a change that waited for etcd was dropped: it is too old",
	}[ev.Kind]
	if ev.Kind == registry.EventExpired && ev.Owner == e.self.ID {
		e.log.Warn("instance removed, its heartbeats have ended", "instance", ev.String())
	}
	e.events.Publish(event)
}

// edgeEvent reports a new gossip status of another edge. lasted is the duration of its previous
// status, or 0 if the edge is new.
func (e *Edge) edgeEvent(edge federation.Edge, lasted time.Duration) {
	facts := []any{"edge", edge.ID, "zone", edge.Zone}
	switch {
	case edge.Status == federation.EdgeDead:
		e.log.Warn("edge considered dead, other edges of its zone or region take over its instances", facts...)
	case edge.Status == federation.EdgeLeft:
		e.log.Info("edge stopped", facts...)
	case lasted > 0:
		e.log.Info("edge alive again", append(facts, "after", lasted.Round(time.Millisecond).String())...)
	default:
		e.log.Info("edge alive", facts...)
	}
	e.publish(api.Event{Type: api.EventEdge, Edge: edge.ID, Zone: edge.Zone, Status: string(edge.Status)})
}
