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

// tiers are what is answered, best first; the first that anything fits is the
// answer.
var tiers = [...]func(*EntryStatus) bool{
	(*EntryStatus).isServing,
	// Every primary that could serve: it waits out its hold, which nobody can afford now, or
	// has only just answered that it is ready.
	func(s *EntryStatus) bool {
		could := s.State == federation.EntryWaiting || s.State == federation.EntryUnknown && s.Probe == Alive
		return s.Role == Primary && could && !s.isUnreachable()
	},
	// Every primary that still answers: one that leaves serves until it has gone.
	func(s *EntryStatus) bool { return s.Role == Primary && s.Probe == Alive },
	// Every primary that shows a sign of life: it may be beyond a partition that clients
	// do not see.
	func(s *EntryStatus) bool {
		return s.Role == Primary && s.State != federation.EntryLeaving && (s.Consul == Alive || s.Gossip == Alive)
	},
	// Every primary that did not say that it leaves: this edge may be the one that is cut off.
	func(s *EntryStatus) bool { return s.Role == Primary && s.State != federation.EntryLeaving },
	func(s *EntryStatus) bool { return s.Role == Primary },
	func(*EntryStatus) bool { return true },
}

// IsLastResort reports whether no edge was found that is in service and answers this edge's probes:
// clients should ask again for what [Answer] says then, rather than keep it, as the standby may
// be about to go in.
func IsLastResort(entries []EntryStatus) bool {
	return !slices.ContainsFunc(entries, func(s EntryStatus) bool { return s.isServing() && s.Probe == Alive })
}

// Answer folds what is known into what DNS answers, by edge id. It is never
// empty when there are entries.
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
