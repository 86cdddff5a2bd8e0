package auth

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/grayfed/grayfed/edge/filter"
)

var outcomeLabels = [...]string{
	Missing: "missing", Invalid: "invalid", Malformed: "malformed", Forbidden: "forbidden",
	Unavailable: "unavailable", Answered: "answered", Accepted: "accepted",
}

type metrics struct {
	results *prometheus.CounterVec
}

func metricsOf(host *filter.Host) *metrics {
	return filter.Singleton(host, func() *metrics { return newMetrics(host.Registerer) })
}

func newMetrics(reg prometheus.Registerer) *metrics {
	return &metrics{results: promauto.With(reg).NewCounterVec(prometheus.CounterOpts{
		Name: "grayfed_auth_requests_total", Help: "Requests on protected routes, by the authenticator that decided and its outcome.",
	}, []string{"authenticator", "outcome"})}
}
