package gossip

import (
	"bytes"
	"errors"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// handleMessage merges a message from another edge. A malformed, foreign or implausible
// message is counted and changes nothing.
func (g *Gossip) handleMessage(message []byte, now time.Time) {
	switch err := g.dispatch(message, now); {
	case errors.Is(err, errForeign):
		g.stats.Foreign.Add(1)
	case errors.Is(err, errSchema):
		g.stats.Unsupported.Add(1)
	case err != nil:
		g.stats.Malformed.Add(1)
		g.log.Debug("malformed gossip message dropped", "error", err)
	}
}

// dispatch handles a message according to its kind. It forwards broadcasts that are new.
func (g *Gossip) dispatch(message []byte, now time.Time) error {
	k, body, err := readHeader(message, g.name)
	if err != nil {
		return err
	}
	forwardIf := func(isNew bool, topic string) {
		if isNew {
			g.broadcast(topic, message)
		}
	}
	heartbeat := func(callback func(federation.Key)) error {
		return handle(g, body, func(key *instanceKey) {
			g.effects.add(func() { notify(callback, federation.Key(*key)) })
		})
	}
	switch k {
	case kindStatus:
		return handle(g, body, func(s *statusMessage) { forwardIf(g.mergeStatus(s, now), s.topic()) })
	case kindDelta:
		return handle(g, body, func(d *delta) { forwardIf(g.mergeDelta(d, now), d.topic()) })
	case kindLoad:
		return handle(g, body, func(l *loads) { forwardIf(g.mergeLoads(l, now), l.topic()) })
	case kindSet:
		return handle(g, body, func(s *set) { g.mergeSet(s, false, now) })
	case kindState:
		return handle(g, body, func(s *fullState) {
			for i := range s.sets {
				g.mergeSet(&s.sets[i], true, now)
			}
			for i := range s.statuses {
				g.mergeStatus(&s.statuses[i], now)
			}
		})
	case kindSyncRequest:
		return handle(g, body, func(s *syncRequest) {
			if g.livePeer(s.origin) != nil && g.isPlausible(s.version, now) {
				g.own.version = max(g.own.version, s.version)
				g.sendLater(s.edge, g.message(kindSet, new(g.own.asSet(now))))
			}
		})
	case kindHeartbeat:
		return heartbeat(g.opts.OnHeartbeat)
	case kindRelay:
		return heartbeat(g.opts.OnRelay)
	case kindRejected:
		return heartbeat(g.opts.OnRejected)
	case kindRangeRequest:
		return handle(g, body, func(r *rangeRequest) { passOn(g, r.origin, g.opts.OnRangeRequest, r.Request) })
	case kindRangeReply:
		return handle(g, body, func(r *rangeReply) { passOn(g, r.origin, g.opts.OnRangeReply, r.decoded()) })
	case kindRelease:
		return handle(g, body, func(m *releaseMessage) { g.passOnData(m, g.opts.OnRelease) })
	case kindPreview:
		return handle(g, body, func(m *releaseMessage) { g.passOnData(m, g.opts.OnPreview) })
	default:
		return errSchema // a kind of a later version
	}
}

// handle decodes a whole payload, and only then calls merge with mu held.
func handle[T any, P payloadPointer[T]](g *Gossip, body []byte, merge func(P)) error {
	p, err := decode[T, P](body)
	if err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	merge(&p)
	return nil
}

// livePeer returns the peer that a message is from, if that incarnation is alive. Otherwise it
// counts the message as dropped and returns nil. The caller holds mu.
func (g *Gossip) livePeer(o origin) *peer {
	p := g.peers[o.edge]
	switch {
	case o.edge == g.self.ID, p != nil && o.incarnation < p.edge.Incarnation:
		g.stats.Stale.Add(1)
		return nil
	case p == nil || !p.alive() || o.incarnation > p.edge.Incarnation:
		// Once memberlist reports the peer, its next status repairs the loss.
		g.stats.Unknown.Add(1)
		return nil
	}
	return p
}

// isPlausible reports whether an edge can have counted up to a number. After a forged high
// number, all later messages of that edge would look old. The limit is the Unix time in
// nanoseconds. It grows, so the edge can continue above any forged number.
func (g *Gossip) isPlausible(number uint64, now time.Time) bool {
	if number <= uint64(max(now.UnixNano(), 0)) {
		return true
	}
	g.stats.Implausible.Add(1)
	return false
}

// isOwn reports whether a message claims to be from this incarnation of this edge. Peers
// forward what is new to them, so this edge receives what was forged in its name and can
// correct it at once. The caller holds mu.
func (g *Gossip) isOwn(o origin) bool { return o == g.own.origin }

// compare checks a peer's deviations against the summary in its last status. If they match,
// they are confirmed and reported again. The caller holds mu.
func (g *Gossip) compare(p *peer, now time.Time) {
	d := &p.deviations
	if p.status.seq == 0 {
		return
	}
	if !d.matches(&p.status) {
		if p.mismatchSince.IsZero() {
			p.mismatchSince = now
		}
		return
	}
	p.mismatchSince = time.Time{}
	if p.statusAt.After(d.confirmed) {
		d.confirmed = p.statusAt
	}
	if d.count == 0 || now.Sub(p.reportedAt) < g.opts.Timing.RefreshInterval*3/4 {
		return
	}
	p.reportedAt = now
	for _, held := range d.held {
		if !held.withdrawn() {
			g.effects.health = append(g.effects.health, held.health(d.origin, d.confirmed))
		}
	}
}

// mergeDelta merges one change and reports whether it was new. The caller holds mu.
func (g *Gossip) mergeDelta(d *delta, now time.Time) bool {
	if !g.isPlausible(d.record.version, now) {
		return false
	}
	if g.isOwn(d.origin) && !bytes.Equal(g.own.held[d.record.key].raw, d.record.raw) {
		g.own.version, g.dirty = max(g.own.version, d.record.version), true
	}
	p := g.livePeer(d.origin)
	if p == nil {
		return false
	}
	isNew, full := p.deviations.put(d.record, now)
	switch {
	case full:
		g.stats.RecordsFull.Add(1)
		return false
	case !isNew:
		g.stats.Stale.Add(1)
		return false
	}
	g.effects.health = append(g.effects.health, d.record.health(d.origin, now))
	g.compare(p, now)
	return true
}

// mergeSet merges all deviations of an edge. With copied, the set may be a third edge's copy.
// The caller holds mu.
func (g *Gossip) mergeSet(s *set, copied bool, now time.Time) {
	if s.edge == g.self.ID || s.age > g.opts.Timing.RecordTTL() || !g.isPlausible(s.version, now) {
		return
	}
	p := g.livePeer(s.origin)
	if p == nil {
		return
	}
	received := now.Add(-s.age)
	for _, r := range p.deviations.replace(s, copied, now) {
		g.effects.health = append(g.effects.health, r.health(s.origin, received))
	}
	g.compare(p, now)
}
