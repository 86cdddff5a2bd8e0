package edge

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/grayfed/grayfed/edge/codec"
)

// newMetrics returns a registry for one edge, since several edges may run in one process.
func newMetrics(e *Edge) *prometheus.Registry {
	reg := prometheus.NewRegistry()
	reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), collector{e})
	return reg
}

// collector exports the state of the edge and the statistics of its codecs and listeners.
type collector struct{ edge *Edge }

// Describe sends nothing, which makes the collector unchecked: its series change over time.
func (collector) Describe(chan<- *prometheus.Desc) {}

func (c collector) Collect(ch chan<- prometheus.Metric) {
	type labels = prometheus.Labels
	gauge := func(name, help string, value int, l labels) {
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, l), prometheus.GaugeValue, float64(value))
	}
	counter := func(name, help string, value uint64, l labels) {
		ch <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, l), prometheus.CounterValue, float64(value))
	}
	e, oneIf := c.edge, map[bool]int{true: 1}
	gauge("grayfed_build_info", "Always 1; the labels say which version runs where.", 1,
		labels{"version": e.version, "edge": e.self.ID, "zone": e.self.Zone, "region": e.self.Region})
	gauge("grayfed_edge_ready", "1 while the edge is ready for requests.", oneIf[e.notReady() == nil], nil)
	gauge("grayfed_config_valid", "1 while the newest documents and edge.yaml are valid, 0 while the edge keeps previous ones.", oneIf[e.config.Valid()], nil)
	gauge("grayfed_config_info", "Always 1; the label is the hash of the active documents.", 1, labels{"hash": e.config.Documents().Hash})
	docs := e.config.Active()
	for _, c := range docs.Certificates {
		gauge("grayfed_certificate_expiration_timestamp_seconds", "Unix time at which a certificate in use expires.",
			int(docs.KeyPair(c).Leaf.NotAfter.Unix()), labels{"name": "documents", "file": "Certificate/" + c.Name})
	}
	for protocol, s := range e.data.codecStats() {
		for state, n := range map[string]int{"idle": s.Idle, "active": s.Active} {
			gauge("grayfed_client_connections", "Open client connections.", n, labels{"protocol": protocol, "state": state})
		}
		gauge("grayfed_client_tunnels", "Open tunnels, each an HTTP/1 connection or an HTTP/2 stream.", s.Tunnels, labels{"protocol": protocol})
		counter("grayfed_client_connections_ended_total", "Client connections that have ended.", uint64(s.Ended), labels{"protocol": protocol})
		for reason, n := range s.Rejected {
			counter("grayfed_client_messages_rejected_total", "Requests, streams and connections that were rejected as malformed.", uint64(n),
				labels{"protocol": protocol, "reason": reason.String()})
		}
	}
	for n, listener := range e.bootstrap.DataListeners() {
		s, l := e.data.listeners[n].Stats(), labels{"listener": listener.Name}
		counter("grayfed_listener_accepted_total", "Connections accepted.", s.Accepted, l)
		counter("grayfed_listener_failures_total", "Accept calls that failed.", s.Failed, l)
		counter("grayfed_listener_rejected_total", "Connections closed because the listener was at its limit.", s.Rejected, l)
	}
}

func (d *dataListeners) codecStats() map[string]codec.ServerStats {
	one := d.codec1.Stats()
	for _, server := range d.redirects {
		s := server.Stats()
		one.Idle += s.Idle
		one.Active += s.Active
		one.Tunnels += s.Tunnels
		one.Ended += s.Ended
		for reason, n := range s.Rejected {
			one.Rejected[reason] += n
		}
	}
	return map[string]codec.ServerStats{"http/1": one, "http/2": d.codec2.Stats()}
}
