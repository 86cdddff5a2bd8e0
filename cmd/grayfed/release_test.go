package main

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation/rollout"
)

// testReleases runs the README's two commands and the other subcommands against the demo.
func testReleases(t *testing.T, o *operator) {
	commands := regexp.MustCompile(`(?m)^bin/(grayfed release .*)$`).FindAllStringSubmatch(readDoc(t, "../../README.md"), -1)
	if len(commands) != 2 || !containsAll(o.dev.output(), []string{commands[0][1], commands[1][1]}) {
		t.Fatalf("the README's commands %q are not the two of the demo", commands)
	}
	gets := func(version string) {
		t.Helper()
		for zone := range o.dev.data {
			if got, _, err := o.dev.ask(http.DefaultClient, zone); err != nil || got.Version != version {
				t.Errorf("zone %d: %+v, %v, want %s", zone, got, err, version)
			}
		}
	}
	o.run(commands[1][1], exitReverted, "is aborted", "the canaries had", "grayfed: release v3-bad was aborted")
	o.run("grayfed release promote v3-bad", exitConflict, "is aborted", "start")
	o.run("grayfed release status none", exitFailure, "none")
	o.run("grayfed release tag v2-beta --for 2h --url https://app.test/cart", exitOK, "-H 'x-release-tag: v2-beta,signed.", "https://app.test/cart?grayfed-tag=v2-beta.signed.", "cart?grayfed-tag=off")
	o.run("grayfed release tag v2-beta --for 9999h", exitFailure, "1s to 720h")

	wait := o.start(commands[0][1])
	o.run("until grayfed release status v2-beta | grep -q 'is running'; do sleep 0.05; done", exitOK)
	o.run("grayfed release pause v2-beta --author ann -m 'until noon'", exitOK, "is paused", "until noon", "grayfed release resume v2-beta")
	o.run("grayfed release status", exitOK, "paused", "aborted")
	o.run("grayfed get events | grep release.changed", exitOK, "release v2-beta", "by ann", "until noon")
	if got := printed[api.Release](t, o.run("grayfed release resume v2-beta -o json", exitOK)); got.Status.Phase != rollout.Running {
		t.Errorf("after resume: %+v", got.Status)
	}
	o.run("grayfed release promote v2-beta --full", exitOK, "is complete: 100% of users")
	wait(exitOK, "is complete")

	o.run(edgeEnv+"=http://127.0.0.1:1,"+strings.Join(o.dev.admin, ",")+" grayfed release abort v2-beta", exitOK, "in effect on 3 of 3", "warning: edge http://127.0.0.1:1")
	gets("v1")
}

func testRisks(t *testing.T, o *operator) {
	documents := func(version string) {
		o.write("a.yaml", `{ apiVersion: grayfed/v1, kind: Service, metadata: { name: risky }, spec: { baseline: { version: v1 } } }
---
{ apiVersion: grayfed/v1, kind: Release, metadata: { name: risky }, spec: { services: { risky: { version: `+version+` } }, steps: [{ percent: 5 }] } }`)
	}
	o.run(`curl -fsS -X PUT -H 'content-type: application/json' -d '{"zone":"az1","version":"v1","address":"127.0.0.1:9","ttl":"0s"}' `+o.dev.admin[0]+"/v1/services/risky/instances/a", exitOK)
	o.run("until grayfed get instances risky; do sleep 0.05; done", exitOK)
	documents("v2")
	o.run("grayfed diff -f a.yaml", exitOK, "RISK no-instances: a.yaml:3")
	o.run("grayfed apply -f a.yaml --yes", exitFailure, "nothing was changed", "add --accept no-instances", "RISK no-instances: a.yaml:3")
	if got := printed[changeReport](t, o.run("grayfed apply -f a.yaml --accept moved-users -o json", exitFailure)); len(got.Risks) != 1 {
		t.Errorf("JSON of a risk: %+v", got)
	}
	o.run("grayfed apply -f a.yaml --accept no-instances", exitOK, "RISK no-instances", "generation 1 is active")
	documents("v3")
	got := o.inTerminal("grayfed apply -f a.yaml", func(string) string { return "y\n" })
	if got.code != exitOK || !containsAll(got.stdout, []string{"accept the risk of no-instances? [y/N]", "generation 2 is active"}) {
		t.Errorf("in a terminal: %+v", got)
	}
}

// scriptedEdge answers its calls with the statuses in turn, and repeats the last. A status without
// a phase breaks the connection. Without any status, the edge is frozen.
func scriptedEdge(t *testing.T, statuses ...api.ReleaseStatus) (url string, calls *atomic.Int32) {
	calls = new(atomic.Int32)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n := min(int(calls.Add(1)), len(statuses)) - 1
		if n < 0 {
			_, _ = io.Copy(io.Discard, r.Body) // or the server would not notice that the client is gone
			<-r.Context().Done()
			return
		}
		if statuses[n].Phase == "" {
			panic(http.ErrAbortHandler)
		}
		_ = json.NewEncoder(w).Encode(api.Release{Name: "v2", Status: statuses[n]})
	}))
	t.Cleanup(server.Close)
	return server.URL, calls
}

const deadEdge = "http://127.0.0.1:1"

// runWithEdges runs a command in this process, and checks its exit code and output.
func runWithEdges(ctx context.Context, t *testing.T, edges []string, args string, code int, says ...string) result {
	t.Helper()
	t.Setenv(edgeEnv, strings.Join(edges, ","))
	var stdout, stderr strings.Builder
	got := result{code: run(ctx, strings.Fields(args), &stdout, &stderr)}
	if got.stdout, got.stderr = stdout.String(), stderr.String(); got.code != code || !containsAll(got.stdout+got.stderr, says) {
		t.Errorf("%s: %+v, want exit code %d and %q", args, got, code, says)
	}
	return got
}

func TestPromoteIsSentOnce(t *testing.T) {
	broken, _ := scriptedEdge(t, api.ReleaseStatus{})
	healthy, calls := scriptedEdge(t, api.ReleaseStatus{Phase: rollout.Running})
	runWithEdges(t.Context(), t, []string{broken, healthy}, "release promote v2", exitUnavailable, "promote may have taken effect")
	if calls.Load() != 0 {
		t.Error("it was sent to a second edge")
	}
	runWithEdges(t.Context(), t, []string{deadEdge, healthy, healthy}, "release promote v2", exitOK, "is running")
	if calls.Load() != 1 {
		t.Errorf("after an edge refused the connection, it was sent %d times", calls.Load())
	}
}

func TestWatchOutlivesItsEdge(t *testing.T) {
	running := api.ReleaseStatus{Phase: rollout.Running, Generation: 5}
	dying, _ := scriptedEdge(t, running, running, api.ReleaseStatus{})
	lagging, _ := scriptedEdge(t, api.ReleaseStatus{Phase: rollout.Aborted, Generation: 4})
	healthy, _ := scriptedEdge(t, api.ReleaseStatus{Phase: rollout.Complete, Generation: 6})
	got := runWithEdges(t.Context(), t, []string{dying, lagging, healthy}, "release start v2 --watch -o json", exitOK, `"running"`, `"complete"`)
	if strings.Count(got.stdout, "\n") != 2 {
		t.Errorf("want one line per change:\n%s", got.stdout)
	}
}

// cancelling ends a context at the first output.
type cancelling func()

func (cancel cancelling) Write(p []byte) (int, error) {
	cancel()
	return len(p), nil
}

func TestInterruptedWatch(t *testing.T) {
	edge, _ := scriptedEdge(t, api.ReleaseStatus{Phase: rollout.Running})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var stderr strings.Builder
	code := run(ctx, []string{"release", "status", "v2", "--watch", "--edge", edge}, cancelling(cancel), &stderr)
	refused(t, result{stderr: stderr.String(), code: code}, exitFailure, "the release continues", "grayfed release abort v2")
}

func TestAbortGetsThrough(t *testing.T) {
	aborted := func(everywhere bool) api.ReleaseStatus {
		return api.ReleaseStatus{Phase: rollout.Aborted, Confirmed: everywhere, Edges: []api.ReleaseEdge{{Edge: "a", Current: true}, {Edge: "b", Current: everywhere}}}
	}
	frozen, _ := scriptedEdge(t)
	healthy, _ := scriptedEdge(t, aborted(false), aborted(true))
	runWithEdges(t.Context(), t, []string{frozen, deadEdge, healthy}, "release abort v2", exitOK,
		"release v2 is aborted", "on 2 of 2 living edges; etcd has confirmed it", frozen+": no answer", deadEdge+": connection refused")
	cutOff, _ := scriptedEdge(t, aborted(false))
	runWithEdges(t.Context(), t, []string{cutOff}, "release abort v2", exitUnavailable, "on 1 of 2 living edges, not yet on b; etcd has not confirmed it")
	runWithEdges(t.Context(), t, []string{deadEdge}, "release abort v2", exitUnavailable, "is NOT aborted")
}
