package simulation

import (
	"hash/fnv"
	"time"
)

// HAProxy's defaults, by its configuration manual:
// https://docs.haproxy.org/2.6/configuration.html
const (
	haproxyRetries    = 3           // retries; retry-on is conn-failure
	haproxyTurnaround = time.Second // before a retry at the same server
	// timeout connect has no default, so this value is from the manual's examples. Their
	// timeout server is longer than clientTimeout.
	haproxyConnect = 5 * time.Second
)

// haproxyCheck is inter, fall and rise. inter bounds a check as well.
var haproxyCheck = check{interval: 2 * time.Second, timeout: 2 * time.Second, fall: 3, rise: 2}

// haproxy is a model of one zone's HAProxy. Each version has a round-robin backend with
// HTTP checks and the servers of other zones as backups (option allbackups). The last
// retry goes to another server (option redispatch). [Cart] has no backups and hash-type
// consistent, so that every zone finds a session. Canaries are used while one is up
// (nbsrv). observe, slowstart and maxconn are off, as by default.
type haproxy struct {
	proxy
	turns map[string]int // World.mu; by service and version
}

// NewHAProxy returns the model of HAProxy.
func NewHAProxy(w *World) (Router, error) {
	m := make(model)
	for _, zone := range zones {
		m[zone] = &haproxy{proxy: proxy{world: w, zone: zone, check: haproxyCheck}, turns: make(map[string]int)}
	}
	return m, nil
}

func (p *haproxy) serve(r *Request) {
	h := p.pick(r, nil)
	for try := 0; h != nil; try++ {
		out := h.pool.send(r, attempt{connect: haproxyConnect, until: r.Deadline})
		switch {
		case out.failure == failureNone:
			r.Status = out.status
			return
		case !time.Now().Before(r.Deadline):
			return
		case out.wrote || try == haproxyRetries:
			r.Status = 503
			return
		case try == haproxyRetries-1 || p.isDown(h):
			h = p.pick(r, h)
		default:
			time.Sleep(haproxyTurnaround)
		}
	}
	r.Status = 503
}

func (p *haproxy) isDown(h *host) bool {
	p.world.mu.Lock()
	defer p.world.mu.Unlock()
	return h.down
}

// pick chooses a server other than the one given, if there is another.
func (p *haproxy) pick(r *Request, not *host) *host {
	w := p.world
	w.mu.Lock()
	defer w.mu.Unlock()
	version := r.version()
	up := p.up(r.Service, version)
	if len(up) == 0 {
		version = Baseline
		up = p.up(r.Service, version)
	}
	if others := filter(up, func(h *host) bool { return h != not }); len(others) > 0 {
		up = others
	}
	if len(up) == 0 {
		return nil
	}
	if r.Service == Cart && r.User != "" {
		return byHash(up, hash(r.User))
	}
	backend := r.Service + version
	p.turns[backend]++
	return up[p.turns[backend]%len(up)]
}

// up returns the servers of a backend that may be used: the backups only if no other is
// up.
func (p *haproxy) up(service, version string) []*host {
	up := filter(p.hosts, func(h *host) bool { return h.Service == service && h.Version == version && !h.down })
	if here := filter(up, func(h *host) bool { return h.Zone == p.zone }); len(here) > 0 && service != Cart {
		return here
	}
	return up
}

func hash(text string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(text)) // it cannot fail
	return mix(h.Sum64())
}
