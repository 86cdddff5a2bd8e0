package failover

import (
	"cmp"
	"slices"

	"github.com/grayfed/grayfed/federation"
)

// Share is one entry of a DNS answer. Weights are relative and at least 1.
type Share struct {
	Entry
	Weight int
}

// tiers are the conditions for being in the answer, best first. The first that any entry meets is
// used.
var tiers = [...]func(*EntryStatus) bool{
	(*EntryStatus).isServing,
	// Primaries that could serve: they wait for Hold to pass, or have only just become ready.
	func(s *EntryStatus) bool {
		could := s.State == federation.EntryWaiting || s.State == federation.EntryUnknown && s.Probe == Alive
		return s.Role == Primary && could && !s.isUnreachable()
	},
	// Primaries that answer probes. One that is leaving serves until it has stopped.
	func(s *EntryStatus) bool { return s.Role == Primary && s.Probe == Alive },
	// Primaries that Consul or gossip sees. Clients may not be affected by the partition.
	func(s *EntryStatus) bool {
		return s.Role == Primary && s.State != federation.EntryLeaving && (s.Consul == Alive || s.Gossip == Alive)
	},
	// Primaries that are not leaving. This edge may be the one that is cut off.
	func(s *EntryStatus) bool { return s.Role == Primary && s.State != federation.EntryLeaving },
	func(s *EntryStatus) bool { return s.Role == Primary },
	func(*EntryStatus) bool { return true },
}

// IsLastResort reports whether no edge is in service and answers probes. Clients should then not
// cache the result of [Answer], because the standby may be about to take over.
func IsLastResort(entries []EntryStatus) bool {
	return !slices.ContainsFunc(entries, func(s EntryStatus) bool { return s.isServing() && s.Probe == Alive })
}

// Answer returns what DNS answers, sorted by edge. It is empty only if entries is.
func Answer(entries []EntryStatus) []Share {
	for _, fits := range tiers {
		var shares []Share
		for i := range entries {
			if s := &entries[i]; fits(s) {
				shares = append(shares, Share{Entry: s.Entry, Weight: s.weight()})
			}
		}
		if len(shares) > 0 {
			slices.SortFunc(shares, func(a, b Share) int { return cmp.Compare(a.Edge, b.Edge) })
			return shares
		}
	}
	return nil
}
