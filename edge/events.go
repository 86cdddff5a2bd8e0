package edge

import (
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/logging"
	"github.com/grayfed/grayfed/federation"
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
			e.log.Info("instance readmitted, sending it more and more requests", "instance", r.Subject.String(), "after", lasted)
		default:
			continue
		}
		e.publish(event)
	}
}
