package gossip

import "maps"

// maxStrangers is how many edges may take part that the registry does not know:
// all that start while it does not answer. While it answers, maxWaiting may, as
// an edge may be met before it is registered. So edges that somebody made up
// take no place of others, and hardly slow down the search for the dead.
const (
	maxUnregistered          = 64
	maxUnregisteredExclusive = 8
)

// registeredEdges are the edges that the registry knows. It is never changed.
type registeredEdges struct {
	addresses map[string]string // of gossip, by edge id
	exclusive bool
}

// SetJoinAddresses gives the gossip addresses of the edges in the registry, by id. Those
// that are not alive are tried for ever; ill-formed addresses are not. With only,
// no other edge counts: it is shown to nobody, and nothing that it says is taken.
// Without only, every edge counts that was not refused before.
// The map must not be changed afterwards.
func (g *Gossip) SetJoinAddresses(addresses map[string]string, only bool) {
	before := g.registered.Load()
	if before.exclusive == only && maps.Equal(before.addresses, addresses) {
		return
	}
	g.registered.Store(&registeredEdges{addresses: addresses, exclusive: only})
	signal(g.wake)
	signal(g.rejoinNow)
}

// accepts reports whether what an edge says is taken. One that the registry did not know
// while it answered stays out until it is registered. Held under mu, and only by Run.
func (g *Gossip) accepts(id string) bool {
	if _, registered := g.applied.addresses[id]; registered {
		delete(g.rejected, id)
		return true
	}
	if g.applied.exclusive && len(g.rejected) < maxUnregistered {
		g.rejected[id] = true
	}
	return !g.applied.exclusive && !g.rejected[id]
}

// admits reports whether membership may take an edge in beside its members.
func (k *registeredEdges) admits(id string, members map[string]memberChange) bool {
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
	if k.exclusive {
		return strangers < maxUnregisteredExclusive
	}
	return strangers < maxUnregistered
}
