package rollout

import (
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/cespare/xxhash/v2"
)

var (
	full    = flag.Bool("full", false, "simulate thousands of releases, and compare with other methods")
	simSeed = flag.Uint64("seed", 15, "the seed of the simulation")
)

const notAborted = time.Duration(math.MaxInt64)

// outcome is how one method ended one release.
type outcome struct {
	after time.Duration // since the harm began; negative if it aborted earlier
	users int           // who had an error from the canaries since the harm began
}

// simulate gives the same requests to the first few methods, and returns their outcomes.
func simulate(s scenario, random *rand.Rand, count int) []outcome {
	source, hurt := newTraffic(s, random), map[uint64]bool{}
	methods, outcomes := make([]method, count), make([]outcome, count)
	for i := range methods {
		methods[i], outcomes[i].after = simMethods[i].new(), notAborted
	}
	var in interval
	for now, left := time.Duration(0), count; now < s.length && left > 0; now += simFlushEvery {
		percent := s.percents[time.Duration(len(s.percents))*now/s.length]
		in = interval{end: now + simFlushEvery, percent: percent, requests: source.interval(in.requests[:0], now, percent), bad: in.bad[:0]}
		for i := range in.requests {
			r, side := &in.requests[i], &in.baseline
			if r.Canary {
				side = &in.canary
			}
			if side.Requests++; r.Failed || r.Slow {
				side.Errors, side.Slow, in.bad = side.Errors+oneIf(r.Failed), side.Slow+oneIf(r.Slow), append(in.bad, *r)
				if r.Canary && r.Failed && r.at >= s.harmAt {
					hurt[r.User] = true
				}
			}
		}
		for i, aborts := range methods {
			if outcomes[i].after == notAborted && aborts(&in) {
				outcomes[i], left = outcome{in.end - s.harmAt, len(hurt)}, left-1
			}
		}
	}
	return outcomes
}

// calm returns a healthy release of 30 minutes with independent errors. Rates are uniform in their
// logarithm, so each order of magnitude is equally common.
func calm(random *rand.Rand) scenario {
	between := func(low, high float64) float64 { return low * math.Pow(high/low, random.Float64()) }
	s := scenario{
		rate: between(1, 2000), heavyTail: random.IntN(2) == 0, sticky: random.IntN(2) == 0, percents: []float64{1, 10, 50},
		errors: everywhere(between(0.0001, 0.01)), slow: between(0.0001, 0.01), length: 30 * time.Minute,
	}
	s.users = min(max(int(s.rate*between(10, 1000)), 50), simMaxUsers)
	return s
}

// troubled returns a healthy release in which each kind of trouble has a chance of one half or more.
func troubled(random *rand.Rand) scenario {
	s := calm(random)
	oneOf := func(values ...float64) float64 { return values[random.IntN(len(values))] }
	s.bursts, s.outages, s.pauses = oneOf(0, 3, 30, 100), oneOf(0, 2), oneOf(0, 0, 1, 10)
	s.errors[0] *= oneOf(1, 5)
	return s
}

func withBrokenAccount(partly bool) func(*rand.Rand) scenario {
	return func(random *rand.Rand) scenario {
		s := calm(random)
		s.brokenEvery, s.partlyBroken = []time.Duration{1, 5, 30}[random.IntN(3)]*time.Second, partly
		return s
	}
}

func atTolerance(random *rand.Rand) scenario {
	s := calm(random)
	s.harmErrors, s.harmSlow = everywhere(simTolerate*s.errors[0]), simTolerate*s.slow
	return s
}

// harmful returns the benchmark's release, after a change: errors rise from 1% to 3% on a canary of
// 5% at 2,000 requests per second. It is watched for two minutes.
func harmful(harmAt time.Duration, change func(*scenario)) func(*rand.Rand) scenario {
	s := scenario{
		rate: 2000, users: simMaxUsers, percents: []float64{5}, errors: everywhere(0.01), slow: 0.001,
		harmAt: harmAt, harmErrors: everywhere(0.03), length: harmAt + 2*time.Minute,
	}
	if change != nil {
		change(&s)
	}
	return func(*rand.Rand) scenario { return s }
}

// figure is one row of the table.
type figure struct {
	name        string
	short, full int // releases
	scenario    func(*rand.Rand) scenario
	// measure returns the figure and its text. A goal is its highest value, or 0 if there is none.
	measure func([]outcome) (float64, string)
	goal    float64
}

func abortsPerThousand(outcomes []outcome) (float64, string) {
	aborted := len(slices.DeleteFunc(slices.Clone(outcomes), func(o outcome) bool { return o.after == notAborted }))
	rate := 1000 * float64(aborted) / float64(len(outcomes))
	return rate, fmt.Sprintf("%.1f", rate)
}

// percentiles returns the median and p95 of the releases that were not aborted before the harm began.
func percentiles(of func(outcome) float64) func([]outcome) (float64, string) {
	return func(outcomes []outcome) (float64, string) {
		var values []float64
		for _, o := range outcomes {
			if o.after == notAborted {
				values = append(values, math.Inf(1))
			} else if o.after > 0 {
				values = append(values, of(o))
			}
		}
		if len(values) < len(outcomes)/2 {
			return math.Inf(1), "too early"
		}
		slices.Sort(values)
		p95 := values[(len(values)*95+99)/100-1]
		return p95, strings.ReplaceAll(fmt.Sprintf("%g / %g", values[len(values)/2], p95), "+Inf", "-")
	}
}

func simFigures() []figure {
	const soon = 10 * time.Second
	seconds := percentiles(func(o outcome) float64 { return o.after.Seconds() })
	users := percentiles(func(o outcome) float64 { return float64(o.users) })
	failsAll := func(s *scenario) { s.harmErrors, s.length = everywhere(1), s.harmAt+time.Minute }
	quiet := func(errors float64) func(*scenario) {
		return func(s *scenario) { s.rate, s.users, s.harmErrors, s.length = 1, 1000, everywhere(errors), time.Hour }
	}
	return []figure{
		{"healthy, with bursts, outages and pauses: aborts per 1,000", 20, 4000, troubled, abortsPerThousand, 1},
		{"exactly at the tolerance: aborts per 1,000", 0, 500, atTolerance, abortsPerThousand, 0},
		{"one canary account always fails: aborts per 1,000", 0, 300, withBrokenAccount(false), abortsPerThousand, 0},
		{"one canary account fails half: aborts per 1,000", 0, 300, withBrokenAccount(true), abortsPerThousand, 0},
		{"1% to 3% from the start: seconds", 100, 400, harmful(0, nil), seconds, 30},
		{"1% to 3% after 10 s: seconds", 100, 400, harmful(soon, nil), seconds, 30},
		{"the same through one edge", 0, 400, harmful(soon, func(s *scenario) { s.oneEdge = true }), seconds, 30},
		{"the same with 1,000 users", 0, 200, harmful(soon, func(s *scenario) { s.users = 1000 }), seconds, 0},
		{"the same with 1,000 users and one edge", 0, 200, harmful(soon, func(s *scenario) { s.users, s.oneEdge = 1000, true }), seconds, 0},
		{"the same with heavy-tailed users", 0, 200, harmful(soon, func(s *scenario) { s.heavyTail = true }), seconds, 0},
		{"1% to 3% after 20 minutes: seconds", 0, 100, harmful(20*time.Minute, nil), seconds, 0},
		{"1% to 5% in one zone: seconds", 0, 100, harmful(soon, func(s *scenario) { s.harmErrors = [simEdges]float64{0.05} }), seconds, 0},
		{"slow answers from 1% to 5%: seconds", 0, 100, harmful(soon, func(s *scenario) { s.slow, s.harmSlow, s.harmErrors = 0.01, 0.05, s.errors }), seconds, 0},
		{"all requests fail: seconds", 0, 100, harmful(soon, failsAll), seconds, 0},
		{"all requests fail: users with an error", 0, 100, harmful(soon, failsAll), users, 0},
		{"1 request/s, all fail: seconds", 0, 100, harmful(0, quiet(1)), seconds, 0},
		{"1 request/s, 1% to 20%: seconds", 0, 100, harmful(0, quiet(0.2)), seconds, 0},
	}
}

// run returns the outcomes of some releases, by method. They do not depend on the number of cores.
func (f figure) run(releases, methods int) [][]outcome {
	outcomes := make([][]outcome, methods)
	for i := range outcomes {
		outcomes[i] = make([]outcome, releases)
	}
	var workers sync.WaitGroup
	var next atomic.Int64
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for n := int(next.Add(1) - 1); n < releases; n = int(next.Add(1) - 1) {
				random := rand.New(rand.NewPCG(*simSeed, xxhash.Sum64String(fmt.Sprint(f.name, n))))
				for i, o := range simulate(f.scenario(random), random, methods) {
					outcomes[i][n] = o
				}
			}
		})
	}
	workers.Wait()
	return outcomes
}

// All times are simulated, so the figures depend only on the seed.
func TestSimulation(t *testing.T) {
	var text strings.Builder
	table, methods := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0), simMethods[:1]
	if *full {
		methods = simMethods
	}
	fmt.Fprint(table, "figure\treleases\t")
	for _, m := range methods {
		fmt.Fprint(table, m.name, "\t")
	}
	fmt.Fprintln(table, "goal")
	for _, f := range simFigures() {
		releases := f.short
		if *full {
			releases = f.full
		}
		if releases == 0 {
			continue
		}
		outcomes := f.run(releases, len(methods))
		fmt.Fprint(table, f.name, "\t", releases, "\t")
		for _, list := range outcomes {
			_, cell := f.measure(list)
			fmt.Fprint(table, cell, "\t")
		}
		if ours, _ := f.measure(outcomes[0]); f.goal > 0 && ours > f.goal {
			fmt.Fprintf(table, "%g, missed", f.goal)
			t.Errorf("%s: found %g, allowed %g", f.name, ours, f.goal)
		} else if f.goal > 0 {
			fmt.Fprintf(table, "%g, met", f.goal)
		}
		fmt.Fprintln(table)
	}
	table.Flush()
	t.Logf("seed %d. Pairs are median / p95. A dash means not aborted while it was watched.\n%s", *simSeed, &text)
}
