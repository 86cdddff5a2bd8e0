package admin

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

func (s *Server) registerMetrics() {
	factory, events := promauto.With(s.opts.Registerer), s.opts.Events
	s.requests = factory.NewCounterVec(prometheus.CounterOpts{
		Name: "grayfed_admin_requests_total",
		Help: "Requests to the HTTP API by endpoint and status class. The endpoint is none if it does not exist or authentication failed.",
	}, []string{"endpoint", "code"})
	factory.NewGaugeFunc(prometheus.GaugeOpts{Name: "grayfed_admin_event_subscribers", Help: "Open event streams."},
		func() float64 { return float64(events.subscribers.Load()) })
	factory.NewCounterFunc(prometheus.CounterOpts{Name: "grayfed_admin_events_total", Help: "Events published."},
		func() float64 { return float64(events.last()) })
	factory.NewCounterFunc(prometheus.CounterOpts{Name: "grayfed_admin_events_missed_total", Help: "Events that slow subscribers missed, summed over subscribers."},
		func() float64 { return float64(events.missed.Load()) })
	factory.NewGaugeFunc(prometheus.GaugeOpts{Name: "grayfed_admin_connections", Help: "Open connections of the API's listeners."},
		func() float64 { return s.sum(func(l *listener) float64 { return float64(l.Stats().Open) }) })
	factory.NewCounterFunc(prometheus.CounterOpts{Name: "grayfed_admin_connections_rejected_total", Help: "Connections of the API's listeners closed at a limit."},
		func() float64 { return s.sum(func(l *listener) float64 { return float64(l.rejected()) }) })
}

func (s *Server) sum(of func(*listener) float64) (total float64) {
	for _, l := range s.listeners() {
		total += of(l)
	}
	return total
}

func (s *Server) countRequest(r *request) {
	name := "none"
	if e := r.endpoint; e != nil {
		name = e.method + " " + e.path
	}
	s.requests.WithLabelValues(name, strconv.Itoa(r.response.status/100)+"xx").Inc()
}
