package federation

import (
	"cmp"
	"slices"
)

// Judgement explains an endpoint's health: whose evidence decided, and which edges disagree.
type Judgement struct {
	Health
	// Reason says why the endpoint is not healthy. Observer is the edge that reported it, the
	// one with the lowest id if there are several. It is empty if no edge's record decided.
	Observer, Reason string
	// Others are the records with a different status, sorted by edge.
	Others []HealthRecord
}

// Judgement explains an endpoint's health. An endpoint without records is healthy if an edge
// of its zone is alive, because that edge would report a problem.
func (c *Catalog) Judgement(e *Endpoint) Judgement {
	edges, self := c.Snapshot().Edges, c.opts.Self
	j := Judgement{Health: e.Health}
	switch {
	case e.Denied():
		j.Reason = "no requests and no probes, as its address is denied: " + c.DenyAddress(e.Zone, e.Address)
		return j
	case e.Failed: // whatever probes say
		j.Reason = "its program has ended unexpectedly"
		return j
	case e.Health.Status == HealthUnknown && zoneObserved(edges, e.Zone, self):
		j.Health = Health{Status: Healthy, Percent: 100, Source: SourceZone}
	}
	for _, r := range c.Evidence(e.Key) {
		source := SourceMajority
		switch {
		case r.Status == HealthUnknown:
			continue
		case r.Observer == self:
			source = SourceOwn
		case zoneOf(edges, r.Observer) == e.Zone:
			source = SourceZone
		}
		if r.Status != j.Status {
			j.Others = append(j.Others, r)
		} else if source == j.Source && r.Status != Healthy && (j.Observer == "" || r.Observer < j.Observer) {
			j.Observer, j.Reason = r.Observer, r.Reason
		}
	}
	slices.SortFunc(j.Others, func(a, b HealthRecord) int { return cmp.Compare(a.Observer, b.Observer) })
	return j
}
