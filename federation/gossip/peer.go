package gossip

import (
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/grayfed/grayfed/federation"
)

// peer is what this edge knows about another edge. Gossip.mu guards all fields.
type peer struct {
	edge   federation.Edge
	addr   netip.AddrPort
	gone   time.Time // when the peer died or left
	member bool      // memberlist considers the peer alive, whatever its status message says

	status   statusMessage // the last one accepted
	statusAt time.Time
	seenSeq  uint64 // of the newest status that arrived, even while the peer was considered dead
	seenAt   time.Time

	deviations    deviations
	mismatchSince time.Time // since when deviations differs from the summary in status
	syncAt        time.Time // when the peer was last asked for its set
	reportedAt    time.Time // when all deviations were last passed to OnHealth

	loads     map[federation.Key]load
	measured  time.Time // when roundTrip was last measured
	roundTrip time.Duration
}

func (p *peer) alive() bool {
	return p.edge.Status == federation.EdgeAlive || p.edge.Status == federation.EdgeSuspect
}

// node returns the peer as a recipient for memberlist.
func (p *peer) node() *memberlist.Node {
	return &memberlist.Node{Name: p.edge.ID, Addr: p.addr.Addr().AsSlice(), Port: p.addr.Port()}
}

func (p *peer) origin() origin {
	return origin{edge: p.edge.ID, incarnation: p.edge.Incarnation}
}

// effects collects the callbacks and sends that must wait until mu is released.
type effects struct {
	edges  []federation.Edge
	health []federation.HealthRecord
	calls  []func()
}

func (e *effects) add(call func()) { e.calls = append(e.calls, call) }

// runEffects runs the collected effects. The caller must not hold mu.
func (g *Gossip) runEffects() {
	g.mu.Lock()
	e := g.effects
	g.effects = effects{}
	g.mu.Unlock()
	// Edges come first: a death voids earlier records, and a join admits later ones.
	for _, edge := range e.edges {
		notify(g.opts.OnEdge, edge)
	}
	if len(e.health) > 0 {
		notify(g.opts.OnHealth, e.health)
	}
	for _, call := range e.calls {
		call()
	}
}

// notify calls an optional callback.
func notify[T any](callback func(T), value T) {
	if callback != nil {
		callback(value)
	}
}

// applyMembership applies the changes that memberlist reported. A panic loses the change of
// one peer only.
func (g *Gossip) applyMembership(now time.Time) {
	registered := g.registered.Load()
	changes := g.membership.take(registered != g.applied)
	g.applied = registered
	if changes == nil {
		return
	}
	for id, c := range changes {
		g.opts.OnPanic.Do(func() { g.applyChange(id, c, now) })
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	alive := 0
	for _, p := range g.peers {
		if p.alive() {
			alive++
		}
	}
	g.aliveOthers.Store(int64(alive))
}

func (g *Gossip) applyChange(id string, c memberChange, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.peers[id]
	accepted := g.accepts(id)
	if p != nil && (c.died || !accepted || c.alive && c.edge.Incarnation != p.edge.Incarnation) {
		g.markGone(p, federation.EdgeDead, now)
		p.member = false
	}
	if !accepted {
		delete(g.peers, id)
	} else if c.alive && (p != nil || g.addPeer(id, now)) {
		g.markAlive(g.peers[id], c)
	}
}

// addPeer adds a peer and reports whether there was room. At the limit, the new peer replaces
// the one that has been gone longest. The caller holds mu.
func (g *Gossip) addPeer(id string, now time.Time) bool {
	if len(g.peers) >= maxEdges {
		oldest := ""
		for other, p := range g.peers {
			if !p.alive() && (oldest == "" || p.gone.Before(g.peers[oldest].gone)) {
				oldest = other
			}
		}
		if oldest == "" {
			g.stats.RejectedEdges.Add(1)
			g.log.Error("too many edges, ignoring a new one", "edge", id, "limit", maxEdges)
			return false
		}
		delete(g.peers, oldest)
	}
	g.peers[id] = &peer{loads: make(map[federation.Key]load), statusAt: now}
	return true
}

// markAlive marks a peer as alive, with the metadata in c. The caller holds mu.
func (g *Gossip) markAlive(p *peer, c memberChange) {
	was := p.edge
	if was.Incarnation != c.edge.Incarnation {
		p.status, p.seenSeq = statusMessage{}, 0
		p.measured = time.Time{}
		p.edge = c.edge
	}
	// An incarnation that returns after a partition keeps its last state.
	p.edge.Locality, p.edge.Data, p.edge.Admin, p.edge.Peer = c.edge.Locality, c.edge.Data, c.edge.Admin, c.edge.Peer
	p.edge.Gossip = c.addr.String()
	if !p.member || p.edge.Status != federation.EdgeLeft { // a peer that is leaving is a member for a little longer
		p.edge.Status = federation.EdgeAlive
	}
	p.addr, p.member = c.addr, true
	if p.deviations.origin != p.origin() {
		p.deviations.reset(p.origin())
	}
	if was != p.edge {
		g.log.Debug("edge alive", "edge", p.edge.ID, "address", p.edge.Gossip, "incarnation", p.edge.Incarnation)
		g.effects.edges = append(g.effects.edges, p.edge)
		g.dirty = true // the peer needs this edge's status
	}
}

// markGone marks a peer as dead or left, and drops its records and loads. The caller holds mu.
func (g *Gossip) markGone(p *peer, status federation.EdgeStatus, now time.Time) {
	if p.edge.Status == status || p.edge.Status == federation.EdgeLeft {
		return
	}
	if p.alive() {
		p.gone = now
	}
	p.edge.Status = status
	p.deviations.reset(p.origin())
	p.mismatchSince = time.Time{}
	for key := range p.loads {
		g.reportLoad(p.edge.ID, key, 0)
	}
	clear(p.loads)
	g.effects.health = slices.DeleteFunc(g.effects.health, func(r federation.HealthRecord) bool { return r.Observer == p.edge.ID })
	g.effects.edges = append(g.effects.edges, p.edge)
}

// checkPeer expires the records and loads that a peer has not confirmed, and asks for its set
// if a change was missed. The caller holds mu.
func (g *Gossip) checkPeer(p *peer, now time.Time) {
	if p.alive() && !p.member && now.Sub(g.listReplaced) > rejoinGrace {
		g.markGone(p, federation.EdgeDead, now)
	}
	if !p.alive() {
		return
	}
	deadline := now.Add(-g.opts.Timing.RecordTTL())
	for _, gone := range p.deviations.expire(deadline) {
		g.effects.health = append(g.effects.health, gone.health(p.origin(), now))
	}
	for key, l := range p.loads {
		if l.received.Before(deadline) {
			delete(p.loads, key)
			g.reportLoad(p.edge.ID, key, 0)
		}
	}
	// A change and the status that summarises it may arrive a little apart.
	grace := max(6*g.opts.Timing.GossipInterval, 2*g.statusSpacing())
	if !p.mismatchSince.IsZero() && now.Sub(p.mismatchSince) >= grace && now.Sub(p.syncAt) >= syncRequestEvery {
		p.syncAt = now
		g.stats.Syncs.Add(1)
		g.sendLater(p.edge.ID, g.message(kindSyncRequest, &syncRequest{origin: g.own.origin, version: p.deviations.version}))
	}
}
