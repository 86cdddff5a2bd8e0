package rollout

import (
	"fmt"
	"strings"
	"testing"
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
		"errors":                  {[]Report{reportOf("az1", bad, fair)}, "web: the canaries had 65 of 445 errors in the last 4s, with 5% of the requests"},
		"slow answers":            {[]Report{reportOf("az1", fair, bad)}, "answers slower than 1s"},
		"too little at one edge":  {[]Report{reportOf("az1", weak, none)}, ""},
		"enough at all edges":     {[]Report{reportOf("az1", weak, none), reportOf("az2", weak, none), reportOf("az3", weak, none)}, "33 of 195 errors"},
		"one zone":                {[]Report{reportOf("az1", fair, none), reportOf("az2", bad, none), reportOf("az3", fair, none)}, "at the edges of az2"},
		"hidden by a long past":   {[]Report{reportOf("az1", fair.add(bad), none)}, ""},
		"shown by a later window": {[]Report{lately}, "65 of 445 errors in the last 20s"},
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
