package rollout

import (
	"fmt"
	"math"
	"time"
)

// Facts are what an edge knows about a release in progress.
type Facts struct {
	Now      time.Time
	Missing  []Shortfall
	Verdicts []Verdict
	// Checks has the latest results. A check of the document without a result holds the release.
	Checks []CheckResult
}

// Hold is why a release stays at its percentage.
type Hold struct {
	// Reason is empty if the next step may begin.
	Reason string
	// Remaining estimates how long it lasts. It is 0 if that is unknown.
	Remaining time.Duration
}

// suspectOdds keep a step from ending while evidence of harm builds up.
const suspectOdds = 10

// Blocked returns why not even an operator can raise the percentage, or "".
func (s State) Blocked(spec *Spec, missing []Shortfall) string {
	switch {
	case s.Outdated(spec) || len(spec.Steps) == 0:
		return "its document has changed, and nobody gets it until all edges have that document"
	case spec.Paused:
		return "its document has paused: true, so nobody gets it"
	case len(missing) > 0:
		return "not ready: " + DescribeMissing(missing)
	}
	return ""
}

// Hold returns why the next step of a release in progress cannot begin. Too little traffic only holds
// a release: it never fails one.
func (s State) Hold(spec *Spec, f Facts) Hold {
	if reason := s.Blocked(spec, f.Missing); reason != "" {
		return Hold{Reason: reason}
	}
	switch s.Phase() {
	case Paused:
		return Hold{Reason: fmt.Sprintf("paused by %s: %s", s.Latest().Author, s.Latest().Reason)}
	case Waiting:
		return Hold{}
	default:
	}
	for _, v := range f.Verdicts {
		if v.Odds >= suspectOdds {
			return Hold{Reason: fmt.Sprintf("looks harmful, waiting for more evidence (%.0f to 1, abort at %d to 1); %s", v.Odds, AbortOdds, v.Finding)}
		}
		if doubt := v.Doubt(spec.Analysis); doubt != "" {
			return Hold{Reason: "looks harmful, but single users may be the cause; " + doubt}
		}
	}
	length, elapsed := time.Duration(spec.Steps[spec.StepAt(s.Latest().Percent)-1].For), max(0, f.Now.Sub(s.Run.StepBegan))
	if length == 0 {
		return Hold{Reason: "this step has no time limit, so it lasts until the release is promoted"}
	}
	left, evidence := length-elapsed, lackOfEvidence(spec.Analysis.MinRequests, f.Verdicts, elapsed)
	// Early in a step, the rate of requests says little.
	if evidence.Reason != "" && (left <= 0 || elapsed >= 10*time.Second && (evidence.Remaining == 0 || evidence.Remaining > left)) {
		return evidence
	}
	if left > 0 {
		return Hold{Reason: "no harm found, next step in " + (left + time.Second - 1).Truncate(time.Second).String(), Remaining: left}
	}
	return Hold{Reason: failedCheck(spec.Analysis.Checks, f.Checks)}
}

// lackOfEvidence describes the side with the fewest good requests, if it has too few.
func lackOfEvidence(needed int, verdicts []Verdict, elapsed time.Duration) Hold {
	fewest, whose := uint64(needed), ""
	for _, v := range verdicts {
		for i, c := range []Counts{v.Canary, v.Baseline} {
			if good := c.Requests - min(c.Errors, c.Requests); good < fewest {
				fewest, whose = good, []string{"the canaries of ", "the baseline of "}[i]+v.Service
			}
		}
	}
	switch {
	case whose == "":
		return Hold{}
	case fewest == 0:
		return Hold{Reason: fmt.Sprintf("not enough evidence yet: %s answered no request in this step, and %d are needed", whose, needed)}
	}
	const year = 365 * 24 * time.Hour
	remaining := max(time.Second, time.Duration(min(float64(elapsed)*float64(uint64(needed)-fewest)/float64(fewest), float64(year))))
	return Hold{Remaining: remaining, Reason: fmt.Sprintf("not enough evidence yet, about %s to go: %s answered %d of %d requests", roughly(remaining), whose, fewest, needed)}
}

// roughly returns "12 minutes".
func roughly(d time.Duration) string {
	unit, name := time.Second, "second"
	if d >= 2*time.Hour {
		unit, name = time.Hour, "hour"
	} else if d >= 2*time.Minute {
		unit, name = time.Minute, "minute"
	}
	n := math.Round(float64(d) / float64(unit))
	if n != 1 {
		name += "s"
	}
	return fmt.Sprintf("%.0f %s", n, name)
}

// failedCheck describes the first check that has not passed, or returns "".
func failedCheck(checks []Check, results []CheckResult) string {
	for _, check := range checks {
		result := CheckResult{Detail: "no result yet"}
		for _, r := range results {
			if r.Name == check.Name {
				result = r
			}
		}
		if result.Outcome != CheckPass {
			return "check " + check.Name + " has not passed: " + result.Detail
		}
	}
	return ""
}
