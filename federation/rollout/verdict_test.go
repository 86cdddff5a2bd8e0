package rollout

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestJudge(t *testing.T) {
	t.Parallel()
	none, fair, weak, bad := Evidence{}, NewEvidence(500, 9500, 0.05), NewEvidence(11, 54, 0.05), NewEvidence(65, 380, 0.05)
	lately := reportOf("az1", fair.add(bad), none)
	lately.Windows = append(lately.Windows, Window{Start: 300, Errors: bad}, Window{Start: 304})
	for name, test := range map[string]struct {
		reports []Report
		finding string // empty if the release is not harmful
	}{
		"silence":                 {nil, ""},
		"healthy":                 {[]Report{reportOf("az1", fair, fair)}, ""},
		"errors":                  {[]Report{reportOf("az1", bad, fair)}, "web: the canaries had 5% of the requests, but 65 of all 445 errors in the last 4s"},
		"slow answers":            {[]Report{reportOf("az1", fair, bad)}, "answers slower than 1s"},
		"too little at one edge":  {[]Report{reportOf("az1", weak, none)}, ""},
		"enough at all edges":     {[]Report{reportOf("az1", weak, none), reportOf("az2", weak, none), reportOf("az3", weak, none)}, "33 of all 195 errors"},
		"one zone":                {[]Report{reportOf("az1", fair, none), reportOf("az2", bad, none), reportOf("az3", fair, none)}, "at the edges of az2"},
		"hidden by a long past":   {[]Report{reportOf("az1", fair.add(bad), none)}, ""},
		"shown by a later window": {[]Report{lately}, "65 of all 445 errors in the last 20s"},
	} {
		reports := Reports{}
		for _, r := range test.reports {
			reports.Merge(r)
		}
		verdicts := Judge(specOf("web", "orders"), reports, 5)
		if v := verdicts[1]; v.Harmful() != (test.finding != "") || !strings.Contains(v.Finding, test.finding) || v.Canary.Requests != 50*uint64(len(reports)) {
			t.Errorf("%s: found %+v, want %q", name, v, test.finding)
		}
		if v := verdicts[0]; v != (Verdict{Service: "orders"}) {
			t.Errorf("%s: the other service has %+v", name, v)
		}
	}
}

func TestJudgeCountsOnlyTheCurrentStep(t *testing.T) {
	t.Parallel()
	reports := Reports{}
	reports.Merge(reportOf("az1", NewEvidence(60, 0, 0.05), Evidence{}))
	if v := Judge(specOf("web"), reports, 10)[0]; v.Canary.Requests != 0 || !v.Harmful() {
		t.Errorf("found %+v, want the earlier step's evidence without its requests", v)
	}
}

// The bound on false aborts holds for a whole release only if its odds start at 1 or less.
func TestServicesAndZonesShareTheOdds(t *testing.T) {
	t.Parallel()
	spec, reports := specOf("orders", "web"), Reports{}
	for service := range spec.Services {
		for zone := range 5 {
			r := reportOf(fmt.Sprint("az", zone), Evidence{}, Evidence{})
			r.Service = service
			reports.Merge(r)
		}
	}
	verdicts := Judge(spec, reports, 5)
	if part := (verdicts[0].Odds + verdicts[1].Odds) / windowWeight(0); part > 1+1e-9 || part < 0.99 {
		t.Errorf("the parts add up to %g", part)
	}
}

// All clients share one address, which is in the cohort. Requests with the tag baseline come too.
func TestOneUserCanBeTheWholeCohort(t *testing.T) {
	spec := releaseOf("r", "v2")
	for _, c := range []struct {
		failEvery, seconds int
		aborts, holds      bool
	}{{2, 40, true, true}, {2, 20, false, true}, {20, 100, false, true}, {500, 100, false, false}} {
		var meter Meter
		var report Report
		for n := range 20 * c.seconds {
			now := time.Duration(n) * 50 * time.Millisecond
			meter.Observe(Request{Canary: true, User: 1, Failed: n%c.failEvery == 0}, now)
			meter.Observe(Request{}, now)
			report = meter.Flush(1, now)
		}
		report.Service = "users"
		verdicts := Judge(spec, Reports{report.Reporter: report}, 1)
		hold := runningAt(spec, 1).Hold(spec, Facts{Now: noon.Add(time.Hour), Verdicts: verdicts})
		if verdicts[0].Harmful() != c.aborts || (hold.Reason != "") != c.holds {
			t.Errorf("%+v: %+v, hold %q", c, verdicts[0], hold.Reason)
		}
	}
}
