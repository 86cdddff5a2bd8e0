package controller

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/failover"
)

// Describe fills in the role, Consul's state, the decision and the entries for the HTTP API.
func (c *Controller) Describe(status *api.Failover) {
	status.Role = c.entry.Role.String()
	if c.publisher != nil {
		s := c.publisher.Status()
		status.Consul = api.FailoverConsul{Configured: true, Registered: s.Registered, Leader: s.Leader, ConfirmedMS: -1, Error: s.Error}
		if !s.Confirmed.IsZero() {
			status.Consul.ConfirmedMS = time.Since(s.Confirmed).Milliseconds()
		}
	}
	s := c.Snapshot()
	if s.Entries == nil {
		return // nothing was observed yet
	}
	d := s.Decision
	status.Decision = &api.FailoverDecision{InService: d.InService, Weight: d.Weight, Reason: d.Reason, Since: s.Since.UTC(), NotArmed: d.NotArmed}
	weights, total := make(map[string]float64), 0.0
	for _, share := range s.Shares {
		weights[share.Edge] = float64(share.Weight)
		total += float64(share.Weight)
	}
	for _, e := range s.Entries {
		entry := api.FailoverEntry{
			Edge: e.Edge, Zone: e.Zone, Role: e.Role.String(), Port: int(e.Port), Weight: e.Weight,
			State: e.State.String(), Consul: e.Consul.String(), Gossip: e.Gossip.String(), Probe: e.Probe.String(),
			SharePercent: math.Round(1000*weights[e.Edge]/max(total, 1)) / 10,
		}
		for _, address := range e.Addresses {
			entry.Addresses = append(entry.Addresses, address.String())
		}
		status.Entries = append(status.Entries, entry)
	}
}

// report logs a new decision and publishes it as an event.
func (c *Controller) report(d failover.Decision) {
	event := api.Event{Type: api.EventFailover, Edge: c.entry.Edge, Zone: c.entry.Zone, Status: "out_of_service", Detail: d.Reason}
	level := slog.LevelInfo
	if d.InService {
		event.Status, event.Detail = "in_service", fmt.Sprintf("weight %d: %s", d.Weight, d.Reason)
		if c.entry.Role == failover.Standby {
			level = slog.LevelWarn // no primary is in service
		}
	}
	c.opts.Log.Log(context.Background(), level, "DNS entry changed", "edge", event.Edge, "status", event.Status, "weight", d.Weight, "reason", d.Reason)
	c.opts.Publish(event)
}

// warnUnarmedAfter is longer than the start of an edge or the election of a Consul leader.
const warnUnarmedAfter = 15 * time.Second

// armedLog logs when a standby has not been armed for a while, and when it is armed again.
type armedLog struct {
	since  time.Time // when it stopped being armed; zero while it is armed
	warned bool
}

// update records the latest [failover.Decision.NotArmed].
func (a *armedLog) update(log *slog.Logger, notArmed string, now time.Time) {
	switch {
	case notArmed == "":
		if a.warned {
			log.Info("standby is armed again, and goes into service when all primaries are dead",
				"after", now.Sub(a.since).Round(time.Second).String())
		}
		*a = armedLog{}
	case a.since.IsZero():
		a.since = now
	case !a.warned && now.Sub(a.since) >= warnUnarmedAfter:
		a.warned = true
		log.Warn("standby is not armed, and would stay out of service if all primaries died now", "reason", notArmed)
	}
}
