package simulation

import (
	"slices"
	"time"
)

// Envoy's defaults, and where Envoy has none, those of Istio or Envoy Gateway.
const (
	// https://www.envoyproxy.io/docs/envoy/latest/api-v3/config/cluster/v3/outlier_detection.proto
	// consecutive_5xx, interval, base_ejection_time, max_ejection_time and
	// max_ejection_percent. always_eject_one_host defaults to false.
	envoyConsecutive5xx = 5
	envoyInterval       = 10 * time.Second
	envoyBaseEjection   = 30 * time.Second
	envoyMaxEjection    = 300 * time.Second
	envoyMaxPercent     = 10
	// https://www.envoyproxy.io/docs/envoy/latest/intro/arch_overview/upstream/load_balancing/priority
	envoyOverprovisioning = 140
	// https://www.envoyproxy.io/docs/envoy/latest/intro/arch_overview/upstream/load_balancing/panic_threshold
	envoyPanicThreshold = 50
	// https://www.envoyproxy.io/docs/envoy/latest/api-v3/config/cluster/v3/cluster.proto
	envoyConnectTimeout = 5 * time.Second
	// https://www.envoyproxy.io/docs/envoy/latest/api-v3/config/route/v3/route_components.proto
	envoyRouteTimeout = 15 * time.Second
	// https://www.envoyproxy.io/docs/envoy/latest/api-v3/config/cluster/v3/circuit_breaker.proto
	envoyMaxRequests = 1024
	// https://istio.io/latest/docs/concepts/traffic-management/#retries
	// Since 1.24, Istio does not retry on status 503.
	istioRetries = 2
	istioBackOff = 25 * time.Millisecond
)

// envoyCheck is the active health check of Envoy Gateway; Envoy has no defaults.
// https://gateway.envoyproxy.io/docs/api/extension_types/#activehealthcheck
var envoyCheck = check{interval: 3 * time.Second, timeout: time.Second, fall: 3, rise: 1}

// outlier is a host's state in Envoy's outlier detection.
type outlier struct {
	errors  int // consecutive 5xx
	ejected bool
	since   time.Time
	times   int // ejections, minus one for each interval without
}

// envoy is a model of one zone's Envoy. Its own zone has priority 0 and the others have
// priority 1. Subsets by version fall back to the baseline, and it balances by least request.
// [Cart] has one priority and ring hash, so that every zone finds a session.
//
// Success rate ejection is left out: it needs five hosts with 100 requests in an
// interval, which no zone here has while anything fails.
type envoy struct {
	proxy
	active map[string]int // World.mu; requests in progress by service
}

// NewEnvoy returns the model of Envoy.
func NewEnvoy(w *World) (Router, error) {
	m := make(model)
	for _, zone := range zones {
		p := &envoy{proxy: proxy{world: w, zone: zone, check: envoyCheck}, active: make(map[string]int)}
		m[zone] = p
		w.tasks.Go(func() {
			for w.sleep(envoyInterval) {
				p.sweep()
			}
		})
	}
	return m, nil
}

func (p *envoy) serve(r *Request) {
	until := time.Now().Add(min(envoyRouteTimeout, time.Until(r.Deadline)))
	var tried []*host
	for try := 0; ; try++ {
		h := p.pick(r, try, tried)
		if h == nil {
			r.Status = 503
			return
		}
		out := h.pool.send(r, attempt{connect: envoyConnectTimeout, until: until})
		p.report(h, out, !time.Now().Before(r.Deadline))
		switch {
		case out.failure == failureNone:
			r.Status = out.status
			return
		case out.wrote || out.failure == failureTimeout || try == istioRetries:
			if time.Now().Before(r.Deadline) {
				r.Status = 503
			}
			return
		}
		tried = append(tried, h)
		time.Sleep(time.Duration(r.Rand % uint64(istioBackOff*(2<<try-1))))
	}
}

// pick chooses a host and counts the request there.
func (p *envoy) pick(r *Request, try int, tried []*host) *host {
	w := p.world
	w.mu.Lock()
	defer w.mu.Unlock()
	subset := p.subset(r.Service, r.version())
	if len(subset) == 0 {
		subset = p.subset(r.Service, Baseline)
	}
	if len(subset) == 0 || p.active[r.Service] >= envoyMaxRequests {
		return nil
	}
	random := mix(r.Rand + uint64(try))
	var h *host
	if r.Service == Cart && r.User != "" {
		// Istio does not avoid hosts that were tried when it hashes.
		key := hash(r.User)
		h = byHash(p.priority(subset, key), key)
	} else {
		hosts := p.priority(subset, random>>32)
		if fresh := filter(hosts, func(h *host) bool { return !slices.Contains(tried, h) }); len(fresh) > 0 {
			hosts = fresh
		}
		n := uint64(len(hosts))
		h = hosts[random%n]
		if other := hosts[random>>16%n]; other.active < h.active {
			h = other
		}
	}
	h.active++
	p.active[r.Service]++
	return h
}

func (p *envoy) subset(service, version string) []*host {
	return filter(p.hosts, func(h *host) bool { return h.Service == service && h.Version == version })
}

func (h *host) healthy() bool { return !h.down && !h.outlier.ejected }

// priority chooses between this zone's hosts and the others by their health. It omits
// unhealthy hosts, except in panic mode.
func (p *envoy) priority(subset []*host, point uint64) []*host {
	here := func(h *host) bool { return h.Zone == p.zone || h.Service == Cart }
	levels := [2][]*host{filter(subset, here), filter(subset, func(h *host) bool { return !here(h) })}
	var healthy [2][]*host
	var health [2]int // percent
	for n, level := range levels {
		if len(level) > 0 {
			healthy[n] = filter(level, (*host).healthy)
			health[n] = min(100, envoyOverprovisioning*len(healthy[n])/len(level))
		}
	}
	total := min(100, health[0]+health[1])
	level := 0
	switch {
	case total == 0 && len(levels[0]) == 0:
		level = 1
	case total > 0 && int(point%100) >= health[0]*100/total:
		level = 1
	}
	if total < 100 && 100*len(healthy[level]) < envoyPanicThreshold*len(levels[level]) {
		return levels[level]
	}
	return healthy[level]
}

// report passes an attempt's outcome to outlier detection. Connection failures, resets and
// timeouts count as 5xx, unless the client has disconnected.
func (p *envoy) report(h *host, out outcome, left bool) {
	w := p.world
	w.mu.Lock()
	defer w.mu.Unlock()
	h.active--
	p.active[h.Service]--
	o := &h.outlier
	switch {
	case left:
		return
	case out.failure == failureNone && out.status < 500:
		o.errors = 0
		return
	}
	if o.errors++; o.errors < envoyConsecutive5xx || o.ejected {
		return
	}
	o.errors = 0
	cluster := filter(p.hosts, func(other *host) bool { return other.Service == h.Service })
	ejected := filter(cluster, func(other *host) bool { return other.outlier.ejected })
	if 100*(len(ejected)+1) > envoyMaxPercent*len(cluster) {
		return
	}
	o.ejected, o.since = true, time.Now()
	o.times++
	w.ejected(h.Instance)
}

// sweep ends the ejections that have expired.
func (p *envoy) sweep() {
	w := p.world
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, h := range p.hosts {
		o := &h.outlier
		switch {
		case o.ejected && time.Since(o.since) >= min(envoyBaseEjection*time.Duration(o.times), envoyMaxEjection):
			o.ejected = false
		case !o.ejected && o.times > 0:
			o.times--
		}
	}
}
