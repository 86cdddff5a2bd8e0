package gossip

import (
	"bytes"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// State is what an edge reports about itself. The fields are those of [federation.Edge].
type State struct {
	Revision    int64
	Clock       uint64
	Digest      string // at most 128 bytes
	Config      string // at most 128 bytes
	ViewAge     time.Duration
	DNSWeight   int // at most federation.MaxWeight
	EntryState  federation.EntryState
	ConsulStale bool
	Lag         time.Duration
	Documents   federation.Summary
}

func (s *State) copyTo(e *federation.Edge) {
	e.Revision, e.Clock, e.Digest, e.Config, e.ViewAge = s.Revision, s.Clock, s.Digest, s.Config, federation.Duration(s.ViewAge)
	e.DNSWeight, e.EntryState, e.ConsulStale = s.DNSWeight, s.EntryState, s.ConsulStale
	e.Lag, e.Documents = federation.Duration(s.Lag), s.Documents
}

// SetState sets this edge's state. A change is sent at the next gossip interval.
func (g *Gossip) SetState(s State) {
	s.Digest, s.Config = printable(s.Digest, maxDigest), printable(s.Config, maxDigest)
	s.DNSWeight = min(max(s.DNSWeight, 0), federation.MaxWeight)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.state.ViewAge = s.ViewAge // changes all the time, so it waits for the next regular message
	g.dirty = g.dirty || g.state != s
	g.state = s
	s.copyTo(&g.self)
}

// statusMessage is what an edge broadcasts at each refresh interval: its state, and a summary
// of its deviations with which peers check their copies.
type statusMessage struct {
	origin
	State
	seq                  uint64
	version, count, hash uint64 // of the deviations
	leaving              bool   // the edge is shutting down
	raw                  []byte // as received, for forwarding
}

func (s *statusMessage) fields(c *coder) {
	if c.verbatim(&s.raw) {
		return
	}
	s.origin.fields(c)
	uint64Field(c, 3, &s.seq)
	numberField(c, 4, &s.Revision, 1<<62)
	uint64Field(c, 5, &s.Clock)
	textField(c, 6, &s.Digest, maxDigest)
	textField(c, 7, &s.Config, maxDigest)
	durationField(c, 8, &s.ViewAge)
	uint64Field(c, 9, &s.version)
	numberField(c, 10, &s.count, maxRecords)
	uint64Field(c, 11, &s.hash)
	boolField(c, 12, &s.leaving)
	numberField(c, 13, &s.DNSWeight, federation.MaxWeight)
	boolField(c, 15, &s.ConsulStale)
	enumField(c, 14, &s.EntryState, federation.EntryLeaving)
	durationField(c, 16, &s.Lag)
	numberField(c, 17, &s.Documents.Revision, 1<<62)
	fingerprintField(c, 18, &s.Documents.Digest)
}

func (s *statusMessage) valid() bool { return s.origin.valid() && s.seq != 0 }

func (s *statusMessage) topic() string { return "status/" + s.edge }

// nextStatus returns this edge's status with a new sequence number. The caller holds mu.
func (g *Gossip) nextStatus() *statusMessage {
	g.statusSeq++
	return g.currentStatus()
}

func (g *Gossip) currentStatus() *statusMessage {
	return &statusMessage{
		origin: g.own.origin, State: g.state, seq: g.statusSeq, leaving: g.leaving,
		version: g.own.version, count: g.own.count, hash: g.own.hash,
	}
}

// contradicts reports whether a status in this edge's name must be overruled by a new one. The
// caller holds mu.
func (g *Gossip) contradicts(s *statusMessage) bool {
	own := g.currentStatus()
	own.ViewAge = s.ViewAge // changes all the time
	return s.seq > own.seq || s.leaving || s.seq == own.seq && !bytes.Equal(encode(nil, own), s.raw)
}

// mergeStatus merges a status and reports whether it was new. The caller holds mu.
func (g *Gossip) mergeStatus(s *statusMessage, now time.Time) bool {
	if !g.isPlausible(s.seq, now) {
		return false
	}
	if g.isOwn(s.origin) && g.contradicts(s) {
		g.statusSeq, g.dirty = max(g.statusSeq, s.seq), true
	}
	if s.EntryState == federation.EntryUnknown { // older versions send only the weight
		s.EntryState = federation.EntryWaiting
		if s.DNSWeight > 0 {
			s.EntryState = federation.EntryInService
		}
	}
	if p := g.peers[s.edge]; p != nil && p.origin() == s.origin {
		g.markSeen(p, s, now)
		switch {
		case s.seq < p.status.seq && now.Sub(p.statusAt) > echoAfter:
			// The newer status may be forged. Echo it to the peer, which can then overrule it.
			g.sendStatus(p, &p.status)
		case s.seq <= p.status.seq:
		case s.leaving:
			g.markGone(p, federation.EdgeLeft, now)
			p.status, p.statusAt = *s, now
			return true
		case !p.alive() && p.member: // the peer is still there, so its leave message was forged
			p.edge.Status = federation.EdgeAlive
			g.effects.edges = append(g.effects.edges, p.edge)
		}
	}
	p := g.livePeer(s.origin)
	if p == nil {
		return false
	}
	if s.seq <= p.status.seq {
		g.stats.Stale.Add(1)
		return false
	}
	if c := g.opts.Clock; c != nil && c.WitnessBounded(s.Clock, g.opts.MaxJump) != nil {
		g.stats.Implausible.Add(1)
		s.Clock = p.edge.Clock
	}
	p.status, p.statusAt = *s, now
	was := p.edge
	if s.copyTo(&p.edge); was != p.edge {
		g.effects.edges = append(g.effects.edges, p.edge)
	}
	g.compare(p, now)
	return true
}

// markSeen counts a status as a keepalive, unless a later one has already arrived. If the peer
// is considered dead, only its DNS entry is updated. The caller holds mu.
func (g *Gossip) markSeen(p *peer, s *statusMessage, now time.Time) {
	if s.leaving || s.seq <= p.seenSeq {
		return
	}
	p.seenSeq, p.seenAt = s.seq, now
	if e := &p.edge; e.Status == federation.EdgeDead && (e.DNSWeight != s.DNSWeight || e.EntryState != s.EntryState) {
		e.DNSWeight, e.EntryState = s.DNSWeight, s.EntryState
		g.effects.edges = append(g.effects.edges, *e)
	}
}
