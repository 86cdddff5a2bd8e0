package rollout

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
)

var noon = time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)

func version(v string) federation.Selector { return federation.Selector{Version: v} }

func releaseOf(name, v string) *Spec {
	return &Spec{
		Release: &federation.Release{Name: name, Services: map[string]federation.Selector{"users": version(v)}}, Analysis: DefaultAnalysis(),
		Steps: []Step{{1, federation.Duration(time.Minute)}, {10, federation.Duration(10 * time.Minute)}, {Percent: 50}, {Percent: 100}},
	}
}

// operatorAt and edgesAt return causes some seconds after noon.
func operatorAt(second int) Cause {
	return Cause{Author: "ops", Client: "127.0.0.1", Time: noon.Add(time.Duration(second) * time.Second)}
}

func edgesAt(second int) Cause {
	return Cause{Author: "grayfed", Time: operatorAt(second).Time}
}

func baselinesOf(declared string, states ...State) Baselines {
	byName := make(map[string]State)
	for _, s := range states {
		byName[s.Release] = s
	}
	return NewBaselines([]*federation.Service{{Name: "users", Baseline: new(version(declared))}}, byName)
}

func runningAt(spec *Spec, percent float64) State {
	return State{}.Start(spec, operatorAt(0)).Advance(percent, baselinesOf("v1"), edgesAt(1))
}

func merged(states ...State) (all State) {
	for _, s := range states {
		all, _ = all.Merge(s)
	}
	return all
}

// Three edges with different clocks give commands on what each of them knows.
func TestMergeIsASemilattice(t *testing.T) {
	for seed := range uint64(200) {
		random, spec := rand.New(rand.NewPCG(seed, 0)), releaseOf("r", "v2")
		var edges [3]State
		var seen []State
		for range 20 {
			s, by := &edges[random.IntN(3)], operatorAt(random.IntN(5))
			before := *s
			switch commands := s.Commands(spec); commands[random.IntN(len(commands))] {
			case CommandStart:
				*s = s.Start(spec, by)
			case CommandPromote:
				*s = s.Advance(spec.PercentAfter(s.Latest().Percent), baselinesOf("v1"), by)
			case CommandPause:
				*s = s.Pause(by)
			case CommandResume:
				*s = s.Resume(by)
			case CommandAbort:
				*s = s.Aborted(spec, by, RevokeNewest)
			}
			if s.Generation <= before.Generation || compareJSON(merged(before, *s), *s) != 0 || s.Validate(noon) != nil {
				t.Fatalf("seed %d: %+v does not replace %+v: %v", seed, *s, before, s.Validate(noon))
			}
			if seen = append(seen, *s); random.IntN(2) == 0 {
				*s = merged(*s, edges[random.IntN(3)])
			}
		}
		for range 30 {
			a, b, c := seen[random.IntN(20)], seen[random.IntN(20)], seen[random.IntN(20)]
			ab, changed := a.Merge(b)
			if _, again := ab.Merge(b); again || changed == (compareJSON(ab, a) == 0) || ab.Generation < a.Generation ||
				compareJSON(ab, merged(b, a)) != 0 || compareJSON(merged(ab, c), merged(a, merged(b, c))) != 0 {
				t.Fatalf("seed %d: merges of these depend on their order:\n%+v\n%+v\n%+v", seed, a, b, c)
			}
		}
	}
}

func TestAbortWins(t *testing.T) {
	spec := releaseOf("r", "v2")
	known := runningAt(spec, 1)
	restarted, _ := known.Follow(releaseOf("r", "v3"), edgesAt(20))
	secondRun := known.Aborted(spec, edgesAt(2), RevokeNone).Start(spec, operatorAt(3)).Advance(1, Baselines{}, edgesAt(4))
	for name, c := range map[string]struct {
		aborted, elsewhere State
		want               Phase
	}{
		"unless the edges have decided it, and the release is complete": {known.Aborted(spec, edgesAt(5), RevokeNone), known.Advance(100, baselinesOf("v1"), edgesAt(9)), Complete},
		"over the completion of an unknown run":                         {State{}.Aborted(spec, operatorAt(5), RevokeNewest), known.Advance(100, baselinesOf("v1"), edgesAt(9)), Aborted},
		"over later steps":                                              {known.Aborted(spec, edgesAt(5), RevokeNone), known.Advance(10, Baselines{}, edgesAt(9)).Advance(50, Baselines{}, edgesAt(10)), Aborted},
		"over a completion":                                             {known.Aborted(spec, operatorAt(5), RevokeNewest), known.Advance(100, baselinesOf("v1"), edgesAt(9)), Aborted},
		"over a restart for a new document":                             {known.Aborted(spec, operatorAt(5), RevokeNewest), restarted, Aborted},
		"at an edge that knows no run":                                  {State{}.Aborted(spec, operatorAt(5), RevokeNewest), known, Aborted},
		"at an edge that knows an older run":                            {known.Aborted(spec, operatorAt(5), RevokeNewest), secondRun, Aborted},
		"at an edge whose clock is behind":                              {known.Aborted(spec, operatorAt(-3600), RevokeNewest), known, Aborted},
		"but not the analysis of an older run":                          {known.Aborted(spec, edgesAt(5), RevokeNone), secondRun, Running},
		"and not over a later start":                                    {known.Aborted(spec, operatorAt(3600), RevokeNewest), known.Aborted(spec, operatorAt(3600), RevokeNewest).Start(spec, operatorAt(6)), Waiting},
	} {
		s := merged(c.elsewhere, c.aborted)
		if s.Phase() != c.want || c.want == Aborted && (s.Percent(spec) != 0 || s.Closed(spec, true) != federation.ReleaseAborted || baselinesOf("v1", s).Of("users").Version != "v1") {
			t.Errorf("%s: %s at %g%%, want %s", name, s.Phase(), s.Percent(spec), c.want)
		}
	}
	first := known.Aborted(spec, Cause{Reason: "first", Time: noon}, RevokeNone)
	if again := first.Aborted(spec, operatorAt(9), RevokeNewest); again.Latest().Reason != "first" || again.Generation != first.Generation {
		t.Errorf("a repeated abort changed the history: %+v", again)
	}
}

func TestNewDocument(t *testing.T) {
	v2, v3 := releaseOf("r", "v2"), releaseOf("r", "v3")
	s := runningAt(v2, 50)
	if s.Percent(v3) != 0 || s.Closed(v3, true) != federation.ReleaseChanged || s.Percent(v2) != 50 {
		t.Errorf("the new version has %g%%, the old one %g%%", s.Percent(v3), s.Percent(v2))
	}
	if next, changed := s.Follow(v3, edgesAt(5)); !changed || next.Phase() != Waiting || next.Outdated(v3) || !next.Run.Measured.After(s.Run.Measured) {
		t.Errorf("with other subsets: %+v", next)
	}
	if next, _ := s.Pause(operatorAt(2)).Follow(v3, edgesAt(5)); next.Phase() != Paused || next.Resume(operatorAt(6)).Phase() != Waiting {
		t.Errorf("paused, with other subsets: %+v", next)
	}
	if next, changed := s.Follow(nil, edgesAt(5)); !changed || next.Phase() != Idle || next.Percent(v2) != 0 {
		t.Errorf("without a document: %+v", next)
	}
	edited := releaseOf("r", "v2")
	edited.Steps = []Step{{Percent: 5}, {Percent: 20}, {Percent: 80}}
	if _, changed := s.Follow(edited, edgesAt(5)); changed || s.Percent(edited) != 50 || edited.StepAt(50) != 2 || edited.PercentAfter(50) != 80 || edited.PercentAfter(80) != 100 {
		t.Error("other steps must continue from the current percentage")
	}
	if aborted := s.Aborted(v2, operatorAt(5), RevokeNewest); aborted.Closed(v3, true) != federation.ReleaseOpen || aborted.Aborted(v3, operatorAt(6), RevokeNewest).Closed(v3, true) != federation.ReleaseAborted {
		t.Error("tags must reach the next version until that is aborted too")
	}
}

func TestAbortedSubsetsStayClosed(t *testing.T) {
	v2, v3 := releaseOf("r", "v2"), releaseOf("r", "v3")
	both := merged(State{}.Aborted(v2, operatorAt(1), RevokeNewest), State{}.Aborted(v3, operatorAt(2), RevokeNewest))
	if both.PhaseOf(v2) != Aborted || both.PhaseOf(v3) != Aborted || both.PhaseOf(releaseOf("r", "v4")) != Idle {
		t.Errorf("edges with different documents: %+v", both)
	}
	started := both.Start(v3, operatorAt(3))
	rolledBack, _ := started.Follow(v2, edgesAt(4))
	if started.PhaseOf(v3) != Waiting || rolledBack.Closed(v2, true) != federation.ReleaseAborted || rolledBack.Start(v2, operatorAt(5)).Closed(v2, true) != federation.ReleaseOpen {
		t.Errorf("after a rollback to aborted subsets: %+v", rolledBack)
	}
	if s := runningAt(v2, 50).Aborted(v3, operatorAt(2), RevokeNewest).Start(v3, operatorAt(3)); !s.barred(v2) {
		t.Error("an edge with the next document must bar the version that was running")
	}
	if phase := runningAt(v2, 100).Aborted(v3, operatorAt(2), RevokeNewest).PhaseOf(v2); phase != Complete {
		t.Errorf("a complete version is %s after the abort of the next", phase)
	}
	if phase := runningAt(v2, 100).PhaseOf(v3); phase != Idle {
		t.Errorf("the version after a complete one is %s", phase)
	}
}

func TestReadinessOnlyMattersBeforeTheFirstStep(t *testing.T) {
	spec := releaseOf("r", "v2")
	if (State{}).Closed(spec, false) != federation.ReleaseOpen {
		t.Error("a release without a condition is closed")
	}
	spec.Ready = &Ready{MinInstances: 1}
	for want, states := range map[federation.Closure][]State{
		federation.ReleaseNotReady: {{}, State{}.Start(spec, operatorAt(0))}, federation.ReleaseOpen: {runningAt(spec, 1), runningAt(spec, 100)},
	} {
		for _, s := range states {
			if s.Closed(spec, false) != want || s.Closed(spec, true) != federation.ReleaseOpen {
				t.Errorf("%s: closure %d, want %d", s.Phase(), s.Closed(spec, false), want)
			}
		}
	}
}

func TestBaselines(t *testing.T) {
	a, b := releaseOf("a", "v2"), releaseOf("b", "v3")
	first := runningAt(a, 100)
	second := State{}.Start(b, operatorAt(-9)).Advance(100, baselinesOf("v1", first), edgesAt(-8)) // on a clock that is behind
	settled, _ := first.Settle(baselinesOf("v2", first), edgesAt(5))
	next := releaseOf("a", "v4")
	for name, c := range map[string]struct {
		got  Baselines
		want string
	}{
		"in progress":                          {baselinesOf("v1", runningAt(a, 50)), "v1"},
		"complete":                             {baselinesOf("v1", first), "v2"},
		"the document names a third":           {baselinesOf("v9", first), "v9"},
		"aborted":                              {baselinesOf("v1", first.Aborted(a, operatorAt(5), RevokeNewest)), "v1"},
		"aborted, and started again":           {baselinesOf("v1", first.Aborted(a, operatorAt(5), RevokeNewest).Start(a, operatorAt(6))), "v1"},
		"two releases":                         {baselinesOf("v1", first, second), "v3"},
		"the document names the first":         {baselinesOf("v2", first, second), "v3"},
		"the second is aborted":                {baselinesOf("v1", first, second.Aborted(b, operatorAt(5), RevokeNewest)), "v2"},
		"the next version is aborted":          {baselinesOf("v1", first.Start(next, operatorAt(5)).Aborted(next, operatorAt(6), RevokeNewest)), "v2"},
		"it is aborted before its start":       {baselinesOf("v1", first.Aborted(next, operatorAt(6), RevokeNewest)), "v2"},
		"then the complete one is aborted too": {baselinesOf("v1", first.Aborted(next, operatorAt(6), RevokeNewest).Aborted(a, operatorAt(7), RevokeNewest)), "v1"},
		"an edge with the old document gets the abort of the next": {baselinesOf("v1", first.Start(next, operatorAt(5)).Aborted(a, operatorAt(6), RevokeNewest)), "v2"},
		"the same by force":                       {baselinesOf("v1", first.Start(next, operatorAt(5)).Aborted(a, operatorAt(6), RevokeAny)), "v1"},
		"a later abort of another edge keeps it":  {baselinesOf("v1", merged(first.Aborted(a, operatorAt(5), RevokeNewest), first.Aborted(a, operatorAt(6), RevokeNone))), "v1"},
		"an edge without the run revokes nothing": {baselinesOf("v1", merged(first, State{}.Aborted(a, operatorAt(6), RevokeNone))), "v2"},
		"an abort arrives after the next start":   {baselinesOf("v1", merged(first.Start(next, operatorAt(9)), first.Aborted(a, operatorAt(5), RevokeNewest))), "v1"},
		"the document has named it since":         {baselinesOf("v1", settled), "v1"},
	} {
		routing := federation.ReleaseStates{Promotions: c.got.Unsettled()}.Baseline(&federation.Service{Name: "users", Baseline: new(c.got.declared["users"])})
		if got := c.got.Of("users").Version; got != c.want || routing.Version != c.want {
			t.Errorf("%s: the baseline is %s, routing uses %s, want %s", name, got, routing, c.want)
		}
	}
	if _, changed := first.Settle(baselinesOf("v1", first), edgesAt(5)); changed || first.Expired(noon.AddDate(1, 0, 0)) || !settled.Expired(noon.AddDate(1, 0, 0)) {
		t.Error("a promotion must stay for as long as the document names the old baseline")
	}
	aborted := first.Start(next, operatorAt(5)).Aborted(next, operatorAt(6), RevokeNewest)
	if s, changed := aborted.Settle(baselinesOf("v2", aborted), edgesAt(7)); !changed || s.Phase() != Aborted || s.Validate(noon) != nil || len(s.History()) != 5 {
		t.Errorf("an aborted release must settle the promotion of an earlier run: %+v", s)
	}
	now := baselinesOf("v2", settled)
	if now.Regression("users", baselinesOf("v1", settled)) == nil || now.Regression("users", baselinesOf("v3", settled)) != nil ||
		baselinesOf("v1", first).Regression("users", baselinesOf("v2", first)) != nil {
		t.Error("only the way back to v1 is a regression")
	}
}

func TestCommandsThatDoNotFit(t *testing.T) {
	spec := releaseOf("r", "v2")
	for _, c := range []struct {
		state   State
		command Command
		want    string
	}{
		{State{}, CommandPromote, "release r is idle, so promote does not fit; these commands do: start, abort"},
		{runningAt(spec, 1), CommandStart, "these commands do: promote, pause, abort"},
		{runningAt(spec, 100), CommandStart, "is complete since 2026-03-02T12:00:01Z"},
		{runningAt(spec, 1).Aborted(spec, operatorAt(2), RevokeNewest), CommandResume, "(ops: aborted on request), so resume does not fit; these commands do: start"},
	} {
		if err := c.state.Allows(spec, c.command); err == nil || !strings.Contains(err.Error(), c.want) || c.state.Allows(spec, CommandAbort) != nil {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}

func TestHold(t *testing.T) {
	spec := releaseOf("r", "v2")
	counts := func(canary, baseline uint64) []Verdict {
		return []Verdict{{Service: "users", Canary: Counts{Requests: canary}, Baseline: Counts{Requests: baseline}}}
	}
	after := func(d time.Duration, verdicts []Verdict) Facts {
		return Facts{Now: edgesAt(1).Time.Add(d), Verdicts: verdicts}
	}
	s := runningAt(spec, 1)
	for want, c := range map[string]struct {
		state State
		facts Facts
	}{
		"":                                {s, after(time.Minute, counts(100, 100))},
		"no harm found, next step in 20s": {s, after(40*time.Second, counts(90, 9000))},
		"no harm found, next step in 50s": {s.Pause(operatorAt(11)).Resume(operatorAt(3611)), after(time.Hour+10*time.Second, counts(100, 100))},
		"not enough evidence yet, about 12 minutes to go: the canaries of users answered 20 of 100 requests":  {s, after(3*time.Minute, counts(20, 2000))},
		"not enough evidence yet: the canaries of users answered no request in this step, and 100 are needed": {s, after(time.Hour, counts(0, 0))},
		"not enough evidence yet: the baseline of users answered no request in this step, and 100 are needed": {s, after(time.Hour, counts(500, 0))},
		"this step has no time limit, so it lasts until the release is promoted":                              {runningAt(spec, 50), after(time.Hour, counts(100, 100))},
		"paused by ops: paused on request":                                            {s.Pause(operatorAt(2)), after(time.Hour, counts(100, 100))},
		"looks harmful, waiting for more evidence (50 to 1, abort at 1000 to 1); why": {s, after(time.Hour, []Verdict{{Odds: 50, Finding: "why"}})},
		"not ready: users has 1 of 2 healthy instances in az2 (3 registered)": {
			State{}.Start(spec, operatorAt(0)), Facts{Missing: []Shortfall{{Service: "users", Zone: "az2", Registered: 3, Healthy: 1, Needed: 2}}},
		},
	} {
		if got := c.state.Hold(spec, c.facts).Reason; got != want {
			t.Errorf("got  %q\nwant %q", got, want)
		}
	}
	spec.Analysis.Checks = []Check{{Name: "orders"}}
	facts := after(time.Hour, counts(100, 100))
	if got := s.Hold(spec, facts).Reason; got != "check orders has not passed: no result yet" {
		t.Errorf("without a result: %q", got)
	}
	if facts.Checks = []CheckResult{{Name: "orders", Outcome: CheckPass}}; s.Hold(spec, facts).Reason != "" {
		t.Error("a check that has passed holds the release")
	}
}

func TestMissing(t *testing.T) {
	catalog := federation.NewCatalog(federation.CatalogOptions{NewRuntime: func(*federation.Instance) federation.Runtime { return nil }})
	var instances []*federation.Instance
	for n, text := range []string{"v1 az1 a", "v1 az1 b", "v1 az2 c", "v1 az3 d down", "v2 az1 a", "v2 az2 c", "v2 az2 c down"} {
		f := strings.Fields(text)
		instances = append(instances, &federation.Instance{
			Key: federation.Key{Service: "users", ID: fmt.Sprint(n)}, Version: f[0], Locality: federation.Locality{Zone: f[1], Cluster: f[2]},
			Address: fmt.Sprintf("10.0.0.%d:80", n+1), Weight: 100, Failed: len(f) > 3,
		})
	}
	catalog.Replace(instances, 1)
	for want, ready := range map[string]*Ready{
		"": nil,
		"users has 0 of 1 healthy instances in az1, cluster b (0 registered)":                                                {AllZones: true, MinInstances: 1},
		"users has 2 of 3 healthy instances in any zone (3 registered)":                                                      {MinInstances: 3},
		"users has 1 of 2 healthy instances in az2 (2 registered); users has 0 of 2 healthy instances in az9 (0 registered)": {Zones: []string{"az9", "az2"}, MinInstances: 2},
	} {
		spec := releaseOf("r", "v2")
		spec.Ready = ready
		if got := DescribeMissing(spec.Missing(catalog.Snapshot(), baselinesOf("v1").Of)); got != want {
			t.Errorf("got  %q\nwant %q", got, want)
		}
	}
}

// FuzzState checks that an operator can abort and start again, whatever another edge has sent.
func FuzzState(f *testing.F) {
	spec := releaseOf("r", "v2")
	for _, s := range []State{runningAt(spec, 10), runningAt(spec, 100).Aborted(spec, operatorAt(5), RevokeNewest)} {
		data, _ := json.Marshal(s)
		f.Add(data)
	}
	f.Add([]byte(`{"release":"r","generation":1,"run":{"services":{"users":{"version":"v2"}},"history":[{"phase":"running"}]}}`))
	f.Add([]byte(`{"release":"r","generation":1,"run":{"history":[{"phase":"aborted"}]}}`))
	for _, revoked := range []string{"2026-01-01T00:00:00+24:00", "2035-01-01T00:00:00Z"} {
		f.Add([]byte(`{"release":"r","generation":1,"abort":{"phase":"aborted","revoked":["` + revoked + `"]}}`))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var forged State
		if json.Unmarshal(data, &forged) != nil || forged.Validate(noon) != nil {
			return
		}
		if forged.Release = "r"; forged.Phase().InProgress() {
			forged.Hold(spec, Facts{Now: noon})
		}
		forged.Closed(spec, true)
		if _, err := json.Marshal(forged); err != nil {
			t.Fatal(err)
		}
		aborted := merged(forged, forged.Aborted(spec, operatorAt(1), RevokeNewest))
		started := merged(aborted, aborted.Start(spec, operatorAt(2)))
		if err := started.Validate(noon.Add(time.Minute)); aborted.Phase() != Aborted || started.Phase() != Waiting || err != nil {
			t.Fatalf("%s, then %s: %v", aborted.Phase(), started.Phase(), err)
		}
		complete := started.Advance(100, baselinesOf("v1"), operatorAt(3))
		if s := merged(complete.Aborted(spec, operatorAt(4), RevokeNewest), forged); baselinesOf("v1", s).Of("users").Version == "v2" {
			t.Fatalf("a complete release cannot be taken back: %+v", s)
		}
	})
}
