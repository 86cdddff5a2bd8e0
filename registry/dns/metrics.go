package dns

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

// metrics count lookups by outcome.
type metrics struct{ found, absent, failed prometheus.Counter }

func newMetrics(reg prometheus.Registerer) metrics {
	lookups := promauto.With(reg).NewCounterVec(prometheus.CounterOpts{
		Name: "grayfed_dns_resolver_lookups_total", Help: "DNS lookups of upstream host names, by outcome.",
	}, []string{"outcome"})
	return metrics{lookups.WithLabelValues("found"), lookups.WithLabelValues("absent"), lookups.WithLabelValues("failed")}
}
