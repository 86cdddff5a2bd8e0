package consul

import (
	"cmp"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

type counters struct {
	registrations atomic.Uint64
	failures      atomic.Uint64
	corrections   atomic.Uint64
	rejected      atomic.Uint64
}

func (p *Publisher) collect(ch chan<- prometheus.Metric) {
	gauge := func(name, help string, value float64) {
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, nil), prometheus.GaugeValue, value)
	}
	counter := func(name, help string, value *atomic.Uint64) {
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, nil), prometheus.CounterValue, float64(value.Load()))
	}
	s, published, c := p.Status(), cmp.Or(p.published.Load(), &publication{}), &p.counters
	oneIf := map[bool]float64{true: 1}
	gauge("grayfed_consul_registered", "1 while the Consul agent has this edge's entry.", oneIf[s.Registered])
	gauge("grayfed_consul_leader", "1 while a Consul leader confirms the entries.", oneIf[s.Leader])
	gauge("grayfed_consul_confirmed_timestamp_seconds", "When a Consul leader last confirmed the entries; 0 if never.", float64(max(s.Confirmed.UnixMicro(), 0))/1e6)
	gauge("grayfed_consul_entries", "Entries of edges in Consul.", float64(s.Entries))
	gauge("grayfed_consul_published_weight", "Published weight of this edge's entry; 0 while it is out of service or not registered.", oneIf[published.inService]*float64(published.weight))
	counter("grayfed_consul_registrations_total", "Registrations sent to the Consul agent.", &c.registrations)
	counter("grayfed_consul_failed_requests_total", "Failed requests to the Consul agent.", &c.failures)
	counter("grayfed_consul_corrections_total", "Times that this edge's entry in Consul differed from the published one.", &c.corrections)
	counter("grayfed_consul_rejected_entries_total", "Invalid entries found in Consul, each counted once.", &c.rejected)
}
