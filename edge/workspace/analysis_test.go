package workspace

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/bundle"
)

// taking returns requests that all took the same time.
func taking(requests uint64, duration time.Duration) federation.Traffic {
	t := federation.Traffic{Requests: requests}
	for n, bound := range federation.LatencyBounds {
		if duration > bound {
			t.Slower[n] = requests
		}
	}
	return t
}

func TestCompareTraffic(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	failing := func(requests, failed uint64) federation.Traffic {
		return federation.Traffic{Requests: requests, ServerErrors: failed}
	}
	window := func(before, during federation.Traffic) bundle.Window {
		return bundle.Window{Before: before, During: during}
	}
	good, bad, none := failing(1000, 0), failing(1000, 200), federation.Traffic{}
	steady := window(good, good)
	for name, test := range map[string]struct {
		zone, others bundle.Window
		harm         string // empty if there is none
	}{
		"nothing changes":                {steady, steady, ""},
		"5xx":                            {window(good, failing(1000, 50)), steady, "were 5xx"},
		"5xx in the only zone":           {window(good, bad), bundle.Window{}, "were 5xx"},
		"too few 5xx to tell":            {window(good, failing(4, 4)), steady, ""},
		"4xx":                            {window(good, federation.Traffic{Requests: 1000, ClientErrors: 100}), steady, "were 4xx"},
		"much slower":                    {window(taking(1000, 40*ms), taking(1000, 300*ms)), steady, "were slower than 100ms"},
		"a little slower":                {window(taking(1000, 40*ms), taking(1000, 60*ms)), steady, ""},
		"slower but still fast":          {window(taking(1000, ms), taking(1000, 9*ms)), steady, ""},
		"an incident in all zones":       {window(good, bad), window(good, bad), ""},
		"worse than an incident":         {window(good, failing(1000, 600)), window(good, bad), "were 5xx"},
		"the zone was always worse":      {window(bad, bad), steady, ""},
		"the zone gets better":           {window(bad, good), steady, ""},
		"no traffic":                     {bundle.Window{}, bundle.Window{}, ""},
		"no reference, failing":          {window(none, bad), bundle.Window{}, "were 5xx"},
		"tiny reference, failing":        {window(failing(5, 0), bad), bundle.Window{}, "were 5xx"},
		"tiny reference, as bad":         {window(failing(5, 1), bad), bundle.Window{}, ""},
		"no reference, working":          {window(none, failing(1000, 10)), bundle.Window{}, ""},
		"requests lose their route":      {window(good, federation.Traffic{Unrouted: 50}), steady, "were 4xx"},
		"5xx among many without a route": {window(federation.Traffic{Requests: 100, Unrouted: 1e5}, federation.Traffic{Requests: 100, ServerErrors: 50, Unrouted: 1e5}), steady, "were 5xx"},
		"no traffic before":              {window(none, bad), steady, "were 5xx"},
		"little traffic before":          {window(failing(10, 0), failing(1000, 500)), steady, "were 5xx"},
		"little before, all zones alike": {window(failing(10, 0), bad), window(bad, bad), ""},
	} {
		if harmful, summary := compareTraffic(test.zone, test.others); harmful != (test.harm != "") || !strings.Contains(summary, test.harm) {
			t.Errorf("%s: harmful is %v (%s), want %q", name, harmful, summary, test.harm)
		}
	}
}

// Each trial lasts two minutes and is judged every second. Rates and error shares vary widely.
func TestCompareTrafficInSimulatedTrials(t *testing.T) {
	t.Parallel()
	const seed, trials = 14, 400
	random := rand.New(rand.NewPCG(seed, seed))
	isReverted := func(harm float64) bool {
		rate, share := []int{1, 5, 50}[random.IntN(3)], []float64{0.001, 0.01, 0.05, 0.2}[random.IntN(4)]
		draw := func(requests int, share float64) (sum federation.Traffic) {
			for range requests {
				one := taking(1, time.Duration(random.ExpFloat64()*float64(30*time.Millisecond)))
				if luck := random.Float64(); luck < share {
					one.ServerErrors = 1
				} else if luck > 0.95 {
					one.ClientErrors = 1
				}
				sum = sum.Add(one)
			}
			return sum
		}
		zone, others := bundle.Window{Before: draw(60*rate, share)}, bundle.Window{Before: draw(120*rate, share)}
		for range 120 {
			zone.During, others.During = zone.During.Add(draw(rate, share+harm)), others.During.Add(draw(2*rate, share))
			if harmful, _ := compareTraffic(zone, others); harmful {
				return true
			}
		}
		return false
	}
	falseAlarms, missed := 0, 0
	for range trials {
		if isReverted(0) {
			falseAlarms++
		}
		if !isReverted(0.4) {
			missed++
		}
	}
	t.Logf("seed %d: of %d trials each, %d healthy ones were reverted and %d harmful ones passed", seed, trials, falseAlarms, missed)
	if falseAlarms > trials/100 || missed > trials/100 {
		t.Error("allowed 1% of each")
	}
}
