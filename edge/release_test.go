package edge

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// gradualDocuments returns a service with a baseline, its route, and release r of a version with more keys.
func gradualDocuments(baseline, version, keys string) string {
	return fmt.Sprintf(`- { apiVersion: grayfed/v1, kind: Service, metadata: { name: users }, spec: { baseline: { version: %s } } }
- { id: users, path: "/users/**", upstream: users, explain: true, timeouts: { request: 20s } }
`, baseline) + releaseDocument("r", "users", version, keys)
}

func releaseDocument(name, service, version, keys string) string {
	return fmt.Sprintf(`- apiVersion: grayfed/v1
  kind: Release
  metadata: { name: %s }
  spec: { services: { %s: { version: %s } }, users: { sticky_by: [{ header: x-user }] }, %s }
`, name, service, version, keys)
}

// serve registers an instance in the edge's zone, and waits until all edges have it. Without a handler it answers with its version.
func (f *fleet) serve(at int, service, version string, handler http.HandlerFunc) {
	f.t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if handler != nil && r.URL.Path != "/healthz" {
			handler(w, r)
		}
		_, _ = io.WriteString(w, version)
	}))
	f.t.Cleanup(func() { server.CloseClientConnections(); server.Close() })
	zone := f.settings[at].Zone
	key := federation.Key{Service: service, ID: zone + "-" + version}
	register(f.t, f.edges[at].api, key, api.Registration{Zone: zone, Region: "east", Address: server.Listener.Addr().String(), Version: version})
	for _, r := range f.edges {
		eventually(f.t, "edges have "+key.String(), func() error { _, err := r.api.Instance(f.t.Context(), key); return err })
	}
}

// open sends a request with pairs of header names and values.
func (r *running) open(path string, header ...string) *http.Response {
	r.t.Helper()
	request, err := http.NewRequestWithContext(r.t.Context(), http.MethodGet, r.url(path), nil)
	must(r.t, err)
	for pair := range slices.Chunk(header, 2) {
		request.Header.Set(pair[0], pair[1])
	}
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	must(r.t, err)
	return response
}

func (r *running) bodyOf(path string, header ...string) string {
	r.t.Helper()
	response := r.open(path, header...)
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	must(r.t, err)
	return string(body)
}

const testUsers = 40

func isInCohort(release string, percent float64, user int) bool {
	return rollout.NewCohort(release, percent).Contains(rollout.HashUser(fmt.Sprint(user)))
}

// sides returns an error unless each edge gives exactly the users of a cohort of r the canary.
func sides(edges []*running, percent float64, canary, baseline string) error {
	for _, r := range edges {
		for user := range testUsers {
			want := map[bool]string{true: canary, false: baseline}[isInCohort("r", percent, user)]
			if got := r.bodyOf("/users/1", "x-user", fmt.Sprint(user)); got != want {
				return fmt.Errorf("%s gives user %d %s at %g%%, want %s", r.edge.self.ID, user, got, percent, want)
			}
		}
	}
	return nil
}

func (f *fleet) awaitSides(percent float64, canary, baseline string) {
	f.t.Helper()
	eventually(f.t, "users are on their sides", func() error { return sides(f.edges, percent, canary, baseline) })
}

func (r *running) tryCommand(release string, command rollout.Command) (answer *api.Release, err error) {
	return r.api.CommandRelease(r.t.Context(), release, command, api.ReleaseCommand{Author: "ops", Reason: "a test"})
}

func (r *running) command(release string, command rollout.Command) {
	r.t.Helper()
	must(r.t, whenEtcdAnswers(r.t, func() error { _, err := r.tryCommand(release, command); return err }))
}

// awaitRelease waits until the JSON of release r's status has all texts at each edge. It repeats load meanwhile, unless that is nil.
func (f *fleet) awaitRelease(load func(), texts ...string) (status api.ReleaseStatus) {
	f.t.Helper()
	for _, r := range f.edges {
		eventually(f.t, "the status at "+r.edge.self.ID, func() error {
			release, err := r.api.Release(f.t.Context(), "r")
			if err != nil {
				return err
			}
			status = release.Status
			current := status
			current.History = nil
			for _, text := range texts {
				if !strings.Contains(toJSON(current), text) {
					if load != nil {
						load()
					}
					return fmt.Errorf("no %s in %s", text, toJSON(status))
				}
			}
			return nil
		})
		r.edge.releases.Refresh() // the status changes a moment before the routing
	}
	return status
}

// newUsers returns a function that sends the requests of ten new users to an edge.
func newUsers(r *running, path string) func() {
	var user int
	return func() {
		for range 10 {
			user++
			r.bodyOf(path, "x-user", fmt.Sprint(user))
		}
	}
}

func actions(status api.ReleaseStatus) (text string) {
	for _, c := range status.History {
		text += fmt.Sprintf("%s %g %s, ", c.Action, c.Percent, c.Author)
	}
	return text
}

func TestReleaseFromStartToBaseline(t *testing.T) {
	f := startFleet(t, 2)
	a, b := f.edges[0], f.edges[1]
	const keys = "fallback: strict, ready: { zones: all }, steps: [{ percent: 20, for: 1s }, { percent: 50 }, { percent: 100 }], analysis: { min_requests: 5 }"
	f.serve(0, "users", "v1", nil)
	f.serve(1, "users", "v1", nil)
	documents := proposal(gradualDocuments("v1", "v2", keys))
	a.refuses("default", api.ActionApply, documents, api.ProblemRisk, "routes.yaml:6:30: spec.services.users: found version=v2, which matches no instance")
	f.serve(0, "users", "v2", nil)
	a.change("default", api.ActionApply, documents)
	_, err := a.tryCommand("r", rollout.CommandPause)
	expectProblem(t, err, api.ProblemReleaseState, "is idle, so pause does not fit; these commands do: start, abort")
	_, err = a.tryCommand("rr", rollout.CommandAbort)
	expectProblem(t, err, api.ProblemNoRelease, `declares release "rr"`)

	b.command("r", rollout.CommandStart)
	f.awaitRelease(nil, `"phase":"waiting"`, "users has 0 of 1 healthy instances in az2")
	_, err = a.tryCommand("r", rollout.CommandPromote)
	expectProblem(t, err, api.ProblemReleaseState, "not ready")
	if status, _, decision := a.get("/users/1", "r"); status != http.StatusServiceUnavailable || !strings.Contains(decision, "release-not-ready") {
		t.Fatalf("a tag before the release is ready gets %d, %s", status, decision)
	}
	f.serve(1, "users", "v2", nil)
	f.awaitRelease(nil, `"percent":20`, "not enough evidence yet") // the step's time is over, and silence fails nothing
	f.awaitRelease(newUsers(b, "/users/1"), `"percent":50`)
	f.awaitSides(50, "v2", "v1")

	a.command("r", rollout.CommandPause)
	b.command("r", rollout.CommandResume)
	a.command("r", rollout.CommandPromote)
	status := f.awaitRelease(nil, `"phase":"complete"`, "name it in the Service document")
	if want := "start 0 ops, step 20 grayfed, step 50 grayfed, pause 50 ops, resume 50 ops, promote 100 ops, "; actions(status) != want || status.Generation != 6 {
		t.Errorf("history of generation %d: %s\nwant %s", status.Generation, actions(status), want)
	}
	eventually(t, "the completion is an event", func() error {
		events, err := b.api.LatestEvents(t.Context())
		if err == nil && !strings.Contains(toJSON(events), `"status":"complete","release":"r","generation":6,"author":"ops"`) {
			err = errors.New(toJSON(events))
		}
		return err
	})
	f.awaitSides(0, "", "v2")

	// The old baseline in a document changes nothing, until a document has named the new one.
	a.apply("default", gradualDocuments("v1", "v2", keys)+f.route("other", "x"))
	must(t, sides(f.edges, 0, "", "v2"))
	pruned := proposal(strings.Split(gradualDocuments("v1", "", ""), "- apiVersion")[0])
	pruned.Prune = true
	a.change("default", api.ActionApply, pruned)
	must(t, sides(f.edges, 0, "", "v2"))
	a.refuses("other", api.ActionApply, proposal("- { apiVersion: grayfed/v1, kind: Service, metadata: { name: own }, spec: { baseline: { version: v1 } } }\n"+
		releaseDocument("r", "own", "v2", keys)), api.ProblemDocuments, "still decides where requests of workspace default go")
	a.apply("default", gradualDocuments("v2", "v2", keys))
	f.awaitRelease(nil, `"generation":7`, `"warnings":[]`)
	a.refuses("default", api.ActionApply, documents, api.ProblemRisk, "found version=v1, which release r replaced by version=v2")
	a.refuses("default", api.ActionRollback, api.Proposal{}, api.ProblemRisk, "older-baseline")
	documents.Accept = []api.RiskKind{api.RiskOlderBaseline}
	a.change("default", api.ActionApply, documents)
	must(t, sides(f.edges, 0, "", "v1"))
}

func TestAbortNeedsNoEtcd(t *testing.T) {
	f := startFleet(t, 3)
	f.serve(0, "users", "v1", nil)
	f.serve(1, "users", "v2", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/users/stream" {
			w.Header().Set("Content-Type", "text/event-stream")
			_, _ = io.WriteString(w, "data: 1\n\n")
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		}
	})
	f.edges[0].apply("default", gradualDocuments("v1", "v2", "steps: [{ percent: 10 }, { percent: 50 }]"))
	f.edges[0].command("r", rollout.CommandStart)
	f.awaitRelease(nil, `"percent":10`)
	f.cables[2].cut() // it learns of the next step by gossip
	f.edges[0].command("r", rollout.CommandPromote)
	f.awaitSides(50, "v2", "v1")

	f.stopEtcd()
	f.restart(2).ready()
	must(t, sides(f.edges[2:], 50, "v2", "v1"))
	stream := f.edges[0].open("/users/stream", "x-release-tag", "r")
	defer func() { _ = stream.Body.Close() }()
	f.edges[1].stop() // it misses the abort
	answer, err := f.edges[2].tryCommand("r", rollout.CommandAbort)
	if err != nil || answer.Status.Phase != rollout.Aborted || answer.Status.Confirmed {
		t.Fatalf("abort: %s, %v", toJSON(answer), err)
	}
	must(t, sides(f.edges[2:], 0, "", "v1"))
	if events, _ := io.ReadAll(stream.Body); string(events) != "data: 1\n\n" {
		t.Errorf("the stream ended with %q", events)
	}
	f.restart(1)
	f.awaitSides(0, "", "v1")
	if _, body, decision := f.edges[0].get("/users/1", "r"); body != "v1" || !strings.Contains(decision, "release-aborted") {
		t.Errorf("a tag gets %s, %s", body, decision)
	}

	// Now only a file knows of the abort, and etcd still says that the release is running.
	f.edges[0].stop()
	f.edges[1].stop()
	f.edges[2].stop()
	f.startEtcd(f.etcdDir)
	f.restart(1).ready()
	f.edges = f.edges[1:2]
	must(t, sides(f.edges, 0, "", "v1"))
	f.awaitRelease(nil, `"phase":"aborted"`, `"confirmed":true`)
	stored, err := f.edges[0].edge.releaseStates.Read(t.Context(), "r")
	if err != nil || stored.States["r"].Phase() != rollout.Aborted {
		t.Errorf("etcd has %s, %v", toJSON(stored.States), err)
	}
}

// The canary of az2 fails. Only az2's edge has traffic, and etcd is down.
func TestHarmInOneZoneAbortsEverywhere(t *testing.T) {
	for name, status := range map[string]int{"errors": http.StatusInternalServerError, "errors that retries hide": http.StatusServiceUnavailable} {
		t.Run(name, func(t *testing.T) {
			f := startFleet(t, 2)
			var requests atomic.Int64
			f.serve(0, "users", "v1", nil)
			f.serve(0, "users", "v2", nil)
			f.serve(1, "users", "v2", func(w http.ResponseWriter, _ *http.Request) {
				if requests.Add(1)%8 == 0 { // too few for an ejection
					w.WriteHeader(status)
				}
			})
			f.edges[0].apply("default", gradualDocuments("v1", "v2", "steps: [{ percent: 20 }]"))
			f.edges[0].command("r", rollout.CommandStart)
			f.awaitRelease(nil, `"percent":20`)
			f.stopEtcd()
			f.awaitRelease(newUsers(f.edges[1], "/users/1"), `"phase":"aborted"`, "aborted by grayfed: at 20%, users: the canaries had")
			must(t, sides(f.edges, 0, "", "v1"))
		})
	}
}

func TestDocumentChangesDuringARelease(t *testing.T) {
	f := startFleet(t, 2)
	a := f.edges[0]
	const steps = "steps: [{ percent: 10 }, { percent: 60 }]"
	for _, version := range []string{"v1", "v2", "v3"} {
		f.serve(0, "users", version, nil)
	}
	f.serve(0, "orders", "o2", nil)
	orders := "- { apiVersion: grayfed/v1, kind: Service, metadata: { name: orders }, spec: { baseline: { version: o1 } } }\n"
	a.apply("default", gradualDocuments("v1", "v2", steps)+releaseDocument("rival", "users", "v3", steps)+orders+releaseDocument("s", "orders", "o2", steps))
	a.command("r", rollout.CommandStart)
	a.command("s", rollout.CommandStart)
	_, err := f.edges[1].tryCommand("rival", rollout.CommandStart)
	expectProblem(t, err, api.ProblemReleaseState, "release r of the same service users is")
	a.refuses("default", api.ActionApply, proposal(releaseDocument("s", "users", "v3", steps)), api.ProblemDocuments, "spec.services.users: found service users, of which release r is")
	f.awaitRelease(nil, `"percent":10`)
	a.command("r", rollout.CommandPromote)
	f.awaitSides(60, "v2", "v1")
	a.refuses("default", api.ActionApply, proposal(gradualDocuments("v2", "v2", steps)), api.ProblemRisk, "skipped-steps")
	a.refuses("default", api.ActionApply, proposal(strings.Replace(releaseDocument("r", "users", "v2", steps), "x-user", "x-id", 1)), api.ProblemRisk, "moved-users")

	a.apply("default", releaseDocument("r", "users", "v3", steps))
	for user := range testUsers {
		if got := f.edges[user%2].bodyOf("/users/1", "x-user", fmt.Sprint(user)); got != "v1" && !isInCohort("r", 10, user) {
			t.Fatalf("user %d gets %s before the new version has passed its first step", user, got)
		}
	}
	f.awaitSides(10, "v3", "v1")
	without := proposal(strings.Split(gradualDocuments("v1", "", ""), "- apiVersion")[0])
	without.Prune = true
	a.change("default", api.ActionApply, without)
	must(t, sides(f.edges, 0, "", "v1"))
	eventually(t, "the release stops", func() error {
		if phase := a.edge.releases.States()["r"].Phase(); phase != rollout.Idle {
			return errors.New(string(phase))
		}
		return nil
	})
}

func TestAbortOfACompleteReleaseCausesNoOutage(t *testing.T) {
	f := startFleet(t, 1)
	r := f.edges[0]
	f.serve(0, "users", "v2", nil)
	r.apply("default", gradualDocuments("v1", "v2", "steps: [{ percent: 10 }]"))
	r.command("r", rollout.CommandStart)
	f.awaitRelease(nil, `"percent":10`)
	r.command("r", rollout.CommandPromote)

	// A trial that names the new baseline settles nothing and makes no abort safe, because it may be reverted.
	r.begin("default", api.ActionApply, trialOf(gradualDocuments("v2", "v2", "steps: [{ percent: 10 }]"), time.Hour))
	f.awaitRelease(nil, `"phase":"complete"`, `"warnings":[]`)
	r.command("r", rollout.CommandAbort)
	r.ends("default", r.begin("default", api.ActionRollback, api.Proposal{}), federation.GenerationReverted, "")
	f.awaitRelease(nil, `"phase":"aborted"`, `"still_baseline":true`, "the old baseline of users (version=v1) has no healthy instance; abort --force")
	must(t, sides(f.edges, 0, "", "v2"))

	r.command("r", rollout.CommandAbort)
	must(t, sides(f.edges, 0, "", "v2"))
	f.serve(0, "users", "v1", nil)
	r.command("r", rollout.CommandAbort)
	f.awaitSides(0, "", "v1")
}

// An upload ends only after another request has had its slow answer.
func TestSlowClientsAreNoSlowAnswers(t *testing.T) {
	f := startFleet(t, 1)
	r, arrived := f.edges[0], make(chan struct{}, 1)
	f.serve(0, "users", "v1", nil)
	f.serve(0, "users", "v2", func(_ http.ResponseWriter, r *http.Request) {
		arrived <- struct{}{}
		if _, _ = io.Copy(io.Discard, r.Body); r.URL.Path == "/users/slow" {
			time.Sleep(1100 * time.Millisecond) // the slow answer under test
		}
	})
	r.apply("default", gradualDocuments("v1", "v2", "steps: [{ percent: 10 }]"))
	r.command("r", rollout.CommandStart)
	f.awaitRelease(nil, `"percent":10`)
	body, client := io.Pipe()
	go func() {
		_, _ = client.Write(make([]byte, 100_000))
		<-arrived
		r.bodyOf("/users/slow", "x-release-tag", "r")
		_ = client.Close()
	}()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, r.url("/users/1"), body)
	must(t, err)
	request.Header.Set("x-release-tag", "r")
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	must(t, err)
	must(t, response.Body.Close())
	f.awaitRelease(nil, `"canary":{"requests":2,"errors":0,"slow":1}`)
}

// az1 leads the release, and tries a document in which it would be complete.
func TestTrialDoesNotMoveARelease(t *testing.T) {
	f := startFleet(t, 2)
	a := f.edges[0]
	f.serve(0, "users", "v1", nil)
	f.serve(0, "users", "v2", nil)
	a.apply("default", gradualDocuments("v1", "v2", "steps: [{ percent: 10 }]"))
	a.command("r", rollout.CommandStart)
	f.awaitRelease(nil, `"percent":10`)
	a.begin("default", api.ActionApply, trialOf(releaseDocument("r", "users", "v2", "steps: [{ percent: 10, for: 1s }], analysis: { min_requests: 0 }"), time.Hour))
	all := f.edges
	f.edges = all[:1]
	f.awaitRelease(nil, "the next step waits, because edge az2-edge has other documents")
	_, err := a.tryCommand("r", rollout.CommandPromote)
	expectProblem(t, err, api.ProblemReleaseState, "edge az2-edge has other documents")
	must(t, sides(all, 10, "v2", "v1"))
}

// The service web calls users through the other edge, and passes on the header that the path names.
func TestLanes(t *testing.T) {
	f := startFleet(t, 2)
	f.serve(0, "users", "v1", nil)
	f.serve(1, "users", "v2", nil)
	f.serve(0, "web", "", func(w http.ResponseWriter, r *http.Request) {
		name := strings.TrimPrefix(r.URL.Path, "/web/")
		_, _ = io.WriteString(w, f.edges[map[bool]int{true: 0, false: 1}[name == "x-request-id"]].bodyOf("/users/1", name, r.Header.Get(name)))
	})
	f.edges[0].apply("default", gradualDocuments("v1", "v2", "steps: [{ percent: 50 }]")+
		"- { apiVersion: grayfed/v1, kind: Service, metadata: { name: web }, spec: {} }\n- { id: web, path: \"/web/**\", upstream: web }\n")
	f.edges[0].command("r", rollout.CommandStart)
	f.awaitSides(50, "v2", "v1")
	for user := range testUsers {
		for _, passed := range []string{"x-release-tag", "baggage", "x-request-id"} {
			want := map[bool]string{true: "v2", false: "v1"}[isInCohort("r", 50, user) && passed != "x-request-id"]
			if got := f.edges[0].bodyOf("/web/"+passed, "x-user", fmt.Sprint(user)); got != want {
				t.Fatalf("web passes on %s, and user %d gets %s, want %s", passed, user, got, want)
			}
		}
	}
	f.awaitRelease(nil, fmt.Sprintf(`"lost_tags":[{"service":"web","lost":%d,"restored":%[1]d,`, testUsers))
}

// A fake stands for Prometheus here, so that its answer can change. Package release asks a real one.
func TestChecksAndWebhooks(t *testing.T) {
	f := startFleet(t, 2)
	var mu sync.Mutex
	value, agrees, calls := "", false, make(map[string]string)
	set := func(v string, a bool) { mu.Lock(); value, agrees = v, a; mu.Unlock() }
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if r.URL.Path == "/api/v1/query" && r.Header.Get("Authorization") == "Bearer key" {
			_, _ = fmt.Fprintf(w, `{"status":"success","data":{"resultType":"scalar","result":[1,%q]}}`, cmp.Or(value, "NaN"))
			return
		}
		body, _ := io.ReadAll(r.Body)
		mac := hmac.New(sha256.New, []byte("key"))
		_, _ = fmt.Fprintf(mac, "%s.%s.%s", r.Header.Get("Webhook-Id"), r.Header.Get("Webhook-Timestamp"), body)
		var event struct {
			Type string
			Data struct{ Percent float64 }
		}
		if json.Unmarshal(body, &event) != nil || r.Header.Get("Webhook-Signature") != "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)) {
			t.Errorf("webhook with %v: %s", r.Header, body)
		}
		if calls[r.Header.Get("Webhook-Id")] = fmt.Sprint(event.Type, " ", event.Data.Percent); !agrees {
			w.WriteHeader(http.StatusConflict)
		}
	}))
	t.Cleanup(server.Close)
	f.serve(0, "users", "v1", nil)
	f.serve(0, "users", "v2", nil)
	f.edges[0].setSecret("default", "key", "key")
	f.edges[0].apply("default", gradualDocuments("v1", "v2", fmt.Sprintf(`steps: [{ percent: 10, for: 1s }, { percent: 50 }],
    analysis: { min_requests: 0, checks: [{ name: orders, url: %q, query: q, max: 1, interval: 1s, failures: 1, token_secret: key }] },
    webhooks: [{ name: gate, url: %[1]q, secret: key }]`, server.URL)))
	f.edges[1].command("r", rollout.CommandStart)
	f.awaitRelease(nil, `"phase":"waiting"`, "webhook gate has not agreed, and is called again: before_step 10%: status 409")
	f.edges[0].stop() // the other edge takes the lead
	f.edges = f.edges[1:]
	set("", true)
	f.awaitRelease(nil, `"percent":10`, "check orders has not passed: the query has no value")
	set("1", true)
	f.awaitRelease(nil, `"percent":50`)
	set("1.5", true)
	f.awaitRelease(nil, `"phase":"aborted"`, "at 50%, check orders failed: 1.5 is above the maximum of 1")
	mu.Lock()
	defer mu.Unlock()
	if got := fmt.Sprint(slices.Sorted(maps.Values(calls))); got != "[release.after_step 10 release.before_step 10 release.before_step 50]" {
		t.Errorf("webhooks by id: %s", got)
	}
}
