package controller

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/grayfed/grayfed/failover"
)

func (c *Controller) registerMetrics() {
	with := promauto.With(c.opts.Registerer)
	gauge := func(name, help string, read func(*Snapshot) float64) {
		with.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return read(c.Snapshot()) })
	}
	oneIf := map[bool]float64{true: 1}
	gauge("grayfed_failover_in_service", "1 while DNS sends clients to this edge.", func(s *Snapshot) float64 { return oneIf[s.Decision.InService] })
	gauge("grayfed_failover_weight", "Weight of this edge's DNS entry while it is in service.", func(s *Snapshot) float64 { return float64(s.Decision.Weight) })
	gauge("grayfed_failover_answered_edges", "Edges in DNS answers.", func(s *Snapshot) float64 { return float64(len(s.Shares)) })
	gauge("grayfed_failover_zone_capacity", "Services that have, or recently had, instances in the zone.", func(s *Snapshot) float64 { return s.Capacity })
	gauge("grayfed_failover_zone_usable", "Services in the zone, each counted by the usable fraction of its capacity. The DNS weight follows the ratio to grayfed_failover_zone_capacity.",
		func(s *Snapshot) float64 { return s.Usable })
	gauge("grayfed_failover_overloaded", "1 while the edge is overloaded, which lowers its DNS weight.", func(s *Snapshot) float64 { return oneIf[s.Overloaded] })
	if c.entry.Role == failover.Standby {
		gauge("grayfed_failover_standby_armed", "1 while this standby is in service, or would be if all primaries died now. Absent on primaries.",
			func(s *Snapshot) float64 { return oneIf[!s.Since.IsZero() && s.Decision.NotArmed == ""] })
	}
	with.NewCounterFunc(prometheus.CounterOpts{Name: "grayfed_failover_transitions_total", Help: "Times that this edge's DNS entry went into or out of service."},
		func() float64 { return float64(c.Snapshot().Transitions) })
	with.NewCounterFunc(prometheus.CounterOpts{Name: "grayfed_failover_probes_missed_total", Help: "Probes of other edges that got no answer."},
		func() float64 { return float64(c.prober.failed.Load()) })
}
