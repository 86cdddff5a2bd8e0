package release

import (
	"crypto/tls"
	"encoding/json"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/lane"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// rig is a manager without etcd, whose messages the test delivers or loses. The tests of package edge use
// real etcd and gossip.
type rig struct {
	*Manager
	spec    *rollout.Spec
	metrics *prometheus.Registry
	sent    [][]byte
	edges   []federation.Edge
}

func (r *rig) Edges() []federation.Edge { return r.edges }
func (*rig) ReachesEtcd() bool          { return false }
func (*rig) Serves() bool               { return true }

func newRig(t testing.TB, id string) *rig {
	t.Helper()
	docs, err := config.ParseDocuments([]config.File{{Name: "a.yaml", Data: []byte(`
- { apiVersion: grayfed/v1, kind: Service, metadata: { name: users }, spec: { baseline: { version: v1 } } }
- { apiVersion: grayfed/v1, kind: Release, metadata: { name: r }, spec: { services: { users: { version: v2 } }, steps: [{ percent: 5, for: 1m }] } }
`)}})
	if err != nil {
		t.Fatal(err)
	}
	r := &rig{spec: docs.Specs[0], metrics: prometheus.NewRegistry()}
	r.Manager = New(Options{
		Bootstrap: &config.Bootstrap{ID: id, Zone: id, DataDir: t.TempDir()}, Federation: r, Catalog: federation.NewCatalog(federation.CatalogOptions{}), Lanes: lane.New(),
		Tentative: func() bool { return false },
		Route:     func(federation.ReleaseStates, []*federation.Service, []*federation.Release) {},
		Send:      func(_ string, message []byte) { r.sent = append(r.sent, message) },
		TLS:       func(string) *tls.Config { return nil }, Publish: func(api.Event) {}, Now: time.Now, Log: slog.New(slog.DiscardHandler), Registerer: r.metrics,
	})
	r.markReady()
	_ = r.Activate(docs, func() error { return nil })
	return r
}

func (r *rig) running() rollout.State {
	return rollout.State{}.Start(r.spec, r.cause("")).Advance(5, rollout.Baselines{}, r.cause(""))
}

// deliver passes on what the edge has sent. Without a recipient, it is lost.
func (r *rig) deliver(to ...*rig) {
	sent := r.sent
	r.sent = nil
	for _, other := range to {
		for _, message := range sent {
			other.Receive(r.self, message)
		}
	}
}

func (r *rig) phase() rollout.Phase { return r.States()["r"].Phase() }

func TestLostAbortsAreRepaired(t *testing.T) {
	a, b, c := newRig(t, "a"), newRig(t, "b"), newRig(t, "c")
	for running, n := a.running(), 0; n < 3; n++ {
		[]*rig{a, b, c}[n].merge(running)
	}
	c.sendStatus()
	c.deliver(a)
	if err := a.Command(t.Context(), a.spec, rollout.CommandAbort, api.ReleaseCommand{Reason: "line\none\x1b"}, "client"); err != nil {
		t.Fatal(err)
	}
	a.deliver()
	c.sendStatus()
	c.deliver(a)
	a.deliver(c)
	c.deliver(b) // a does not reach b
	if b.phase() != rollout.Aborted || c.phase() != rollout.Aborted || b.States()["r"].Latest().Reason != "line one" {
		t.Errorf("b has %+v, c is %s", b.States(), c.phase())
	}

	a.opts.Registerer = prometheus.NewRegistry()
	if restarted := New(a.opts); restarted.view.Load().digest != c.view.Load().digest {
		t.Errorf("after a restart: %+v", restarted.States())
	}
	a.opts.Registerer = prometheus.NewRegistry()
	if err := os.WriteFile(a.path(), []byte("{"), 0o600); err != nil || len(New(a.opts).States()) != 0 {
		t.Errorf("with a broken file: %v", err)
	}
}

// No edge has enough evidence alone.
func TestEdgesJudgeTogether(t *testing.T) {
	edges := []*rig{newRig(t, "a"), newRig(t, "b"), newRig(t, "c"), newRig(t, "d")}
	running := edges[0].running()
	for i, r := range edges {
		r.merge(running)
		for n := range 1000 {
			r.runs["r"].meters["users"].Observe(rollout.Request{Canary: n%20 == 0, Failed: n%500 == 0, User: uint64(1 + n + 1000*i)}, time.Duration(n)*time.Second)
		}
		if r.analyse(); r.phase() != rollout.Running {
			t.Fatal("two errors aborted the release")
		}
	}
	judge := edges[0]
	judge.Receive("impostor", edges[1].sent[0])
	if len(judge.runs["r"].reports) != 1 {
		t.Error("an edge has reported in the name of another")
	}
	for _, r := range slices.Backward(edges[1:]) {
		r.deliver(judge, judge)
	}
	judge.runs["r"].flushed = time.Time{}
	judge.analyse()
	if got := judge.Status(judge.spec); got.Phase != rollout.Aborted || got.Analysis[0].Canary != (rollout.Counts{Requests: 200, Errors: 8}) {
		t.Errorf("%+v", got)
	}
}

// A view may have the documents of a trial that has been reverted since.
func TestReplacedDocumentsDecideNothing(t *testing.T) {
	r := newRig(t, "a")
	r.merge(r.running())
	before := r.view.Load()
	if !r.allAgree(before, "r") {
		t.Fatal("an edge does not agree with itself")
	}
	_ = r.Activate(new(*before.documents), func() error { return nil })
	if r.allAgree(before, "r") || !r.ownStatus(before).Tentative {
		t.Error("replaced documents count as final")
	}
}

func TestEdgeThatHasLeftConfirmsNoTrial(t *testing.T) {
	a, b := newRig(t, "a"), newRig(t, "b")
	running := a.running()
	a.merge(running)
	b.merge(running)
	a.opts.Tentative = func() bool { return true }
	a.edges = []federation.Edge{{ID: "a"}, {ID: "b"}}
	b.sendStatus()
	b.deliver(a)
	if !a.allAgree(a.view.Load(), "r") {
		t.Fatal("a trial that does not change the release holds it")
	}
	if a.edges = a.edges[:1]; a.allAgree(a.view.Load(), "r") {
		t.Error("the last status of b makes the documents of a final")
	}
}

// An abort would then leave the new baseline in place.
func TestStatusFromBeforeTheCompletionIsNoDissent(t *testing.T) {
	a, b := newRig(t, "a"), newRig(t, "b")
	running := a.running()
	a.edges = []federation.Edge{{ID: "a"}, {ID: "b"}}
	b.merge(running)
	b.sendStatus()
	b.deliver(a)
	a.merge(running.Advance(100, a.view.Load().baselines, a.cause("")))
	if reason := a.keepsBaseline(a.view.Load(), a.spec); a.phase() != rollout.Complete || strings.Contains(reason, "edge b") {
		t.Errorf("the release is %s, and an abort keeps its baseline because %s", a.phase(), reason)
	}
}

func TestLeader(t *testing.T) {
	up := status{ReachesEtcd: true}
	for want, statuses := range map[string]map[string]status{"a": {"a": up, "b": up}, "b": {"a": {}, "b": up, "c": up}, "c": {"c": {}, "d": {}}} {
		if got := leaderOf(statuses); got != want {
			t.Errorf("%+v: got %q, want %q", statuses, got, want)
		}
	}
}

func FuzzReceive(f *testing.F) {
	source := newRig(f, "b")
	running := source.running()
	source.merge(running)
	source.analyse()
	source.sendStatus()
	source.send("", message{States: []rollout.State{running.Advance(100, rollout.Baselines{}, source.cause(""))}})
	source.send("", message{Release: "r", Measured: running.Run.Measured, Checks: &checkResults{2, []rollout.CheckResult{{Name: "a"}}}})
	source.sendAbort(running.Aborted(source.spec, source.cause(""), rollout.RevokeNone))
	for _, seed := range source.sent {
		f.Add(seed)
	}
	f.Add([]byte(`{"status":{"lost_tags":[{"service":"a","last":"9000-01-01T00:00:00+24:00"}]}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		r := newRig(t, "a")
		r.merge(running)
		r.Receive("b", data)
		r.analyse()
		_, err := json.Marshal(r.Status(r.spec))
		_, gatherErr := r.metrics.Gather()
		if abortErr := r.Command(t.Context(), r.spec, rollout.CommandAbort, api.ReleaseCommand{}, "client"); err != nil || gatherErr != nil || abortErr != nil || r.phase() != rollout.Aborted {
			t.Fatal(err, gatherErr, abortErr, r.phase())
		}
	})
}
