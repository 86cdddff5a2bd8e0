package forward

import (
	"slices"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/grpcwire"
	"github.com/grayfed/grayfed/federation"
)

// draining holds the endpoints, routes and releases whose tunnels and streams end after the drain
// timeout, each with the time at which its drain began.
type draining struct {
	endpoints map[*endpoint]time.Time // draining or removed
	routes    map[routeKey]time.Time  // removed from the configuration
	releases  map[string]time.Time    // aborted; abortGrace is their timeout
	subsets   []abortedSubset         // in place of releases, in the result of expiredDrains
}

type routeKey struct{ route, service string }

// retiredRouteMemory is how long after the drain timeout a removed route is remembered. A
// request that matched it earlier may still turn into a stream.
const retiredRouteMemory = 10 * time.Minute

func newDraining() draining {
	return draining{endpoints: make(map[*endpoint]time.Time), routes: make(map[routeKey]time.Time), releases: make(map[string]time.Time)}
}

// isStream reports whether a response is a gRPC or event stream. A response that may be
// retried is not, nor is one that has no body by its method or status.
func isStream(method string, resp *exchange.Response) bool {
	if resp.ContentLength >= 0 || resp.Body == nil || isGatewayError(resp.Status) || exchange.Bodyless(method, resp.Status) {
		return false
	}
	contentType, _ := resp.Header.Get(exchange.FieldContentType)
	return grpcwire.IsGRPC(contentType) || exchange.HasMediaType(contentType, "text/event-stream", "; ")
}

// SetDrainTimeout replaces Options.DrainTimeout.
func (f *Forwarder) SetDrainTimeout(timeout time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.opts.DrainTimeout = timeout
}

// setDraining starts or ends an endpoint's drain. The caller holds mu.
func (f *Forwarder) setDraining(e *endpoint, draining bool) {
	if e.draining.Store(draining); !draining {
		delete(f.draining.endpoints, e)
	} else if _, started := f.draining.endpoints[e]; !started {
		f.draining.endpoints[e] = f.opts.Now()
	}
}

// retireRoutes starts the drain of the old routes that next lacks. The caller holds mu.
func (f *Forwarder) retireRoutes(old, next []*Route) {
	// Most changes leave both ends of the list as they are.
	same := func(a, b *Route) bool { return a.ID == b.ID && a.Service == b.Service }
	for len(old) > 0 && len(next) > 0 && same(old[0], next[0]) {
		old, next = old[1:], next[1:]
	}
	for len(old) > 0 && len(next) > 0 && same(old[len(old)-1], next[len(next)-1]) {
		old, next = old[:len(old)-1], next[:len(next)-1]
	}
	now := f.opts.Now()
	for _, r := range old {
		f.draining.routes[routeKey{r.ID, r.Service}] = now
	}
	for _, r := range next {
		delete(f.draining.routes, routeKey{r.ID, r.Service})
	}
}

// expiredDrains returns the drains that have reached the timeout, and forgets finished ones.
// The caller holds mu.
func (f *Forwarder) expiredDrains(now time.Time) draining {
	timeout, expired := f.opts.DrainTimeout, newDraining()
	f.upstreamsMu.Lock()
	defer f.upstreamsMu.Unlock()
	for e, since := range f.draining.endpoints {
		switch idle := e.inFlight.Load() == 0; {
		case idle && e.removed:
			delete(f.draining.endpoints, e)
		case !idle && passed(deadline(since, timeout), now):
			expired.endpoints[e] = since
		}
	}
	for key, since := range f.draining.routes {
		if passed(deadline(since, timeout), now) {
			expired.routes[key] = since
		}
		if now.Sub(since) >= timeout+retiredRouteMemory {
			delete(f.draining.routes, key)
		}
	}
	for name, since := range f.draining.releases {
		if f.states.Closed[name] != federation.ReleaseAborted || now.Sub(since) >= retiredRouteMemory {
			delete(f.draining.releases, name)
		} else if now.Sub(since) >= abortGrace {
			expired.subsets = append(expired.subsets, f.abortedSubsets(name)...)
		}
	}
	return expired
}

// endStreams cancels the tunnels and streams of expired drains. Other requests have their
// own timeouts.
func (f *Forwarder) endStreams(expired draining) {
	if len(expired.endpoints)+len(expired.routes)+len(expired.subsets) == 0 {
		return
	}
	ended := 0
	for _, r := range f.active.list() {
		isExpired := func(e *endpoint) bool {
			_, byEndpoint := expired.endpoints[e]
			_, byRoute := expired.routes[routeKey{r.Route.ID, r.Route.Service}]
			return byEndpoint || byRoute || slices.ContainsFunc(expired.subsets, func(a abortedSubset) bool { return a.serves(r) })
		}
		if r.cancelIf(&r.streamEndpoint, exchange.ErrDrained, isExpired) {
			ended++
		}
	}
	if ended > 0 {
		f.metrics.drainTimeouts.Add(float64(ended))
		f.opts.Log.Info("drain timeout of endpoints, routes or aborted releases reached, closing their tunnels and streams", "closed", ended)
	}
}
