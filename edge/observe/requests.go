package observe

import (
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/federation"
)

// Requests are the metrics of requests, by route, subset, rung and class of
// status code. All labels come from the configuration. Series are made when a
// route is configured; a request only adds to them.
type Requests struct {
	rungs     []string
	requests  *prometheus.Desc
	durations *prometheus.Desc
	retries   *prometheus.Desc

	mu     sync.Mutex
	series map[seriesKey]*RequestSeries // guarded by mu
	// forgotten has the requests of removed series, by route, so that a route's total never falls.
	forgotten map[string]federation.Traffic // guarded by mu
}

var _ prometheus.Collector = (*Requests)(nil)

type seriesKey struct{ route, subset string }

// classes are the label "code" by a status's first digit; a request that got
// no status has "none".
var classes = [...]string{"none", "1xx", "2xx", "3xx", "4xx", "5xx"}

// maxRungs is the most rungs that fit into the second cache line of [RequestSeries].
const maxRungs = 6

// RequestSeries counts the requests of one route and subset. It is safe for concurrent use.
// With thousands of routes, a series is rarely in the CPU's cache. So the counters that most
// requests need are in its first two cache lines: the buckets up to 25 ms, and 2xx responses.
type RequestSeries struct {
	nanos   atomic.Int64
	buckets [7]atomic.Uint64 // not cumulative

	succeeded [maxRungs]atomic.Uint64 // of class 2xx
	retries   atomic.Uint64
	rungs     uint64 // how many have a name

	slower [len(federation.LatencyBounds) + 1 - 7]atomic.Uint64 // the other buckets; the last is +Inf
	others [len(classes)][maxRungs]atomic.Uint64                // except 2xx
}

// class2xx is the index in classes.
const class2xx = 2

func (s *RequestSeries) bucket(n int) *atomic.Uint64 {
	if n < len(s.buckets) {
		return &s.buckets[n]
	}
	return &s.slower[n-len(s.buckets)]
}

func (s *RequestSeries) requests(rung, class int) *atomic.Uint64 {
	if class == class2xx {
		return &s.succeeded[rung]
	}
	return &s.others[class][rung]
}

// NewRequests registers the metrics. rungs names the rungs by index. A request with an unknown
// index counts for the first.
func NewRequests(reg prometheus.Registerer, rungs []string) (*Requests, error) {
	if len(rungs) == 0 || len(rungs) > maxRungs {
		return nil, fmt.Errorf("request metrics: found %d rungs, allowed 1 to %d", len(rungs), maxRungs)
	}
	labels := []string{"route", "subset"}
	m := &Requests{
		rungs: rungs,
		requests: prometheus.NewDesc("grayfed_requests_total",
			"Requests answered, by route, subset, rung of the ladder and class of status code.",
			append(labels, "rung", "code"), nil),
		durations: prometheus.NewDesc("grayfed_request_duration_seconds",
			"Time from the first byte of a request to the last of its response.", labels, nil),
		retries: prometheus.NewDesc("grayfed_request_retries_total",
			"Attempts beyond the first.", labels, nil),
		series:    make(map[seriesKey]*RequestSeries),
		forgotten: make(map[string]federation.Traffic),
	}
	if reg == nil {
		return m, nil
	}
	return m, reg.Register(m)
}

// For returns the series of a route's subset ("baseline", a release's name,
// "none"): the same for the same arguments until they are forgotten.
func (m *Requests) For(route, subset string) *RequestSeries {
	key := seriesKey{route, subset}
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.series[key]
	if s == nil {
		s = &RequestSeries{rungs: uint64(len(m.rungs))}
		m.series[key] = s
	}
	return s
}

// Forget drops the series for which keep returns false. Requests that still use such a series
// are no longer counted.
func (m *Requests) Forget(keep func(route, subset string) bool) {
	all, kept := m.allSeries(), make(map[string]bool)
	for key := range all {
		if keep(key.route, key.subset) {
			kept[key.route] = true
			delete(all, key)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, s := range all {
		delete(m.series, key)
		if t := s.traffic(); !kept[key.route] {
			delete(m.forgotten, key.route)
		} else if t.Requests > 0 {
			m.forgotten[key.route] = m.forgotten[key.route].Add(t)
		}
	}
}

// Observe counts a request that ended on a rung with a status (0: none) after
// d. It allocates nothing.
func (s *RequestSeries) Observe(rung uint8, status int, d time.Duration) {
	class := status / 100
	if class < 0 || class >= len(classes) {
		class = 0
	}
	if uint64(rung) >= s.rungs {
		rung = 0
	}
	n := 0
	for n < len(federation.LatencyBounds) && d > federation.LatencyBounds[n] {
		n++
	}
	s.requests(int(rung), class).Add(1)
	s.bucket(n).Add(1)
	s.nanos.Add(int64(d))
}

// Retried counts n attempts beyond the first.
func (s *RequestSeries) Retried(n int) { s.retries.Add(uint64(max(n, 0))) }

// Traffic returns the requests so far by route, without the routes that had none.
func (m *Requests) Traffic() map[string]federation.Traffic {
	m.mu.Lock()
	series, routes := maps.Clone(m.series), maps.Clone(m.forgotten)
	m.mu.Unlock()
	for key, s := range series {
		if t := s.traffic(); t.Requests > 0 {
			routes[key.route] = routes[key.route].Add(t)
		}
	}
	return routes
}

func (s *RequestSeries) traffic() (t federation.Traffic) {
	const class4xx, class5xx = 4, 5
	for rung := range int(s.rungs) { // before the buckets, so that errors rarely exceed requests
		t.ClientErrors += s.requests(rung, class4xx).Load()
		t.ServerErrors += s.requests(rung, class5xx).Load()
	}
	for n := len(t.Slower); n > 0; n-- {
		t.Requests += s.bucket(n).Load()
		t.Slower[n-1] = t.Requests
	}
	t.Requests += s.bucket(0).Load()
	return t
}

// Describe implements [prometheus.Collector].
func (m *Requests) Describe(out chan<- *prometheus.Desc) {
	out <- m.requests
	out <- m.durations
	out <- m.retries
}

// Collect implements [prometheus.Collector]. It omits counters that are zero: 10,000 routes
// times every rung and class would be too many series.
func (m *Requests) Collect(out chan<- prometheus.Metric) {
	for key, s := range m.allSeries() {
		m.collect(out, key, s)
	}
}

// allSeries returns a copy of the series, for use without the lock.
func (m *Requests) allSeries() map[seriesKey]*RequestSeries {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.series)
}

func (m *Requests) collect(out chan<- prometheus.Metric, key seriesKey, s *RequestSeries) {
	send := func(desc *prometheus.Desc, metric prometheus.Metric, err error) {
		if err != nil {
			metric = prometheus.NewInvalidMetric(desc, err)
		}
		out <- metric
	}
	counter := func(desc *prometheus.Desc, n uint64, labels ...string) {
		if n > 0 {
			metric, err := prometheus.NewConstMetric(desc, prometheus.CounterValue, float64(n), labels...)
			send(desc, metric, err)
		}
	}
	for rung := range m.rungs {
		for class := range classes {
			counter(m.requests, s.requests(rung, class).Load(), key.route, key.subset, m.rungs[rung], classes[class])
		}
	}
	counter(m.retries, s.retries.Load(), key.route, key.subset)

	cumulative := make(map[float64]uint64, len(federation.LatencyBounds))
	var count uint64
	for n, bound := range federation.LatencyBounds {
		count += s.bucket(n).Load()
		cumulative[bound.Seconds()] = count
	}
	count += s.bucket(len(federation.LatencyBounds)).Load()
	if count > 0 {
		sum := time.Duration(s.nanos.Load()).Seconds()
		metric, err := prometheus.NewConstHistogram(m.durations, count, sum, cumulative, key.route, key.subset)
		send(m.durations, metric, err)
	}
}
