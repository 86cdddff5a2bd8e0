// Package workspace runs an edge on the documents in etcd, and changes them for the whole
// federation. Every edge follows the pointers of all workspaces, merges their bundles and reports
// what it runs. Any edge can plan and write a change. From the reports, any edge can then confirm
// or revert it, so a change ends even if its client and its edge are gone.
package workspace

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
	"github.com/grayfed/grayfed/federation/wait"
	"github.com/grayfed/grayfed/registry/bundle"
)

// Target is what runs the documents.
type Target interface {
	// Active returns the active documents, never nil.
	Active() *config.Documents
	// Activate puts documents into effect. If it fails, it must have changed nothing.
	Activate(documents *config.Documents, at time.Time) error
	// SetProblem records why the edge does not run all that etcd has. nil ends that.
	SetProblem(error)
}

// Options configure a [Manager]. All are required.
type Options struct {
	Bootstrap *config.Bootstrap
	Store     *bundle.Store
	Target    Target
	// LastGoodFiles returns the documents that the edge last read from files, or fs.ErrNotExist.
	LastGoodFiles func() (*config.LastGood, error)
	// Instances returns the instances that the edge knows.
	Instances func() *federation.Snapshot
	// ReleaseStates returns the states of the releases, by name.
	ReleaseStates func() map[string]rollout.State
	// Edges returns all edges of the federation, including this one.
	Edges func() []Edge
	// KnowsEdges reports whether Edges is complete. Until then, this edge ends no change.
	KnowsEdges func() bool
	// Traffic returns the requests of this edge so far, by route.
	Traffic func() map[string]federation.Traffic
	Publish func(api.Event)
	// OnChange is called after the edge has followed a change. It must not block.
	OnChange func()
	Now      func() time.Time // the wall clock
	// Log is the process log. Changes gets a line for each write, and must not drop any.
	Log, Changes *slog.Logger
	Registerer   prometheus.Registerer
}

// Edge is an edge of the federation.
type Edge struct {
	ID, Zone string
	Follows  bool // it takes its documents from etcd
	Down     bool // it is dead or has stopped
}

// Manager is one edge's part in all workspaces. It is safe for concurrent use.
type Manager struct {
	opts       Options
	store      *bundle.Store
	self, zone string
	log        *slog.Logger
	metrics    metrics
	meter      meter
	path       string // of the last good bundles

	snapshot  atomic.Pointer[snapshot]
	stopWatch atomic.Pointer[context.CancelFunc]
	broken    atomic.Bool // the watch has failed, and no list has succeeded since
	keys      atomic.Pointer[bundle.Keys]

	following  sync.Mutex // held while state is replaced
	keysError  string     // following
	state      atomic.Pointer[state]
	activating atomic.Bool // the target may be ahead of state

	ready                chan struct{}
	markReady            func()
	wakeReport, wakeSave chan struct{} // 1-buffered
	// planning has a 1-buffered channel for each action. One plan at a time bounds memory and CPU,
	// and a rollback does not wait for a large diff.
	planning map[api.Action]chan struct{}
}

// snapshot is this edge's view of etcd. It is immutable.
type snapshot struct {
	*bundle.View
	listed    time.Time            // when the last list began; zero before the first
	recovered time.Time            // when the last outage of etcd ended
	since     map[string]time.Time // when each pointer was first seen as it is
	replaced  chan struct{}        // closed when there is a newer snapshot
}

// New activates the last good bundles, if there are any. It does not wait for etcd.
func New(opts Options) (*Manager, error) {
	b := opts.Bootstrap
	m := &Manager{
		opts: opts, store: opts.Store, self: b.ID, zone: b.Zone, log: opts.Log, path: filepath.Join(b.DataDir, "workspaces.json"),
		meter: meter{read: opts.Traffic, trials: make(map[string]*trial)},
		ready: make(chan struct{}), wakeReport: make(chan struct{}, 1), wakeSave: make(chan struct{}, 1),
		planning: make(map[api.Action]chan struct{}),
	}
	for _, action := range []api.Action{api.ActionDiff, api.ActionApply, api.ActionRollback, api.ActionResolve} {
		m.planning[action] = make(chan struct{}, 1)
	}
	m.markReady = sync.OnceFunc(func() { close(m.ready) })
	m.metrics = newMetrics(opts.Registerer, m)
	m.snapshot.Store(&snapshot{View: new(bundle.View), replaced: make(chan struct{})})
	m.keys.Store(new(bundle.Keys))
	if err := m.readKeys(); err != nil {
		return nil, err
	}
	start, err := m.startState()
	isDamaged := err != nil && !errors.Is(err, fs.ErrNotExist)
	if isDamaged {
		m.log.Warn("the last good documents cannot be used, waiting for etcd", "problem", config.Summary(err))
	}
	if err != nil {
		start = &state{workspaces: make(map[string]*status)}
		start.documents, _ = config.Merge(nil, nil) // an empty set is valid
	}
	if !isDamaged && start.workspace(api.DefaultWorkspace).Pointer.Number == 0 { // otherwise the files may be long out of date
		if err := m.addFormerFiles(start); err != nil {
			return nil, fmt.Errorf("move the last good documents from files to etcd (to start without them, remove documents.json from data_dir): %w", err)
		}
	}
	m.state.Store(start)
	return m, nil
}

// startState activates the last good bundles.
func (m *Manager) startState() (*state, error) {
	last, err := m.store.ReadLastGood(m.path)
	if err != nil {
		return nil, err
	}
	s := &state{workspaces: make(map[string]*status), applied: last.Applied, usable: true}
	for name, local := range last.Workspaces {
		s.workspaces[name] = &status{Local: local}
	}
	if err := m.activate(s); err != nil {
		return nil, err
	}
	for _, problem := range s.documents.StaleSecrets {
		m.log.Warn("secret rejected, starting without it", "problem", problem.String())
	}
	return s, nil
}

// Ready returns a channel that is closed when the edge has documents to serve: those in etcd or,
// if etcd does not deliver them in time, its last good ones.
func (m *Manager) Ready() <-chan struct{} { return m.ready }

// NotReady returns why Ready is not closed yet, or nil.
func (m *Manager) NotReady() error {
	select {
	case <-m.ready:
		return nil
	default:
	}
	if err := m.state.Load().problem(); err != nil {
		return fmt.Errorf("the documents in etcd are rejected, and there are no last good ones: %w", err)
	}
	return errors.New("no documents yet: etcd has not answered")
}

// A starting edge waits listPatience for etcd's first answer, and after an answer loadPatience
// more for the bundles. Then it serves its last good documents.
const (
	listPatience = time.Second
	loadPatience = 3 * time.Second
)

// Run follows etcd until ctx ends, and returns nil.
func (m *Manager) Run(ctx context.Context) error {
	var running sync.WaitGroup
	for _, loop := range []func(context.Context){m.watch, m.follow, m.report, m.drive, m.save, m.collect} {
		running.Go(func() { loop(ctx) })
	}
	if wait.Sleep(ctx, listPatience) && !m.snapshot.Load().listed.IsZero() {
		wait.Sleep(ctx, loadPatience)
	}
	if s := m.state.Load(); s.usable && s.revision == 0 && ctx.Err() == nil {
		m.log.Warn("etcd has not delivered the documents, starting with the last good ones", "applied", s.applied)
		m.markReady()
	}
	running.Wait()
	return nil
}

// watch keeps the snapshot equal to etcd. The range is small, so it lists again after any break.
// The registry logs outages of etcd.
func (m *Manager) watch(ctx context.Context) {
	retry := wait.Backoff{First: 20 * time.Millisecond, Max: 500 * time.Millisecond}
	for m.broken.Store(true); ctx.Err() == nil; {
		watching, stop := context.WithCancel(ctx)
		m.stopWatch.Store(&stop)
		began := time.Now()
		if view, err := m.store.List(watching); err == nil {
			m.setView(view, began, m.broken.Load())
			m.broken.Store(false)
			_ = m.store.Watch(watching, view, func(view *bundle.View) {
				retry.Reset()
				m.setView(view, began, false)
			})
		}
		if watching.Err() == nil {
			m.broken.Store(true)
			retry.Sleep(ctx)
		}
		stop()
	}
}

func (m *Manager) setView(view *bundle.View, listed time.Time, recovered bool) {
	old, now := m.snapshot.Load(), time.Now()
	next := &snapshot{view, listed, old.recovered, make(map[string]time.Time, len(view.Workspaces)), make(chan struct{})}
	if recovered {
		next.recovered = now
	}
	for name, w := range view.Workspaces {
		before := old.Workspace(name)
		if next.since[name] = old.since[name]; w.Pointer.Fingerprint != before.Pointer.Fingerprint {
			next.since[name] = now
		}
		if !old.listed.IsZero() && w.Digest != before.Digest {
			m.publishChanges(name, before, w)
		}
	}
	m.snapshot.Store(next)
	close(old.replaced)
}

func (m *Manager) publishChanges(workspace string, before, after *bundle.Workspace) {
	if g := &after.Pointer; g.Number != 0 && g.Fingerprint != before.Pointer.Fingerprint {
		event := api.Event{Type: api.EventWorkspaceChanged, Workspace: workspace, Generation: g.Number, Author: g.Author, Zone: g.Zone, Status: string(g.State), Detail: g.Message}
		if g.State == federation.GenerationReverted {
			event.Detail = g.Reason
		}
		m.opts.Publish(event)
	}
	for name, secret := range after.Secrets {
		if !secret.Time.Equal(before.Secrets[name].Time) {
			m.opts.Publish(api.Event{Type: api.EventSecretChanged, Workspace: workspace, Status: map[bool]string{false: "set", true: "deleted"}[secret.Deleted], Detail: name})
		}
	}
}

// await calls done with each snapshot until it returns true or ctx ends, and returns its last
// result. It also calls it at short intervals, because edges can die without a write to etcd.
func (m *Manager) await(ctx context.Context, done func(*snapshot) bool) bool {
	for {
		snap := m.snapshot.Load()
		if done(snap) {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-snap.replaced:
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// save writes the last good bundles after each change, at most once a second, and when ctx ends.
func (m *Manager) save(ctx context.Context) {
	var saved *state
	var failing bool
	for running := true; running; {
		running = wait.For(ctx, m.wakeSave)
		s := m.state.Load()
		if s == saved || !s.usable || s.revision == 0 {
			continue
		}
		last := bundle.LastGood{Applied: s.applied, Workspaces: make(map[string]bundle.Local)}
		for name, w := range s.workspaces {
			last.Workspaces[name] = w.Local
		}
		err := m.store.SaveLastGood(m.path, last)
		if err == nil {
			saved = s
		} else if wait.Wake(m.wakeSave); !failing {
			m.log.Warn("configuration is active, but could not be saved for the next start; trying again", "error", err)
		}
		failing = err != nil
		wait.Sleep(ctx, time.Second)
	}
}

// collect removes old generations once a minute, if this is the living edge with the first id.
func (m *Manager) collect(ctx context.Context) {
	var uploaded int64
	for wait.Sleep(ctx, time.Minute) {
		known, first := make(map[string]bool), true
		for _, e := range m.opts.Edges() {
			known[e.ID], first = true, first && (e.ID >= m.self || e.Down || !e.Follows)
		}
		if !first {
			continue
		}
		limits := m.opts.Bootstrap.History
		revision, removed, err := m.store.Collect(ctx, bundle.Retention{
			Generations: limits.MaxGenerations, Since: m.opts.Now().Add(-limits.MaxAge), Uploaded: uploaded,
			HasEdge: func(id string) bool { return known[id] },
		})
		uploaded = revision
		if err != nil && !errors.Is(err, bundle.ErrConflict) && ctx.Err() == nil {
			m.log.Warn("old generations are not removed from etcd, trying again in a minute", "error", err)
		} else if removed > 0 {
			m.log.Info("old generations and reports removed from etcd", "keys", removed)
		}
	}
}
