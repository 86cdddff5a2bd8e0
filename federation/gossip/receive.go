package gossip

import (
	"bytes"
	"errors"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// handleMessage decodes a message and merges it. What is malformed, foreign or
// implausible is counted and changes nothing: a message is decoded as a whole
// before anything of it is looked at.
func (g *Gossip) handleMessage(message []byte, now time.Time) {
	k, body, err := readHeader(message, g.name)
	if err != nil {
		g.refuse(err)
		return
	}
	switch k {
	case kindStatus:
		b, err := decodeBeat(body)
		if g.refuse(err) {
			return
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.mergeStatus(&b, body, now) {
			g.broadcast("b/"+b.edge, message)
		}
	case kindDelta:
		d, err := decodeDelta(body)
		if g.refuse(err) {
			return
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.mergeDelta(&d, now) {
			g.broadcast(subjectName("h", d.edge, d.record.key), message)
		}
	case kindLoad:
		l, err := decodeLoads(body)
		if g.refuse(err) {
			return
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.mergeLoads(&l, now) {
			g.broadcast(sequenceName("l", l.edge, l.seq), message)
		}
	case kindSet:
		s, err := decodeSet(body)
		if g.refuse(err) {
			return
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		g.mergeSet(&s, false, now)
	case kindState:
		s, err := decodeState(body)
		if g.refuse(err) {
			return
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		for i := range s.sets {
			g.mergeSet(&s.sets[i], true, now)
		}
		for i := range s.beats {
			g.mergeStatus(&s.beats[i], s.raws[i], now)
		}
	case kindSyncRequest:
		s, err := decodeSyncRequest(body)
		if g.refuse(err) {
			return
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.livePeer(s.origin) != nil && g.isPlausible(s.version, now) {
			g.own.version = max(g.own.version, s.version)
			g.effects.sets = append(g.effects.sets, s.edge)
		}
	case kindHeartbeat, kindRelay, kindRejected:
		key, err := decodeKey(body)
		if g.refuse(err) {
			return
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		switch k {
		case kindRelay:
			g.effects.relays = append(g.effects.relays, key)
		case kindRejected:
			g.effects.refused = append(g.effects.refused, key)
		default:
			g.effects.heartbeats = append(g.effects.heartbeats, key)
		}
	default:
		// A kind of a later version: nothing that this one needs.
		g.stats.unsupported.Add(1)
	}
}

// refuse counts an error of decoding and reports whether there was one.
func (g *Gossip) refuse(err error) bool {
	switch {
	case err == nil:
		return false
	case errors.Is(err, errForeign):
		g.stats.foreign.Add(1)
	case errors.Is(err, errSchema):
		g.stats.unsupported.Add(1)
	default:
		g.stats.malformed.Add(1)
		g.log.Debug("malformed gossip dropped", "error", err)
	}
	return true
}

// livePeer returns the living peer whose word this is, in that very life of it;
// nil, counted, for any other. An edge's own words coming back are stale. Held
// under mu.
func (g *Gossip) livePeer(o origin) *peer {
	p := g.peers[o.edge]
	switch {
	case o.edge == g.self.ID, p != nil && o.incarnation < p.edge.Incarnation:
		g.stats.stale.Add(1)
		return nil
	case p == nil || !p.alive() || o.incarnation > p.edge.Incarnation:
		// It comes again by a beat once membership has told of it.
		g.stats.unknown.Add(1)
		return nil
	}
	return p
}

// isPlausible reports whether an edge can have counted up to a number. Whoever forges a
// higher one would have all later messages of that edge taken for old ones. The limit is
// the Unix time in nanoseconds. It grows, so the edge can continue above any forged number.
func (g *Gossip) isPlausible(number uint64, now time.Time) bool {
	if number <= uint64(max(now.UnixNano(), 0)) {
		return true
	}
	g.stats.implausible.Add(1)
	return false
}

// isOwn reports whether a message names this life of this edge as its origin. Other edges
// pass on what is new to them, so this edge receives what was forged in its name and can
// correct it at once. Held under mu.
func (g *Gossip) isOwn(o origin) bool { return o == g.own.origin }

// mergeStatus merges a beat and reports whether it is news. Held under mu.
func (g *Gossip) mergeStatus(b *statusMessage, raw []byte, now time.Time) bool {
	if !g.isPlausible(b.seq, now) {
		return false
	}
	if g.isOwn(b.origin) && (b.seq > g.statusSeq || b.leaving || b.seq == g.statusSeq && !g.said(b)) {
		g.statusSeq, g.dirty = max(g.statusSeq, b.seq), true
	}
	p := g.peers[b.edge]
	if p != nil && p.hear(b, now) {
		g.effects.edges = append(g.effects.edges, p.edge)
	}
	if p != nil && p.edge.Incarnation == b.incarnation {
		switch {
		case b.seq < p.beats.seq && now.Sub(p.beats.at) > echoAfter:
			// It seems not to know what was said in its name.
			g.effects.echoes = append(g.effects.echoes, echo{to: p.node(), beat: p.beats.raw})
		case b.seq <= p.beats.seq:
		case b.leaving:
			g.markGone(p, federation.EdgeLeft, now)
			p.beats.seq, p.beats.at, p.beats.raw = b.seq, now, bytes.Clone(raw)
			return true
		case !p.alive() && p.member: // it did not say goodbye itself, as it is still there
			p.edge.Status = federation.EdgeAlive
			g.effects.edges = append(g.effects.edges, p.edge)
		}
	}
	p = g.livePeer(b.origin)
	if p == nil {
		return false
	}
	if b.seq <= p.beats.seq {
		g.stats.stale.Add(1)
		return false
	}
	if c := g.opts.Clock; c != nil {
		if err := c.WitnessBounded(b.clock, g.opts.MaxJump); err != nil {
			g.stats.implausible.Add(1)
			b.clock = p.edge.Clock
		}
	}
	p.beats.seq, p.beats.summary, p.beats.at = b.seq, *b, now
	p.beats.raw = bytes.Clone(raw)
	was := p.edge
	p.edge.Revision, p.edge.Clock, p.edge.Digest, p.edge.Config = b.revision, b.clock, b.digest, b.config
	p.edge.Lag, p.edge.DNSWeight, p.edge.EntryState = federation.Duration(b.lag), int(b.share), b.state()
	p.edge.ConsulStale = b.stale
	if was != p.edge {
		g.effects.edges = append(g.effects.edges, p.edge)
	}
	g.compare(p, now)
	return true
}

// compare holds a peer's deviations against the summary in its last beat. Held
// under mu.
func (g *Gossip) compare(p *peer, now time.Time) {
	d, b := &p.deviations, &p.beats
	if b.seq == 0 {
		return
	}
	if !d.matches(&b.summary) {
		if b.gapped.IsZero() {
			b.gapped = now
		}
		return
	}
	b.gapped = time.Time{}
	if b.at.After(d.confirmed) {
		d.confirmed = b.at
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

// mergeDelta merges one change and reports whether it is news. Held under mu.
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
	news, full := p.deviations.put(d.record, now)
	switch {
	case full:
		g.stats.recordsFull.Add(1)
		return false
	case !news:
		g.stats.stale.Add(1)
		return false
	}
	g.effects.health = append(g.effects.health, d.record.health(d.origin, now))
	g.compare(p, now)
	return true
}

// mergeSet merges all deviations of an edge, which it sent itself or which another
// has copied. Held under mu.
func (g *Gossip) mergeSet(s *set, copied bool, now time.Time) {
	if s.edge == g.self.ID || s.age > g.opts.Timing.RecordTTL() || !g.isPlausible(s.version, now) {
		return // this edge knows itself best, and old news is no news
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

// localState is all this edge knows: its own beat and deviations, and those of
// every living edge, as old as they are.
func (g *Gossip) localState(now time.Time) []byte {
	g.mu.Lock()
	defer g.mu.Unlock()
	b := newMessage(kindState, g.name)
	own := g.own.asSet(now)
	own.age = 0
	b = appendBytes(b, tagStateSet, own.append(nil))
	b = appendBytes(b, tagStateBeat, g.nextStatus().append(nil))
	for _, p := range g.peers {
		if !p.alive() {
			continue
		}
		var said []byte
		if s := p.deviations.asSet(now); !p.deviations.confirmed.IsZero() && s.age <= g.opts.Timing.RecordTTL() {
			said = appendBytes(said, tagStateSet, s.append(nil))
		}
		if p.beats.raw != nil && now.Sub(p.beats.at) <= g.opts.Timing.RecordTTL() {
			said = appendBytes(said, tagStateBeat, p.beats.raw)
		}
		if len(b)+len(said) <= maxMessage {
			b = append(b, said...) // else it comes from that edge itself
		}
	}
	return b
}
