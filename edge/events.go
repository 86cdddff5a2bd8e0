package edge

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/federation"
)

// deniedEndpoint reports an endpoint whose address is denied.
func (e *Edge) deniedEndpoint(i *federation.Instance, reason string) {
	e.log.Warn("instance gets no requests and no probes, as its address is denied",
		"instance", i.String(), "address", i.Address, "reason", reason)
}

// failoverEvent tells what this edge has decided of its entry in DNS.
func (e *Edge) failoverEvent(d failover.Decision) {
	told := api.Event{Type: api.EventFailover, Time: e.now().UTC(), Edge: e.self.ID, Zone: e.self.Zone, Status: "out_of_service", Detail: d.Reason}
	if d.InService {
		told.Status, told.Detail = "in_service", fmt.Sprintf("weight %d: %s", d.Weight, d.Reason)
	}
	level := slog.LevelInfo
	if d.InService && e.failover.options.Role == failover.Standby {
		level = slog.LevelWarn // no primary serves
	}
	e.log.Log(context.Background(), level, "edge decided on its entry in DNS", "edge", e.self.ID, "status", told.Status, "weight", d.Weight, "reason", d.Reason)
	e.events.Publish(told)
}

// zoneEvent tells that the gateway has given a zone up, or has it back.
func (e *Edge) zoneEvent(zone string, demoted bool) {
	told := api.Event{Type: api.EventZoneRestored, Time: e.now().UTC(), Zone: zone}
	if demoted {
		told.Type = api.EventZoneDemoted
	}
	e.events.Publish(told)
}

// ejections are the instances that this edge's own evidence is against, and since when.
// They are for the goroutine of the health monitor.
type ejections map[federation.Key]time.Time

// ejectionEvents reports the instances that this edge has newly ejected, or readmitted.
func (e *Edge) ejectionEvents(records []federation.HealthRecord) {
	for n := range records {
		r := &records[n]
		since, ejected := e.ejected[r.Subject]
		event := api.Event{Time: e.now().UTC(), Service: r.Subject.Service, Instance: r.Subject.ID, Detail: r.Reason}
		switch {
		case r.Status == federation.Unhealthy && !ejected:
			e.ejected[r.Subject] = r.Received
			event.Type = api.EventInstanceEjected
			e.log.Warn("instance ejected, sending its requests to others", "instance", r.Subject.String(), "reason", r.Reason,
				"usable_others", logged(func() any { return e.monitor.CountOthers(e.catalog.Snapshot(), r.Subject) }))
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
		e.events.Publish(event)
	}
}
