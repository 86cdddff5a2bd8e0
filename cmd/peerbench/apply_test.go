package main

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestApplyModes runs the real grayfed, because these modes check its correctness too.
func TestApplyModes(t *testing.T) {
	grayfed := filepath.Join(t.TempDir(), "grayfed")
	if out, err := exec.Command("go", "build", "-o", grayfed, "github.com/grayfed/grayfed/cmd/grayfed").CombinedOutput(); err != nil {
		t.Fatalf("build grayfed: %v\n%s", err, out)
	}
	for args, want := range map[string]string{
		"apply -changes 5 -rate 200":                   "failed requests of",
		"apply-large -changes 3 -rate 200 -routes 400": "one file: served by all edges, p99",
		"apply-kill -changes 10":                       "edges that differ 1s after an apply",
		"apply-git -changes 2 -routes 40":              "from a Git commit until effective",
	} {
		t.Run(strings.Fields(args)[0], func(t *testing.T) {
			t.Parallel()
			var out strings.Builder
			// The error includes failed requests and edges that differ, but no missed time.
			err := run(t.Context(), append([]string{"-grayfed", grayfed, "-mode"}, strings.Fields(args)...), &out, t.Output())
			if err != nil || !strings.Contains(out.String(), want) {
				t.Errorf("got %v, want a report with %q:\n%s", err, want, &out)
			}
		})
	}
}

func TestCountDiffering(t *testing.T) {
	for _, c := range []struct {
		served          map[string]string
		confirmed, want int
	}{
		{map[string]string{"az1": "7", "az2": "7"}, 7, 0},
		{map[string]string{"az1": "6", "az2": "6"}, 0, 0},
		{map[string]string{"az1": "6", "az2": "6"}, 7, 2},
		{map[string]string{"az1": "9", "az2": "10", "az3": "10"}, 0, 1},
		{map[string]string{"az1": "status 404", "az2": "status 404"}, 0, 2},
	} {
		if got := countDiffering(c.served, c.confirmed); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestOnlyRequiredGoalsFailTheRun(t *testing.T) {
	r := new(report)
	r.goal("latency", 2, 1, "ms")
	r.requireNone("differing edges", 0)
	must(t, r.incorrect())
	r.addTraffic(traffic{failures: map[string]int64{"status 503": 2}})
	wantError(t, r.incorrect(), "failed requests of 0: found 2, allowed 0")
}
