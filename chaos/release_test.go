package chaos

import (
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/chaos/fault"
	"github.com/grayfed/grayfed/chaos/report"
	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation/rollout"
)

// userBetween returns a user who is in the larger cohort and not in the smaller one.
func userBetween(smaller, larger float64) int {
	for user := 1; ; user++ {
		hash := rollout.HashUser(userKey(user))
		if rollout.NewCohort(fault.ReleaseName, larger).Contains(hash) && !rollout.NewCohort(fault.ReleaseName, smaller).Contains(hash) {
			return user
		}
	}
}

func TestJudgeUsers(t *testing.T) {
	early, added, never := userBetween(0, 10), userBetween(10, 25), userBetween(25, 100)
	log := &releaseLog{steps: []releaseStep{{time.Second, 10}, {5 * time.Second, 25}}, aborted: 9 * time.Second}
	answer := func(user int, at time.Duration, canary bool) outcome {
		return outcome{user: user, intended: at, done: at + 10*ms, canary: canary}
	}
	const outside, back = "outside the cohort", "went back"
	for _, c := range []struct {
		name    string
		answers []outcome
		wrong   string // of the last answer
	}{
		{"a step adds a user", []outcome{answer(added, 2*time.Second, false), answer(added, 6*time.Second, true)}, ""},
		{"before the release", []outcome{answer(early, 0, true)}, outside},
		{"before the user's step", []outcome{answer(added, 2*time.Second, true)}, outside},
		{"in no step", []outcome{answer(never, 6*time.Second, true)}, outside},
		{"in no step, after the abort", []outcome{answer(never, 10*time.Second, true)}, outside},
		{"back while it runs", []outcome{answer(early, 2*time.Second, true), answer(early, 8*time.Second, false)}, back},
		{"back after the abort", []outcome{answer(early, 2*time.Second, true), answer(early, 9*time.Second, false)}, ""},
		{"two at once as a step begins", []outcome{answer(added, 5*time.Second, true), answer(added, 5*time.Second+ms, false)}, ""},
		{"another user has the baseline", []outcome{answer(early, 2*time.Second, true), answer(never, 3*time.Second, false)}, ""},
	} {
		m := measurement{target: testTarget("az1"), outcomes: c.answers}
		m.judgeUsers(log)
		if got := c.answers[len(c.answers)-1].wrong; !strings.Contains(got, c.wrong) || (got == "") != (c.wrong == "") {
			t.Errorf("%s: wrong is %q, want %q", c.name, got, c.wrong)
		}
	}
}

func TestReleaseChecks(t *testing.T) {
	early, added, never := userBetween(0, 10), userBetween(10, 25), userBetween(25, 100)
	const aborted = "aborted by analysis, confirmed in etcd"
	missed := func(change func(*ReleaseSLO, *releaseLog, *measurement)) string {
		slo := &ReleaseSLO{AbortedBy: byAnalysis, CanaryUsers: 34, ErrorUsers: new(34.0), GoneAfterStart: 9 * time.Second, GoneAfterAbort: 500 * ms, StepInLoss: true}
		log := &releaseLog{steps: []releaseStep{{time.Second, 10}, {5 * time.Second, 25}}, aborted: 9 * time.Second, ends: []string{aborted, aborted}}
		m := &measurement{
			target: testTarget("az1", "az2"), end: 20 * time.Second,
			steps: []stepTimes{{loses: []int{1}, begun: 4 * time.Second, revertBegun: 6 * time.Second}},
			outcomes: []outcome{
				{user: early, intended: 2 * time.Second, done: 2 * time.Second, canary: true},
				{user: added, intended: 6 * time.Second, done: 6 * time.Second, failure: "answered 503"},
				{user: added, intended: 7 * time.Second, done: 7 * time.Second, failure: "answered 503"},
				{user: never, entry: 1, intended: 7 * time.Second, done: 7 * time.Second, failure: "in a dead edge"},
				{user: early, intended: 9 * time.Second, done: 9*time.Second + 500*ms, canary: true},
			},
		}
		change(slo, log, m)
		users := m.judgeUsers(log)
		var names []string
		for _, c := range slo.judge(users) {
			if !c.OK {
				names = append(names, c.Name+": "+c.Measured)
			}
		}
		return strings.Join(names, "\n")
	}
	for want, change := range map[string]func(*ReleaseSLO, *releaseLog, *measurement){
		"": func(*ReleaseSLO, *releaseLog, *measurement) {},
		"the release at the end, at every edge: " + aborted + "; running": func(_ *ReleaseSLO, l *releaseLog, _ *measurement) { l.ends[1] = "running" },
		"the release at the end, at every edge: " + aborted:               func(s *ReleaseSLO, _ *releaseLog, _ *measurement) { s.AbortedBy = byNobody },
		"users who got the canary: 1 of 3 (33.3%)":                        func(s *ReleaseSLO, _ *releaseLog, _ *measurement) { s.CanaryUsers = 33 },
		"users who got the canary: 0 of 1 (0%)":                           func(_ *ReleaseSLO, _ *releaseLog, m *measurement) { m.outcomes = m.outcomes[3:4] },
		"users who saw an error: 1 of 3 (33.3%)":                          func(s *ReleaseSLO, _ *releaseLog, _ *measurement) { *s.ErrorUsers = 33 },
		"last canary answer after the first step: 8.5s":                   func(s *ReleaseSLO, _ *releaseLog, _ *measurement) { s.GoneAfterStart = 8 * time.Second },
		"last canary answer after the abort: 501ms":                       func(_ *ReleaseSLO, _ *releaseLog, m *measurement) { m.outcomes[4].done += ms },
		"last canary answer after the abort: not aborted":                 func(s *ReleaseSLO, l *releaseLog, _ *measurement) { s.GoneAfterStart, l.aborted = 0, 0 },
		"step while a zone is lost: none":                                 func(_ *ReleaseSLO, l *releaseLog, _ *measurement) { l.steps[1].at = 7 * time.Second },
	} {
		if got := missed(change); got != want {
			t.Errorf("missed %q, want %q", got, want)
		}
	}
}

// TestReadRelease checks that only this run's history counts, and that each edge's state is kept.
func TestReadRelease(t *testing.T) {
	s, start := newSite("az1", "az2", "az3"), time.Now()
	change := func(at time.Duration, phase rollout.Phase, percent float64, client string) rollout.Change {
		return rollout.Change{Phase: phase, Percent: percent, Cause: rollout.Cause{Time: start.Add(at), Client: client}}
	}
	history := []rollout.Change{change(-9*time.Second, rollout.Running, 50, ""), change(time.Second, rollout.Waiting, 0, "me"), change(2*time.Second, rollout.Running, 5, "")}
	s.edges[0].release = &api.ReleaseStatus{Phase: rollout.Aborted, Generation: 4, History: append(history, change(4*time.Second, rollout.Aborted, 0, "me"))}
	s.edges[1].release = &api.ReleaseStatus{Phase: rollout.Running, Generation: 3, History: history, Confirmed: true}
	abort := &liveStep{Step: Step{Do: []fault.Spec{{Kind: fault.KindReleaseAbort}}}, faults: []*liveFault{{mark: report.Mark{Begun: 3 * time.Second}}}}
	r, line := &runner{target: s.target}, &timeline{start: start, steps: []*liveStep{abort}}

	log := r.readRelease(t.Context(), line)
	if len(log.steps) != 1 || log.steps[0] != (releaseStep{2 * time.Second, 5}) || log.aborted != 4*time.Second {
		t.Errorf("read %+v", log)
	}
	const want = "aborted by operator, not confirmed in etcd; running, confirmed in etcd; unknown: no such release"
	if got := strings.Join(log.ends, "; "); got != want {
		t.Errorf("the edges have %q, want %q", got, want)
	}
	abort.faults[0].begun = true
	if log := r.readRelease(t.Context(), line); log.aborted != 3*time.Second {
		t.Errorf("the abort counts from %s, not from the command", log.aborted)
	}
}

// TestReleaseIsNoFault checks that the loss of a zone, not the release before it, is the first fault.
func TestReleaseIsNoFault(t *testing.T) {
	d, err := Find("release-during-az-loss")
	if err != nil {
		t.Fatal(err)
	}
	var line timeline
	for _, s := range d.Faults {
		line.steps = append(line.steps, &liveStep{Step: s, faults: []*liveFault{{begun: true}}, times: stepTimes{name: s.Do[0].Kind}})
	}
	if steps := line.begunSteps(); len(steps) != 1 || steps[0].name != "partition" || len(d.losesFirst()) != 1 {
		t.Errorf("the faults are %+v, and the first loses %v", steps, d.losesFirst())
	}
}

func TestLoadHasUsers(t *testing.T) {
	named := make(chan string, 50)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		named <- r.Header.Get("x-release-tag") + "/" + r.Header.Get(fault.UserHeader)
		_, _ = io.WriteString(w, `{"version":"v2-beta"}`)
	}))
	defer server.Close()
	c := testClient(t, server.URL, deadlineOfTests)
	load := &Load{Users: 2, Streams: []Stream{{Via: ViaEdges, Share: 1, Edges: map[string]int{"az1": 1}}}, Mix: Mix{Untagged: 9, Strict: 1, Posts: 50}}
	r := &runner{drill: &Drill{Load: *load, Steady: Steady{For: 50 * ms}}, target: c.target, rate: 1000, client: c}
	// No release runs, so the canary's answers to users violate the steady state.
	if err := r.steady(t.Context()); err == nil || !strings.Contains(err.Error(), "45 of 50 requests: the canary answered a user outside the cohort") {
		t.Errorf("the steady state: %v", err)
	}
	got := make(map[string]bool)
	for range len(named) {
		got[<-named] = true
	}
	if want := map[string]bool{"/drill-user-1": true, "/drill-user-2": true, "v2-strict/": true}; !maps.Equal(got, want) {
		t.Errorf("sent %v, want %v", got, want)
	}
}

func TestDecodeRelease(t *testing.T) {
	text, err := catalogue.ReadFile("catalogue/abort-without-etcd.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range [][3]string{
		{"users: 2000", "users: 0", "slo.release: needs load.users"},
		{"release: {aborted_by", "#", "slo.release: is missing"},
		{"aborted_by: operator", "aborted_by: luck", `slo.release.aborted_by: found "luck"`},
		{"at: 1s", "at: 1s\n    for: 1s", "faults[0].for: is not allowed"},
		{"{kind: release, ", "{kind: etcd-gone} #", "slo.release: needs one fault of the kind release, found 0"},
		{"steps: [50]", "steps: [100]", "allowed growing percentages from 1 to 99"},
		{"steps: [50]", "steps: [50, 10], delay: 1s", "allowed growing percentages"},
		{"steps: [50]", "steps: [10, 50]", `needs a "delay"`},
	} {
		if _, err := DecodeDrill("x.yaml", []byte(strings.Replace(string(text), c[0], c[1], 1))); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("with %q: %v, want %q", c[1], err, c[2])
		}
	}
}
