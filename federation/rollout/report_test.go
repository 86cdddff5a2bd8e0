package rollout

import (
	"encoding/json"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

// reportOf returns a report on the service web at 5%, with one window.
func reportOf(zone string, errors, slow Evidence) Report {
	return Report{
		Reporter: Reporter{Service: "web", Edge: "edge-" + zone}, Zone: zone, Sequence: 1, Percent: 5,
		Canary: Counts{Requests: 50}, Baseline: Counts{Requests: 950}, Windows: []Window{{Errors: errors, Slow: slow}},
	}
}

func TestReportsMergeInAnyOrder(t *testing.T) {
	t.Parallel()
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, seed))
		evidence := func() Evidence { return NewEvidence(random.Uint64N(8), random.Uint64N(60), 0.05) }
		var list []Report
		for range 30 { // some have the same reporter and sequence, but not the same content
			r := reportOf([]string{"az1", "az2", "az3"}[random.IntN(3)], evidence(), evidence())
			r.Meter, r.Sequence = random.Uint64N(3), random.Uint64N(3)
			r.Windows = append(r.Windows, Window{Start: 1 + random.Uint64N(4), Errors: evidence()})
			list = append(list, r)
		}
		a, b := Reports{}, Reports{}
		for _, r := range list {
			a.Merge(r)
		}
		for _, i := range random.Perm(2 * len(list)) {
			b.Merge(list[i/2])
		}
		if x, y := Judge(specOf("web"), a, 5), Judge(specOf("web"), b, 5); !reflect.DeepEqual(a, b) || !slices.Equal(x, y) {
			t.Fatalf("seed %d: the order changes %+v to %+v", seed, x, y)
		}
		if slices.ContainsFunc(list, a.Merge) {
			t.Fatalf("seed %d: a report is new for the second time", seed)
		}
	}
}

func TestWindowWeightsAddUpToOne(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * 3600 / 4
	var sum float64
	for start := range uint64(year) {
		sum += windowWeight(start)
	}
	if sum > 1 || sum < 0.999 || maxOdds*windowWeight(year) < 1e9*AbortOdds {
		t.Errorf("the weights of a year add up to %g, and the last one is %g", sum, windowWeight(year))
	}
}

func TestValidRefusesHostileReports(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*Report){
		"the same start twice": func(r *Report) { r.Windows = []Window{{}, {Start: 3}, {Start: 3}} },
		"unsorted starts":      func(r *Report) { r.Windows = []Window{{Start: 3}, {}} },
		"a huge start":         func(r *Report) { r.Windows[0].Start = 1 << 62 },
		"more than all":        func(r *Report) { r.Windows[0].Slow.Canary = 1 },
		"huge evidence":        func(r *Report) { r.Windows[0].Errors.All = 1 << 63 },
		"huge counts":          func(r *Report) { r.Baseline.Slow = 1 << 63 },
		"no zone":              func(r *Report) { r.Zone = "" },
		"no percentage":        func(r *Report) { r.Percent = math.NaN() },
		"too many windows": func(r *Report) {
			for start := range uint64(maxWindows) {
				r.Windows = append(r.Windows, Window{Start: start + 1})
			}
		},
	} {
		r := reportOf("az1", Evidence{}, Evidence{})
		before := r.Valid()
		if change(&r); !before || r.Valid() {
			t.Errorf("%s: valid was %v and is %v", name, before, r.Valid())
		}
	}
}

func FuzzReport(f *testing.F) {
	const most = 1<<50 - 1
	for _, e := range []Evidence{{}, {3, 40, 2000, 0b101, 1 << 31}, {most, most, 0, 0, 0}, {0, most, most, 0, 0}, {0, 0, most, 1, 1}} {
		r, read := reportOf("az1", e, e), Report{}
		data, err := json.Marshal(r)
		if err != nil || json.Unmarshal(data, &read) != nil || !reflect.DeepEqual(r, read) || !read.Valid() {
			f.Fatalf("%+v was read as %+v (%v)", r, read, err)
		}
		f.Add(data)
	}
	f.Add([]byte(`{"windows":["AAE=",null]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		var r Report
		if json.Unmarshal(data, &r) != nil || !r.Valid() {
			return
		}
		reports := Reports{}
		reports.Merge(reportOf("az2", NewEvidence(1, 19, 0.05), Evidence{}))
		reports.Merge(r)
		verdicts := Judge(specOf(r.Service), reports, r.Percent)
		if _, err := json.Marshal(verdicts); err != nil || verdicts[0].Odds < 0 { // NaN and infinity do not encode
			t.Errorf("found %+v: %v", verdicts, err)
		}
	})
}
