package gossip

import (
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/grayfed/grayfed/federation"
)

// peer is what this edge knows of another. All of it is guarded by Gossip.mu.
type peer struct {
	edge federation.Edge
	addr netip.AddrPort
	gone time.Time // when it died or left
	// member says that membership has it alive, whatever the edge said itself.
	member bool
	beats  struct {
		seq     uint64
		raw     []byte // the last, as it came, for passing on
		at      time.Time
		summary statusMessage // the last: what its deviations should be
		gapped  time.Time
		asked   time.Time
	}
	deviations deviations
	reportedAt time.Time // when all its deviations were last passed on to OnHealth
	loads      map[federation.Key]heldLoad
	measured   time.Time // when roundTrip was measured last
	roundTrip  time.Duration
	// heard is the newest beat that came at all, also while it is dead by
	// membership.
	heard struct {
		seq uint64
		at  time.Time
	}
}

// hear notes a sign of life. Beats are numbered, so that one which was passed on
// late is none. It reports whether a dead edge, whose packets still come, says something new
// of its entry in DNS.
func (p *peer) hear(b *statusMessage, now time.Time) bool {
	if b.leaving || b.incarnation != p.edge.Incarnation || b.seq <= p.heard.seq {
		return false
	}
	p.heard.seq, p.heard.at = b.seq, now
	was := p.edge
	if p.edge.Status == federation.EdgeDead {
		p.edge.DNSWeight, p.edge.EntryState = int(b.share), b.state()
	}
	return p.edge != was
}

type heldLoad struct {
	inFlight uint64
	seq      uint64
	at       time.Time
}

func (p *peer) alive() bool {
	return p.edge.Status == federation.EdgeAlive || p.edge.Status == federation.EdgeSuspect
}

// node is the peer as memberlist wants to be given it.
func (p *peer) node() *memberlist.Node {
	return &memberlist.Node{Name: p.edge.ID, Addr: p.addr.Addr().AsSlice(), Port: p.addr.Port()}
}

func (p *peer) origin() origin {
	return origin{edge: p.edge.ID, incarnation: p.edge.Incarnation}
}

// effects are what is to be told to others once mu is free.
type effects struct {
	health     []federation.HealthRecord
	edges      []federation.Edge
	heartbeats []federation.Key
	relays     []federation.Key
	refused    []federation.Key // heartbeats
	loads      []loadChange
	syncs      []syncRequest
	sets       []string // edges that asked
	// signs are dead edges that are to hear that this one is alive.
	signs  []*memberlist.Node
	echoes []echo
}

// echo is the newest beat of an edge, told to that edge.
type echo struct {
	to   *memberlist.Node
	beat []byte
}

type loadChange struct {
	edge     string
	key      federation.Key
	inFlight int64
}

// runEffects passes on what the handlers found, without a lock.
func (g *Gossip) runEffects() {
	g.mu.Lock()
	e := g.effects
	g.effects = effects{}
	g.mu.Unlock()
	// Edges first: a death voids the records before, a birth admits those
	// that follow.
	for _, edge := range e.edges {
		g.opts.OnEdge(edge)
	}
	if len(e.health) > 0 {
		g.opts.OnHealth(e.health)
	}
	for _, l := range e.loads {
		g.opts.OnLoad(l.edge, l.key, l.inFlight)
	}
	for _, key := range e.heartbeats {
		g.opts.OnHeartbeat(key)
	}
	for _, key := range e.relays {
		g.opts.OnRelay(key)
	}
	for _, key := range e.refused {
		g.opts.OnRejected(key)
	}
	if len(e.signs) > 0 {
		g.mu.Lock()
		sign := g.nextStatus().append(newMessage(kindStatus, g.name))
		g.mu.Unlock()
		for _, node := range e.signs {
			g.sendPacket(node, sign)
		}
	}
	for _, echo := range e.echoes {
		g.sendPacket(echo.to, append(newMessage(kindStatus, g.name), echo.beat...))
	}
	for _, s := range e.syncs {
		g.stats.syncs.Add(1)
		asked := s.edge
		s.origin = g.own.origin
		g.sendLater(asked, s.append(newMessage(kindSyncRequest, g.name)))
	}
	for _, id := range e.sets {
		g.mu.Lock()
		s := g.own.asSet(time.Now())
		s.age = 0
		message := s.append(newMessage(kindSet, g.name))
		g.mu.Unlock()
		g.sendLater(id, message)
	}
}

// sendPacket sends a beat that may get lost.
func (g *Gossip) sendPacket(to *memberlist.Node, message []byte) {
	list := g.list.Load()
	if list == nil {
		return
	}
	if err := list.SendBestEffort(to, message); err != nil {
		g.log.Debug("packet not sent", "edge", to.Name, "error", err)
	}
}

// applyMembership brings the peers up to what memberlist told. A panic ends only the
// change of one peer.
func (g *Gossip) applyMembership(now time.Time) {
	known := g.registered.Load()
	changes := g.membership.take(known != g.applied)
	g.applied = known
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

// applyChange brings one peer up to what memberlist told.
func (g *Gossip) applyChange(id string, c memberChange, now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.peers[id]
	counts := g.accepts(id)
	if p != nil && (c.died || !counts || c.alive && c.edge.Incarnation != p.edge.Incarnation) {
		g.markGone(p, federation.EdgeDead, now)
		p.member = false
	}
	switch {
	case !counts:
		delete(g.peers, id)
		return
	case c.alive:
		if p = g.addPeer(id, now); p == nil {
			return
		}
		g.markAlive(p, c)
	}
}

// addPeer returns the peer of an id, made if there is room. Held under mu.
func (g *Gossip) addPeer(id string, now time.Time) *peer {
	if p := g.peers[id]; p != nil {
		return p
	}
	if len(g.peers) >= maxEdges {
		oldest := ""
		for other, p := range g.peers {
			if !p.alive() && (oldest == "" || p.gone.Before(g.peers[oldest].gone)) {
				oldest = other
			}
		}
		if oldest == "" {
			g.stats.refused.Add(1)
			g.log.Error("no room for another edge", "edge", id, "limit", maxEdges)
			return nil
		}
		delete(g.peers, oldest)
	}
	p := &peer{loads: make(map[federation.Key]heldLoad)}
	p.beats.at = now
	g.peers[id] = p
	return p
}

// markAlive makes a peer alive as the node described. Held under mu.
func (g *Gossip) markAlive(p *peer, c memberChange) {
	was := p.edge
	if was.Incarnation != c.edge.Incarnation {
		p.beats.seq, p.beats.raw, p.beats.summary, p.heard.seq = 0, nil, statusMessage{}, 0
		p.measured = time.Time{}
		p.edge = c.edge
	}
	// The same life, after a partition, keeps what it said last.
	p.edge.Locality, p.edge.Data, p.edge.Admin, p.edge.Peer = c.edge.Locality, c.edge.Data, c.edge.Admin, c.edge.Peer
	p.edge.Gossip = c.addr.String()
	if !p.member || p.edge.Status != federation.EdgeLeft { // else it has said goodbye
		p.edge.Status = federation.EdgeAlive
	}
	p.addr, p.member = c.addr, true
	if p.deviations.origin != p.origin() {
		p.deviations.reset(p.origin())
	}
	if was != p.edge {
		g.log.Debug("edge alive", "edge", p.edge.ID, "address", p.edge.Gossip, "incarnation", p.edge.Incarnation)
		g.effects.edges = append(g.effects.edges, p.edge)
		g.dirty = true // it has not heard this edge's beat
	}
}

// markGone makes a peer dead or departed and forgets all it said of others. Held
// under mu.
func (g *Gossip) markGone(p *peer, status federation.EdgeStatus, now time.Time) {
	if p.edge.Status == status || p.edge.Status == federation.EdgeLeft {
		return
	}
	if p.alive() {
		p.gone = now
	}
	p.edge.Status = status
	p.deviations.reset(p.origin())
	p.beats.gapped = time.Time{}
	for key := range p.loads {
		g.effects.loads = append(g.effects.loads, loadChange{edge: p.edge.ID, key: key})
	}
	clear(p.loads)
	// What is still to be told of its records is void.
	kept := g.effects.health[:0]
	for _, r := range g.effects.health {
		if r.Observer != p.edge.ID {
			kept = append(kept, r)
		}
	}
	g.effects.health = kept
	g.effects.edges = append(g.effects.edges, p.edge)
}

// checkPeer expires what a peer has not repeated and asks about gaps. Held
// under mu.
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
		if l.at.Before(deadline) {
			delete(p.loads, key)
			g.effects.loads = append(g.effects.loads, loadChange{edge: p.edge.ID, key: key})
		}
	}
	b := &p.beats
	// A beat may be a little behind the change that it sums up.
	if b.gapped.IsZero() || now.Sub(b.gapped) < max(6*g.opts.Timing.GossipInterval, 2*g.statusSpacing()) || now.Sub(b.asked) < syncRequestEvery {
		return
	}
	b.asked = now
	g.effects.syncs = append(g.effects.syncs, syncRequest{origin: p.origin(), version: p.deviations.version})
}
