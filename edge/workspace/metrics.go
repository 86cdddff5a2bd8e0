package workspace

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/grayfed/grayfed/federation"
)

type metrics struct {
	generations           *prometheus.CounterVec
	fromApply, fromCommit prometheus.Histogram
}

func newMetrics(reg prometheus.Registerer, m *Manager) metrics {
	reg.MustRegister(collector{m})
	with := promauto.With(reg)
	generations := with.NewCounterVec(prometheus.CounterOpts{
		Name: "grayfed_workspace_transitions_total", Help: "States of generations that this edge has written to etcd.",
	}, []string{"state"})
	for _, state := range []federation.GenerationState{federation.GenerationTrial, federation.GenerationPending, federation.GenerationApplied, federation.GenerationReverted} {
		generations.WithLabelValues(string(state))
	}
	return metrics{
		generations: generations,
		fromApply: with.NewHistogram(prometheus.HistogramOpts{
			Name: "grayfed_config_apply_to_effective_seconds", Help: "Time from the write of a generation until this edge ran it, without those that had a trial.",
			Buckets: []float64{0.01, 0.025, 0.05, 0.1, 0.2, 0.5, 1, 2.5, 5, 15, 60},
		}),
		fromCommit: with.NewHistogram(prometheus.HistogramOpts{
			Name: "grayfed_config_commit_to_effective_seconds", Help: "Time from a generation's Git commit until this edge ran it.",
			Buckets: []float64{1, 2.5, 5, 10, 15, 30, 60, 120, 300, 900, 3600},
		}),
	}
}

// observeEffective records that this edge runs a generation now. The times are from other clocks.
func (m *metrics) observeEffective(g *federation.Generation, now time.Time) {
	if g.Zone == "" {
		m.fromApply.Observe(max(0, now.Sub(g.Time).Seconds()))
	}
	if !g.CommitTime.IsZero() {
		m.fromCommit.Observe(max(0, now.Sub(g.CommitTime).Seconds()))
	}
}

// collector exports the state of each workspace.
type collector struct{ manager *Manager }

// Describe sends nothing, which makes the collector unchecked: its series change over time.
func (collector) Describe(chan<- *prometheus.Desc) {}

func (c collector) Collect(ch chan<- prometheus.Metric) {
	s := c.manager.state.Load()
	if s == nil {
		return
	}
	for name, w := range s.workspaces {
		gauge := func(metric, help string, value int64) {
			desc := prometheus.NewDesc(metric, help, nil, prometheus.Labels{"workspace": name})
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value))
		}
		oneIf := map[bool]int64{true: 1}
		gauge("grayfed_workspace_generation", "The generation that this edge runs.", w.Generation)
		gauge("grayfed_workspace_rejected", "1 while this edge does not run what the workspace's pointer says.", oneIf[w.err != nil])
		gauge("grayfed_workspace_held", "1 while etcd has gone backwards and this edge waits for grayfed resolve.", oneIf[w.held])
	}
}
