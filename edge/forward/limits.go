package forward

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/breaker"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/federation"
)

// limits restrict the requests to an endpoint. Endpoints that have only the same limit
// share one value.
type limits struct {
	limit int64 // on this edge's requests in flight; 0 means none
	// capacity is declared by the instance and limits the requests of all edges together.
	// It is 0 for instances in this edge's zone, whose load is the operator's to plan.
	capacity   int64
	otherEdges atomic.Int64     // requests that other edges report in flight
	breaker    *breaker.Breaker // may be nil
	options    breaker.Options  // of breaker
	// peers, if set, lead to the endpoint. They enforce its capacity and breaker.
	peers *peerPool
}

// allows reports whether the breaker admits a request, and a peer is available if one is needed.
func (l *limits) allows() bool {
	return (l.breaker == nil || l.breaker.Admits()) && (l.peers == nil || l.peers.available())
}

// maxRequests returns how many requests this edge may have in flight.
func (l *limits) maxRequests() int64 {
	n := int64(math.MaxInt32)
	if l.limit > 0 {
		n = l.limit
	}
	if l.capacity > 0 {
		n = min(n, l.capacity-l.otherEdges.Load())
	}
	return n
}

// setLimits updates an endpoint's limits, and keeps its breaker if that is unchanged. The
// caller holds mu.
func (f *Forwarder) setLimits(e *endpoint, i *federation.Instance, p *policy.Service, capacity int64, peers *peerPool) {
	limit := f.requestLimit(e, i, p, peers)
	if p.Breaker == nil && capacity == 0 && peers == nil {
		if limit > 0 && f.sharedLimits[limit] == nil {
			f.sharedLimits[limit] = &limits{limit: limit}
		}
		e.limits.Store(f.sharedLimits[limit])
		return
	}
	old, l := e.limits.Load(), &limits{limit: limit, capacity: capacity, peers: peers}
	hasBreaker := peers == nil && p.Breaker != nil
	if hasBreaker {
		l.options = *p.Breaker
	}
	if old != nil && old.options == l.options && old.peers == peers {
		if old.limit == limit && old.capacity == capacity {
			return
		}
		l.breaker = old.breaker
	} else if hasBreaker {
		l.breaker = f.newBreaker(i.Key, l.options)
	}
	f.loads.mu.Lock()
	defer f.loads.mu.Unlock()
	l.otherEdges.Store(f.loads.sum(i.Key))
	e.limits.Store(l)
}

// requestLimit returns the lower of the policy's and the transport's limit, or 0 for none.
func (f *Forwarder) requestLimit(e *endpoint, i *federation.Instance, p *policy.Service, peers *peerPool) int64 {
	transport := 0
	if f.opts.MaxRequests != nil && peers == nil {
		transport = f.opts.MaxRequests(i)
	}
	if m := e.multiplexer(); m != nil {
		transport = min(transport, m.MaxRequests())
	}
	return int64(tighter(p.MaxRequestsPerEndpoint, transport))
}

// tighter returns the lower of two limits, where 0 means no limit.
func tighter[T int | time.Duration](a, b T) T {
	if a == 0 || b > 0 && b < a {
		return b
	}
	return a
}

// learnLimit lowers the limit of an endpoint whose connections carry fewer requests than
// expected. This request and later ones then wait for a slot there.
func (r *Request) learnLimit(e *endpoint) {
	m, f := e.multiplexer(), r.f
	if m == nil {
		return
	}
	r.search.allowLastAgain()
	actual := int64(m.MaxRequests())
	if l := e.limits.Load(); l != nil && l.maxRequests() <= actual {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if s, l := f.service(r.Route.Service), e.limits.Load(); s != nil && (l == nil || l.maxRequests() > actual) {
		f.plan(s)
	}
}

func (f *Forwarder) newBreaker(key federation.Key, o breaker.Options) *breaker.Breaker {
	return breaker.New(o, func(from, to breaker.State) {
		f.metrics.breakers.WithLabelValues(key.Service, to.String()).Inc()
		f.opts.Log.Warn("circuit breaker changed", "endpoint", key.String(), "from", from.String(), "to", to.String())
		if s := f.service(key.Service); s != nil && to != breaker.Open {
			s.wakeQueues()
		}
	})
}

// loads holds the requests that other edges have in flight to endpoints with a capacity.
// Gossip limits the number of entries per edge.
type loads struct {
	mu     sync.Mutex
	byEdge map[federation.Key]map[string]int64 // mu
}

func (l *loads) sum(key federation.Key) (sum int64) {
	for _, n := range l.byEdge[key] {
		sum += n
	}
	return sum
}

// SetLoad records how many requests another edge has in flight to an endpoint.
func (f *Forwarder) SetLoad(edge string, key federation.Key, inFlight int64) {
	f.loads.mu.Lock()
	defer f.loads.mu.Unlock()
	switch edges := f.loads.byEdge[key]; {
	case inFlight <= 0:
		delete(edges, edge)
		if len(edges) == 0 {
			delete(f.loads.byEdge, key)
		}
	case edges == nil:
		f.loads.byEdge[key] = map[string]int64{edge: inFlight}
	default:
		edges[edge] = inFlight
	}
	snap := f.snapshot.Load()
	if snap == nil {
		return
	}
	if e := snap.Endpoint(key); e != nil {
		if rt, ok := e.Runtime.(*endpoint); ok {
			if l := rt.limits.Load(); l != nil && l.capacity > 0 {
				l.otherEdges.Store(f.loads.sum(key))
			}
		}
	}
}
