package route

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"

	"github.com/grayfed/grayfed/federation"
)

// planBuilder sorts the endpoints of a service into lanes and zones.
type planBuilder struct {
	in    *PlanInput
	lanes []laneDraft // the baseline's first

	versions   interner
	candidates [][]int32 // by version: lanes whose selector has it or has none
	zones      interner
	regions    []string // by zone, of the first instance seen there
	drafts     []groupDraft

	// Memberships in the order of the endpoints, hence of ids.
	eligible, unhealthy []member
	endpoints           []*federation.Endpoint
}

type laneDraft struct {
	name     string              // of the release; empty for the baseline
	release  *federation.Release // nil: the baseline
	selector federation.Selector
	empty    bool    // nothing is selected
	groups   []int32 // by zone: index in drafts, -1 for none
}

type groupDraft struct {
	Group
	eligible, unhealthy int
	hundredths          int64 // healthy weight, by which shares are given
	usableWeight        int64
	unhealthyWeight     int64
	full                int64
}

// member is one endpoint in one group.
type member struct{ group, endpoint int32 }

func newPlanBuilder(in *PlanInput) *planBuilder {
	b := &planBuilder{in: in, lanes: make([]laneDraft, 1, 4)}
	for _, r := range in.Releases {
		if selector, covers := r.Services[in.Name]; covers {
			b.lanes = append(b.lanes, laneDraft{name: r.Name, release: r, selector: selector})
		}
	}
	baseline := &b.lanes[0]
	if selector := in.States.Baseline(in.Service); selector != nil {
		baseline.selector = *selector
	} else {
		baseline.empty = len(b.lanes) > 1
	}
	return b
}

// sort assigns each endpoint to its groups and sums their weights.
func (b *planBuilder) sort(endpoints []*federation.Endpoint) {
	b.endpoints = endpoints
	b.eligible = make([]member, 0, len(endpoints))
	for at, e := range endpoints {
		version, isNew := b.versions.index(e.Version)
		if isNew {
			b.candidates = append(b.candidates, b.lanesOf(e.Version))
		}
		for _, lane := range b.candidates[version] {
			l := &b.lanes[lane]
			if len(l.selector.Tags) > 0 && !l.selector.Matches(e.Instance) {
				continue
			}
			b.add(l, e, int32(at))
		}
	}
}

// lanesOf returns the lanes that instances of a version can be in.
func (b *planBuilder) lanesOf(version string) []int32 {
	var lanes []int32
	for i := range b.lanes {
		if l := &b.lanes[i]; !l.empty && (l.selector.Version == "" || l.selector.Version == version) {
			lanes = append(lanes, int32(i))
		}
	}
	return lanes
}

func (b *planBuilder) add(l *laneDraft, e *federation.Endpoint, at int32) {
	group := b.group(l, e)
	g := &b.drafts[group]
	switch {
	case e.Draining:
		g.Draining++
	case e.Weight <= 0:
		g.Weightless++
	case e.Health.Usable():
		g.hundredths += e.EffectiveWeight()
		g.usableWeight += int64(e.Weight)
		g.eligible++
		b.eligible = append(b.eligible, member{group: group, endpoint: at})
	default:
		g.unhealthyWeight += int64(e.Weight)
		g.unhealthy++
		b.unhealthy = append(b.unhealthy, member{group: group, endpoint: at})
	}
}

func (b *planBuilder) group(l *laneDraft, e *federation.Endpoint) int32 {
	zone, isNew := b.zones.index(e.Zone)
	if isNew {
		b.regions = append(b.regions, e.Region)
	}
	for len(l.groups) <= int(zone) {
		l.groups = append(l.groups, -1)
	}
	if l.groups[zone] < 0 {
		l.groups[zone] = int32(len(b.drafts))
		b.drafts = append(b.drafts, groupDraft{Group: Group{
			Zone: e.Zone, Region: b.regions[zone],
			Local: e.Zone == b.in.Topology.Zone, Demoted: b.in.Demoted[e.Zone],
			Near: b.regions[zone] == b.in.Topology.Region && !b.in.Demoted[e.Zone],
		}})
	}
	return l.groups[zone]
}

// gather gives each group its endpoints, out of one array for all.
func (b *planBuilder) gather() {
	all := make([]*federation.Endpoint, len(b.eligible)+len(b.unhealthy))
	cut := func(n int) (part []*federation.Endpoint) {
		part, all = all[:0:n], all[n:]
		return part
	}
	for i := range b.drafts {
		g := &b.drafts[i]
		g.Endpoints, g.Unhealthy = cut(g.eligible), cut(g.unhealthy)
	}
	for _, m := range b.eligible {
		g := &b.drafts[m.group]
		g.Endpoints = append(g.Endpoints, b.endpoints[m.endpoint])
	}
	for _, m := range b.unhealthy {
		g := &b.drafts[m.group]
		g.Unhealthy = append(g.Unhealthy, b.endpoints[m.endpoint])
	}
}

// measure sets each group's full capacity: the baseline's zone_capacity if it is configured,
// and otherwise the value from its history.
func (b *planBuilder) measure() {
	water := b.in.HighWater
	if water != nil {
		water.begin()
	}
	for i := range b.lanes {
		l := &b.lanes[i]
		groups := b.groups(l)
		for _, g := range groups {
			g.full = g.usableWeight + g.unhealthyWeight
		}
		if water != nil && !l.empty {
			water.observe(b.in.Now, l.name, l.selector, groups)
		}
		if l.release != nil || b.in.Service == nil {
			continue
		}
		for _, g := range groups {
			if declared := b.in.Service.ZoneCapacity[g.Zone]; declared > 0 {
				g.full = int64(declared)
			}
		}
	}
	if water != nil {
		water.end()
	}
}

// groups returns the groups of a lane.
func (b *planBuilder) groups(l *laneDraft) []*groupDraft {
	drafts := make([]*groupDraft, 0, len(l.groups))
	for _, group := range l.groups {
		if group >= 0 {
			drafts = append(drafts, &b.drafts[group])
		}
	}
	return drafts
}

// selectorHash returns a hash of the lane's selector that is the same on every edge.
func (l *laneDraft) selectorHash() uint64 {
	hash := fnv.New64a()
	fmt.Fprintf(hash, "%t %q", l.empty, l.selector.Version)
	for _, tag := range slices.Sorted(maps.Keys(l.selector.Tags)) {
		fmt.Fprintf(hash, " %q=%q", tag, l.selector.Tags[tag])
	}
	return hash.Sum64()
}

// lane sorts a lane's groups into ladder order and computes their shares.
func (b *planBuilder) lane(l *laneDraft) *Lane {
	drafts := b.groups(l)
	slices.SortFunc(drafts, func(x, y *groupDraft) int {
		return cmp.Or(
			oneIf(x.Demoted)-oneIf(y.Demoted),
			oneIf(y.Local)-oneIf(x.Local),
			oneIf(y.Region == b.in.Topology.Region)-oneIf(x.Region == b.in.Topology.Region),
			cmp.Compare(b.rank(x.Zone), b.rank(y.Zone)),
			cmp.Compare(x.Zone, y.Zone),
		)
	})
	lane := &Lane{Subset: cmp.Or(l.name, Baseline), SelectorHash: l.selectorHash(), Groups: make([]*Group, len(drafts))}
	groups := make([]Group, len(drafts)) // copies, so that the drafts can be freed
	for i, share := range shares(drafts) {
		d := drafts[i]
		d.Share = share
		d.Weight, d.Full = int((d.hundredths+99)/100), int(d.full)
		groups[i] = d.Group
		lane.Groups[i] = &groups[i]
	}
	return lane
}

// rank returns a zone's position in the configured order.
func (b *planBuilder) rank(zone string) int {
	if at := slices.Index(b.in.Topology.ZoneOrder, zone); at >= 0 {
		return at
	}
	return len(b.in.Topology.ZoneOrder)
}

// interner numbers names in order of first use. Comparing a few names is cheaper than
// hashing, but a client may register many, so later names go into a map.
type interner struct {
	first []string // up to fewNames
	rest  map[string]int32
}

const fewNames = 8

func (n *interner) index(name string) (index int32, isNew bool) {
	if at := slices.Index(n.first, name); at >= 0 {
		return int32(at), false
	}
	if at, found := n.rest[name]; found {
		return at, false
	}
	switch index = int32(len(n.first) + len(n.rest)); {
	case index < fewNames:
		n.first = append(n.first, name)
	case n.rest == nil:
		n.rest = map[string]int32{name: index}
	default:
		n.rest[name] = index
	}
	return index, true
}
