package edge

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/consistency"
	"github.com/grayfed/grayfed/registry/etcdtest"
)

// fleet is a federation whose documents are in etcd. Each edge reaches etcd through a cable of its
// own. The upstream answers with the request's header X-Say, and with status 500 if that is "fail".
type fleet struct {
	t        *testing.T
	edges    []*running
	settings []*config.Bootstrap
	cables   []*cable
	upstream string

	etcd    *embed.Etcd // nil while it is stopped
	etcdDir string
	client  *clientv3.Client
}

// startFleet starts edges in the zones az1, az2 and so on, and waits until they know each other.
func startFleet(t *testing.T, count int, tune ...func(*fleet, *config.Bootstrap)) *fleet {
	t.Helper()
	t.Parallel()
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Say") == "fail" {
			w.WriteHeader(http.StatusInternalServerError)
		}
		_, _ = io.WriteString(w, r.Header.Get("X-Say"))
	}))
	t.Cleanup(upstream.Close)
	f := &fleet{t: t, upstream: upstream.URL}
	f.startEtcd(t.TempDir())
	t.Cleanup(f.stopEtcd)
	for range count {
		p := f.nextSettings()
		for _, change := range tune {
			change(f, p)
		}
		f.edges = append(f.edges, start(t, p))
	}
	f.awaitMembers(count)
	return f
}

// nextSettings returns the settings of one more edge, with key 1 and an empty folder for secrets.
func (f *fleet) nextSettings() *config.Bootstrap {
	way := newCable(f.t, etcdtest.Address(f.etcd))
	p := settings(f.t, fmt.Sprint("az", len(f.settings)+1), "http://"+way.listener.Addr().String())
	p.Documents, p.DocumentsInEtcd, p.Log.Format = "", true, "json"
	p.Secrets = config.Secrets{KeyFile: keyFile(f.t, 1), Folder: f.t.TempDir()}
	p.Gossip.SuspicionMultiplier = 10 // changes do not wait for an edge that seems dead on a busy machine
	for _, r := range f.edges {
		p.Gossip.Peers = append(p.Gossip.Peers, r.edge.bootstrap.Gossip.Bind)
	}
	f.settings, f.cables = append(f.settings, p), append(f.cables, way)
	return p
}

// awaitMembers waits until each edge is ready and knows a number of living edges.
func (f *fleet) awaitMembers(count int) {
	f.t.Helper()
	for _, r := range f.edges {
		r.ready()
		eventually(f.t, "the edges know each other", func() error {
			alive := slices.DeleteFunc(r.edge.members.All(), func(e federation.Edge) bool { return e.Status != federation.EdgeAlive })
			if registered := r.edge.members.Registrations(); len(alive) != count || len(registered) != count {
				return fmt.Errorf("%s knows %d that are alive and %d that are registered", r.edge.self.ID, len(alive), len(registered))
			}
			return nil
		})
	}
}

func (f *fleet) restart(n int) *running {
	f.t.Helper()
	f.edges[n].stop()
	f.edges[n] = start(f.t, f.settings[n])
	return f.edges[n]
}

// startEtcd starts etcd on the data in a folder, and connects all cables to it.
func (f *fleet) startEtcd(dir string) {
	var err error
	f.etcdDir = dir
	f.etcd, err = etcdtest.Run(dir, nil)
	must(f.t, err)
	f.client, err = clientv3.New(clientv3.Config{Endpoints: []string{etcdtest.Address(f.etcd)}, Logger: zap.NewNop()})
	must(f.t, err)
	for n := range f.cables {
		f.reconnect(n)
	}
}

func (f *fleet) reconnect(n int) { f.cables[n].connect(etcdtest.Address(f.etcd)) }

func (f *fleet) stopEtcd() {
	for _, way := range f.cables {
		way.cut()
	}
	if f.etcd != nil {
		_ = f.client.Close()
		f.etcd.Close()
		f.etcd = nil
	}
}

// put writes a key below /v1/ straight into etcd.
func (f *fleet) put(key, value string) {
	f.t.Helper()
	_, err := f.client.Put(f.t.Context(), strings.TrimRight(f.settings[0].Etcd.Prefix, "/")+"/v1/"+key, value)
	must(f.t, err)
}

// route returns a route for the path /ID, at which the upstream answers with a text.
func (f *fleet) route(id, text string) string {
	return fmt.Sprintf("- { id: %s, path: /%[1]s, upstream: %q, timeouts: { request: 20s }, request_headers: { set: { X-Say: %q } } }\n", id, f.upstream, text)
}

// notFound stands for the status 404 among the texts that routes answer with.
const notFound = "404"

// answer returns the text that the edge answers with at the path /ID.
func (r *running) answer(id string) (text string) {
	r.t.Helper()
	eventually(r.t, "an endpoint of route "+id, func() error { // the resolver adds it after the route is active
		var status int
		switch status, text, _ = r.get("/"+id, ""); status {
		case http.StatusServiceUnavailable:
			return errors.New(text)
		case http.StatusNotFound:
			text = notFound
		}
		return nil
	})
	return text
}

// expect fails unless the edges answer with a text now. Without edges, it asks all.
func (f *fleet) expect(id, want string, edges ...*running) {
	f.t.Helper()
	if edges == nil {
		edges = f.edges
	}
	for _, r := range edges {
		if got := r.answer(id); got != want {
			f.t.Fatalf("%s answers /%s with %q, want %q", r.edge.self.ID, id, got, want)
		}
	}
}

// await waits until all edges answer with a text.
func (f *fleet) await(id, want string) {
	f.t.Helper()
	for _, r := range f.edges {
		eventually(f.t, r.edge.self.ID+" answers /"+id, func() error {
			if got := r.answer(id); got != want {
				return fmt.Errorf("got %q, want %q", got, want)
			}
			return nil
		})
	}
}

// awaitStatus waits until each edge knows that all edges have a status in a workspace.
func (f *fleet) awaitStatus(workspace, status, reason string) {
	f.t.Helper()
	for _, r := range f.edges {
		eventually(f.t, "all edges are "+status, func() error {
			all, err := r.api.Workspaces(f.t.Context())
			must(f.t, err)
			for _, w := range all.Workspaces {
				others := func(e api.EdgeProgress) bool { return e.Status != status || !strings.Contains(e.Error, reason) }
				if w.Name == workspace && len(w.Newest.Edges) == len(f.edges) && !slices.ContainsFunc(w.Newest.Edges, others) {
					return nil
				}
			}
			return errors.New(toJSON(all))
		})
	}
}

func (f *fleet) expectNoRepair() {
	f.t.Helper()
	for _, r := range f.edges {
		if r.repairedRanges(consistency.Documents) != 0 {
			f.t.Errorf("%s was right and reports a repair", r.edge.self.ID)
		}
	}
}

func proposal(text string) api.Proposal {
	return api.Proposal{Files: []api.File{{Name: "routes.yaml", Content: text}}}
}

// trialOf returns a proposal that zone az1 tries for a time.
func trialOf(text string, length time.Duration) api.Proposal {
	p := proposal(text)
	p.Zone, p.For = "az1", federation.Duration(length)
	return p
}

// whenEtcdAnswers repeats a call while the edge says that it cannot use etcd.
func whenEtcdAnswers(t testing.TB, call func() error) (err error) {
	t.Helper()
	eventually(t, "etcd answers", func() error {
		if err = call(); isProblem(err, api.ProblemUnavailable) {
			return err
		}
		return nil
	})
	return err
}

func propose(t testing.TB, at *api.Client, workspace string, action api.Action, p api.Proposal) (outcome *api.Outcome, err error) {
	t.Helper()
	err = whenEtcdAnswers(t, func() error { outcome, err = at.Propose(t.Context(), workspace, action, p); return err })
	return outcome, err
}

// begin writes a generation, and returns its number.
func (r *running) begin(workspace string, action api.Action, p api.Proposal) int64 {
	r.t.Helper()
	outcome, err := propose(r.t, r.api, workspace, action, p)
	if err != nil || outcome.Progress == nil {
		r.t.Fatalf("%s: %v, %s", action, err, toJSON(outcome))
	}
	return outcome.Progress.Number
}

// ends waits until a generation is done, and fails unless it has a state and its reason has a text.
func (r *running) ends(workspace string, number int64, state federation.GenerationState, reason string) (p *api.Progress) {
	r.t.Helper()
	eventually(r.t, "the change ends", func() (err error) {
		if p, err = r.api.Progress(r.t.Context(), workspace, number, time.Second); err == nil && !p.Done {
			err = errors.New(toJSON(p))
		}
		return err
	})
	if p.State != state || !strings.Contains(p.Reason, reason) {
		r.t.Fatalf("got %s, want it %s with the reason %q", toJSON(p), state, reason)
	}
	return p
}

// change returns when all edges run a proposal.
func (r *running) change(workspace string, action api.Action, p api.Proposal) *api.Progress {
	r.t.Helper()
	return r.ends(workspace, r.begin(workspace, action, p), federation.GenerationApplied, "")
}

func (r *running) apply(workspace, text string) *api.Progress {
	r.t.Helper()
	return r.change(workspace, api.ActionApply, proposal(text))
}

func (r *running) refuses(workspace string, action api.Action, p api.Proposal, kind api.ProblemType, text string) {
	r.t.Helper()
	_, err := propose(r.t, r.api, workspace, action, p)
	expectProblem(r.t, err, kind, text)
}

func (r *running) trySecret(workspace, name, value string) error {
	r.t.Helper()
	return whenEtcdAnswers(r.t, func() error { _, err := r.api.SetSecret(r.t.Context(), workspace, name, value); return err })
}

func (r *running) setSecret(workspace, name, value string) {
	r.t.Helper()
	must(r.t, r.trySecret(workspace, name, value))
}

func isProblem(err error, kind api.ProblemType) bool {
	problem, ok := errors.AsType[*api.Problem](err)
	return ok && problem.Type == kind
}

func expectProblem(t testing.TB, err error, kind api.ProblemType, text string) {
	t.Helper()
	if !isProblem(err, kind) || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want %s with %q", err, kind, text)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// keyLines returns keys for secrets that each repeat one byte.
func keyLines(fills ...byte) (text string) {
	for _, fill := range fills {
		text += base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{fill}, 32)) + "\n"
	}
	return text
}

func keyFile(t testing.TB, fill byte) string {
	path := filepath.Join(t.TempDir(), "keys")
	writeFile(t, path, keyLines(fill))
	return path
}

// writeSecretFile writes a file in the edge's secrets.folder.
func (r *running) writeSecretFile(name, value string) {
	path := filepath.Join(r.edge.bootstrap.Secrets.Folder, name)
	must(r.t, os.MkdirAll(filepath.Dir(path), 0o700))
	writeFile(r.t, path, value)
}

// sendTraffic sends requests for /ID to an edge until stop is called, which returns how often each
// answer came.
func (r *running) sendTraffic(id string) (stop func() map[string]int) {
	seen, stopping := make(map[string]int), make(chan struct{})
	client, url := &http.Client{Transport: &http.Transport{}}, r.url("/"+id)
	var sending sync.WaitGroup
	sending.Go(func() {
		defer client.CloseIdleConnections()
		for {
			if response, err := client.Get(url); err != nil {
				seen[err.Error()]++
			} else {
				body, _ := io.ReadAll(response.Body)
				_ = response.Body.Close()
				seen[string(body)]++
			}
			select {
			case <-stopping:
				return
			case <-time.After(5 * time.Millisecond):
			}
		}
	})
	stop = sync.OnceValue(func() map[string]int { close(stopping); sending.Wait(); return seen })
	r.t.Cleanup(func() { stop() })
	return stop
}
