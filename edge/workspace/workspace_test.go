package workspace

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/bundle"
	"github.com/grayfed/grayfed/registry/etcd"
	"github.com/grayfed/grayfed/registry/etcdtest"
)

// The tests of whole edges are in package edge. These need an exact order of events.

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// anyDocuments is a [Target] that accepts everything.
type anyDocuments struct{}

func (anyDocuments) Active() *config.Documents                   { return new(config.Documents) }
func (anyDocuments) Activate(*config.Documents, time.Time) error { return nil }
func (anyDocuments) SetProblem(error)                            {}

// startManager runs the manager of the only edge, e2 in zone az2, on a real etcd.
func startManager(t *testing.T, tune func(*Options)) *Manager {
	t.Parallel()
	endpoint, _ := etcdtest.Start(t)
	client, err := etcd.Connect(etcd.Options{Endpoints: []string{endpoint}})
	must(t, err)
	b := &config.Bootstrap{ID: "e2", Zone: "az2", DataDir: t.TempDir()}
	b.Secrets.KeyFile = filepath.Join(t.TempDir(), "keys")
	must(t, os.WriteFile(b.Secrets.KeyFile, []byte(strings.Repeat("A", 43)+"="), 0o600))
	log := slog.New(slog.DiscardHandler)
	opts := Options{
		Bootstrap: b, Store: bundle.NewStore(client, "/grayfed"), Target: anyDocuments{},
		Edges:         func() []Edge { return []Edge{{ID: "e2", Zone: "az2", Follows: true}} },
		Instances:     federation.NewCatalog(federation.CatalogOptions{}).Snapshot,
		LastGoodFiles: func() (*config.LastGood, error) { return nil, os.ErrNotExist },
		KnowsEdges:    func() bool { return true },
		Traffic:       func() map[string]federation.Traffic { return nil },
		Publish:       func(api.Event) {}, OnChange: func() {}, Now: time.Now, Log: log, Changes: log, Registerer: prometheus.NewRegistry(),
	}
	tune(&opts)
	m, err := New(opts)
	must(t, err)
	var running sync.WaitGroup
	running.Go(func() { _ = m.Run(t.Context()) }) // it returns nil
	t.Cleanup(func() { running.Wait(); _ = client.Close() })
	awaitSnapshot(t, m, "the edge is ready", func(*snapshot) bool { return m.NotReady() == nil })
	return m
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func awaitSnapshot(t *testing.T, m *Manager, what string, done func(*snapshot) bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if !m.await(ctx, done) {
		t.Fatalf("waited in vain until %s", what)
	}
}

// If it kept its earlier time, all edges would take the write for a restore of etcd.
func TestSecretWriteThatIsOvertakenStartsAgain(t *testing.T) {
	var overtake atomic.Pointer[func()]
	m := startManager(t, func(o *Options) {
		o.Now = func() time.Time {
			now := time.Now()
			if f := overtake.Swap(nil); f != nil {
				(*f)()
			}
			return now
		}
	})
	var first *api.Secret
	overtake.Store(new(func() {
		var err error
		if first, err = m.SetSecret(t.Context(), "a", "token", "faster", "bob"); err != nil {
			t.Error(err)
		}
	}))
	second, err := m.SetSecret(t.Context(), "a", "token", "slower", "ann")
	if must(t, err); !second.Time.After(first.Time) || m.Secrets("a").Secrets[0].Client != "ann" {
		t.Errorf("got %+v after %+v", m.Secrets("a"), first)
	}
}

// To a starting edge, the zone of a trial seems to have no edge.
func TestNoDecisionBeforeTheEdgesAreKnown(t *testing.T) {
	var asked atomic.Int32
	var knows atomic.Bool
	m := startManager(t, func(o *Options) { o.KnowsEdges = func() bool { asked.Add(1); return knows.Load() } })
	g := &federation.Generation{Workspace: "a", Number: 1, ID: "g1", State: inTrial, Edge: "e2", Rollout: federation.Rollout{Zone: "az1"}}
	must(t, m.store.Commit(t.Context(), bundle.Since{}, g, new(bundle.Bundle)))
	awaitSnapshot(t, m, "the edge has looked at the trial", func(*snapshot) bool { return asked.Load() >= 3 })
	if stored, err := m.store.Generation(t.Context(), "a", 1); err != nil || stored.State != inTrial {
		t.Fatalf("got %+v and %v, want the trial", stored, err)
	}
	knows.Store(true)
	awaitSnapshot(t, m, "the trial is reverted", func(snap *snapshot) bool { return snap.Workspace("a").Pointer.State == reverted })
}

// observedTarget is a [Target] that calls a function at each activation.
type observedTarget struct {
	anyDocuments
	onActivate func()
}

func (o observedTarget) Activate(*config.Documents, time.Time) error { o.onActivate(); return nil }

// Releases act on documents as soon as the target has them, which is before the state is stored.
func TestTrialIsTentativeWhileItIsActivated(t *testing.T) {
	var manager atomic.Pointer[Manager]
	var wasTentative atomic.Bool
	m := startManager(t, func(o *Options) {
		o.KnowsEdges = func() bool { return false } // the trial does not end
		o.Target = observedTarget{onActivate: func() {
			if m := manager.Load(); m != nil {
				wasTentative.Store(m.Tentative())
			}
		}}
	})
	awaitSnapshot(t, m, "the edge is not tentative", func(*snapshot) bool { return !m.Tentative() })
	manager.Store(m)
	b, err := m.store.Build("a", []bundle.Document{{Name: "Service/users", Text: "{ apiVersion: grayfed/v1, kind: Service, metadata: { name: users }, spec: { baseline: { version: v2 } } }\n"}}, new(bundle.Bundle))
	must(t, err)
	g := &federation.Generation{Workspace: "a", Number: 1, ID: "g1", Bundle: b.Hash, State: inTrial, Edge: "e2", Rollout: federation.Rollout{Zone: "az2"}}
	must(t, m.store.Commit(t.Context(), bundle.Since{}, g, new(bundle.Bundle), b))
	awaitSnapshot(t, m, "the edge has followed the trial", func(*snapshot) bool { return m.state.Load().workspaces["a"] != nil })
	must(t, m.state.Load().problem())
	if !wasTentative.Load() || !m.Tentative() {
		t.Errorf("tentative during the activation: %t, after it: %t", wasTentative.Load(), m.Tentative())
	}
}

// Such an edge would be ready, and answer every request with 404.
func TestEdgeDoesNotStartWithoutItsFormerFiles(t *testing.T) {
	_, err := New(Options{
		Bootstrap: &config.Bootstrap{DataDir: t.TempDir()}, Store: bundle.NewStore(nil, "/grayfed"), Registerer: prometheus.NewRegistry(),
		LastGoodFiles: func() (*config.LastGood, error) { return nil, os.ErrPermission },
	})
	if err == nil || !strings.Contains(err.Error(), "documents.json") {
		t.Errorf("got %v", err)
	}
}
