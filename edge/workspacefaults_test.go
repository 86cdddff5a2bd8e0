package edge

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation/consistency"
)

const lastGoodWarning = "starting with the last good ones"

// putContent writes a value straight into etcd under its hash, and returns that.
func (f *fleet) putContent(folder, value string) string {
	hash := fmt.Sprintf("%x", sha256.Sum256([]byte(value)))
	f.put(folder+"/"+hash, value)
	return hash
}

// pointerTo returns a pointer of the workspace shop.
func pointerTo(number int64, bundle string) string {
	return fmt.Sprintf(`{"schema":1,"workspace":"shop","generation":%d,"id":"forged-%[1]d","state":"applied","bundle":%q}`, number, bundle)
}

func TestEdgesKeepTheirDocumentsWhenEtcdHasUnusableOnes(t *testing.T) {
	f := startFleet(t, 2)
	at := f.edges[0]
	good := at.apply("shop", f.route("a", "good"))
	manifest := func(prefix, chunk string) string {
		return f.putContent("bundles", fmt.Sprintf(`{"schema":1,"federation":%q,"workspace":"shop","chunks":[%q]}`, prefix, f.putContent("chunks", chunk)))
	}
	own := strings.TrimRight(f.settings[0].Etcd.Prefix, "/")
	number := good.Number
	for reason, bad := range map[string]struct{ bundle, pointer string }{
		"it does not exist":       {bundle: strings.Repeat("ab", 32)},
		"not a list of documents": {bundle: manifest(own, "garbage")},
		"is invalid":              {bundle: manifest(own, "Route/a 9\n- {id: a}")},
		`kind "Future"`:           {bundle: manifest(own, "Future/a 2\n{}")},
		`federation "/other"`:     {bundle: manifest("/other", "Route/a 2\n{}")},
		"(schema 2,":              {bundle: f.putContent("bundles", `{"schema":2}`)},
		"not in grayfed's format": {pointer: "garbage"},
		"(schema 3,":              {pointer: `{"schema":3}`},
		`to workspace "blog"`:     {pointer: `{"schema":1,"workspace":"blog"}`},
	} {
		named := "/workspaces/shop"
		if bad.bundle != "" {
			named, bad.pointer = "bundle "+bad.bundle[:12], pointerTo(number+1, bad.bundle)
		}
		f.put("workspaces/shop", bad.pointer)
		f.awaitStatus("shop", api.EdgeRejected, reason)
		f.awaitStatus("shop", api.EdgeRejected, named)
		f.edges[1].says(`"level":"WARN"`, "keeping its previous documents", named)
		f.expect("a", "good")
		at.apply("blog", f.route("b", fmt.Sprint(number)))
		f.expect("b", fmt.Sprint(number))

		number = at.change("shop", api.ActionResolve, api.Proposal{Use: "edges"}).Number
		f.awaitStatus("shop", api.EdgeCurrent, "")
		f.expect("a", "good")
	}
	at.refuses("shop", api.ActionResolve, api.Proposal{Use: "edges"}, api.ProblemNothingToDo, "all living edges follow")
	f.expectNoRepair()

	number = at.apply("shop", f.route("a", "later")).Number
	f.put("workspaces/shop", pointerTo(number+1, manifest(own, "Route/a 9\n- {id: a}")))
	f.awaitStatus("shop", api.EdgeRejected, "is invalid")
	f.edges[1].runBehindTheBack(map[string]string{"blog": f.route("b", at.answer("b"))})
	f.await("a", "later") // the consistency check repairs a workspace that is rejected too
	f.put("workspaces/shop", pointerTo(number+2, good.Bundle))
	f.await("a", "good")
}

// Such a pointer would keep every new edge from getting ready.
func TestBrokenPointerThatNoEdgeEverFollowedIsResolved(t *testing.T) {
	f := startFleet(t, 1)
	f.edges[0].apply("blog", f.route("b", "one"))
	f.put("workspaces/blog", "garbage")
	f.put("workspaces/shop", "garbage")
	fresh := start(t, f.nextSettings())
	f.edges = append(f.edges, fresh)
	f.awaitStatus("blog", api.EdgeRejected, "")
	expectProblem(t, fresh.api.Ready(t.Context()), api.ProblemNotReady, "there are no last good ones")
	fresh.refuses("shop", api.ActionApply, proposal(f.route("a", "one")), api.ProblemHeld, "grayfed resolve")
	fresh.refuses("blog", api.ActionResolve, api.Proposal{Use: "edges"}, api.ProblemHeld, "edge az1-edge has newer")
	f.edges[0].change("blog", api.ActionResolve, api.Proposal{Use: "edges"})
	f.edges[0].change("shop", api.ActionResolve, api.Proposal{Use: "edges"})
	fresh.ready()
	f.expect("b", "one")
}

func TestRestartWithAndWithoutEtcd(t *testing.T) {
	f := startFleet(t, 2)
	at := f.edges[0]
	at.setSecret("shop", "token", "secret")
	at.apply("shop", f.route("a", "one ${secret:token}"))
	f.edges[1].stop()
	at.apply("shop", f.route("a", "two ${secret:token}"))

	f.cables[1].cut()
	r := f.restart(1)
	r.ready()
	f.expect("a", "one secret", r)
	r.says(`"level":"WARN"`, lastGoodWarning)
	r.stop()

	// The first request waits in the backlog. On a busy machine, etcd may miss the edge's patience.
	f.reconnect(1)
	r = f.restart(1)
	if got := r.answer("a"); got != "two secret" {
		r.says(lastGoodWarning)
	}
	f.await("a", "two secret")
}

// backUp returns a copy of etcd's data.
func (f *fleet) backUp() string {
	f.stopEtcd()
	backup := filepath.Join(f.t.TempDir(), "backup")
	must(f.t, os.CopyFS(backup, os.DirFS(f.etcdDir)))
	f.startEtcd(f.etcdDir)
	return backup
}

func TestEtcdGoesBackwards(t *testing.T) {
	for _, test := range []struct{ name, use, route, secret string }{
		{"restored", "edges", "new", "new"},
		{"restored", "etcd", "old", "old"},
		{"empty", "edges", "new", "new"},
		{"empty", "etcd", notFound, notFound},
	} {
		t.Run(test.name+"/"+test.use, func(t *testing.T) {
			f := startFleet(t, 2)
			at := f.edges[0]
			at.apply("shop", f.route("a", "old"))
			at.setSecret("vault", "token", "old")
			at.apply("vault", f.route("b", "${secret:token}"))
			backup := t.TempDir()
			if test.name == "restored" {
				backup = f.backUp()
			}
			at.apply("shop", f.route("a", "lost"))
			at.apply("shop", f.route("a", "new"))
			at.setSecret("vault", "token", "new")

			f.stopEtcd()
			f.startEtcd(backup)
			f.awaitStatus("shop", api.EdgeHeld, "etcd has gone backwards")
			f.restart(1)
			f.awaitMembers(2)
			for _, workspace := range []string{"shop", "vault"} {
				f.awaitStatus(workspace, api.EdgeHeld, "etcd has gone backwards")
				f.edges[1].refuses(workspace, api.ActionApply, proposal(f.route("c", "one")), api.ProblemHeld, "grayfed resolve")
			}
			f.expect("a", "new")
			f.expect("b", "new")

			fresh := start(t, f.nextSettings()) // it has only what etcd has
			if test.name == "empty" {
				fresh.says("etcd has lost it")
				expectProblem(t, fresh.api.Ready(t.Context()), api.ProblemNotReady, "grayfed resolve")
			}

			preview, err := propose(t, at.api, "shop", api.ActionDiff, api.Proposal{Use: test.use})
			if must(t, err); preview.Progress != nil || (len(preview.Plan.Differences) == 1) != (test.use == "etcd") {
				t.Errorf("a dry run: %s", toJSON(preview))
			}
			if done := at.change("shop", api.ActionResolve, api.Proposal{Use: test.use}); done.Number != 4 {
				t.Errorf("got generation %d, want the first number that no edge has seen", done.Number)
			}
			at.change("vault", api.ActionResolve, api.Proposal{Use: test.use})
			f.expect("a", test.route)
			f.expect("b", test.secret)

			f.edges = append(f.edges, fresh)
			f.awaitMembers(3)
			f.await("a", test.route)
			f.await("b", test.secret)
			at.apply("shop", f.route("a", "after"))
			f.expect("a", "after")
		})
	}
}

// fromFolder makes an edge read a file whose route /a answers with "file", and /b with a text.
func fromFolder(text string) func(*fleet, *config.Bootstrap) {
	return func(f *fleet, p *config.Bootstrap) {
		p.Documents, p.DocumentsInEtcd = filepath.Join(f.t.TempDir(), "routes.yaml"), false
		writeFile(f.t, p.Documents, f.route("a", "file")+f.route("b", text))
		p.Secrets.KeyFile = ""
		if strings.Contains(text, "${secret:token}") {
			writeFile(f.t, filepath.Join(p.Secrets.Folder, "token"), "one\n")
		}
	}
}

func TestFormerFilesAreNeverDropped(t *testing.T) {
	f := startFleet(t, 1)
	at := f.edges[0]
	at.apply("shop", f.route("a", "shop"))
	p := f.nextSettings()
	fromFolder("file")(f, p)
	f.edges = append(f.edges, start(t, p))
	f.awaitMembers(2)
	f.edges[1].stop()
	p.Documents, p.DocumentsInEtcd = "", true

	for range 2 { // the route a is in both
		f.restart(1).says("cannot be imported", "workspace shop")
		f.expect("b", "file", f.edges[1])
	}
	f.awaitMembers(2)
	at.change("shop", api.ActionApply, api.Proposal{Files: proposal(f.route("c", "shop")).Files, Prune: true})
	f.await("b", "file")
	f.expect("c", "shop")
}

func TestMoveFromFilesToEtcd(t *testing.T) {
	f := startFleet(t, 2, fromFolder("${secret:token}"))
	f.edges[0].refuses("shop", api.ActionApply, proposal(f.route("a", "etcd")), api.ProblemFolder, "documents: etcd")
	var stops []func() map[string]int
	for n, p := range f.settings {
		f.edges[n].stop()
		p.Documents, p.DocumentsInEtcd = "", true
		f.expect("a", "file", f.restart(n))
		stops = append(stops, f.edges[n].sendTraffic("a"))
	}
	f.awaitMembers(2)
	at := f.edges[0]
	fresh := f.nextSettings() // it has never read files
	fresh.Secrets.Folder = f.settings[0].Secrets.Folder
	f.edges = append(f.edges, start(t, fresh))
	f.awaitMembers(3)
	f.expect("a", "file")
	at.apply(api.DefaultWorkspace, f.route("a", "etcd"))
	f.expect("b", "one")
	at.change(api.DefaultWorkspace, api.ActionRollback, api.Proposal{})
	f.expect("a", "file")
	at.apply(api.DefaultWorkspace, f.route("a", "etcd"))
	f.expect("a", "etcd")
	for _, stop := range stops {
		seen := stop()
		delete(seen, "file")
		if delete(seen, "etcd"); len(seen) > 0 {
			t.Errorf("clients got %v", seen)
		}
	}
	if at.repairedRanges(consistency.Documents) != 0 {
		t.Error("the documents from files were taken for a corrupted view")
	}

	// The files are out of date now. They do not replace last good bundles that are damaged.
	at.stop()
	writeFile(t, filepath.Join(f.settings[0].DataDir, "workspaces.json"), "damaged")
	f.cables[0].cut()
	at = f.restart(0)
	at.says("edge is not ready yet", "no documents yet")
	f.reconnect(0)
	at.ready()
	f.expect("a", "etcd")
}
