package certs

import (
	"fmt"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

func (w *watcher) registerMetrics(reg prometheus.Registerer) error {
	if reg == nil {
		return nil
	}
	var collectors []prometheus.Collector
	for _, p := range w.pairs {
		collectors = append(collectors, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "grayfed_certificate_expiration_timestamp_seconds", Help: "Unix time at which a certificate in use expires.",
			ConstLabels: prometheus.Labels{"name": w.name, "file": p.files[0]},
		}, func() float64 { return float64(p.status.Load().NotAfter.Unix()) }))
	}
	for outcome, v := range map[string]*atomic.Int64{"applied": &w.applied, "rejected": &w.rejected} {
		collectors = append(collectors, prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "grayfed_certificate_reloads_total", Help: "Changes of certificate files that were applied or rejected.",
			ConstLabels: prometheus.Labels{"name": w.name, "outcome": outcome},
		}, func() float64 { return float64(v.Load()) }))
	}
	collectors = append(collectors, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "grayfed_certificates_stale", Help: "Certificates and authorities whose files cannot be used, or are not valid now, so that their previous content is still in use.",
		ConstLabels: prometheus.Labels{"name": w.name},
	}, func() float64 { return float64(w.stale.Load()) }))
	for _, c := range collectors {
		if err := reg.Register(c); err != nil {
			return fmt.Errorf("register metrics of the certificates of %s: %w", w.name, err)
		}
	}
	return nil
}
