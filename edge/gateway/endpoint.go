package gateway

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/grayfed/grayfed/edge/breaker"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/health"
	"github.com/grayfed/grayfed/federation"
)

// endpoint is what this edge keeps about an instance from one snapshot to the
// next. There may be 100,000 of them, most of which are never sent a request:
// the transport is made with the first one, and what few have lies elsewhere.
type endpoint struct {
	g        *Gateway
	tracker  *health.Tracker
	zone     atomic.Pointer[zone]
	inFlight load
	limits   atomic.Pointer[limits]   // nil: none
	upstream atomic.Pointer[Upstream] // nil until the first request
	refused  atomic.Bool              // no transport can be made
	mu       sync.Mutex               // makes and shuts the transport
	shutDown bool                     // mu
	gone     bool                     // Gateway.upstreamsMu; the catalog has let it go
}

// load counts the requests in flight to an endpoint and, of these, the uploads: requests
// whose bodies have not come completely. It is one word, so that an upload takes both
// places or none.
type load struct{ atomic.Int64 }

// oneUpload is an upload in the upper half of the word. The lower half has all requests.
const oneUpload = 1 << 32

// Load returns how many requests are in flight.
func (l *load) Load() int64 { return l.Int64.Load() % oneUpload }

// uploads returns how many of them are uploads.
func (l *load) uploads() int64 { return l.Int64.Load() / oneUpload }

// acquire counts one more request, if there are fewer than most. It never counts, not even
// for a moment, what does not get in: whoever waits for a place could look just then.
func (l *load) acquire(most int64, upload bool) bool {
	one := int64(1)
	if upload {
		one += oneUpload
	}
	for {
		word := l.Int64.Load()
		if word%oneUpload >= most || upload && word/oneUpload >= uploadsOf(most) {
			return false
		}
		if l.CompareAndSwap(word, word+one) {
			return true
		}
	}
}

// uploadsOf returns how many of an endpoint's places uploads may take: half, so that
// clients that send slowly always leave some to others.
func uploadsOf(places int64) int64 { return (places + 1) / 2 }

// limits are what may be in flight to an endpoint at once. Endpoints that have nothing but
// the same limit share them.
type limits struct {
	limit int64 // of this edge's requests; 0: none
	// capacity is what the instance declares, and bounds the requests of all
	// edges together, where the instance is of another zone than this edge; 0:
	// none. Within a zone the balance is the operator's.
	capacity   int64
	otherEdges atomic.Int64 // in flight from other edges, as they say
	// breaker is nil for none; options are its.
	breaker *breaker.Breaker
	options breaker.Options
	// peers leads to the endpoint, whose capacity and breaker are then the
	// other edge's to mind; nil: it is reached directly.
	peers *peerPool
}

var (
	_ federation.Runtime = (*endpoint)(nil)
	_ health.Tracked     = (*endpoint)(nil)
)

// NewRuntime makes the runtime of an instance, as a catalog wants it: it does
// not block.
func (g *Gateway) NewRuntime(i *federation.Instance) federation.Runtime {
	e := &endpoint{g: g, tracker: g.opts.Monitor.Tracker(i)}
	e.zone.Store(g.zone(i.Zone))
	return e
}

// Tracker implements [health.Tracked].
func (e *endpoint) Tracker() *health.Tracker { return e.tracker }

// InFlight implements [federation.Runtime].
func (e *endpoint) InFlight() int64 { return e.inFlight.Load() }

// Admits implements [federation.Runtime]. What requests experienced counts at
// once, before the snapshot follows.
func (e *endpoint) Admits() bool {
	return !e.tracker.Ejected() && e.admitsIgnoringHealth()
}

// admitsIgnoringHealth reports whether nothing but its health is against one more request.
func (e *endpoint) admitsIgnoringHealth() bool {
	b := e.limits.Load()
	return !e.refused.Load() && (b == nil || e.inFlight.Load() < b.maxRequests() && b.allows())
}

// takesUploads reports whether there is room for one more upload.
func (e *endpoint) takesUploads() bool {
	b := e.limits.Load()
	return b == nil || e.inFlight.uploads() < uploadsOf(b.maxRequests())
}

// admitsIgnoringLimits reports whether nothing but want of room is against one more request.
func (e *endpoint) admitsIgnoringLimits() bool {
	b := e.limits.Load()
	return !e.tracker.Ejected() && !e.refused.Load() && (b == nil || b.allows())
}

// allows reports whether the breaker lets a request pass, and there is a way.
func (b *limits) allows() bool {
	return (b.breaker == nil || b.breaker.Admits()) && (b.peers == nil || b.peers.available())
}

// peerPool is the passage that leads to the endpoint, nil for none.
func (e *endpoint) peerPool() *peerPool {
	if b := e.limits.Load(); b != nil {
		return b.peers
	}
	return nil
}

// maxRequests returns how many requests of this edge are within the limits.
func (b *limits) maxRequests() int64 {
	most := int64(math.MaxInt32)
	if b.limit > 0 {
		most = b.limit
	}
	if b.capacity > 0 {
		most = min(most, b.capacity-b.otherEdges.Load())
	}
	return most
}

// acquire counts one more request in flight, unless others took the last place
// since it was picked. u is its upload, nil if it is none.
func (e *endpoint) acquire(u *upload) (p permit, ok bool) {
	b := e.limits.Load()
	if b == nil {
		e.inFlight.Add(1)
		return p, true
	}
	if b.breaker != nil {
		if p.ticket, ok = b.breaker.Enter(); !ok {
			return p, false
		}
		p.breaker = b.breaker
	}
	if b.peers != nil {
		if p.peer = b.peers.next(nil, true); p.peer == nil {
			return p, false
		}
	}
	if !e.inFlight.acquire(b.maxRequests(), u != nil) {
		p.ignore()
		return permit{}, false
	}
	if u != nil {
		u.at.Store(e)
		p.upload = u
	}
	return p, true
}

// release gives the place back.
func (e *endpoint) release(p permit) {
	p.ignore()
	e.inFlight.Add(-1)
	if p.upload != nil {
		p.upload.leave()
	}
}

// transport returns the endpoint's transport, made when it is first asked for.
func (e *endpoint) transport(i *federation.Instance) (Upstream, error) {
	if u := e.upstream.Load(); u != nil {
		return *u, nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if u := e.upstream.Load(); u != nil {
		return *u, nil
	}
	if e.shutDown {
		return nil, errTransportClosed
	}
	u, err := e.g.opts.NewTransport(i)
	if err != nil {
		if e.refused.CompareAndSwap(false, true) {
			e.g.opts.Log.Error("endpoint gets no requests: no transport", "endpoint", i.String(), "error", err)
		}
		return nil, &exchange.Error{
			Phase: exchange.PhaseConnect, Fault: exchange.FaultGateway,
			Err: fmt.Errorf("transport to %s: %w", i.Key, err),
		}
	}
	e.upstream.Store(&u)
	e.g.upstreamsMu.Lock()
	e.g.opened[e] = i.Key
	e.g.upstreamsMu.Unlock()
	return u, nil
}

// Close implements [federation.Runtime]. Plans still lead here until the
// gateway is told of the snapshot without it, so that the transport lives as
// long: see closeGone.
func (e *endpoint) Close() {
	e.tracker.Close()
	e.g.upstreamsMu.Lock()
	defer e.g.upstreamsMu.Unlock()
	e.gone = true
	e.g.closing[e] = struct{}{}
}

// closeGone closes the endpoints that no plan leads to any more, also those without a
// transport: a request that has kept a plan must not connect to an address that may be
// somebody else's by now.
func (g *Gateway) closeGone(snap *federation.Snapshot) {
	g.upstreamsMu.Lock()
	gone := make(map[*endpoint]federation.Key)
	for e := range g.closing {
		key := e.tracker.Instance().Key
		if still := snap.Endpoint(key); still == nil || still.Runtime != federation.Runtime(e) {
			gone[e] = key
			delete(g.closing, e)
			delete(g.opened, e)
			g.setGone(e)
		}
	}
	g.upstreamsMu.Unlock()
	for e, key := range gone {
		if err := e.closeTransport(); err != nil {
			g.opts.Log.Warn("transport did not close", "endpoint", key.String(), "error", err)
		}
	}
}

// closeTransport closes the transport; what is under way on it ends in its own time.
func (e *endpoint) closeTransport() error {
	e.mu.Lock()
	e.shutDown = true
	u := e.upstream.Load()
	e.mu.Unlock()
	if u == nil {
		return nil
	}
	return (*u).Close()
}

// loads is what other edges have in flight to the endpoints that declare their
// capacity. Gossip bounds how many entries each edge may have.
type loads struct {
	mu     sync.Mutex
	byEdge map[federation.Key]map[string]int64 // mu
}

// bind sets what an endpoint lets in, with what the other edges have in flight
// there. Held under mu.
func (g *Gateway) bind(e *endpoint, i *federation.Instance, policy *Policy, capacity int64, through *peerPool) {
	limit := g.limitOf(e, i, policy, through)
	if policy.Breaker == nil && capacity == 0 && through == nil {
		e.limits.Store(g.onlyLimit(limit))
		return
	}
	old, b := e.limits.Load(), &limits{limit: limit, capacity: capacity, peers: through}
	if through == nil && policy.Breaker != nil {
		b.options = *policy.Breaker
	}
	if old != nil && old.options == b.options && old.peers == through {
		if old.limit == b.limit && old.capacity == capacity {
			return
		}
		b.breaker = old.breaker
	} else if through == nil && policy.Breaker != nil {
		b.breaker = g.newBreaker(i.Key, b.options)
	}
	l := &g.loads
	l.mu.Lock()
	defer l.mu.Unlock()
	b.otherEdges.Store(sumOf(l.byEdge[i.Key]))
	e.limits.Store(b)
}

// onlyLimit returns the bounds of all endpoints that have nothing but this limit. Held
// under mu.
func (g *Gateway) onlyLimit(limit int64) *limits {
	if limit > 0 && g.limits[limit] == nil {
		g.limits[limit] = &limits{limit: limit}
	}
	return g.limits[limit]
}

// limitOf returns how many requests of this edge an instance gets at once, by the policy
// and by what its transport carries; 0 for no limit.
func (g *Gateway) limitOf(e *endpoint, i *federation.Instance, policy *Policy, through *peerPool) int64 {
	limit, carried := policy.MaxRequests, 0
	if g.opts.MaxRequests != nil && through == nil {
		carried = g.opts.MaxRequests(i)
	}
	if c := e.carrier(); c != nil {
		carried = min(carried, c.MaxRequests())
	}
	if limit == 0 || carried > 0 && carried < limit {
		limit = carried
	}
	return int64(limit)
}

// carrier returns the endpoint's transport if it learns how much it carries.
func (e *endpoint) carrier() Carrier {
	if u := e.upstream.Load(); u != nil {
		c, _ := (*u).(Carrier)
		return c
	}
	return nil
}

// learnLimit is for a request that found no room on the endpoint's connections, which carry
// less than they were expected to. It may wait for a place there, and others do from now on.
func (c *activeRequest) learnLimit(e *endpoint) {
	carrier, g := e.carrier(), c.g
	if carrier == nil {
		return
	}
	c.tried = c.tried[:len(c.tried)-1]
	most := int64(carrier.MaxRequests())
	if b := e.limits.Load(); b != nil && b.maxRequests() <= most {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.routing.Load().services[c.route.service.name]
	if b := e.limits.Load(); s != nil && (b == nil || b.maxRequests() > most) {
		g.plan(s)
	}
}

func sumOf(edges map[string]int64) (sum int64) {
	for _, n := range edges {
		sum += n
	}
	return sum
}

// SetLoad takes how many requests another edge has in flight to an endpoint; 0
// forgets that edge.
func (g *Gateway) SetLoad(edge string, key federation.Key, inFlight int64) {
	l := &g.loads
	l.mu.Lock()
	defer l.mu.Unlock()
	edges := l.byEdge[key]
	switch {
	case inFlight <= 0:
		delete(edges, edge)
		if len(edges) == 0 {
			delete(l.byEdge, key)
		}
	case edges == nil:
		if l.byEdge == nil {
			l.byEdge = make(map[federation.Key]map[string]int64)
		}
		edges = map[string]int64{edge: inFlight}
		l.byEdge[key] = edges
	default:
		edges[edge] = inFlight
	}
	snap := g.snapshot.Load()
	if snap == nil {
		return
	}
	if e := snap.Endpoint(key); e != nil {
		if rt, ok := e.Runtime.(*endpoint); ok {
			if b := rt.limits.Load(); b != nil && b.capacity > 0 {
				b.otherEdges.Store(sumOf(edges))
			}
		}
	}
}
