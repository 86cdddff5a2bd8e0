package gateway

import (
	"runtime"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
)

// draining is what tunnels and streams may go on at only for the drain timeout,
// and since when. Gateway.mu guards it.
type draining struct {
	endpoints map[*endpoint]time.Time // those that drain or are gone
	routes    map[retired]time.Time   // those that the configuration has no more
}

// retired is a route as it led to a service.
type retired struct{ route, service string }

// retiredRouteMemory is for how long beyond the drain timeout a retired route is known:
// a request that had taken it before may only come to last.
const retiredRouteMemory = 10 * time.Minute

// setDraining notes since when an endpoint drains. Held under mu.
func (g *Gateway) setDraining(e *endpoint, draining bool) {
	_, known := g.draining.endpoints[e]
	switch {
	case draining && !known:
		g.draining.endpoints[e] = g.opts.Now()
	case !draining && known:
		delete(g.draining.endpoints, e)
	}
}

// setGone notes that an endpoint is gone. Held under mu.
func (g *Gateway) setGone(e *endpoint) { g.setDraining(e, true) }

// setRetired notes which routes a new configuration has no more. Held under mu.
func (g *Gateway) setRetired(old, next *routing) {
	now := g.opts.Now()
	for i := range old.routes {
		g.draining.routes[retired{old.routes[i].config.ID, old.routes[i].config.Service}] = now
	}
	for i := range next.routes {
		delete(g.draining.routes, retired{next.routes[i].config.ID, next.routes[i].config.Service})
	}
}

// SetDrainTimeout replaces Options.DrainTimeout.
func (g *Gateway) SetDrainTimeout(timeout time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.opts.DrainTimeout = timeout
}

// overstayed is what has been leaving for longer than the drain timeout. Held
// under mu.
func (g *Gateway) overstayed(now time.Time) (over overstayed) {
	timeout := g.opts.DrainTimeout
	g.upstreamsMu.Lock()
	defer g.upstreamsMu.Unlock()
	for e, since := range g.draining.endpoints {
		switch {
		case e.inFlight.Load() == 0:
			if e.gone {
				delete(g.draining.endpoints, e)
			}
		case timeout > 0 && now.Sub(since) >= timeout:
			if over.endpoints == nil {
				over.endpoints = make(map[*endpoint]bool)
			}
			over.endpoints[e] = true
		}
	}
	for r, since := range g.draining.routes {
		if timeout > 0 && now.Sub(since) >= timeout {
			if over.routes == nil {
				over.routes = make(map[retired]bool)
			}
			over.routes[r] = true
		}
		if now.Sub(since) >= timeout+retiredRouteMemory {
			delete(g.draining.routes, r)
		}
	}
	return over
}

// overstayed is where nothing may last any more.
type overstayed struct {
	endpoints map[*endpoint]bool
	routes    map[retired]bool
}

// endLasting ends the tunnels and streams there; requests are bounded by
// themselves.
func (g *Gateway) endLasting(over overstayed) {
	if over.endpoints == nil && over.routes == nil {
		return
	}
	if ended := g.active.end(over); ended > 0 {
		g.metrics.drained.Add(float64(ended))
		g.opts.Log.Info("tunnels and streams ended: their endpoints or routes are gone", "ended", ended)
	}
}

// end cancels what lasts there. It returns how much that was.
func (w *activeRequests) end(over overstayed) (ended int) {
	for _, c := range w.list() {
		e := c.streamEndpoint.Load()
		if e == nil || !c.streamEndpoint.CompareAndSwap(e, &w.claimed) {
			continue
		}
		// While it is claimed its route stays.
		route := c.route.config
		if !over.endpoints[e] && !over.routes[retired{route.ID, route.Service}] {
			c.streamEndpoint.Store(e)
			continue
		}
		c.x.Cancel(exchange.ErrDrained)
		c.streamEndpoint.Store(nil)
		ended++
	}
	return ended
}

// detach clears where others find the call, once nobody is interrupting it there. It
// reports whether the call was still there.
func (c *activeRequest) detach(at *atomic.Pointer[endpoint]) (found bool) {
	for {
		switch e := at.Load(); {
		case e == nil:
			return false
		case e == &c.g.active.claimed:
			runtime.Gosched() // for as long as an interruption takes
		case at.CompareAndSwap(e, nil):
			return true
		}
	}
}
