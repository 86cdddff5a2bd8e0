package gossip

import (
	"maps"

	"github.com/grayfed/grayfed/federation/wait"
)

// Limits on members that the registry does not know. While the registry is unavailable, every
// edge that starts is such a member. While it is available, an edge may still join just before
// it registers. With these limits, forged members cannot crowd out real ones, and hardly slow
// down failure detection.
const (
	maxUnregistered          = 64
	maxUnregisteredExclusive = 8
)

// registeredEdges are the edges in the registry. The value is immutable.
type registeredEdges struct {
	addresses map[string]string // of gossip, by edge id
	exclusive bool
}

// SetJoinAddresses sets the gossip addresses of the registered edges, by id. Edges that are
// not alive are retried forever, unless their address is malformed. With exclusive, all other
// edges and their messages are ignored. Without it, only edges that were ignored before are.
// The caller must not change the map afterwards.
func (g *Gossip) SetJoinAddresses(addresses map[string]string, exclusive bool) {
	before := g.registered.Load()
	if before.exclusive == exclusive && maps.Equal(before.addresses, addresses) {
		return
	}
	g.registered.Store(&registeredEdges{addresses: addresses, exclusive: exclusive})
	wait.Wake(g.wake)
	wait.Wake(g.rejoinNow)
}

// accepts reports whether an edge may be a peer. An edge that was rejected while the registry
// was available stays rejected until it registers. Only Run calls it, with mu held.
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

// admits reports whether memberlist may add an edge to the given members.
func (k *registeredEdges) admits(id string, members map[string]memberChange) bool {
	if _, registered := k.addresses[id]; registered {
		return true
	}
	if _, member := members[id]; member {
		return true
	}
	unregistered := 0
	for other := range members {
		if _, registered := k.addresses[other]; !registered {
			unregistered++
		}
	}
	if k.exclusive {
		return unregistered < maxUnregisteredExclusive
	}
	return unregistered < maxUnregistered
}
