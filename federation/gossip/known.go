package gossip

import "maps"

// maxStrangers is how many edges may take part that the registry does not know:
// all that start while it does not answer. While it answers, maxWaiting may, as
// an edge may be met before it is registered. So edges that somebody made up
// take no place of others, and hardly slow down the search for the dead.
const (
	maxStrangers = 64
	maxWaiting   = 8
)

// known are the edges that the registry knows. It is never changed.
type known struct {
	addresses map[string]string // of gossip, by edge id
	only      bool
}

// SetJoinAddresses gives the gossip addresses of the edges in the registry, by id. Those
// that are not alive are tried for ever; ill-formed addresses are not. With only,
// no other edge counts: it is shown to nobody, and nothing that it says is taken.
// Without only, every edge counts that was not refused before.
// The map must not be changed afterwards.
func (g *Gossip) SetJoinAddresses(addresses map[string]string, only bool) {
	before := g.known.Load()
	if before.only == only && maps.Equal(before.addresses, addresses) {
		return
	}
	g.known.Store(&known{addresses: addresses, only: only})
	signal(g.wake)
	signal(g.kick)
}

// counts reports whether what an edge says is taken. One that the registry did not know
// while it answered stays out until it is registered. Held under mu, and only by Run.
func (g *Gossip) counts(id string) bool {
	if _, registered := g.judged.addresses[id]; registered {
		delete(g.refused, id)
		return true
	}
	if g.judged.only && len(g.refused) < maxStrangers {
		g.refused[id] = true
	}
	return !g.judged.only && !g.refused[id]
}

// admits reports whether membership may take an edge in beside its members.
func (k *known) admits(id string, members map[string]change) bool {
	if _, registered := k.addresses[id]; registered {
		return true
	}
	if _, member := members[id]; member {
		return true
	}
	strangers := 0
	for other := range members {
		if _, registered := k.addresses[other]; !registered {
			strangers++
		}
	}
	if k.only {
		return strangers < maxWaiting
	}
	return strangers < maxStrangers
}
