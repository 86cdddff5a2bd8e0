package rollout

import (
	"math"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// interval is what happened between two flushes.
type interval struct {
	end              time.Duration
	percent          float64
	requests, bad    []simRequest
	canary, baseline Counts
}

// method is an analysis. It reports whether it aborts the release after an interval.
type method func(*interval) bool

var simMethods = []struct {
	name string
	new  func() method
}{{"grayfed", newOurs}, {"plain ratio", newPlainRatio}, {"mSPRT", newMSPRT}, {"Mann-Whitney", newMannWhitney}, {"threshold", newThreshold}}

const simTolerate = 1.25

func specOf(services ...string) *Spec {
	spec := &Spec{Release: &federation.Release{Services: map[string]federation.Selector{}}, Analysis: DefaultAnalysis()}
	for _, name := range services {
		spec.Services[name] = federation.Selector{}
	}
	return spec
}

// newOurs returns the real meters, reports and verdict. The clocks of the edges differ a little.
func newOurs() method {
	spec, meters, reports := specOf("web"), new([simEdges]Meter), Reports{}
	var counted uint64
	return func(in *interval) bool {
		for i := range in.requests {
			r := &in.requests[i]
			meters[r.edge].Observe(r.Request, r.at)
		}
		before := counted
		counted = 0
		for i, zone := range [simEdges]string{"az1", "az2", "az3"} {
			r := meters[i].Flush(in.percent, in.end-time.Duration(i)*300*time.Millisecond)
			r.Reporter, r.Zone = Reporter{Service: "web", Edge: zone}, zone
			reports.Merge(r)
			counted += r.Windows[0].Errors.Canary + r.Windows[0].Slow.Canary
		}
		// To save time, there is a verdict only if the canaries had a bad request, or windows change.
		return (counted > before || in.end%windowSpacing == 0) && Judge(spec, reports, in.percent)[0].Harmful()
	}
}

// newPlainRatio returns the same likelihood ratio with one bad request per user, edge and second,
// and without restarts.
func newPlainRatio() method {
	type key struct {
		user         uint64
		edge, signal int
	}
	var (
		evidence         [2]Evidence
		canary, baseline uint64
		percent          float64
	)
	seen := map[key]bool{}
	return func(in *interval) bool {
		if in.percent != percent {
			percent, canary, baseline = in.percent, 0, 0
		}
		canary, baseline = canary+in.canary.Requests, baseline+in.baseline.Requests
		for _, r := range in.bad {
			for signal, bad := range [2]bool{r.Failed, r.Slow} {
				if k := (key{r.User, r.edge, signal}); bad && !seen[k] {
					seen[k] = true
					evidence[signal] = evidence[signal].add(NewEvidence(oneIf(r.Canary), oneIf(!r.Canary), float64(canary)/float64(canary+baseline)))
				}
			}
		}
		if in.end%time.Second == 0 {
			clear(seen)
		}
		return len(in.bad) > 0 && max(evidence[0].Odds(simTolerate), evidence[1].Odds(simTolerate)) >= AbortOdds
	}
}

func oneIf(condition bool) uint64 {
	if condition {
		return 1
	}
	return 0
}

func ratesOf(c Counts) [2]float64 {
	n := float64(max(c.Requests, 1))
	return [2]float64{float64(c.Errors) / n, float64(c.Slow) / n}
}

// newMSPRT returns the mixture sequential test with a normal approximation (Johari and others,
// "Peeking at A/B Tests", 2017) of each step, at the same odds. It expects effects of the size of
// the pooled rate, and waits for five bad requests of the canaries.
func newMSPRT() method {
	var canary, baseline Counts
	var percent float64
	return func(in *interval) bool {
		if in.percent != percent {
			percent, canary, baseline = in.percent, Counts{}, Counts{}
		}
		canary, baseline = canary.add(in.canary), baseline.add(in.baseline)
		for i, p := range ratesOf(canary.add(baseline)) {
			excess := ratesOf(canary)[i] - simTolerate*ratesOf(baseline)[i]
			if excess <= 0 || [2]uint64{canary.Errors, canary.Slow}[i] < 5 {
				continue
			}
			v := p * (1 - p) * (simTolerate/float64(canary.Requests) + simTolerate*simTolerate/float64(baseline.Requests))
			if math.Sqrt(v/(v+p*p))*math.Exp(p*p*excess*excess/(2*v*(v+p*p))) >= AbortOdds {
				return true
			}
		}
		return false
	}
}

// newMannWhitney returns a model of Kayenta. Each minute, it ranks the rates of that minute's twelve
// periods of 5 s. It aborts if the canaries rank higher at the level of 1%, and exceed the tolerance.
func newMannWhitney() method {
	var canary, baseline [12]Counts
	return func(in *interval) bool {
		period := (in.end - 1) % time.Minute / (5 * time.Second)
		canary[period], baseline[period] = canary[period].add(in.canary), baseline[period].add(in.baseline)
		if in.end%time.Minute != 0 {
			return false
		}
		defer func() { canary, baseline = [12]Counts{}, [12]Counts{} }()
		return slices.ContainsFunc([]int{0, 1}, func(signal int) bool {
			var u, excess float64
			for _, c := range canary {
				for _, b := range baseline {
					x, y := ratesOf(c)[signal], ratesOf(b)[signal]
					u, excess = u+float64(oneIf(x > y)+oneIf(x >= y))/2, excess+x-simTolerate*y
				}
			}
			return excess > 0 && (u-12*12/2)/math.Sqrt(12*12*25/12) > 2.326
		})
	}
}

// newThreshold returns a model of Flagger's tutorial. A minute fails if the canaries have no
// requests, or over 1% of errors or of slow answers. Ten such minutes abort.
func newThreshold() method {
	var canary Counts
	failures := 0
	return func(in *interval) bool {
		if canary = canary.add(in.canary); in.end%time.Minute == 0 {
			if rates := ratesOf(canary); canary.Requests == 0 || max(rates[0], rates[1]) > 0.01 {
				failures++
			}
			canary = Counts{}
		}
		return failures >= 10
	}
}
