package route

import "slices"

// fullShare stands for all of a lane's requests, and wholeHealth for a fully healthy zone.
// Health has finer steps, which matter when little is healthy anywhere.
const (
	fullShare   = 1 << 16
	wholeHealth = 1 << 20
)

// A zone counts as whole while 1/1.4 of its full capacity (71%) is healthy:
// Envoy's overprovisioning_factor, default 140.
const (
	overprovisionedBy = 14
	overprovisionedOf = 10
)

// shares divides 65536 first attempts among groups in ladder order, like Envoy's priority load
// but in finer steps. A group's health is 1.4 times its healthy weight divided by its full
// weight, at most 1. Each group in turn gets a share equal to its health, until nothing is
// left. If the total health is below 1, all shares are scaled up. As in Envoy, the rounding
// remainder goes to the first group with an endpoint.
// https://www.envoyproxy.io/docs/envoy/latest/intro/arch_overview/upstream/load_balancing/priority
func shares(groups []*groupDraft) []uint32 {
	// A demoted zone gets a share only if no other zone has endpoints. Its remaining endpoints
	// look healthy only because nobody has tried them yet.
	skipDemoted := slices.ContainsFunc(groups, func(g *groupDraft) bool { return !g.Demoted && len(g.Endpoints) > 0 })
	health := make([]int64, len(groups))
	total := int64(0)
	for i, g := range groups {
		if g.Demoted && skipDemoted {
			continue
		}
		health[i] = g.health()
		total += health[i]
	}
	given := make([]uint32, len(groups))
	if total == 0 {
		return given
	}
	rest := int64(fullShare)
	for i, h := range health {
		share := min(rest, h*fullShare/min(total, wholeHealth))
		given[i] = uint32(share)
		rest -= share
	}
	first := slices.IndexFunc(health, func(h int64) bool { return h > 0 })
	given[first] += uint32(rest)
	return given
}

// health returns the group's health, from 0 to wholeHealth. With any endpoint it is at least
// 1, so that the last of many endpoints still gets the requests that no other can take.
func (g *groupDraft) health() int64 {
	if len(g.Endpoints) == 0 {
		return 0
	}
	healthy := g.hundredths * overprovisionedBy
	full := g.full * overprovisionedOf * 100
	if healthy >= full {
		return wholeHealth
	}
	return max(1, healthy*wholeHealth/full)
}
