package jwt

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/grayfed/grayfed/edge/filter"
)

type metrics struct {
	fetches     *prometheus.CounterVec
	lastFetch   *prometheus.GaugeVec
	cacheMisses *prometheus.CounterVec
}

func metricsOf(host *filter.Host) *metrics {
	return filter.Singleton(host, func() *metrics { return newMetrics(host.Registerer) })
}

func newMetrics(reg prometheus.Registerer) *metrics {
	with := promauto.With(reg)
	return &metrics{
		fetches: with.NewCounterVec(prometheus.CounterOpts{
			Name: "grayfed_jwks_fetches_total", Help: "Fetches of JWT key sets, by URL and outcome: ok or failed.",
		}, []string{"source", "outcome"}),
		lastFetch: with.NewGaugeVec(prometheus.GaugeOpts{
			Name: "grayfed_jwks_last_success_timestamp_seconds", Help: "When a JWT key set was last fetched with a usable key.",
		}, []string{"source"}),
		cacheMisses: with.NewCounterVec(prometheus.CounterOpts{
			Name: "grayfed_jwt_cache_misses_total", Help: "Tokens that were checked because they were not in the cache.",
		}, []string{"authenticator"}),
	}
}

// fetched returns a function for [KeySetOptions.Fetched].
func (m *metrics) fetched(source string) func(error) {
	return func(err error) {
		ok, failed := m.fetches.WithLabelValues(source, "ok"), m.fetches.WithLabelValues(source, "failed")
		if err != nil {
			failed.Inc()
			return
		}
		ok.Inc()
		m.lastFetch.WithLabelValues(source).SetToCurrentTime()
	}
}
