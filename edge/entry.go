package edge

import (
	"net"
	"net/netip"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/federation"
)

// ownEntry is what an edge with this data listener says of its entry in DNS;
// the zero one without a failover section.
func ownEntry(p *config.Bootstrap, data net.Addr) federation.DNSEntry {
	f := p.Failover
	if f == nil {
		return federation.DNSEntry{}
	}
	entry := federation.DNSEntry{
		Role: f.Role, Addresses: federation.AddressesOf(f.Addresses), Port: uint16(f.Port),
		Weight: f.Weight, TLS: p.Listen.TLS != nil,
	}
	if tcp, ok := data.(*net.TCPAddr); ok {
		if len(f.Addresses) == 0 {
			entry.Addresses = federation.AddressesOf([]netip.Addr{tcp.AddrPort().Addr().Unmap()})
		}
		if f.Port == 0 {
			entry.Port = tcp.AddrPort().Port()
		}
	}
	return entry
}

// entryOf is what an edge said of its entry; false: it has none that could be
// used. Its weight is what it asked for last, or its full one.
func entryOf(e *federation.Edge) (failover.Entry, bool) {
	role, err := failover.ParseRole(e.DNSEntry.Role)
	addresses := e.DNSEntry.Addresses.List()
	if err != nil || len(addresses) == 0 || e.DNSEntry.Port == 0 {
		return failover.Entry{}, false
	}
	weight := e.DNSWeight
	if weight <= 0 {
		weight = e.DNSEntry.Weight
	}
	return failover.Entry{
		Edge: e.ID, Zone: e.Zone, Role: role, Addresses: addresses, Port: e.DNSEntry.Port,
		Weight: min(max(weight, 1), failover.MaxWeight), Full: min(max(e.DNSEntry.Weight, 1), failover.MaxWeight),
	}, true
}

// heardOf returns what the registry and gossip say of another edge's entry; false: it has none.
// oneWay says that its packets get here, even if gossip considers it dead.
func heardOf(e *federation.Edge, oneWay bool) (failover.Member, bool) {
	entry, ok := entryOf(e)
	heard := failover.Member{
		Entry: entry, Target: failover.Target{Edge: e.ID, Address: e.Data, TLS: e.DNSEntry.TLS},
		Incarnation: e.Incarnation, OneWay: oneWay, State: e.EntryState, ConsulStale: e.ConsulStale,
	}
	switch e.Status {
	case federation.EdgeAlive, federation.EdgeSuspect:
		heard.Gossip = failover.Alive
	case federation.EdgeDead:
		heard.Gossip = failover.Dead
	case federation.EdgeLeft:
		heard.Gossip, heard.State = failover.Dead, federation.EntryLeaving
	case federation.EdgeUnknown: // registered, and not met
	}
	return heard, ok
}

// reported is this edge's own entry for people, with what Consul says of it.
func (f *dnsFailover) reported(d failover.Decision) failover.EntryStatus {
	s := failover.Own(f.weighted(d), d.State)
	s.Probe = failover.VerdictUnknown // it does not probe itself
	if view := f.leaderView(); view != nil {
		s.Consul = failover.Dead
		if own := view.Of(f.edge.self.ID); own != nil && own.Alive {
			s.Consul = failover.Alive
		}
	}
	return s
}

// weighted is the entry with its weight of now; while it is out, with its full
// one, as other edges have it then: all answer the same.
func (f *dnsFailover) weighted(d failover.Decision) failover.Entry {
	entry := f.entry
	if d.InService {
		entry.Weight = d.Weight
	}
	return entry
}

// share is the weight that this edge's entry is to have now, 0 while it is out.
func (f *dnsFailover) share() int {
	if d := f.picture().decision; d.InService {
		return d.Weight
	}
	return 0
}
