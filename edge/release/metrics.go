package release

import "github.com/prometheus/client_golang/prometheus"

// metrics reads the manager at each scrape.
type metrics struct {
	manager                                        *Manager
	phase, percent, odds, confirmed, tags, refused *prometheus.Desc
}

var _ prometheus.Collector = (*metrics)(nil)

func newMetrics(m *Manager) *metrics {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	return &metrics{
		manager:   m,
		phase:     desc("grayfed_release_phase", "1 for the phase that a release is in.", "release", "phase"),
		percent:   desc("grayfed_release_percent", "Share of users who get a release in progress without a tag.", "release"),
		odds:      desc("grayfed_release_harm_odds", "Odds that a release in progress hurts a service. It is aborted at 1000.", "release", "service"),
		confirmed: desc("grayfed_release_confirmed", "1 if etcd has the state of a release that this edge routes by.", "release"),
		tags: desc("grayfed_release_tags_dropped_total",
			"Calls of a service without the release tag that it had received. Their lane was lost, or restored from baggage.", "service", "outcome"),
		refused: desc("grayfed_release_tags_rejected_total", "Tags and links that a release has rejected.", "release", "reason"),
	}
}

// Describe implements [prometheus.Collector].
func (m *metrics) Describe(out chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{m.phase, m.percent, m.odds, m.confirmed, m.tags, m.refused} {
		out <- desc
	}
}

// Collect implements [prometheus.Collector].
func (m *metrics) Collect(out chan<- prometheus.Metric) {
	gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
	}
	v := m.manager.view.Load()
	for name, spec := range v.specs {
		state, confirmed := v.states[name], 0.0
		if m.manager.isConfirmed(state) {
			confirmed = 1
		}
		gauge(m.phase, 1, name, string(state.Phase()))
		gauge(m.percent, state.Percent(spec), name)
		gauge(m.confirmed, confirmed, name)
		if state.Percent(spec) > 0 {
			for _, verdict := range m.manager.facts(v, spec).Verdicts {
				gauge(m.odds, verdict.Odds, name, verdict.Service)
			}
		}
	}
	m.manager.opts.Lanes.Refusals(func(release, reason string, count uint64) {
		out <- prometheus.MustNewConstMetric(m.refused, prometheus.CounterValue, float64(count), release, reason)
	})
	for _, loss := range m.manager.opts.Lanes.Losses() {
		out <- prometheus.MustNewConstMetric(m.tags, prometheus.CounterValue, float64(loss.Lost), loss.Service, "lost")
		out <- prometheus.MustNewConstMetric(m.tags, prometheus.CounterValue, float64(loss.Restored), loss.Service, "restored")
	}
}
