package rollout

import (
	"cmp"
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
	// Finding describes the strongest evidence. It is empty unless the odds exceed 1.
	Finding string `json:"finding,omitempty"`
}

// Harmful reports whether the release must be aborted.
func (v Verdict) Harmful() bool { return v.Odds >= AbortOdds }

// Judge returns a verdict for each service of the run, sorted by name. The same reports give the same
// verdicts on every edge. percent is that of the current step.
func Judge(spec *Spec, reports Reports, percent float64) (verdicts []Verdict) {
	for _, service := range slices.Sorted(maps.Keys(spec.Services)) {
		v, list := Verdict{Service: service}, reports.of(service)
		var failing uint64
		for _, r := range list {
			if r.Percent == percent {
				v.Canary, v.Baseline, failing = v.Canary.add(r.Canary), v.Baseline.add(r.Baseline), max(failing, r.Failing)
			}
		}
		// Each signal, service, zone and window is one more chance of a false abort, so they share the odds.
		errors, finding := signal{"errors", 0.9, spec.Analysis.TolerateErrors, func(w *Window) Evidence { return w.Errors }}.test(list)
		slow, slowest := signal{"answers slower than " + spec.Analysis.SlowOver.String(), 0.1, spec.Analysis.TolerateSlow, func(w *Window) Evidence { return w.Slow }}.test(list)
		if slow > errors {
			finding = slowest
		}
		if v.Odds = min((errors+slow)/float64(len(spec.Services)), 1e9); v.Odds > 1 {
			v.Finding = finding.describe(service)
		}
		if excess := v.excessErrors(spec.Analysis, plainMargin); excess != "" && failing >= plainSeconds && !v.Harmful() {
			v.Odds, v.Finding = AbortOdds, excess
		}
		verdicts = append(verdicts, v)
	}
	return verdicts
}

// The test counts few users little, because they may have trouble of their own. But they may also be
// the whole cohort, as when all clients share an address. So the step's plain rates count too. If the
// canaries' exceed what is tolerated by a margin, the step does not end. With plainMargin, and errors for
// plainSeconds without a pause, the release is aborted.
const (
	errorsMargin, slowMargin, plainMargin = 0.01, 0.05, 0.1
	plainSeconds                          = 30
	minExcess                             = 3 // bad requests
)

func (v Verdict) excessErrors(a Analysis, margin float64) string {
	return v.excess("failed", v.Canary.Errors, v.Baseline.Errors, a.TolerateErrors, margin)
}

// Doubt describes plain rates that are worse than tolerated, or returns "".
func (v Verdict) Doubt(a Analysis) string {
	return cmp.Or(v.excessErrors(a, errorsMargin), v.excess("were slow", v.Canary.Slow, v.Baseline.Slow, a.TolerateSlow, slowMargin))
}

func (v Verdict) excess(what string, canary, baseline uint64, tolerate, margin float64) string {
	usual := (float64(baseline) + 0.1) / (float64(v.Baseline.Requests) + 1) // 10% without requests
	if canary < minExcess || float64(canary) <= (tolerate*usual+margin)*float64(v.Canary.Requests) {
		return ""
	}
	return fmt.Sprintf("%s: %d of %d requests to the canaries %s in this step, and %d of %d to the baseline", v.Service, canary, v.Canary.Requests, what, baseline, v.Baseline.Requests)
}

// signal is one kind of bad request.
type signal struct {
	name             string
	weight, tolerate float64
	of               func(*Window) Evidence
}

// finding is the evidence of one window, in one zone or in all.
type finding struct {
	Evidence
	signal, zone string
	length       time.Duration
	odds         float64 // weighted
}

func (f finding) describe(service string) string {
	where := ""
	if f.zone != "" {
		where = " at the edges of " + f.zone
	}
	return fmt.Sprintf("%s: the canaries had %.3g%% of the requests, but %d of all %d %s in the last %s%s", service, 100*f.share(), f.Canary, f.All, f.signal, f.length, where)
}

// zonesWeight is the part of the odds that goes to single zones. Harm in one of many zones would
// disappear in the sum.
const zonesWeight = 0.1

// test returns the weighted sum of the odds of all windows, in all zones and in each. The reports are
// sorted by zone. The order of the sum is fixed, because it changes the last digits of a float.
func (s signal) test(reports []Report) (odds float64, strongest finding) {
	var zones [][]Report
	for first, i := 0, 1; i <= len(reports); i++ {
		if i == len(reports) || reports[i].Zone != reports[first].Zone {
			zones, first = append(zones, reports[first:i]), i
		}
	}
	sums := make([]windowSum, 0, maxWindows)
	add := func(zone string, weight float64, reports []Report) {
		sums = s.sum(sums[:0], reports)
		for _, w := range sums {
			part := s.weight * weight * windowWeight(w.start) * w.Odds(s.tolerate)
			if odds += part; part > strongest.odds {
				strongest = finding{w.Evidence, s.name, zone, time.Duration(sums[len(sums)-1].start-w.start+1) * windowSpacing, part}
			}
		}
	}
	add("", 1-zonesWeight, reports)
	for _, list := range zones {
		add(list[0].Zone, zonesWeight/float64(len(zones)), list)
	}
	return odds, strongest
}

// windowSum is the evidence of several edges since the same start.
type windowSum struct {
	Evidence
	start uint64
}

// sum adds the windows of the reports to sums, which stay sorted by start.
func (s signal) sum(sums []windowSum, reports []Report) []windowSum {
	for _, r := range reports {
		i := 0
		for n := range r.Windows {
			w := &r.Windows[n]
			for i < len(sums) && sums[i].start < w.Start {
				i++
			}
			if i == len(sums) || sums[i].start != w.Start {
				sums = slices.Insert(sums, i, windowSum{start: w.Start})
			}
			sums[i].Evidence = sums[i].add(s.of(w))
		}
	}
	return sums
}
