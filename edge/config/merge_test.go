package config_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// split returns the documents of a file in a workspace.
func split(t testing.TB, workspace, text string) []config.Document {
	t.Helper()
	documents, err := config.Split(workspace, []config.File{{Name: workspace + ".yaml", Data: []byte(text)}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return documents
}

// stored returns documents as they come back from etcd.
func stored(documents []config.Document) (all []config.Document) {
	for _, d := range documents {
		all = append(all, config.Document{Ref: d.Ref, Workspace: d.Workspace, Text: d.Text})
	}
	return all
}

func merge(t testing.TB, previous *config.Documents, text string) *config.Documents {
	t.Helper()
	set, err := config.Merge(stored(split(t, "a", text)), previous)
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func item(kind, name, spec string) string {
	return fmt.Sprintf("- { apiVersion: grayfed/v1, kind: %s, metadata: { name: %s }, spec: { %s } }\n", kind, name, spec)
}

// FuzzSplit: stored one by one, documents mean what they mean in their file.
func FuzzSplit(f *testing.F) {
	seeds(f)
	for _, text := range []string{
		"\ufeff# first\r\n- { id: a, upstream: 'http://a' }\r\n\r\n# second\r\n- id: b\r\n  upstream: http://b\r\n# last",
		"- &a { id: a, upstream: &u 'http://a' }\n- { id: b, upstream: *u }\n",
		"%YAML 1.1\n--- [{ id: a, upstream: 'http://a' }]\n...\n",
		"- id: a\n  upstream: http://a\n  request_headers:\n    set:\n      X: >-\n        #1\n",
		"- { id: a,\n  upstream: 'http://a', request_headers: { set: { X: 'a\n- b' } } }\n",
		"apiVersion: grayfed/v1\nkind: Route\nmetadata: { name: a }\nspec:\n upstream: http://a\n methods:\n - GET\n",
		"[]",
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		files := []config.File{{Name: "f", Data: data}}
		want, invalid := config.ParseDocuments(files)
		documents, err := config.Split("", files, nil)
		if err == nil {
			_, err = config.Merge(documents, nil)
		}
		if invalid != nil {
			return
		}
		got, again := config.Merge(stored(documents), nil)
		if err != nil || again != nil || got.Hash != want.Hash {
			t.Fatalf("valid as a file, but not the same when split: %v, %v\n%+v", err, again, documents)
		}
	})
}

func TestSplitKeepsTextAndPositions(t *testing.T) {
	const first, second = "# users\n- id: a\n  upstream: http://a # why\n", "# orders\n- id: b\n  upstream: http://b\n  pth: /\n"
	documents := split(t, "team", "---\n\n"+first+"\n"+second+"---\n# nothing\n")
	if len(documents) != 2 || documents[0].Text != first || documents[1].Text != second {
		t.Fatalf("%+v", documents)
	}
	if _, err := config.Merge(documents, nil); err == nil || !strings.HasPrefix(err.Error(), "team.yaml:10:3: [1].pth: ") {
		t.Errorf("in the file: %v", err)
	}
	if _, err := config.Merge(stored(documents), nil); err == nil || !strings.HasPrefix(err.Error(), "team/Route/b:4:3: ") {
		t.Errorf("stored: %v", err)
	}
	for want, text := range map[string]string{"no document": "# nothing\n", `Route "a" again`: first + first, "f:4: found a syntax error": first + "- id: b: c\n"} {
		if _, err := config.Split("team", []config.File{{Name: "f", Data: []byte(text)}}, nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestMergeDecodesOnlyWhatChanged(t *testing.T) {
	const routes = "- { id: a, path: /a, upstream: s }\n- { id: b, path: /b, upstream: 'http://x' }\n"
	service := item("Service", "s", "baseline: { version: v1 }")
	before := merge(t, nil, routes+service)
	for text, reused := range map[string][2]bool{
		strings.Replace(routes, "/b", "/c", 1) + service:                                   {true, false},
		routes + item("Service", "s", "baseline: { version: v2 }"):                         {true, true},
		routes + item("Service", "s", "baseline: { version: v1 }, timeouts: { idle: 1s }"): {false, true},
		routes + service + item("Service", "x", ""):                                        {true, false},
	} {
		after := merge(t, before, text)
		if got := [2]bool{after.Routes[0] == before.Routes[0], after.Routes[1] == before.Routes[1]}; got != reused {
			t.Errorf("%sreuses %v, want %v", text, got, reused)
		}
		if fresh := merge(t, nil, text); fresh.Hash != after.Hash || after.Hash == before.Hash {
			t.Errorf("%shas hash %s, from scratch %s, before %s", text, after.Hash, fresh.Hash, before.Hash)
		}
	}
	if _, err := config.Merge(stored(split(t, "a", routes)), before); err == nil {
		t.Error("a route outlives its service")
	}
}

func TestWorkspacesAreIsolated(t *testing.T) {
	route := func(name, spec string) string { return item("Route", name, "upstream: 'http://x', "+spec) }
	users := route("users", "path: /users/**")
	service, shared := item("Service", "s", "baseline: { version: v1 }"), item("Service", "s", "baseline: { version: v1 }, shared_with: [b]")
	release := item("Release", "r", "services: { s: { version: v2 } }")
	for name, c := range map[string]struct{ first, later, problem string }{
		"other paths":           {users, route("orders", "path: /orders/**"), ""},
		"same name":             {users, route("users", "path: /orders/**"), `Route "users", which workspace a has`},
		"same path":             {users, route("mine", "path: /users/**"), `route "users" of workspace a matches too`},
		"longer path":           {users, route("mine", "path: /users/login"), `shared_with: [b] in route "users"`},
		"longer path, shared":   {route("users", "path: /users/**, shared_with: [b]"), route("mine", "path: /users/login"), ""},
		"shared with another":   {route("users", "path: /users/**, shared_with: [c]"), route("mine", "path: /users/login"), "matches too"},
		"shorter path":          {users, route("mine", "path: '/{any}/**'"), `shared_with: [a] in route "mine"`},
		"by host":               {users, route("mine", "host: a.com"), "matches too"},
		"by priority":           {users, route("mine", "priority: 9"), "matches too"},
		"by header":             {users, route("mine", "path: /users/**, headers: { cookie: { present: true } }"), "matches too"},
		"other methods":         {route("r", "methods: [GET]"), route("mine", "methods: [PUT]"), ""},
		"fallback":              {route("rest", "path: /**"), route("mine", "path: /mine"), ""},
		"two fallbacks":         {route("rest", "path: /**"), route("mine", ""), "matches too"},
		"its service":           {service, item("Route", "r", "upstream: s"), `service "s" of workspace a`},
		"its service, shared":   {shared, item("Route", "r", "upstream: s"), ""},
		"release of it":         {service, release, `service "s" of workspace a`},
		"release of it, shared": {shared, release, ""},
		"certificate":           {item("Certificate", "c", "hosts: ['*.a.com'], secret: x"), item("Certificate", "d", "hosts: [WWW.a.com], secret: x"), "overlaps certificate"},
		"other certificate":     {item("Certificate", "c", "hosts: [api.a.com], secret: x"), item("Certificate", "d", "hosts: [www.a.com], secret: x"), ""},
	} {
		before := merge(t, nil, c.first)
		_, err := config.Merge(slices.Concat(stored(split(t, "a", c.first)), split(t, "b", c.later)), before)
		if (err == nil) != (c.problem == "") || err != nil && (!strings.Contains(err.Error(), c.problem) || !strings.HasPrefix(err.Error(), "b.yaml:1:")) {
			t.Errorf("%s: got %v, want %q", name, err, c.problem)
		}
	}
	set, err := config.Merge(slices.Concat(split(t, "a", users), split(t, "b", item("Service", "x", "shared_with: [a]"))), nil)
	if err != nil || set.Routes[0].Service != "x:80" {
		t.Errorf("a service takes the URL upstream of another workspace: %v", err)
	}
}

func TestReroutes(t *testing.T) {
	rest := item("Service", "s", "baseline: { version: v1 }") + item("Release", "r", "services: { s: { version: v2 } }")
	const routes = "- { id: a, path: /a/**, upstream: s }\n- { id: b, host: b.com, path: '/b/{n:[0-9]+}', methods: [PUT], upstream: 'http://x' }\n"
	before := merge(t, nil, routes+rest)
	for text, want := range map[string][]string{
		strings.Replace(routes, "upstream: s", "upstream: s, explain: true", 1) + rest: nil,
		routes + strings.Replace(rest, "v2", "v3", 1):                                  {"GET /a/more x-release-tag:r: a s version=v2 > a s version=v3"},
		strings.Replace(routes, "PUT", "GET", 1) + rest:                                {"PUT b.com/b/1: b x:80 >", "GET b.com/b/1: > b x:80"},
		routes + rest + "- { id: c, path: /b/**, priority: 1, upstream: 'http://y' }\n": {
			"GET /b/mine: > c y:80", "PUT b.com/b/1: b x:80 > c y:80", "GET /b/more: > c y:80",
		},
	} {
		after := merge(t, before, text)
		var got []string
		for _, r := range config.Reroutes(before, after, config.Diff(before, after), []route.Sample{{Method: "GET", Path: "/b/mine"}}, federation.ReleaseStates{}) {
			line := fmt.Sprintln(r.Request+":", r.Before.Route, r.Before.Service, r.Before.Subset, ">", r.After.Route, r.After.Service, r.After.Subset)
			got = append(got, strings.Join(strings.Fields(line), " "))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%sgot %q, want %q", text, got, want)
		}
	}
}

func TestSmallInputsStaySmall(t *testing.T) {
	anchor := "- { id: a, upstream: 'http://x', methods: [&a " + strings.Repeat("A", 10_000)
	for want, text := range map[string]string{
		"a document of":     anchor + strings.Repeat(", *a", 2000) + "] }\n",
		"too much":          anchor + "] }\n" + strings.Repeat("- { id: b, host: *a }\n", 2000),
		"fewer repetitions": "- { id: a, upstream: 'http://x', headers: { x: { regex: '(?:abc){1000}' } } }\n",
		"repetitions":       "- { id: a, upstream: 'http://x', rewrite: { regex: { from: '/(?:.?){1000}', to: / } } }\n",
	} {
		documents, err := config.Split("a", []config.File{{Name: "f", Data: []byte(text)}}, nil)
		if err == nil {
			_, err = config.Merge(documents, nil)
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %.300v, want %s", err, want)
		}
	}
}

func TestRouteReturnsToAnEmptySet(t *testing.T) {
	const text = "- { id: a, upstream: 'http://x' }\n"
	first := merge(t, nil, text)
	if again := merge(t, merge(t, first, "[]\n"), text); again.Hash != first.Hash || again.Warnings != nil {
		t.Errorf("got %s and %v, want %s", again.Hash, again.Warnings, first.Hash)
	}
}
