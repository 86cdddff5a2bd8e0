package health

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	probes, ejections *prometheus.CounterVec
	late              prometheus.Counter
	tracked           prometheus.Gauge
}

// ejectionReasons are the values of the label "reason".
var ejectionReasons = map[cause]string{
	causeConnect: "connect-failures", causeGateway: "gateway-failures", causePercentage: "failure-percentage",
}

func newMetrics(reg prometheus.Registerer) *metrics {
	f := promauto.With(reg)
	m := &metrics{
		probes: f.NewCounterVec(prometheus.CounterOpts{
			Name: "grayfed_health_probes_total", Help: "Health probes, by outcome."}, []string{"outcome"}),
		ejections: f.NewCounterVec(prometheus.CounterOpts{
			Name: "grayfed_health_ejections_total", Help: "Endpoints ejected because requests failed, by reason."}, []string{"reason"}),
		late: f.NewCounter(prometheus.CounterOpts{
			Name: "grayfed_health_late_probes_total", Help: "Probes that began more than an interval late."}),
		tracked: f.NewGauge(prometheus.GaugeOpts{
			Name: "grayfed_health_tracked_endpoints", Help: "Endpoints whose health this edge tracks."}),
	}
	// Every series starts at 0.
	m.probes.WithLabelValues("success")
	m.probes.WithLabelValues("failure")
	for _, reason := range ejectionReasons {
		m.ejections.WithLabelValues(reason)
	}
	return m
}
