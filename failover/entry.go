// Package failover decides, from what an edge knows, whether clients are sent
// to it by DNS and with which weight, and what DNS answers. It is pure: no
// clock, no network, no randomness. Each edge decides about its own entry
// alone, so that an edge that is cut off cannot demote the others.
package failover

import (
	"fmt"
	"net"
	"net/netip"
	"strconv"

	"github.com/grayfed/grayfed/federation"
)

// MaxWeight is the highest weight of an entry; the lowest is 1, as Consul
// refuses a passing weight below it: "out" is a failing check instead.
const MaxWeight = 1000

// ClampWeight returns the nearest weight from 1 to MaxWeight.
func ClampWeight(weight int) int { return min(max(weight, 1), MaxWeight) }

// Role is what a zone is for.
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

// String is the name used by configuration, Consul and the API.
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
	Weight     int          // its share now, 1 to MaxWeight
	Full       int          // its share when all is well; 0: not known
}

// Verdict is what one means of knowing says of an edge.
type Verdict uint8

// The verdicts. Unknown is neither: the means itself is not to be had, or has
// not looked yet.
const (
	VerdictUnknown Verdict = iota
	Alive
	Dead
)

var verdictNames = [...]string{"unknown", "alive", "dead"}

// String is the name used by the API.
func (v Verdict) String() string {
	if int(v) >= len(verdictNames) {
		return verdictNames[VerdictUnknown]
	}
	return verdictNames[v]
}

// EntryStatus is an entry with what this edge knows of it: what the edge says of itself, and
// whether it lives, by three witnesses.
type EntryStatus struct {
	Entry
	// State is what the edge said of the entry last, by gossip, in Consul or to a probe.
	State federation.EntryState
	// Maintenance says that operators took the edge out of service in Consul.
	Maintenance bool
	// Consul is Alive when a Consul leader has an entry of the edge, and neither its node nor a
	// check as critical. It is Dead otherwise, also while the edge cannot keep its entry up to
	// date, and Unknown when no leader answered recently.
	Consul Verdict
	// Flapping says that recently a Consul leader considered the edge dead and took
	// it back, while this edge could reach it by neither means of its own: in
	// Serf, a node that misses the other spreads its death, until that one has
	// heard of it and said otherwise, again and again.
	Flapping bool
	// Gossip is what the edges hold of each other. It is Alive also of an edge
	// whose packets still get here, while none gets there. It is Dead also of an edge
	// that has not been heard since this one started, once gossip has run for
	// longer than it takes to find one: else a standby that starts after the
	// primaries died would wait for ever.
	Gossip Verdict
	// Probe is what this edge's own probes of that edge's data listener say, one
	// at each heartbeat: Alive after an answer, Dead after Options.ConsecutiveChecks in a
	// row without.
	Probe Verdict
}

// Own returns this edge's own entry as others see it.
func Own(e Entry, state federation.EntryState) EntryStatus {
	return EntryStatus{Entry: e, State: state, Gossip: Alive, Probe: Alive}
}

// isUnreachable reports whether nobody gets to the edge: neither gossip nor this edge's probes
// find it alive, and two of the three witnesses find it dead. Consul alone never is enough:
// an agent that is slow, or gone, says nothing of the edge beside it.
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

// isLost reports whether nobody is to be served there: the edge or operators have said so, or
// every witness finds it dead.
func (s *EntryStatus) isLost() bool {
	return s.State == federation.EntryLeaving || s.Maintenance || s.Consul == Dead && s.Gossip == Dead && s.Probe == Dead
}

// weight is the entry's, within its range whatever a remote edge wrote.
func (s *EntryStatus) weight() int { return min(max(1, s.Weight), MaxWeight) }

// full is the weight that the entry has when all is well.
func (s *EntryStatus) full() int { return min(max(s.Weight, s.Full, 1), MaxWeight) }

// hostPort is where clients reach the edge.
func (e *Entry) hostPort() string {
	if len(e.Addresses) == 0 {
		return ""
	}
	return net.JoinHostPort(e.Addresses[0].String(), strconv.Itoa(int(e.Port)))
}
