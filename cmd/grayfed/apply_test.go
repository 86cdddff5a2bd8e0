package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

// TestChanges runs the commands against one federation. Each subtest has a workspace of its name.
func TestChanges(t *testing.T) {
	d := startDev(t)
	for _, c := range []struct {
		name string
		test func(*testing.T, *operator)
	}{
		{"default", testTour},
		{"apply", testApply},
		{"prune", testPrune},
		{"requests", testRequests},
		{"terminal", testQuestion},
		{"trial", testRevertedTrial},
		{"formats", testFormats},
		{"mistakes", testMistakes},
		{"git", testGitOrigin},
		{"rollback", testRollback},
		{"secrets", testSecrets},
		{"risks", testRisks},
		{"releases", testReleases},
		{"outage", testEtcdOutage}, // last, because it ends the federation
	} {
		t.Run(c.name, func(t *testing.T) { c.test(t, newOperator(t, d, c.name)) })
	}
}

// testTour pastes the lines about documents that grayfed dev has printed.
func testTour(t *testing.T, o *operator) {
	var tour string
	eventually(t, "the tour is printed", func() error {
		_, rest, _ := strings.Cut(o.dev.output(), "take the change back:")
		var complete bool
		if tour, _, complete = strings.Cut(rest, "Ctrl-C"); !complete {
			return errors.New(rest)
		}
		return nil
	})
	got := o.run("set -e; unset "+edgeEnv+tour, exitOK, "paused: false -> true", `"version":"v1"`, "pause v2-beta", "the sample documents", "generation 3 is active on 3 edges")
	if strings.Contains(got.stdout, "warning") {
		t.Errorf("the tour warns:\n%s", got.stdout)
	}
	if got, _, err := o.dev.ask(http.DefaultClient, 0, "x-release-tag", "v2-beta"); err != nil || got.Version != "v2-beta" {
		t.Errorf("after the rollback: %+v, %v", got, err)
	}
}

func testApply(t *testing.T, o *operator) {
	o.route("a", "/one")
	o.run("grayfed diff -f a.yaml", exitOK, "workspace apply is new", "+ Route/apply-a")
	o.run("grayfed diff -f a.yaml --exit-code", exitDiffers, "1 added")
	o.run("grayfed apply -f a.yaml --dry-run --exit-code", exitDiffers)
	o.serves()
	o.run("grayfed apply -f a.yaml", exitOK, "+ Route/apply-a", "generation 1 is active on 3 edges")
	o.serves("/one")
	o.run("grayfed apply -f a.yaml", exitOK, "no differences")
	o.run("grayfed diff -f a.yaml --exit-code", exitOK, "at generation 1", "no differences")

	o.write("twins", "- { id: twins-1, path: /twins/x, upstream: 'http://x' }\n- { id: twins-2, path: /twins/x, upstream: 'http://x' }\n")
	o.run("grayfed apply -w twins -f twins", exitOK, "warning: twins:2:9: ")
	o.run("grayfed diff -w twins -f twins", exitOK, "no differences", "warning: twins:2:9: ")

	o.route("a", "/two")
	o.route("b", "/three")
	o.run("grayfed apply -f *.yaml --edge "+o.dev.admin[2], exitOK, "path: /apply/one -> /apply/two", "1 added, 1 changed, 0 removed")
	o.serves("/two", "/three")
	o.run("grayfed get documents -o yaml | grayfed apply -f - --prune", exitOK, "no differences")
	o.run("grayfed get documents Route/apply-a --generation 1 -o yaml", exitOK, "# The route a.", "/apply/one")
	o.run("grayfed get documents -A", exitOK, "apply-b", "api-v1-users")
	list := printed[api.Workspaces](t, o.run("grayfed get workspaces -o json", exitOK)).Workspaces
	if w := list[0]; w.Name != "apply" || w.Generation != 2 || w.Documents != 2 {
		t.Errorf("workspaces: %+v", list)
	}
	o.run("grayfed get workspaces | grep ^apply", exitOK, "2 applied", "3 of 3")
}

func testPrune(t *testing.T, o *operator) {
	o.route("a", "/one")
	o.route("b", "/two")
	o.run("grayfed apply -f .", exitOK)
	o.route("a", "/three")
	o.run("grayfed apply -f a.yaml", exitOK, "kept without --prune: Route/prune-b")
	o.serves("/two", "/three")
	o.run("grayfed apply -f - --prune </dev/null", exitFailure, "found no document")
	o.run("grayfed apply -f a.yaml --prune", exitOK, "- Route/prune-b", "1 removed")
	o.serves("/three")
	if _, _, err := o.dev.ask(http.DefaultClient, 0); err != nil {
		t.Errorf("the route of another workspace: %v", err)
	}
}

func testRequests(_ *testing.T, o *operator) {
	o.route("a", "/**")
	o.write("samples", "# from the log\n\npost https://shop.test/requests/7?draft=1 x-release-tag:v2-beta\n/elsewhere\n")
	got := o.run("grayfed diff -f a.yaml --requests samples", exitOK, "POST shop.test/requests/7?draft=1 x-release-tag:v2-beta", "no route", "route requests-a")
	if strings.Contains(got.stdout, "/elsewhere") {
		o.t.Errorf("it lists a request that goes where it went:\n%s", got.stdout)
	}
	o.write("samples", "/a\nGET nowhere\n")
	o.run("grayfed diff -f a.yaml --requests samples", exitFailure, "samples:2: ")
}

func testQuestion(t *testing.T, o *operator) {
	o.route("a", "/one")
	check := func(got result, code int, says ...string) {
		t.Helper()
		if got.code != code || !containsAll(got.stdout, says) {
			t.Fatalf("exit code %d, want %d and %q\n%s", got.code, code, says, got.stdout)
		}
	}
	const apply, ctrlC, ctrlD = "grayfed apply -f a.yaml", "\x03", "\x04"
	for _, keys := range []string{"n\n", "\n", "yesterday\n", ctrlC, ctrlD} {
		check(o.inTerminal(apply, func(string) string { return keys }), exitFailure, "cancelled, nothing was changed")
		o.serves()
	}
	check(o.inTerminal(apply, func(screen string) string {
		check(result{stdout: screen}, exitOK, "+ Route/terminal-a")
		o.serves()
		return "y\n"
	}), exitOK, "[y/N]", "generation 1 is active")
	o.serves("/one")

	o.route("a", "/mine")
	o.route("b", "/theirs")
	check(o.inTerminal(apply, func(string) string {
		o.run("grayfed apply -f b.yaml --author ann -m 'add b'", exitOK)
		return "y\n"
	}), exitConflict, "ann wrote generation 2", "add b", "Route/terminal-b", "run the command again")
	o.serves("/one", "/theirs")

	never := func(screen string) string {
		t.Errorf("it asks:\n%s", screen)
		return "n\n"
	}
	check(o.inTerminal(apply+" --yes", never), exitOK, "generation 3 is active")
	check(o.inTerminal(apply, never), exitOK, "no differences")
	check(o.inTerminal("grayfed secret set key", never), exitUsage, "--from-file")
	check(o.inTerminal("grayfed rollback", func(string) string { return "YES\n" }), exitOK, "/terminal/mine -> /terminal/one", "[y/N]", "generation 4 is active")
}

func testRevertedTrial(t *testing.T, o *operator) {
	o.route("a", "/one")
	o.run("grayfed apply -f a.yaml", exitOK)
	o.route("a", "/two")
	wait := o.start("exec grayfed apply -f a.yaml --zone az2 --for 1h --author ann -o json")
	eventually(t, "the trial has begun", func() error {
		if got := o.run("grayfed history", exitOK).stdout; !strings.Contains(got, "trial in az2") {
			return errors.New(got)
		}
		return nil
	})
	if got := printed[changeReport](t, o.run("grayfed apply -f a.yaml -o json", exitConflict, "grayfed rollback")); got.ExitCode != exitConflict || got.Conflict.Author != "ann" {
		t.Errorf("during the trial: %+v", got)
	}
	o.run("grayfed rollback --author bob", exitOK, "generation 1 is active again on 3 edges")
	got := printed[changeReport](t, wait(exitReverted, "generation 2 was reverted: rolled back by bob"))
	if got.ExitCode != exitReverted || got.Progress.State != federation.GenerationReverted {
		t.Errorf("the trial: %+v", got)
	}
	o.serves("/one")
	o.run("grayfed history", exitOK, "1*", "2 was reverted: rolled back by bob")
}

func testFormats(t *testing.T, o *operator) {
	findings := func(r result) (all []string) {
		for _, found := range printed[struct{ Runs []sarifRun }](t, r).Runs[0].Results {
			all = append(all, found.Level+" "+found.Message.Text)
		}
		return all
	}
	o.route("a", "/one")
	if got := findings(o.run("grayfed diff -f a.yaml -o sarif", exitOK, `"uri": "a.yaml"`)); !slices.Contains(got, "note Route/formats-a is added") {
		t.Errorf("SARIF of a difference: %q", got)
	}
	if got := printed[changeReport](t, o.run("grayfed diff -f a.yaml --exit-code -o json", exitDiffers)); got.ExitCode != exitDiffers || got.Error != "" || got.Progress != nil {
		t.Errorf("JSON of a difference: %+v", got)
	}
	if got := printed[changeReport](t, o.run("grayfed apply -f a.yaml -o json", exitOK)); len(got.Plan.Differences) != 1 || !got.Progress.Done || len(got.Progress.Edges) != 3 {
		t.Errorf("JSON of a change: %+v", got)
	}
	if got := findings(o.run("grayfed apply -f a.yaml -o sarif", exitOK, `"results": []`)); got != nil {
		t.Errorf("SARIF without a difference: %q", got)
	}

	o.write("bad.yaml", "- id: formats-bad\n  path: no-slash\n  upstream: http://127.0.0.1:1\n")
	got := printed[changeReport](t, o.run("grayfed apply -f bad.yaml -o json", exitFailure))
	if got.ExitCode != exitFailure || got.Error == "" || len(got.Problems) != 1 || got.Problems[0].File != "bad.yaml" || got.Problems[0].Line != 2 {
		t.Errorf("JSON of a mistake: %+v", got)
	}
	for script, code := range map[string]int{"grayfed apply -f bad.yaml": exitFailure, "grayfed diff -f a.yaml --edge http://127.0.0.1:1": exitUnavailable} {
		if got := findings(o.run(script+" -o sarif", code)); len(got) != 1 || !strings.HasPrefix(got[0], "error ") {
			t.Errorf("SARIF of %s: %q", script, got)
		}
	}
	o.serves("/one")
}

func testMistakes(t *testing.T, o *operator) {
	o.route("a", "/one")
	o.write("taken.yaml", `[{ id: api-v1-users, path: /mine, upstream: "http://127.0.0.1:1" }]`)
	for _, c := range []struct {
		args string
		code int
		says string
	}{
		{"apply", exitUsage, "grayfed apply -f documents/"},
		{"apply -f a.yaml --exit-code", exitUsage, "--exit-code needs --dry-run"},
		{"apply -f a.yaml --for 1m", exitUsage, "need --zone"},
		{"apply -f a.yaml --commit-time today", exitUsage, `--commit-time: found "today"`},
		{"rollback last", exitUsage, "a generation from grayfed history"},
		{"resolve", exitUsage, "--use edges or --use etcd"},
		{"secret", exitUsage, "set, delete or reencrypt"},
		{"get documents -A --generation 1", exitUsage, "--all-workspaces"},
		{"apply -f none.yaml", exitFailure, "none.yaml: found no such file"},
		{"apply -f taken.yaml", exitFailure, "which workspace default has"},
		{"apply -f a.yaml --zone az9", exitFailure, `grayfed: nothing was changed: zone: found "az9"`},
		{"rollback", exitFailure, "grayfed: workspace mistakes has no generation before"},
		{"secret delete none", exitFailure, "grayfed: workspace mistakes has no secret none"},
		{"get documents -o yaml", exitFailure, "no document to print"},
		{"get documents Route/none", exitFailure, `no document "Route/none"`},
		{"apply -f a.yaml --edge http://127.0.0.1:1", exitUnavailable, "Is this its admin.address?\n"},
	} {
		refused(t, o.run("grayfed "+c.args, c.code), c.code, c.says)
	}
	o.run("grayfed history", exitOK, "workspace mistakes has no generation")
}

func testGitOrigin(t *testing.T, o *operator) {
	newest := func() federation.Origin {
		return printed[api.History](t, o.run("grayfed history --limit 1 -o json", exitOK)).Generations[0].Origin
	}
	commit := func() string {
		return strings.TrimSpace(o.run(`git init -q && git add . &&
			GIT_COMMITTER_DATE=2026-03-02T10:14:00+01:00 git -c user.name=Ann -c user.email=ann@example.com commit -qm 'add a' -m 'and why' &&
			git rev-parse HEAD`, exitOK).stdout)
	}
	o.route("a", "/one")
	want := federation.Origin{Author: "Ann <ann@example.com>", Message: "add a", Commit: commit(), CommitTime: time.Date(2026, 3, 2, 9, 14, 0, 0, time.UTC)}
	o.run("grayfed apply -f .", exitOK)
	if got := newest(); got != want {
		t.Errorf("from a clean checkout: %+v, want %+v", got, want)
	}
	o.run("grayfed history", exitOK, want.Author, short(want.Commit), want.Message)

	notFromGit := func(what string) {
		t.Helper()
		o.run("grayfed apply -f .", exitOK, "is active")
		if got := newest(); got.Author == "" || got.Author == want.Author || got != (federation.Origin{Author: got.Author}) {
			t.Errorf("with %s: %+v", what, got)
		}
	}
	o.route("a", "/two")
	notFromGit("a changed file")
	commit()
	o.route("b", "/three")
	notFromGit("an untracked file")

	o.route("b", "/four")
	want.Commit, want.Author, want.Message = commit(), "bob", "my words"
	o.write("notes.txt", "This file is not applied.")
	o.run("grayfed apply -f b.yaml --author bob -m 'my words\nand more'", exitOK)
	if got := newest(); got != want {
		t.Errorf("with flags: %+v, want %+v", got, want)
	}
}

func testRollback(_ *testing.T, o *operator) {
	for _, path := range []string{"/one", "/two", "/three"} {
		o.route("a", path)
		o.run("grayfed apply -f a.yaml", exitOK)
	}
	o.run("grayfed rollback --dry-run", exitOK, "/rollback/three -> /rollback/two")
	o.serves("/three")
	o.run("grayfed rollback -m 'too slow'", exitOK, "generation 4 is active on 3 edges")
	o.serves("/two")
	o.run("grayfed rollback 1", exitOK, "generation 5 is active")
	o.serves("/one")
	o.run("grayfed rollback 9", exitFailure, "has no generation 9")
	o.run("grayfed history --limit 2", exitOK, "5*", "rollback to 1", "rollback to 2", "too slow", "raise --limit")
	o.run("grayfed resolve --use edges", exitFailure, "nothing to resolve: all living edges follow")
}

// testSecrets checks that upstreams get a secret's value, and that no command, response or log shows it.
func testSecrets(t *testing.T, o *operator) {
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.Header.Get("x-key")) }))
	defer upstream.Close()
	const value = "sesame-4711"
	o.write("a.yaml", fmt.Sprintf(`[{ id: secrets-a, path: /secrets, upstream: %q, explain: true, request_headers: { set: { x-key: "${secret:key}" } } }]`, upstream.URL))
	o.run("grayfed apply -f a.yaml", exitFailure, "key")
	o.run("printf old | grayfed secret set key", exitOK, "used by no document yet")
	o.run("grayfed apply -f a.yaml", exitOK)
	o.write("value", value)
	shown := o.run("grayfed secret set key --from-file value", exitOK, "used by Route/secrets-a").stdout
	for _, edge := range o.dev.data {
		o.run("curl -s "+edge+"/secrets", exitOK, value)
	}
	o.write("empty.yaml", "[]")
	shown += o.run(`set -e
		for what in secrets workspaces documents routes config 'config Route/secrets-a' federation events; do grayfed get $what -o json; done
		grayfed explain /secrets -o json; grayfed history -o json; grayfed diff -f empty.yaml --prune -o json; grayfed secret reencrypt -o json`, exitOK).stdout
	for line := range strings.Lines(shown + o.dev.text(0, "/metrics") + o.dev.output()) {
		if strings.Contains(line, value) {
			t.Errorf("the value is shown: %s", line)
		}
	}
	o.run("! grep -r "+value+" "+o.dev.dir, exitOK) // in etcd's files, and with the last good documents

	o.run("grayfed get secrets", exitOK, "key", "Route/secrets-a")
	o.run("grayfed secret delete key", exitFailure, "Route/secrets-a")
	o.run("grayfed apply -f empty.yaml --prune && grayfed secret delete key && grayfed get secrets", exitOK, "secret key is deleted", "has no secret")
}

// testEtcdOutage kills etcd. Then it starts the federation again in the same folder, which must
// have kept the user's documents and secrets, and have nothing from the outage.
func testEtcdOutage(t *testing.T, o *operator) {
	o.route("a", "/one")
	o.run(`printf v | grayfed secret set key && grayfed apply -f a.yaml &&
		grayfed get documents -w default -o yaml | sed 's,/api/v1/users,/users,' | grayfed apply -w default -f -`, exitOK, "-> /users/**")
	o.dev.kill("dev-etcd")
	o.route("a", "/two")
	secret := o.start("printf w | grayfed secret set other")
	began := time.Now()
	got := o.run("grayfed apply -f a.yaml", exitUnavailable, "etcd", "nothing was changed")
	t.Logf("after %s: %s", time.Since(began).Round(time.Millisecond), got.stderr)
	secret(exitUnavailable, "nothing was changed")
	o.serves("/one")

	for _, pid := range o.dev.processes() { // without etcd, a graceful stop waits for it
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
	if err := errors.Join(o.dev.command.Process.Signal(syscall.SIGINT), o.dev.wait()); err != nil {
		t.Fatal(err)
	}
	o.dev = startDev(t, "--data-dir", o.dev.dir)
	o.serves("/one")
	o.run("grayfed get documents -w default -o yaml", exitOK, `"/users/**"`)
	o.write("b.yaml", `[{ id: outage-b, path: /b, upstream: "http://127.0.0.1:1", request_headers: { set: { x-key: "${secret:key}" } } }]`)
	o.run("grayfed diff -f b.yaml", exitOK, "at generation 1", "1 added") // the edge can decrypt the secret
}
