package gossip

import (
	"maps"
	"slices"
	"time"
)

// loadsPerMessage keeps a message of loads within one packet: an entry has at
// most two names of 128 bytes, typically 50.
const loadsPerMessage = 4

// announceLoads sends the changes since the last time. Held under mu.
func (g *Gossip) announceLoads() {
	for entries := range slices.Chunk(slices.Collect(maps.Values(g.pending)), loadsPerMessage) {
		g.loadSeq++
		l := loads{origin: g.own.origin, seq: g.loadSeq, entries: entries}
		g.broadcast(sequenceName("l", l.edge, l.seq), l.append(newMessage(kindLoad, g.name)))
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

// repeatLoads makes all that is in flight to be announced again. Held under mu.
func (g *Gossip) repeatLoads() { maps.Copy(g.pending, g.loads) }

// correctLoads announces again what somebody else told in this edge's name. Held
// under mu.
func (g *Gossip) correctLoads(l *loads) {
	g.loadSeq = max(g.loadSeq, l.seq)
	for _, e := range l.entries {
		if own := g.loads[e.key]; l.seq > own.seq && e.inFlight != own.inFlight {
			g.pending[e.key] = load{key: e.key, inFlight: own.inFlight}
		}
	}
}

// mergeLoads merges what another edge has in flight and reports whether any of
// it is news. Held under mu.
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
	news := false
	for _, e := range l.entries {
		held, known := p.loads[e.key]
		if known && l.seq <= held.seq {
			continue
		}
		if !known && len(p.loads) >= maxLoads {
			g.stats.loadsFull.Add(1)
			continue
		}
		news = true
		p.loads[e.key] = heldLoad{inFlight: e.inFlight, seq: l.seq, at: now}
		if held.inFlight != e.inFlight {
			g.effects.loads = append(g.effects.loads, loadChange{edge: p.edge.ID, key: e.key, inFlight: int64(e.inFlight)})
		}
	}
	if !news {
		g.stats.stale.Add(1)
	}
	return news
}
