package rollout

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// Verdict is the analysis of one service of a release.
type Verdict struct {
	Service string `json:"service"`
	// Canary and Baseline count the requests of the current step, in all zones.
	Canary   Counts `json:"canary"`
	Baseline Counts `json:"baseline"`
	// Odds say how strong the evidence of harm is. The release is aborted at [AbortOdds].
	Odds float64 `json:"odds"`
	// Finding describes the strongest evidence. It is empty while the odds are below 1.
	Finding string `json:"finding,omitempty"`
}

// Harmful reports whether the release must be aborted.
func (v Verdict) Harmful() bool { return v.Odds >= AbortOdds }

// Judge returns a verdict for each service of the run, sorted by name. The same reports give the same
// verdicts on every edge. percent is that of the current step.
func Judge(spec *Spec, reports Reports, percent float64) (verdicts []Verdict) {
	for _, service := range slices.Sorted(maps.Keys(spec.Services)) {
		v, list := Verdict{Service: service}, reports.of(service)
		for _, r := range list {
			if r.Percent == percent {
				v.Canary, v.Baseline = v.Canary.add(r.Canary), v.Baseline.add(r.Baseline)
			}
		}
		for _, signal := range []signal{
			{"errors", spec.Analysis.TolerateErrors, func(w Window) Evidence { return w.Errors }},
			{"answers slower than " + spec.Analysis.SlowOver.String(), spec.Analysis.TolerateSlow, func(w Window) Evidence { return w.Slow }},
		} {
			if odds, strongest := signal.test(list); odds > v.Odds {
				if v.Odds = min(odds, 1e9); odds >= 1 {
					v.Finding = strongest.describe(service, signal.name)
				}
			}
		}
		verdicts = append(verdicts, v)
	}
	return verdicts
}

// signal is one kind of bad request.
type signal struct {
	name     string
	tolerate float64
	of       func(Window) Evidence
}

// finding is the evidence of one window, in one zone or in all.
type finding struct {
	Evidence
	zone   string
	length time.Duration
	odds   float64 // weighted
}

func (f finding) describe(service, signal string) string {
	where := ""
	if f.zone != "" {
		where = " at the edges of " + f.zone
	}
	return fmt.Sprintf("%s: the canaries had %d of %d %s in the last %s%s, with %.3g%% of the requests", service, f.Canary, f.All, signal, f.length, where, 100*f.share())
}

// zonesWeight is the part of the odds that goes to single zones. Harm in one of many zones would
// disappear in the sum.
const zonesWeight = 0.2

// test returns the weighted mean of the odds of all windows, in all zones and in each.
func (s signal) test(reports []Report) (odds float64, strongest finding) {
	byZone := map[string][]Report{"": reports}
	for _, r := range reports {
		byZone[r.Zone] = append(byZone[r.Zone], r)
	}
	for _, zone := range slices.Sorted(maps.Keys(byZone)) { // sums of floats depend on their order
		weight := 1 - zonesWeight
		if zone != "" {
			weight = zonesWeight / float64(len(byZone)-1)
		}
		sums := make(map[uint64]Evidence)
		for _, r := range byZone[zone] {
			for _, w := range r.Windows {
				sums[w.Start] = sums[w.Start].add(s.of(w))
			}
		}
		starts := slices.Sorted(maps.Keys(sums))
		for _, start := range starts {
			f := finding{Evidence: sums[start], zone: zone, length: time.Duration(starts[len(starts)-1]-start+1) * windowSpacing}
			f.odds = weight * windowWeight(start) * f.Odds(s.tolerate)
			if odds += f.odds; f.odds > strongest.odds {
				strongest = f
			}
		}
	}
	return odds, strongest
}
