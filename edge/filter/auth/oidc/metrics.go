package oidc

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	calls *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	return &metrics{calls: promauto.With(reg).NewCounterVec(prometheus.CounterOpts{
		Name: "grayfed_oidc_calls_total",
		Help: "Calls to OpenID providers, by purpose (discovery, login, refresh, revocation) and outcome (ok, rejected, failed).",
	}, []string{"authenticator", "purpose", "outcome"})}
}
