package gossip

import (
	"maps"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// loadsPerMessage keeps a message of loads within one packet: an entry has at
// most two names of 128 bytes, typically 50.
const loadsPerMessage = 4

// announceLoads broadcasts the pending loads. The caller holds mu.
func (g *Gossip) announceLoads() {
	for entries := range slices.Chunk(slices.Collect(maps.Values(g.pending)), loadsPerMessage) {
		g.loadSeq++
		l := loads{origin: g.own.origin, seq: g.loadSeq, entries: entries}
		g.broadcast(l.topic(), g.message(kindLoad, &l))
		for _, e := range entries {
			if e.inFlight == 0 {
				delete(g.loads, e.key)
				continue
			}
			e.seq = l.seq
			g.loads[e.key] = e
		}
	}
	clear(g.pending)
}

// correctLoads overrules loads that were forged in this edge's name. The caller holds mu.
func (g *Gossip) correctLoads(l *loads) {
	g.loadSeq = max(g.loadSeq, l.seq)
	for _, e := range l.entries {
		if own := g.loads[e.key]; l.seq > own.seq && e.inFlight != own.inFlight {
			g.pending[e.key] = load{key: e.key, inFlight: own.inFlight}
		}
	}
}

// mergeLoads merges a peer's loads and reports whether any was new. The caller holds mu.
func (g *Gossip) mergeLoads(l *loads, now time.Time) bool {
	if !g.isPlausible(l.seq, now) {
		return false
	}
	if g.isOwn(l.origin) {
		g.correctLoads(l)
	}
	p := g.livePeer(l.origin)
	if p == nil {
		return false
	}
	isNew := false
	for _, e := range l.entries {
		held, known := p.loads[e.key]
		if known && l.seq <= held.seq {
			continue
		}
		if !known && len(p.loads) >= maxLoads {
			g.stats.LoadsFull.Add(1)
			continue
		}
		isNew = true
		p.loads[e.key] = load{key: e.key, inFlight: e.inFlight, seq: l.seq, received: now}
		if held.inFlight != e.inFlight {
			g.reportLoad(p.edge.ID, e.key, e.inFlight)
		}
	}
	if !isNew {
		g.stats.Stale.Add(1)
	}
	return isNew
}

// PublishLoad announces how many requests this edge has in flight to an endpoint. Call it only
// for endpoints in other zones that declare a capacity: edges use it to decide on spillover.
// Calls are coalesced, and only changes are sent at once.
func (g *Gossip) PublishLoad(key federation.Key, inFlight int64) {
	if !validKey(key) {
		return
	}
	n := min(max(inFlight, 0), federation.MaxCapacity)
	g.mu.Lock()
	defer g.mu.Unlock()
	held, known := g.loads[key]
	switch {
	case known && held.inFlight == n, !known && n == 0:
		return
	case !known && len(g.loads) >= maxLoads:
		g.stats.LoadsFull.Add(1)
		return
	}
	g.loads[key] = load{key: key, inFlight: n, seq: held.seq}
	g.pending[key] = g.loads[key]
}

// reportLoad schedules a call of OnLoad. The caller holds mu.
func (g *Gossip) reportLoad(edge string, key federation.Key, inFlight int64) {
	if g.opts.OnLoad != nil {
		g.effects.add(func() { g.opts.OnLoad(edge, key, inFlight) })
	}
}
