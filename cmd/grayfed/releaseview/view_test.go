package releaseview

import (
	"encoding/json"
	"flag"
	"os"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

var (
	update = flag.Bool("update", false, "rewrite the files in testdata")
	now    = time.Date(2026, 3, 2, 3, 14, 0, 0, time.UTC)
)

// troubled returns a release that has something to say in every part of the page.
func troubled() *api.Release {
	change := func(age time.Duration, action string, percent float64, author, reason string) rollout.Change {
		return rollout.Change{Action: action, Percent: percent, Cause: rollout.Cause{Time: now.Add(-age), Author: author, Reason: reason}}
	}
	return &api.Release{
		Name: "v2-beta",
		Services: map[string]api.Canaries{
			"users":  {Selector: federation.Selector{Version: "v2-beta"}, Instances: 3, Usable: 2, Zones: map[string]int{"az1": 2, "az2": 0}},
			"orders": {Selector: federation.Selector{Version: "v7"}},
		},
		Steps: []rollout.Step{{Percent: 0.5, For: federation.Duration(time.Hour)}, {Percent: 10, For: federation.Duration(10 * time.Minute)}, {Percent: 50}, {Percent: 100}},
		Status: api.ReleaseStatus{
			Phase: rollout.Running, Generation: 3, Percent: 10, Step: 2, Summary: "no harm found, next step in 4m10s",
			Commands: []rollout.Command{rollout.CommandPromote, rollout.CommandPause, rollout.CommandAbort},
			Edges:    []api.ReleaseEdge{{Edge: "az1-edge", Current: true}, {Edge: "az2-edge"}},
			Missing:  []rollout.Shortfall{{Service: "users", Zone: "az2", Registered: 1, Needed: 1}},
			Analysis: []rollout.Verdict{
				{Service: "orders", Odds: 0.4},
				{
					Service: "users", Canary: rollout.Counts{Requests: 1200, Errors: 30}, Baseline: rollout.Counts{Requests: 10800, Errors: 108, Slow: 2},
					Odds: 7.9, Finding: "users: the canaries had 30 of 138 errors in the last 6m0s, with 10% of the requests",
				},
			},
			Checks:   []rollout.CheckResult{{Name: "sales", Outcome: rollout.CheckHold, Detail: "no value"}},
			LostTags: []api.LostTags{{Service: "cart", Lost: 12, Restored: 30, Last: now.Add(-90 * time.Second)}},
			Warnings: []string{"most users are known only by their address"},
			History: []rollout.Change{
				change(4*time.Hour, "start", 0, "ann", "new checkout"), change(time.Hour, "step", 0.5, "grayfed", "ready"), change(time.Minute, "promote", 10, "bob", "looks good"),
			},
		},
	}
}

func TestPages(t *testing.T) {
	idle := &api.Release{Name: "v3", Status: api.ReleaseStatus{Phase: rollout.Idle, Commands: []rollout.Command{rollout.CommandAbort}}}
	aborted := troubled()
	aborted.Status = api.ReleaseStatus{
		Phase: rollout.Aborted, Summary: "aborted by bob: checkout fails", Analysis: aborted.Status.Analysis[1:], Commands: []rollout.Command{rollout.CommandStart},
	}
	for file, got := range map[string]string{
		"testdata/troubled.txt": Page(troubled(), now, 0),
		"testdata/idle.txt":     Page(idle, now, 0),
		"testdata/aborted.txt":  Page(aborted, now, 60),
		"testdata/line.txt":     Line(troubled(), now) + "\n",
		"testdata/small.txt":    strings.Join(Frame(troubled(), now, "Ctrl-C stops watching.", 50, 12), "\n") + "\n",
	} {
		if *update {
			if err := os.WriteFile(file, []byte(got), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if want, err := os.ReadFile(file); err != nil || got != string(want) {
			t.Errorf("%s: %v\n--- got\n%s--- want\n%s", file, err, got, want)
		}
	}
}

// TestNoControlCharacters puts control characters into every text of a status.
func TestNoControlCharacters(t *testing.T) {
	var poison func(any) any
	poison = func(value any) any {
		const bad = "\x1b[2J\r\n\t\u009b\u202e\x7f"
		switch v := value.(type) {
		case string:
			if _, err := time.Parse(time.RFC3339, v); err != nil && !strings.HasSuffix(v, "m0s") {
				return v + bad
			}
		case []any:
			for n := range v {
				v[n] = poison(v[n])
			}
		case map[string]any:
			for key := range v {
				v[key] = poison(v[key])
			}
			delete(v, "fallback") // it has only two valid values
		}
		return value
	}
	convert := func(from, to any) {
		data, _ := json.Marshal(from) // else Unmarshal fails
		if err := json.Unmarshal(data, to); err != nil {
			t.Fatal(err)
		}
	}
	var tree any
	var r api.Release
	convert(troubled(), &tree)
	convert(poison(tree), &r)
	r.Status.Phase = rollout.Running // it decides what the page has
	page := Page(&r, now, 0)
	if got, want := strings.Count(page, "\n"), strings.Count(Page(troubled(), now, 0), "\n"); got != want {
		t.Errorf("the page has %d lines, want %d", got, want)
	}
	all := strings.ReplaceAll(page, "\n", "") + Line(&r, now) + Spread(&r.Status) + strings.Join(Frame(&r, now, r.Name, 80, 100), "")
	if strings.ContainsFunc(all, func(r rune) bool { return unicode.In(r, unicode.Cc, unicode.Cf) }) {
		t.Errorf("control characters in %q", all)
	}
}

func TestFramesFit(t *testing.T) {
	r := troubled()
	r.Status.Warnings = []string{strings.Repeat("ä", 130)}
	for _, width := range []int{1, 2, 3, 5, 20, 45, 79, 200} {
		for _, height := range []int{1, 2, 3, 4, 10, 24, 28, 29, 30, 60} {
			lines := Frame(r, now, "Ctrl-C stops watching.", width, height)
			if len(lines) > height || lines[0][0] != 'r' {
				t.Fatalf("%d by %d: %q", width, height, lines)
			}
			for _, line := range lines {
				if utf8.RuneCountInString(line) > width {
					t.Fatalf("%d by %d: %q", width, height, line)
				}
			}
		}
	}
}

func TestChanged(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*api.ReleaseStatus)
		want   bool
	}{
		"countdown":  {func(s *api.ReleaseStatus) { s.Summary = "no harm found, next step in 59s" }, false},
		"counts":     {func(s *api.ReleaseStatus) { s.Analysis[0].Canary.Requests++; s.LostTags[0].Lost++ }, false},
		"generation": {func(s *api.ReleaseStatus) { s.Generation++ }, true},
		"summary":    {func(s *api.ReleaseStatus) { s.Summary = "not enough evidence yet" }, true},
		"missing":    {func(s *api.ReleaseStatus) { s.Missing[0].Registered++ }, true},
		"check":      {func(s *api.ReleaseStatus) { s.Checks[0].Outcome = rollout.CheckFail }, true},
	} {
		after := troubled()
		if c.change(&after.Status); Changed(troubled(), after) != c.want {
			t.Errorf("%s: changed is not %v", name, c.want)
		}
	}
}
