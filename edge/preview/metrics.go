package preview

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	open            prometheus.Gauge
	ended, requests *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	with := promauto.With(reg)
	m := &metrics{
		open: with.NewGauge(prometheus.GaugeOpts{Name: "grayfed_previews", Help: "Previews whose tunnels this edge holds."}),
		ended: with.NewCounterVec(prometheus.CounterOpts{
			Name: "grayfed_previews_ended_total", Help: "Previews of this edge that have ended, by reason: closed, expired, lost or stopping.",
		}, []string{"reason"}),
		requests: with.NewCounterVec(prometheus.CounterOpts{
			Name: "grayfed_preview_requests_total", Help: "Requests of this edge's clients to previews, by outcome: answered or failed.",
		}, []string{"outcome"}),
	}
	for _, reason := range []ending{errClosed, errExpired, errLost, errStopping} {
		m.ended.WithLabelValues(string(reason))
	}
	for _, outcome := range []string{"answered", "failed"} {
		m.requests.WithLabelValues(outcome)
	}
	return m
}
