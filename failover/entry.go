// Package failover decides whether an edge's DNS entry is in service, with which weight, and what
// DNS answers. It is pure: it uses no clock, network or randomness. Each edge decides only about
// its own entry, so an edge that is cut off cannot take the others out of service.
package failover

import (
	"fmt"
	"net"
	"net/netip"
	"strconv"

	"github.com/grayfed/grayfed/federation"
)

// MaxWeight is the highest weight of an entry. The lowest is 1, because Consul rejects 0.
const MaxWeight = 1000

// ClampWeight returns the nearest weight from 1 to MaxWeight.
func ClampWeight(weight int) int { return min(max(weight, 1), MaxWeight) }

// Role says when a zone gets clients.
type Role uint8

// The roles.
const (
	RoleUnknown Role = iota
	// Primary zones share the clients by weight.
	Primary
	// Standby zones get clients only while no primary can.
	Standby
)

var roleNames = [...]string{"unknown", "primary", "standby"}

// String returns the name used by configuration, Consul and the API.
func (r Role) String() string {
	if int(r) >= len(roleNames) {
		return roleNames[RoleUnknown]
	}
	return roleNames[r]
}

// ParseRole reads "primary" or "standby"; anything else is an error.
func ParseRole(text string) (Role, error) {
	for _, r := range []Role{Primary, Standby} {
		if text == r.String() {
			return r, nil
		}
	}
	return RoleUnknown, fmt.Errorf("role is %q, allowed primary or standby", text)
}

// Entry is what one edge publishes for DNS.
type Entry struct {
	Edge, Zone string
	Role       Role
	Addresses  []netip.Addr // where clients reach its data listener, 1 to 8, IPv4 and IPv6
	Port       uint16       // of its data listener
	Weight     int          // current, 1 to MaxWeight
	Full       int          // the configured weight; 0 if unknown
}

// Verdict is what one witness (Consul, gossip or probes) reports about an edge.
type Verdict uint8

// The verdicts. VerdictUnknown means that the witness is unavailable or has not checked yet.
const (
	VerdictUnknown Verdict = iota
	Alive
	Dead
)

var verdictNames = [...]string{"unknown", "alive", "dead"}

// String returns the name used by the API.
func (v Verdict) String() string {
	if int(v) >= len(verdictNames) {
		return verdictNames[VerdictUnknown]
	}
	return verdictNames[v]
}

// EntryStatus is an entry with the state that its edge reports and the verdicts of the witnesses.
type EntryStatus struct {
	Entry
	// State is what the edge last reported by gossip, in Consul or to a probe.
	State federation.EntryState
	// Maintenance says that operators took the edge out of service in Consul.
	Maintenance bool
	// Consul is Alive if a leader has the edge's entry and neither its node nor a check is
	// critical. Otherwise it is Dead, also while the edge cannot update its entry. Without a leader
	// it is unknown.
	Consul Verdict
	// Flapping is set if Consul recently changed from Dead to Alive while neither gossip nor probes
	// reached the edge. In Serf, a node that cannot reach another declares it dead again and again,
	// and each time the other refutes it.
	Flapping bool
	// Gossip is also Alive if the edge's packets arrive in this direction only. It is also Dead if
	// gossip has had enough time to find the edge and has never seen it.
	Gossip Verdict
	// Probe is Alive after the edge's data listener answered a probe, and Dead after
	// Options.ConsecutiveChecks failed ones.
	Probe Verdict
}

// Own returns this edge's own entry as others see it.
func Own(e Entry, state federation.EntryState) EntryStatus {
	return EntryStatus{Entry: e, State: state, Gossip: Alive, Probe: Alive}
}

// isUnreachable reports whether neither gossip nor probes reach the edge and two witnesses consider
// it dead. Consul alone is never enough, because its agent may fail while the edge works.
func (s *EntryStatus) isUnreachable() bool {
	dead := 0
	for _, v := range [...]Verdict{s.Consul, s.Gossip, s.Probe} {
		if v == Dead {
			dead++
		}
	}
	return s.Gossip != Alive && s.Probe != Alive && dead >= 2
}

// isServing reports whether clients are to be sent to the edge.
func (s *EntryStatus) isServing() bool {
	switch s.State {
	case federation.EntryInService:
		return !s.isUnreachable()
	case federation.EntryUnknown: // gossip does not get through, but the edge says that it is ready
		return s.Role == Primary && s.Gossip != Alive && s.Probe == Alive
	default:
		return false
	}
}

// isLost reports whether the edge is leaving, in maintenance, or dead to all three witnesses.
func (s *EntryStatus) isLost() bool {
	return s.State == federation.EntryLeaving || s.Maintenance || s.Consul == Dead && s.Gossip == Dead && s.Probe == Dead
}

// weight returns the current weight, clamped because it comes from another edge.
func (s *EntryStatus) weight() int { return ClampWeight(s.Weight) }

// full returns the configured weight, clamped in the same way.
func (s *EntryStatus) full() int { return ClampWeight(max(s.Weight, s.Full)) }

// hostPort returns where clients reach the edge.
func (e *Entry) hostPort() string {
	if len(e.Addresses) == 0 {
		return ""
	}
	return net.JoinHostPort(e.Addresses[0].String(), strconv.Itoa(int(e.Port)))
}
