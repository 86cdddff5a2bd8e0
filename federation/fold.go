package federation

// fold judges an instance's health. An instance with a denied address, or one that has
// reported its own failure, is unhealthy. Otherwise this edge's own record decides, then the
// edges in the instance's zone, then the majority of the other observers. Without any record
// the instance is usable.
//
// Only records that are not healthy are gossiped. So if a live edge reports nothing on an
// instance in its zone, the instance counts as healthy. Without that rule, one distant
// observer with a broken network path would decide for all edges.
func (p *patch) fold(i *Instance) Health {
	if p.catalog.DenyAddress(i.Zone, i.Address) != "" {
		return Health{Status: Unhealthy, Source: SourceAddress}
	}
	if i.Failed {
		return Health{Status: Unhealthy, Source: SourceInstance}
	}
	held := p.catalog.evidence[i.Key]
	if len(held) == 0 {
		return Health{}
	}
	self := p.catalog.opts.Self
	var zone, others tally
	for n := range held {
		r := &held[n]
		switch {
		case r.Status == HealthUnknown:
		case r.Observer == self:
			return Health{Status: r.Status, Percent: percent(r), Source: SourceOwn}
		case zoneOf(p.edges, r.Observer) == i.Zone:
			zone.add(r)
		default:
			others.add(r)
		}
	}
	if zone.count == 0 && zoneObserved(p.edges, i.Zone, self) {
		return Health{Status: Healthy, Percent: 100, Source: SourceZone}
	}
	if zone.count > 0 {
		return zone.health(SourceZone)
	}
	if others.count > 0 {
		return others.health(SourceMajority)
	}
	return Health{}
}

func zoneOf(edges []Edge, edge string) string {
	for n := range edges {
		if edges[n].ID == edge {
			return edges[n].Zone
		}
	}
	return ""
}

func zoneObserved(edges []Edge, zone, self string) bool {
	for n := range edges {
		if e := &edges[n]; e.Zone == zone && e.ID != self && e.observes() {
			return true
		}
	}
	return false
}

// tally counts observers of one kind.
type tally struct {
	count, unhealthy int
	recovering       uint8 // lowest percent among those that say Recovering; 0: none
}

func (t *tally) add(r *HealthRecord) {
	t.count++
	switch r.Status {
	case Unhealthy:
		t.unhealthy++
	case Recovering:
		if pc := percent(r); t.recovering == 0 || pc < t.recovering {
			t.recovering = pc
		}
	case Healthy, HealthUnknown:
	}
}

// health returns unhealthy only if more than half of the observers say so.
func (t *tally) health(source HealthSource) Health {
	switch {
	case 2*t.unhealthy > t.count:
		return Health{Status: Unhealthy, Source: source}
	case t.recovering > 0:
		return Health{Status: Recovering, Percent: t.recovering, Source: source}
	}
	return Health{Status: Healthy, Percent: 100, Source: source}
}

// percent returns a record's Percent, clamped because the record may come from the network.
func percent(r *HealthRecord) uint8 {
	switch r.Status {
	case Healthy:
		return 100
	case Recovering:
		return min(max(r.Percent, 1), 100)
	case Unhealthy, HealthUnknown:
	}
	return 0
}
