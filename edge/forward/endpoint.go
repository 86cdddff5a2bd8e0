package forward

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/health"
	"github.com/grayfed/grayfed/federation"
)

// endpoint is this edge's state for an instance. It outlives snapshots. There may be
// 100,000, and most never get a request, so the struct is small and its transport is lazy.
type endpoint struct {
	f           *Forwarder
	tracker     *health.Tracker
	zone        atomic.Pointer[zone]
	inFlight    load
	limits      atomic.Pointer[limits]   // nil if there are none
	upstream    atomic.Pointer[Upstream] // nil until the first request
	noTransport atomic.Bool              // creating the transport has failed
	draining    atomic.Bool              // or removed
	silentAt    atomic.Int64             // when a connection to it last timed out, in Unix nanoseconds
	mu          sync.Mutex               // orders creating and closing the transport
	closed      bool                     // mu
	removed     bool                     // Forwarder.upstreamsMu; the catalog has removed it
}

var (
	_ federation.Runtime = (*endpoint)(nil)
	_ health.Tracked     = (*endpoint)(nil)
)

// NewRuntime returns the state for an instance that enters the catalog. It does not block.
func (f *Forwarder) NewRuntime(i *federation.Instance) federation.Runtime {
	e := &endpoint{f: f, tracker: f.opts.Monitor.Tracker(i)}
	e.zone.Store(f.zone(i.Zone))
	return e
}

func runtimeOf(e *federation.Endpoint) *endpoint { return e.Runtime.(*endpoint) }

// Tracker implements [health.Tracked].
func (e *endpoint) Tracker() *health.Tracker { return e.tracker }

// InFlight implements [federation.Runtime].
func (e *endpoint) InFlight() int64 { return e.inFlight.Load() }

// Admits implements [federation.Runtime]. An ejection counts at once, before the next snapshot.
func (e *endpoint) Admits() bool { return !e.tracker.Ejected() && e.admitsIgnoringHealth() }

func (e *endpoint) admitsIgnoringHealth() bool {
	l := e.limits.Load()
	return !e.noTransport.Load() && (l == nil || e.inFlight.Load() < l.maxRequests() && l.allows())
}

// admitsIgnoringLimits reports whether the endpoint would admit a request if it had a free slot.
func (e *endpoint) admitsIgnoringLimits() bool {
	l := e.limits.Load()
	return !e.tracker.Ejected() && !e.noTransport.Load() && (l == nil || l.allows())
}

func (e *endpoint) hasUploadSlot() bool {
	l := e.limits.Load()
	return l == nil || e.inFlight.uploads() < uploadSlots(l.maxRequests())
}

// peerPool returns the edges that lead to the endpoint, or nil if it is reached directly.
func (e *endpoint) peerPool() *peerPool {
	if l := e.limits.Load(); l != nil {
		return l.peers
	}
	return nil
}

// transport returns the endpoint's transport, and creates it on the first call.
func (e *endpoint) transport(i *federation.Instance) (Upstream, error) {
	if u := e.upstream.Load(); u != nil {
		return *u, nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if u := e.upstream.Load(); u != nil {
		return *u, nil
	}
	if e.closed {
		return nil, errTransportClosed
	}
	u, err := e.f.opts.NewTransport(i)
	if err != nil {
		if e.noTransport.CompareAndSwap(false, true) {
			e.f.opts.Log.Error("cannot create a transport, the endpoint gets no requests", "endpoint", i.String(), "error", err)
		}
		return nil, &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultGateway, Err: fmt.Errorf("transport to %s: %w", i.Key, err)}
	}
	e.upstream.Store(&u)
	e.f.upstreamsMu.Lock()
	e.f.opened[e] = true
	e.f.upstreamsMu.Unlock()
	return u, nil
}

// multiplexer returns the endpoint's transport if it is a [Multiplexer], or nil.
func (e *endpoint) multiplexer() (m Multiplexer) {
	if u := e.upstream.Load(); u != nil {
		m, _ = (*u).(Multiplexer)
	}
	return m
}

// Close implements [federation.Runtime]. Plans use the endpoint until the next snapshot
// arrives, so its transport stays open until closeRemoved.
func (e *endpoint) Close() {
	e.tracker.Close()
	e.f.upstreamsMu.Lock()
	defer e.f.upstreamsMu.Unlock()
	e.removed, e.f.closing[e] = true, true
}

// closeRemoved closes the endpoints that are not in snap. That includes those without a
// transport: a request with an old plan must not connect to an address that another program
// may have by now. The caller holds mu.
func (f *Forwarder) closeRemoved(snap *federation.Snapshot) {
	var removed []*endpoint
	f.upstreamsMu.Lock()
	for e := range f.closing {
		if current := snap.Endpoint(e.tracker.Instance().Key); current == nil || current.Runtime != federation.Runtime(e) {
			removed = append(removed, e)
			delete(f.closing, e)
			delete(f.opened, e)
			f.setDraining(e, true)
		}
	}
	f.upstreamsMu.Unlock()
	for _, e := range removed {
		if err := e.closeTransport(); err != nil {
			f.opts.Log.Warn("closing a transport failed", "endpoint", e.tracker.Instance().String(), "error", err)
		}
	}
}

func (e *endpoint) closeTransport() error {
	e.mu.Lock()
	e.closed = true
	u := e.upstream.Load()
	e.mu.Unlock()
	if u == nil {
		return nil
	}
	return (*u).Close()
}
