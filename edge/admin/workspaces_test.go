package admin

import (
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
)

// workspaceCall is a valid request, and the tokens that may send it.
type workspaceCall struct {
	line, body string
	allowed    []string
}

// workspaceCalls returns a request for each endpoint about documents and secrets. They succeed in
// this order if the workspace shop has a generation, each after [workspaceRig.prepare].
func workspaceCalls() []workspaceCall {
	writers := []string{writeToken, shopToken}
	readers := []string{writeToken, shopToken, otherToken, diffToken, otherDiffToken, readToken}
	return []workspaceCall{
		{"GET /v1/documents", "", readers},
		{"GET /v1/workspaces", "", readers},
		{"POST " + shop + "/diff", routeProposal("/new"), []string{writeToken, shopToken, diffToken}},
		{"POST " + shop + "/apply?wait=1m", routeProposal("/new"), writers},
		{"POST " + shop + "/rollback?wait=1m", "", writers},
		{"POST " + shop + "/resolve?wait=1m", `{"use":"edges"}`, writers},
		{"GET " + shop + "/history", "", readers},
		{"GET " + shop + "/history/1", "", readers},
		{"PUT " + shop + "/secrets/key", `{"value":"v"}`, writers},
		{"GET " + shop + "/secrets", "", readers},
		{"POST " + shop + "/reencrypt", "", writers},
		{"DELETE " + shop + "/secrets/key", "", writers},
	}
}

// prepare breaks the pointer before a resolve, which is rejected otherwise.
func (r *workspaceRig) prepare(c workspaceCall) {
	r.t.Helper()
	if !strings.Contains(c.line, "/resolve") {
		return
	}
	if _, err := r.etcd.Put(r.t.Context(), "/test/v1/workspaces/shop", "broken"); err != nil {
		r.t.Fatal(err)
	}
	eventually(r.t, func() error {
		got := r.expect(http.StatusOK, readToken, "GET /v1/workspaces", "")
		if !strings.Contains(string(got.body), api.EdgeRejected) {
			return fmt.Errorf("the edge has not rejected the pointer: %s", got.body)
		}
		return nil
	})
}

// TestWorkspaceRoles sends each request with each role. A forbidden one must leave etcd as it is.
func TestWorkspaceRoles(t *testing.T) {
	r := newWorkspaceRig(t)
	r.expect(http.StatusOK, writeToken, "POST "+shop+"/apply?wait=1m", routeProposal("/old"))
	endpoints := slices.DeleteFunc(allEndpoints(), func(e endpoint) bool { return !strings.HasPrefix(e.path, "/v1/workspaces") })
	if got, want := len(workspaceCalls()), len(endpoints)+1; got != want {
		t.Fatalf("the test has %d requests for %d endpoints", got, want)
	}
	for _, writer := range []string{shopToken, writeToken} {
		for _, c := range workspaceCalls() {
			r.prepare(c)
			before := r.stored()
			r.expect(http.StatusUnauthorized, "unknown-token-0123456789", c.line, c.body)
			for _, token := range []string{readToken, usersToken, diffToken, otherDiffToken, otherToken} {
				if slices.Contains(c.allowed, token) {
					r.expect(http.StatusOK, token, c.line, c.body)
				} else if p := r.expect(http.StatusForbidden, token, c.line, c.body).problem(t); p.Type != api.ProblemRole {
					t.Errorf("%s with %s: %v", c.line, token, p)
				}
			}
			if after := r.stored(); after != before {
				t.Errorf("%s: roles that may not write changed etcd from\n%s\nto\n%s", c.line, before, after)
			}
			if got := r.call(writer, c.line, c.body); got.StatusCode >= 300 {
				t.Errorf("%s with %s: %s %s", c.line, writer, got.Status, got.body)
			}
			writes := len(c.allowed) == 2 && !strings.HasSuffix(c.line, "/reencrypt") // which finds no old key
			if changed := r.stored() != before; changed != writes {
				t.Errorf("%s with %s changed etcd: %v", c.line, writer, changed)
			}
		}
	}
}

func TestWorkspaceTokensCannotChangeInstances(t *testing.T) {
	r := newWorkspaceRig(t)
	const instance = " /v1/services/shop/instances/u-1" // a service with the name of the workspace
	for _, c := range [][2]string{{"PUT" + instance, body1}, {"PATCH" + instance, `{"draining":true}`}, {"POST" + instance + "/heartbeat"}, {"DELETE" + instance}} {
		before := r.registry.called()
		for _, token := range []string{shopToken, diffToken} {
			r.expect(http.StatusForbidden, token, c[0], c[1])
		}
		if r.registry.called() != before {
			t.Errorf("%s reached the registry", c[0])
		}
		if got := r.call(usersToken, c[0], c[1]); got.StatusCode >= 300 {
			t.Errorf("%s with the role register: %s %s", c[0], got.Status, got.body)
		}
	}
}

// TestOnlyFullWritersSeeTokenHashes looks at each response that names the client of a change.
func TestOnlyFullWritersSeeTokenHashes(t *testing.T) {
	r := newWorkspaceRig(t)
	r.expect(http.StatusOK, writeToken, "POST "+shop+"/apply?wait=1m", routeProposal("/old"))
	r.expect(http.StatusOK, writeToken, "PUT "+shop+"/secrets/other", `{"value":"v"}`)
	stale := strings.Replace(routeProposal("/stale"), "{", `{"if_generation":0,`, 1)
	calls := append(workspaceCalls(), workspaceCall{"POST " + shop + "/diff", stale, []string{writeToken, shopToken, diffToken}})
	named := 0
	for _, token := range []string{writeToken, shopToken, diffToken, readToken} {
		for _, c := range calls {
			if !slices.Contains(c.allowed, token) {
				continue
			}
			r.prepare(c)
			body := string(r.call(token, c.line, c.body).body)
			clients, hashes := strings.Count(body, `"client":"127.0.0.1`), strings.Count(body, " token ")
			if named += hashes; token == writeToken && hashes != clients || token != writeToken && hashes != 0 {
				t.Errorf("%s with %s has %d clients and %d hashes: %s", c.line, token, clients, hashes, body)
			}
		}
	}
	if named == 0 {
		t.Error("no response had a hash")
	}
	if events := r.expect(http.StatusOK, readToken, "GET /v1/events", "").body; strings.Contains(string(events), " token ") {
		t.Errorf("the events have a hash: %s", events)
	}
}

func TestNoResponseHasTheValueOfASecret(t *testing.T) {
	r := newWorkspaceRig(t)
	const value, header = "31415926535897", `request_headers: { set: { x-key: "${secret:pi}" } }`
	const put = "PUT " + shop + "/secrets/pi"
	seen := func(where string, text []byte) {
		t.Helper()
		if strings.Contains(string(text), value) || strings.Contains(string(text), base64.StdEncoding.EncodeToString([]byte(value))[:16]) {
			t.Errorf("%s has the value: %s", where, text)
		}
	}
	for _, c := range []struct {
		status     int
		line, body string
	}{
		{200, put, `{"value":"` + value + `"}`},
		{200, "POST " + shop + "/diff", routeProposal("/a", header)},
		{200, "POST " + shop + "/apply?wait=1m", routeProposal("/a", header)},
		{200, "POST " + shop + "/diff", routeProposal("/b")},
		{200, "GET /v1/documents?workspace=shop&generation=1", ""},
		{409, "DELETE " + shop + "/secrets/pi", ""},
		{422, put, `{"value":"` + value + `\u0000"}`}, // no value of a header
		{422, put, `{"value":"` + value + strings.Repeat("x", api.MaxSecret) + `"}`},
		{400, put, value},
		{400, put, `"` + value + `"`},
		{400, put, `{"value":` + value + `}`},
		{400, put, `{"value":"` + value},
		{200, "GET /v1/events", ""},
	} {
		seen(c.line, r.expect(c.status, writeToken, c.line, c.body).body)
	}
	for _, c := range workspaceCalls() {
		seen(c.line, r.call(writeToken, c.line, c.body).body)
	}
	seen("etcd", []byte(r.stored()))
}

type documentFiles struct{ *state }

func (documentFiles) Files() []config.File {
	return []config.File{{Name: "routes.yaml", Data: []byte("[{ id: b, path: /b, upstream: 'http://b:80' }, { id: a, path: /a, upstream: 'http://a:80' }]")}}
}

func TestEdgeWithAFolderHasNoWorkspaces(t *testing.T) {
	r := &workspaceRig{spec: readOpenAPI(t), rig: newRig(t, func(o *Options) { o.Documents = documentFiles{new(state)} })}
	for _, c := range append(workspaceCalls()[1:], workspaceCall{line: "GET /v1/documents?workspace=shop&generation=1"}) {
		if p := r.expect(http.StatusConflict, "", c.line, c.body).problem(t); p.Type != api.ProblemFolder || !strings.Contains(p.Detail, "documents: etcd") {
			t.Errorf("%s: %v", c.line, p)
		}
	}
	for _, query := range []string{"", "?workspace=default&generation=0"} {
		got := decoded[api.DocumentTexts](t, r.expect(http.StatusOK, "", "GET /v1/documents"+query, "")).Documents
		if len(got) != 2 || got[0].Name != "a" || got[0].Kind != "Route" || got[0].Workspace != "" || !strings.Contains(got[1].Text, "/b") {
			t.Errorf("documents%s: %+v", query, got)
		}
	}
}

func TestBadWorkspaceRequestsChangeNothing(t *testing.T) {
	r := newWorkspaceRig(t)
	const apply = "POST " + shop + "/apply"
	good := routeProposal("/new")
	with := func(member string) string { return strings.Replace(good, "{", "{"+member+",", 1) }
	r.expect(http.StatusOK, writeToken, apply+"?wait=1m", routeProposal("/old"))
	before := r.stored()
	for _, c := range []struct {
		line, body string
		status     int
		says       string
	}{
		{apply, "", 422, "at least one file"},
		{apply, "{\n  x", 400, "line 2"},
		{apply, "[]", 400, "allowed a JSON object"},
		{"POST " + shop + "/rollback", "null", 400, "allowed a JSON object"},
		{apply, good + "}", 400, "after top-level value"},
		{apply, good + good, 400, "after top-level value"},
		{apply, with(`"purge":true`), 400, "purge"},
		{apply, with(`"prune":"yes"`), 400, "found a JSON string"},
		{apply, with(`"timeout":"soon"`), 400, "soon"},
		{apply, with(`"timeout":"1h"`), 422, "1s to 10m"},
		{apply, with(`"author":"a\nb"`), 422, "one line"},
		{apply, with(`"zone":"az9","for":"1m"`), 422, "az1"},
		{apply, with(`"if_generation":7`), 409, string(api.ProblemChanged)},
		{apply, routeProposal("no-slash"), 422, `"file":"orders.yaml","line":1`},
		{apply + "?wait=soon", good, 400, "wait"},
		{apply + "?wait=-1s", good, 400, "wait"},
		{apply + "?wait=61s", good, 400, "up to 1m"},
		{"POST " + shop + "/rollback", good, 422, "files"},
		{"POST " + shop + "/rollback", `{"to":9}`, 404, string(api.ProblemNoGeneration)},
		{"POST " + shop + "/resolve", `{}`, 422, "edges or etcd"},
		{"POST /v1/workspaces/../apply", good, 422, "workspace"},
		{"POST /v1/workspaces/a%00b/apply", good, 422, "workspace"},
		{"POST /v1/workspaces/" + strings.Repeat("w", 129) + "/apply", good, 422, "workspace"},
		{"PUT " + shop + "/secrets/..", `{"value":"v"}`, 422, "name"},
		{"PUT " + shop + "/secrets/key", "", 422, "0 bytes"},
		{"PUT " + shop + "/secrets/key", `{"value":"` + strings.Repeat("v", api.MaxBody) + `"}`, 413, "at most"},
		{"DELETE " + shop + "/secrets/key", "", 404, string(api.ProblemNoSecret)},
		{"GET " + shop + "/history?limit=0", "", 400, "limit"},
		{"GET " + shop + "/history/-1", "", 400, "generation"},
		{"GET " + shop + "/history/9", "", 404, string(api.ProblemNoGeneration)},
		{"GET " + shop + "/history/0", "", 400, "generation"},
		{"GET /v1/workspaces/none/history/0", "", 400, "generation"},
		{"GET /v1/documents?generation=1", "", 400, "workspace"},
		{"GET /v1/documents?workspace=a/b", "", 400, "workspace"},
	} {
		if got := r.call(writeToken, c.line, c.body); got.StatusCode != c.status || !strings.Contains(string(got.body), c.says) {
			t.Errorf("%s %.100s: %s %s, want %d and %q", c.line, c.body, got.Status, got.body, c.status, c.says)
		}
	}
	if got := r.send(http.MethodPost, shop+"/apply", good, "Authorization", "Bearer "+writeToken, "Content-Type", "text/plain"); got.StatusCode != http.StatusUnsupportedMediaType {
		t.Errorf("a body of text: %s", got.Status)
	}
	const file = "--b\r\nContent-Disposition: form-data; name=file; filename=\"dir/a.yaml\"\r\n\r\n- { id: a, upstream: 'http://x' }\r\n"
	field := func(name, value string) string {
		return "--b\r\nContent-Disposition: form-data; name=" + name + "\r\n\r\n" + value + "\r\n--b--\r\n"
	}
	for says, form := range map[string]string{
		"unexpected EOF": file, // with --prune, half a form would remove documents
		"neither a file": file + field("prune", "true"),
		"purge":          file + field("proposal", `{"purge":true}`),
		"dir/a.yaml":     strings.Replace(file, "upstream", "upstrem", 1) + "--b--\r\n",
	} {
		got := r.send(http.MethodPost, shop+"/apply", form, "Authorization", "Bearer "+writeToken, "Content-Type", api.ContentTypeForm+"; boundary=b")
		if got.StatusCode/100 != 4 || !strings.Contains(string(got.body), says) {
			t.Errorf("a form: %s %s, want %q", got.Status, got.body, says)
		}
	}
	// The largest proposal passes, and one more byte does not. Spaces make up the size.
	largest := good + strings.Repeat(" ", api.MaxProposal-len(good))
	r.expect(http.StatusOK, writeToken, "POST "+shop+"/diff", largest)
	for name, body := range map[string]io.Reader{"with a length": strings.NewReader(largest + " "), "in chunks": io.MultiReader(strings.NewReader(largest + " "))} {
		if status := r.post(shop+"/apply", body); status != "413 Request Entity Too Large" && status != "413 Content Too Large" {
			t.Errorf("too large, %s: %s", name, status)
		}
	}
	if after := r.stored(); after != before {
		t.Errorf("etcd changed from\n%s\nto\n%s", before, after)
	}
}

// post returns the status of a request with the role write, or its error. It may be called from any goroutine.
func (r *workspaceRig) post(path string, body io.Reader) string {
	request, err := http.NewRequestWithContext(r.t.Context(), http.MethodPost, r.base+path, body)
	if err != nil {
		return err.Error()
	}
	request.Header = http.Header{"Authorization": {"Bearer " + writeToken}, "Content-Type": {api.ContentTypeJSON}, "Expect": {"100-continue"}}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err.Error()
	}
	defer func() { _ = response.Body.Close() }()
	return response.Status
}

// TestStatusSaysHowFarAChangeHasCome covers 200, 202 and 409, with and without wait.
func TestStatusSaysHowFarAChangeHasCome(t *testing.T) {
	r := newWorkspaceRig(t)
	const apply = "POST " + shop + "/apply"
	progress := func(status int, line, body string) *api.Progress {
		t.Helper()
		return decoded[api.Outcome](t, r.expect(status, shopToken, line, body)).Progress
	}
	if p := progress(http.StatusOK, apply+"?wait=1m", routeProposal("/1")); !p.Done || p.State != federation.GenerationApplied || len(p.Edges) != 1 {
		t.Errorf("after waiting: %+v", p)
	}
	if p := progress(http.StatusOK, apply, routeProposal("/1")); p != nil {
		t.Errorf("without a difference: %+v", p)
	}
	if p := progress(http.StatusAccepted, apply, routeProposal("/2")); p.Done || p.Number != 2 {
		t.Errorf("without waiting: %+v", p)
	}
	if p := decoded[api.Progress](t, r.expect(http.StatusOK, readToken, "GET "+shop+"/history/2?wait=1m", "")); !p.Done {
		t.Errorf("followed: %+v", p)
	}

	r.silentEdge.Store(true)
	if p := progress(http.StatusAccepted, apply+"?wait=10ms", routeProposal("/3")); p.Done || p.State != federation.GenerationPending {
		t.Errorf("with a silent edge: %+v", p)
	}
	if p := r.expect(http.StatusConflict, shopToken, apply, routeProposal("/4")).problem(t); p.Type != api.ProblemChanged || p.Generation.Number != 3 {
		t.Errorf("during another change: %+v", p)
	}
	// A rollback that ends a change has succeeded, although that change is reverted.
	if p := progress(http.StatusAccepted, "POST "+shop+"/rollback", ""); p.State != federation.GenerationReverted || p.Number != 3 {
		t.Errorf("the rollback: %+v", p)
	}

	waited := make(chan string, 1)
	go func() { waited <- r.post(shop+"/apply?wait=1m", strings.NewReader(routeProposal("/4"))) }()
	eventually(t, func() error {
		if got := r.call(readToken, "GET "+shop+"/history/4", ""); got.StatusCode != http.StatusOK {
			return fmt.Errorf("generation 4: %s", got.Status)
		}
		return nil
	})
	progress(http.StatusAccepted, "POST "+shop+"/rollback", "")
	r.silentEdge.Store(false)
	if status := <-waited; status != "409 Conflict" {
		t.Errorf("a change that is reverted during the wait: %s", status)
	}
}
