package simulation

import (
	"cmp"
	"slices"
	"time"
)

// model is a [Router] that consists of independent proxies, by zone.
type model map[string]interface {
	register([]Registration)
	serve(*Request)
}

func (m model) Register(list []Registration) {
	for _, zone := range zones {
		m[zone].register(list)
	}
}

func (m model) Serve(r *Request) { m[r.Zone].serve(r) }

func (model) Close() {}

// proxy is the part that all models share. It tracks the registered instances and probes them.
type proxy struct {
	world *World
	zone  string
	check check
	hosts []*host // World.mu; in the order of their registration
}

// check is how a proxy probes instances.
type check struct {
	interval, timeout time.Duration
	fall, rise        int // consecutive failures until it is down, successes until it is up
}

// host is an instance as a proxy sees it. World.mu guards it.
type host struct {
	*Instance
	pool    *pool
	gone    chan struct{} // closed when it is not registered any more
	down    bool          // by its probes
	streak  int           // consecutive probes that contradict down
	active  int           // requests in progress
	outlier outlier       // of Envoy
}

// register updates the hosts. Draining instances are removed, but finish their requests.
func (p *proxy) register(list []Registration) {
	w := p.world
	w.mu.Lock()
	defer w.mu.Unlock()
	var hosts []*host
	for _, r := range list {
		if r.Draining {
			continue
		}
		at := slices.IndexFunc(p.hosts, func(h *host) bool { return h.Instance == r.Instance })
		if at >= 0 {
			hosts = append(hosts, p.hosts[at])
			p.hosts = slices.Delete(p.hosts, at, at+1)
			continue
		}
		h := &host{Instance: r.Instance, pool: &pool{instance: r.Instance, zone: p.zone}, gone: make(chan struct{})}
		w.tasks.Go(func() { p.watch(h) })
		hosts = append(hosts, h)
	}
	for _, h := range p.hosts {
		close(h.gone)
	}
	p.hosts = hosts
}

// watch probes a host until it is gone.
func (p *proxy) watch(h *host) {
	// Each host and zone starts at a different offset.
	pause := p.check.interval * time.Duration(h.index%31+31*slices.Index(zones, p.zone)) / 97
	for {
		select {
		case <-h.gone:
			return
		case <-p.world.done:
			return
		case <-time.After(pause):
		}
		began := time.Now()
		ok := h.probe(p.zone, p.check.timeout)
		p.probed(h, ok)
		pause = max(0, p.check.interval-time.Since(began))
	}
}

func (p *proxy) probed(h *host, ok bool) {
	w := p.world
	w.mu.Lock()
	defer w.mu.Unlock()
	if h.streak++; ok != h.down {
		h.streak = 0
	}
	switch {
	case h.down && h.streak >= p.check.rise:
		h.down, h.streak = false, 0
	case !h.down && h.streak >= p.check.fall:
		h.down, h.streak = true, 0
		w.ejected(h.Instance)
	}
	// Envoy's successful_active_health_check_uneject_host is on by default.
	if ok && h.outlier.ejected {
		h.outlier.ejected, h.outlier.errors = false, 0
	}
}

// byHash returns a key's host by rendezvous hashing (Thaler and Ravishankar 1998). Like
// the rings of Envoy and HAProxy, it moves only the keys of a host that is added or
// removed. It spreads keys more evenly than they do.
func byHash(hosts []*host, key uint64) *host {
	score := func(h *host) uint64 { return mix(key ^ uint64(h.index+1)*0x9e3779b97f4a7c15) }
	return slices.MaxFunc(hosts, func(a, b *host) int { return cmp.Compare(score(a), score(b)) })
}

// mix is the output function of SplitMix64 (Steele, Lea, Flood 2014).
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// filter returns the hosts for which keep is true.
func filter(hosts []*host, keep func(*host) bool) (kept []*host) {
	for _, h := range hosts {
		if keep(h) {
			kept = append(kept, h)
		}
	}
	return kept
}
