package consistency

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	checks, failures, repaired *prometheus.CounterVec
	dropped                    prometheus.Counter
}

func newMetrics(reg prometheus.Registerer, views map[string]*checkedView) metrics {
	factory := promauto.With(reg)
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return factory.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	m := metrics{
		checks:   counter("grayfed_consistency_checks_total", "Comparisons of a view with another edge's, because of its digest or its lag.", "view", "reason"),
		failures: counter("grayfed_consistency_check_failures_total", "Checks that the other edge or etcd did not answer.", "view"),
		repaired: counter("grayfed_consistency_repaired_ranges_total", "Services or workspaces that differed from etcd and were read again.", "view"),
		dropped: factory.NewCounter(prometheus.CounterOpts{
			Name: "grayfed_consistency_dropped_requests_total", Help: "Requests of other edges that did not fit into the queue.",
		}),
	}
	for name, v := range views {
		// The series begin at 0, so that increase() sees the first event.
		m.checks.WithLabelValues(name, string(reasonDigest))
		m.checks.WithLabelValues(name, string(reasonLag))
		m.failures.WithLabelValues(name)
		m.repaired.WithLabelValues(name)
		factory.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "grayfed_consistency_lag_seconds", Help: "How long a view has lacked a change that another edge has applied.",
			ConstLabels: prometheus.Labels{"view": name},
		}, func() float64 { return v.lag().Seconds() })
	}
	return m
}
