package rollout

import (
	"encoding/json"
	"slices"
	"sync"
	"testing"
	"time"
)

func TestMeterCountsBurstsOnce(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, test := range map[string]struct {
		pattern string // repeated; x fails, s is slow, a dot is good
		n       int
		every   time.Duration
		users   int // take turns; 0 if they are unknown
		want    uint64
	}{
		"retries":                        {"x", 50, 200 * ms, 1, 1},
		"retries among good requests":    {"x....", 250, 40 * ms, 1, 1},
		"slow retries":                   {"s", 50, 200 * ms, 1, 1},
		"a broken account":               {"x", 1800, time.Second, 1, 4},
		"a half broken account":          {"x.", 180, 10 * time.Second, 1, 4},
		"a user who recovers each time":  {"x...", 40, time.Second, 1, 10},
		"different users":                {"x", 50, 20 * ms, 50, 50},
		"unknown users":                  {"x", 50, 20 * ms, 0, 50},
		"errors that end together":       {"x", 50, ms / 10, 50, 1},
		"slow answers that end together": {"s", 50, ms, 50, 1},
	} {
		var m Meter
		for i := range test.n {
			kind := test.pattern[i%len(test.pattern)]
			r := Request{Canary: true, Failed: kind == 'x', Slow: kind == 's'}
			if test.users > 0 {
				r.User = uint64(1 + i%test.users)
			}
			m.Observe(r, time.Duration(i)*test.every)
		}
		r := m.Flush(5, 0)
		if w := r.Windows[0]; w.Errors.Canary+w.Slow.Canary != test.want || r.Canary.Requests != uint64(test.n) {
			t.Errorf("%s: found %+v, want %d counted", name, r, test.want)
		}
	}
}

func TestMeterKeepsTheRatioAtHighRates(t *testing.T) {
	t.Parallel()
	var m Meter
	for i := range 20_000 { // in half a second; a quarter go to the canaries
		m.Observe(Request{Canary: i%4 == 0, Failed: true}, time.Duration(i)*25*time.Microsecond)
	}
	if e := m.Flush(25, 0).Windows[0].Errors; e.Canary != 50 || e.All != 200 {
		t.Errorf("found %+v, want 50 of 200", e)
	}
}

func TestMeterEstimatesTheShare(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		canary    Request
		every     int
		low, high float64
	}{
		"more requests than users":  {Request{Canary: true}, 2, 0.49, 0.51},
		"fewer requests than users": {Request{Canary: true}, 1000, 0.07, 0.09},
		"a user who is ignored":     {Request{Canary: true, Failed: true, User: 1}, 2, 0.07, 0.09},
	} {
		var m Meter
		for i := range 10_000 {
			r := Request{Failed: true}
			if i%test.every == 0 {
				r = test.canary
			}
			m.Observe(r, 0)
		}
		if share := m.Flush(10, 0).Windows[0].Errors.share(); share < test.low || share > test.high {
			t.Errorf("%s: the share is %g", name, share)
		}
	}
}

func TestNewStepKeepsEvidenceButNotCounts(t *testing.T) {
	t.Parallel()
	var m Meter
	m.Observe(Request{Canary: true, Failed: true}, 0)
	first := m.Flush(1, 0)
	m.Observe(Request{Failed: true}, 0)
	second := m.Flush(10, time.Second)
	if second.Canary != (Counts{}) || second.Baseline != (Counts{Requests: 1, Errors: 1}) || second.Windows[0].Errors.All != 2 || second.Sequence <= first.Sequence {
		t.Errorf("the second report is %+v", second)
	}
	if first.Windows[0].Errors.All != 1 {
		t.Errorf("the first report has changed to %+v", first)
	}
}

func TestWindowsSurviveAClockThatStepsBack(t *testing.T) {
	t.Parallel()
	var m Meter
	var before Report
	for age := range 100 {
		m.Observe(Request{Failed: true}, 0)
		before = m.Flush(5, time.Duration(age)*time.Second)
	}
	for _, age := range []time.Duration{50 * time.Second, -time.Hour, 99 * time.Second} {
		if after := m.Flush(5, age); !slices.Equal(after.Windows, before.Windows) {
			t.Errorf("at %s the windows are %v, want %v", age, after.Windows, before.Windows)
		}
	}
}

func TestReportsStaySmall(t *testing.T) {
	t.Parallel()
	for _, rate := range []uint64{1000, 20_000} { // 1% of these requests per flush fail, and 1% are slow
		var m Meter
		largest := 0
		for n := range uint64(5000) {
			for side, requests := range []uint64{rate / 10 * 9, rate / 10} {
				m.sides[side].requests.Add(requests)
				m.sides[side].errors.Add(requests / 100)
				m.sides[side].slow.Add(requests / 100)
			}
			for _, f := range []*burstFilter{&m.errors, &m.slow} { // Observe would take too long
				f.counted[0].Add(rate / 1000 * 9)
				for i := range rate / 1000 {
					f.observe(1, 0, true, time.Duration(n)*time.Second+time.Duration(i), 0)
				}
			}
			r := m.Flush(10, time.Duration(n)*1500*time.Millisecond)
			r.Reporter, r.Zone = Reporter{"user-service", "edge-eu-central-1a-1", 1 << 63}, "eu-central-1a"
			data, err := json.Marshal(r)
			if largest = max(largest, len(data)); err != nil || !r.Valid() {
				t.Fatalf("%v in %s", err, data)
			}
		}
		if t.Logf("%d requests: the largest report has %d bytes", rate, largest); largest >= 1000 {
			t.Error("allowed fewer than 1,000")
		}
	}
}

func TestMeterLosesNoConcurrentRequest(t *testing.T) {
	t.Parallel()
	var m Meter
	var workers sync.WaitGroup
	for range 4 {
		workers.Go(func() {
			for i := range 5000 {
				m.Observe(Request{Canary: true, Failed: i%2 == 0, User: uint64(i % 50)}, time.Duration(i)*time.Millisecond)
			}
		})
	}
	for range 100 {
		m.Flush(5, 0)
	}
	workers.Wait()
	if c := m.Flush(5, 0).Canary; c != (Counts{Requests: 20_000, Errors: 10_000}) {
		t.Errorf("found %+v", c)
	}
}

func TestObserveDoesNotAllocate(t *testing.T) {
	m, i := new(Meter), 0
	if n := testing.AllocsPerRun(1000, func() {
		i++
		m.Observe(Request{Canary: true, Failed: true, Slow: true, User: uint64(i)}, time.Duration(i)*time.Second)
	}); n > 0 {
		t.Errorf("%g allocations", n)
	}
}

func BenchmarkObserve(b *testing.B) {
	m := new(Meter)
	for i := 0; b.Loop(); i++ {
		m.Observe(Request{Canary: i%20 == 0, Failed: i%101 == 0, User: uint64(i)}, time.Duration(i)*time.Millisecond)
	}
}
