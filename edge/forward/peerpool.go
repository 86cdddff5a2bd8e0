package forward

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/federation"
)

const (
	// peerFailures is the number of consecutive failures that eject a peer.
	peerFailures = 3
	// peerEjection is how long a peer stays ejected before one request tries it again. The
	// time doubles with each further failure, up to maxPeerEjection.
	peerEjection    = time.Second
	maxPeerEjection = 15 * time.Second
)

// peerPool is the edges through which a zone's endpoints are reached.
type peerPool struct {
	peers atomic.Pointer[[]*peer] // sorted by id
}

// peer is one incarnation of another edge.
type peer struct {
	edge     federation.Edge
	eligible bool     // it may be alive, has a peer listener, and its zone has a pool
	upstream Upstream // nil if it is not eligible or has no transport
	// asEndpoint represents the peer in activeRequests, and counts the requests that wait for it.
	asEndpoint endpoint
	suspected  atomic.Bool // gossip suspects it or has never seen it
	retired    atomic.Bool // it gets no more requests

	mu           sync.Mutex                // orders failed and succeeded
	failures     atomic.Int32              // consecutive
	ejectedUntil atomic.Pointer[time.Time] // nil if it is not ejected
}

// list returns the zone's edges that accept forwarded requests, including ejected ones.
func (pool *peerPool) list() []*peer {
	if peers := pool.peers.Load(); peers != nil {
		return *peers
	}
	return nil
}

func (pool *peerPool) available() bool { return pool.next(nil, false) != nil }

// next returns the peer for a request, or nil. It prefers a peer whose ejection has expired,
// then the least loaded one. With take, this request becomes the only one to try an ejected peer.
func (pool *peerPool) next(except *peer, take bool) (best *peer) {
	for _, p := range pool.list() {
		switch until := p.ejectedUntil.Load(); {
		case p == except:
		case until == nil:
			if best == nil || p.betterThan(best) {
				best = p
			}
		case !until.After(time.Now()):
			if !take || p.ejectedUntil.CompareAndSwap(until, p.ejectionEnd(time.Now())) {
				return p
			}
		}
	}
	return best
}

// hasOther reports whether the pool has another peer that is not ejected.
func (pool *peerPool) hasOther(than *peer) bool {
	return slices.ContainsFunc(pool.list(), func(p *peer) bool { return p != than && p.ejectedUntil.Load() == nil })
}

// id returns the peer's edge id, or "" for nil.
func (p *peer) id() string {
	if p == nil {
		return ""
	}
	return p.edge.ID
}

func (p *peer) pool() *peerPool { return p.asEndpoint.zone.Load().peers }

// RoundTrip implements [exchange.Transport].
func (p *peer) RoundTrip(x *exchange.Exchange) error {
	p.asEndpoint.inFlight.Add(1)
	defer p.asEndpoint.inFlight.Add(-1) // also after a panic
	return p.upstream.RoundTrip(x)
}

func (p *peer) betterThan(other *peer) bool {
	if suspected := p.suspected.Load(); suspected != other.suspected.Load() {
		return !suspected
	}
	return p.asEndpoint.inFlight.Load() < other.asEndpoint.inFlight.Load()
}

func (p *peer) ejectionEnd(now time.Time) *time.Time {
	doublings := min(max(p.failures.Load()-peerFailures, 0), 10)
	return new(now.Add(min(peerEjection<<doublings, maxPeerEjection)))
}

// failed records that the peer did not respond, and reports whether that has ejected it.
func (p *peer) failed(now time.Time) (ejected bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	failures := p.failures.Add(1)
	if failures >= peerFailures {
		p.ejectedUntil.Store(p.ejectionEnd(now))
	}
	return failures == peerFailures
}

// succeeded records that the peer responded.
func (p *peer) succeeded() {
	if p.failures.Load() == 0 && p.ejectedUntil.Load() == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failures.Store(0)
	p.ejectedUntil.Store(nil)
}

// peer returns the edge with that id, or nil.
func (f *Forwarder) peer(id string) *peer { return (*f.peers.Load())[id] }

// SetPeer updates or removes another edge. If the edge is dead, has restarted or has a new
// address, requests that wait for its response are rerouted.
func (f *Forwarder) SetPeer(edge federation.Edge, removed bool) {
	if edge.ID == f.opts.Edge {
		return
	}
	old := f.replacePeer(edge, removed)
	if removed {
		f.metrics.forgetPeer(edge.ID)
	}
	if old == nil || old.upstream == nil {
		return
	}
	old.retired.Store(true)
	if err := old.upstream.Close(); err != nil {
		f.opts.Log.Warn("closing a transport failed", "edge", edge.ID, "error", err)
	}
	if n := f.rerouteDead(func(e *endpoint) bool { return e == &old.asEndpoint }); n > 0 {
		f.opts.Log.Warn("edge is gone, rerouting the requests that were sent through it", "edge", edge.ID, "rerouted", n)
	}
}

// replacePeer updates the peers and their pools. It returns the peer that it replaced, or nil.
func (f *Forwarder) replacePeer(edge federation.Edge, removed bool) (old *peer) {
	f.peersMu.Lock()
	defer f.peersMu.Unlock()
	mayLive := edge.Status == federation.EdgeAlive || edge.Status == federation.EdgeSuspect || edge.Status == federation.EdgeUnknown
	eligible := !removed && edge.Peer != "" && mayLive && f.zone(edge.Zone).peers != nil
	if old = f.peer(edge.ID); old != nil && !removed && old.eligible == eligible {
		if !eligible || old.edge.Zone == edge.Zone && old.edge.Peer == edge.Peer && old.edge.Incarnation == edge.Incarnation {
			old.suspected.Store(edge.Status != federation.EdgeAlive)
			return nil
		}
	}
	peers := maps.Clone(*f.peers.Load())
	if removed {
		delete(peers, edge.ID)
	} else {
		peers[edge.ID] = f.newPeer(edge, eligible)
	}
	f.peers.Store(&peers)
	for _, p := range [...]*peer{old, peers[edge.ID]} {
		if p != nil && p.pool() != nil {
			p.pool().update(peers)
		}
	}
	return old
}

func (f *Forwarder) newPeer(edge federation.Edge, eligible bool) *peer {
	p := &peer{edge: edge, eligible: eligible}
	p.asEndpoint.zone.Store(f.zone(edge.Zone))
	p.suspected.Store(edge.Status != federation.EdgeAlive)
	if !eligible {
		return p
	}
	if upstream, err := f.opts.NewPeer(&edge); err != nil {
		f.opts.Log.Error("cannot create a transport, the edge gets no requests", "edge", edge.ID, "address", edge.Peer, "error", err)
	} else {
		p.upstream = upstream
	}
	return p
}

// update selects the pool's members from all peers.
func (pool *peerPool) update(all map[string]*peer) {
	var list []*peer
	for _, id := range slices.Sorted(maps.Keys(all)) {
		if p := all[id]; p.pool() == pool && p.upstream != nil {
			list = append(list, p)
		}
	}
	pool.peers.Store(&list)
}

func (f *Forwarder) closePeers() (errs []error) {
	f.peersMu.Lock()
	peers := f.peers.Swap(&map[string]*peer{})
	f.peersMu.Unlock()
	for _, p := range *peers {
		if p.upstream != nil {
			errs = append(errs, p.upstream.Close())
		}
	}
	return errs
}
