package registry

import (
	"errors"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// counters only grow.
type counters struct {
	malformed          atomic.Uint64
	conflicts          atomic.Uint64
	relists            atomic.Uint64
	adopted            atomic.Uint64
	expired            atomic.Uint64
	forwarded          atomic.Uint64
	misdirected        atomic.Uint64
	relayed            atomic.Uint64
	relayOverflows     atomic.Uint64
	rejectedReplays    atomic.Uint64
	rejectedHeartbeats atomic.Uint64
}

// newMetrics registers the metrics, unless reg is nil.
func newMetrics(reg prometheus.Registerer, r *Registry) error {
	if reg == nil {
		return nil
	}
	var failed []error
	gauge := func(name, help string, read func(Status) float64) {
		opts := prometheus.GaugeOpts{Name: name, Help: help}
		failed = append(failed, reg.Register(prometheus.NewGaugeFunc(opts, func() float64 { return read(r.Status()) })))
	}
	counter := func(name, help string, read func() uint64) {
		opts := prometheus.CounterOpts{Name: name, Help: help}
		failed = append(failed, reg.Register(prometheus.NewCounterFunc(opts, func() float64 { return float64(read()) })))
	}
	flag := func(set bool) float64 {
		if set {
			return 1
		}
		return 0
	}
	gauge("grayfed_registry_revision", "etcd revision of this edge's view.", func(s Status) float64 { return float64(s.Revision) })
	gauge("grayfed_registry_view_age_seconds", "Time since etcd confirmed the view.", func(s Status) float64 { return s.ViewAge.Seconds() })
	gauge("grayfed_registry_stale", "1 while etcd does not confirm the view.", func(s Status) float64 { return flag(!s.Synced || !s.StaleSince.IsZero()) })
	gauge("grayfed_registry_registered", "1 while this edge holds its lease.", func(s Status) float64 { return flag(s.Registered) })
	gauge("grayfed_registry_instances", "Registered instances.", func(s Status) float64 { return float64(s.Instances) })
	gauge("grayfed_registry_owned_instances", "Instances that this edge owns.", func(s Status) float64 { return float64(s.Owned) })
	gauge("grayfed_registry_orphaned_instances", "Instances without an owner that nobody adopted.", func(s Status) float64 { return float64(s.Orphans) })
	gauge("grayfed_registry_stale_instances", "Instances of all edges that are kept without accepted heartbeats.", func(s Status) float64 { return float64(s.Stale) })
	gauge("grayfed_registry_queued_writes", "Writes waiting for etcd.", func(s Status) float64 { return float64(s.Queued) })
	c := &r.counters
	counter("grayfed_registry_malformed_values_total", "Unreadable values received from etcd.", c.malformed.Load)
	counter("grayfed_registry_write_conflicts_total", "Writes retried because of a concurrent write.", c.conflicts.Load)
	counter("grayfed_registry_relists_total", "Full reads of the registry after a watch that could not resume.", c.relists.Load)
	counter("grayfed_registry_adopted_instances_total", "Instances adopted by this edge.", c.adopted.Load)
	counter("grayfed_registry_expired_instances_total", "Instances removed by this edge because their heartbeats ended.", c.expired.Load)
	counter("grayfed_registry_forwarded_heartbeats_total", "Heartbeats forwarded to the owner.", c.forwarded.Load)
	counter("grayfed_registry_misdirected_heartbeats_total", "Heartbeats forwarded to this edge for instances that it does not own.", c.misdirected.Load)
	counter("grayfed_registry_relayed_heartbeats_total", "Heartbeats relayed to another edge while this one had no lease.", c.relayed.Load)
	counter("grayfed_registry_rejected_heartbeats_total", "Heartbeats rejected by this edge, for their token for example.", c.rejectedHeartbeats.Load)
	counter("grayfed_registry_relay_overflows_total", "Heartbeats relayed to this edge and dropped because too many waited.", c.relayOverflows.Load)
	counter("grayfed_registry_rejected_replays_total", "Queued writes dropped because the instance was removed, replaced or taken over since, or because they were too old.", c.rejectedReplays.Load)
	counter("grayfed_registry_queue_overflows_total", "Writes rejected because too many waited for etcd.", func() uint64 { _, overflow := r.pending.len(); return overflow })
	return errors.Join(failed...)
}
