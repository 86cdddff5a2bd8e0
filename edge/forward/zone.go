package forward

import (
	"slices"
	"sync/atomic"
	"time"
)

// zoneFailureWindow is how long an endpoint's failure counts against its zone. A zone's
// instances die with its edges, and gossip needs up to 1.5 s to be sure of the edges.
const zoneFailureWindow = 3 * time.Second

// zone is this edge's view of an availability zone. It is demoted when gossip considers all
// its edges dead and one of its endpoints fails.
type zone struct {
	name     string
	dead     atomic.Bool               // all its edges are dead
	demoted  atomic.Bool               // written under Forwarder.mu
	failedAt atomic.Pointer[time.Time] // nil if an endpoint has responded since
	peers    *peerPool                 // nil if its endpoints are reached directly
}

// zone returns the zone of that name, and creates it on first use.
func (f *Forwarder) zone(name string) *zone {
	f.zonesMu.Lock()
	defer f.zonesMu.Unlock()
	z := f.zones[name]
	if z == nil {
		z = &zone{name: name}
		if f.opts.Through != nil && name != f.opts.Topology.Zone && f.opts.Through(name) {
			z.peers = new(peerPool)
		}
		f.zones[name] = z
	}
	return z
}

func (f *Forwarder) demotedZones() map[string]bool {
	f.zonesMu.Lock()
	defer f.zonesMu.Unlock()
	demoted := make(map[string]bool)
	for name, z := range f.zones {
		if z.demoted.Load() {
			demoted[name] = true
		}
	}
	return demoted
}

// SetZoneDead records whether all edges of a zone are dead. That alone changes nothing,
// because instances can outlive their edges. If an endpoint there also fails, the zone moves
// to the end of every ladder, and idempotent requests that wait there are rerouted. When an
// edge returns, the zone is restored. This edge's own zone is never demoted.
func (f *Forwarder) SetZoneDead(name string, dead bool) {
	if name == f.opts.Topology.Zone {
		return
	}
	z := f.zone(name)
	z.dead.Store(dead)
	if at := z.failedAt.Load(); !dead || at != nil && time.Since(*at) < zoneFailureWindow {
		f.setDemoted(z, dead)
	}
}

// responded records that an endpoint of the zone responded, with any status.
func (z *zone) responded() {
	if z.failedAt.Load() != nil {
		z.failedAt.Store(nil)
	}
}

// zoneFailed records that a connection into the zone failed.
func (f *Forwarder) zoneFailed(z *zone, now time.Time) {
	z.failedAt.Store(&now)
	if z.dead.Load() && !z.demoted.Load() {
		f.setDemoted(z, true)
	}
}

func (f *Forwarder) setDemoted(z *zone, demoted bool) {
	f.mu.Lock()
	// Gossip may have changed z.dead in the meantime.
	changed := z.dead.Load() == demoted && z.demoted.CompareAndSwap(!demoted, demoted)
	f.mu.Unlock()
	if !changed {
		return
	}
	if demoted {
		rerouted := f.rerouteDead(func(e *endpoint) bool { return e.zone.Load() == z })
		f.metrics.demotions.Inc()
		f.opts.Log.Warn("zone demoted: its edges are dead and an endpoint failed", "zone", z.name, "rerouted", rerouted)
	} else {
		f.opts.Log.Info("zone is back", "zone", z.name)
	}
	f.replan(z)
	if f.opts.OnZone != nil {
		f.opts.OnZone(z.name, demoted)
	}
}

// replan rebuilds the plans of all services with endpoints in the zone.
func (f *Forwarder) replan(z *zone) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range *f.services.Load() {
		if slices.Contains(s.current.Load().zones, z) {
			f.plan(s)
		}
	}
}
