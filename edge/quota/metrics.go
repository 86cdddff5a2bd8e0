package quota

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

type metrics struct {
	overflows, shared, waits, calls, failures prometheus.Counter
}

func newMetrics(s *Store) *metrics {
	with := promauto.With(s.opts.Registerer)
	counter := func(name, help string) prometheus.Counter {
		return with.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	gauge := func(name, help string, value func() int64) {
		with.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(value()) })
	}
	gauge("grayfed_quota_keys", "Token buckets in memory.", s.keys.Load)
	gauge("grayfed_quota_edges", "Edges that divide a global limit among them while Redis is not used.", s.edges.Load)
	if s.opts.Redis != nil {
		gauge("grayfed_quota_redis_up", "1 if Redis decides global limits, 0 if the edge holds its share of them.", func() int64 {
			if s.redisUp.Load() {
				return 1
			}
			return 0
		})
	}
	with.NewCounterFunc(prometheus.CounterOpts{Name: "grayfed_quota_global_decisions_total", Help: "Decisions of global limits."}, func() (sum float64) {
		for i := range s.shards {
			s.shards[i].mu.Lock()
			sum += float64(s.shards[i].global)
			s.shards[i].mu.Unlock()
		}
		return sum
	})
	return &metrics{
		overflows: counter("grayfed_quota_overflows_total", "Times that a new key had to share a bucket because memory was short."),
		shared:    counter("grayfed_quota_share_decisions_total", "Decisions of global limits that were made on the edge's share, without Redis."),
		waits:     counter("grayfed_quota_redis_waits_total", "Decisions of global limits that waited for Redis."),
		calls:     counter("grayfed_quota_redis_calls_total", "Calls of the script in Redis for a bucket."),
		failures:  counter("grayfed_quota_redis_failures_total", "Times that Redis failed or was too slow, including probes."),
	}
}
