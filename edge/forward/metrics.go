package forward

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	retries                                             [retryReasons]prometheus.Counter
	budgetExhausted, demotions, rerouted, drainTimeouts prometheus.Counter
	breakers, queued, peerAttempts, peerRequests        *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	vector := func(name, help string, labels ...string) *prometheus.CounterVec {
		return promauto.With(reg).NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	counter := func(name, help string) prometheus.Counter { return vector(name, help).WithLabelValues() }
	m := &metrics{
		budgetExhausted: counter("grayfed_retry_budget_exhausted_total", "Retries not made because the service's retry budget was exhausted."),
		demotions:       counter("grayfed_zone_demotions_total", "Zones demoted because their edges were dead and an endpoint failed."),
		rerouted: counter("grayfed_requests_rerouted_total",
			"Waiting requests sent elsewhere because their zone was demoted or their endpoint became unreachable."),
		drainTimeouts: counter("grayfed_streams_drain_timeout_total", "Tunnels and streams closed at the drain timeout of their endpoint or route."),
		breakers:      vector("grayfed_breaker_transitions_total", "Circuit breaker transitions, by service and new state.", "service", "state"),
		queued: vector("grayfed_requests_queued_total",
			"Requests that had to wait for a slot, by service and outcome: served, full or timeout.", "service", "outcome"),
		peerAttempts: vector("grayfed_peer_attempts_total",
			"Attempts sent through other edges, by edge and outcome: served, not-processed, failed, unreachable, reset-or-timeout or rerouted.",
			"edge", "outcome"),
		peerRequests: vector("grayfed_peer_requests_total",
			"Requests received from other edges, by edge (or unknown) and outcome: served, not-processed or failed.", "edge", "outcome"),
	}
	retries := vector("grayfed_retry_reasons_total", "Retries, by the failure that caused them.", "reason")
	for why := retryUnsent; why < retryReasons; why++ {
		m.retries[why] = retries.WithLabelValues(retryNames[why])
	}
	return m
}

func (m *metrics) forgetPeer(id string) {
	m.peerAttempts.DeletePartialMatch(prometheus.Labels{"edge": id})
	m.peerRequests.DeletePartialMatch(prometheus.Labels{"edge": id})
}

func (m *metrics) forgetService(name string) {
	m.breakers.DeletePartialMatch(prometheus.Labels{"service": name})
	m.queued.DeletePartialMatch(prometheus.Labels{"service": name})
}

func (f *Forwarder) countAttempt(p *peer, outcome string) {
	f.countForPeer(f.metrics.peerAttempts, p.edge.ID, outcome)
}

// countForPeer increments a peer's counter. A request may end after SetPeer has removed the
// peer's series, and must not leave a new one behind.
func (f *Forwarder) countForPeer(counters *prometheus.CounterVec, id, outcome string) {
	counters.WithLabelValues(id, outcome).Inc()
	if f.peer(id) == nil {
		f.metrics.forgetPeer(id)
	}
}
