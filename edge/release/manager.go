// Package release runs gradual releases at one edge. It keeps the states that etcd and other edges
// deliver, turns them into routing, shares this edge's counts, and aborts a release that hurts. One
// edge at a time also runs a release's checks and webhooks, and raises its percentage.
//
// Package rollout has the decisions. Begin reading at [Manager.Run].
package release

import (
	"context"
	"crypto/tls"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/lane"
	"github.com/grayfed/grayfed/edge/releasetag"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
	"github.com/grayfed/grayfed/federation/wait"
	"github.com/grayfed/grayfed/registry/releasestate"
)

const (
	// tick is how often an edge shares its counts and judges the releases.
	tick = 500 * time.Millisecond
	// maxStates bounds the releases that have a state.
	maxStates = 2000
	// startWait is how long a starting edge waits for etcd or another edge, which may know of an abort.
	startWait = 1500 * time.Millisecond
)

// Federation is what a [Manager] needs to know about the other edges and etcd.
type Federation interface {
	// Edges returns the edges that may be serving clients, including this one, by id.
	Edges() []federation.Edge
	ReachesEtcd() bool
	// Serves reports whether this edge has its documents and is not stopping.
	Serves() bool
}

// Options configure a [Manager]. All are required.
type Options struct {
	Bootstrap  *config.Bootstrap
	Store      *releasestate.Store
	Federation Federation
	Catalog    *federation.Catalog
	Lanes      *lane.Assigner
	TagKeys    *releasetag.Keys
	// Tentative reports whether the edge runs documents that may still be reverted, as in a trial.
	Tentative func() bool
	// Route puts closures and promotions into effect. services have the resulting baselines.
	Route func(states federation.ReleaseStates, services []*federation.Service, releases []*federation.Release)
	// Send sends a message to [Manager.Receive] of one edge or, for "", of all. It may lose it.
	Send func(edge string, message []byte)
	// TLS returns the configuration for a host of a check or a webhook.
	TLS        func(host string) *tls.Config
	Publish    func(api.Event)
	Now        func() time.Time // the wall clock
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

// Manager runs the releases. It is safe for concurrent use.
type Manager struct {
	opts Options
	self string

	view   atomic.Pointer[view]
	stored atomic.Pointer[releasestate.View] // what etcd had last; nil before the first list

	ready     chan struct{}
	markReady func()
	// These are 1-buffered.
	wakeShare, wakeRouting, wakeEtcd, wakeSave chan struct{}

	routingMu sync.Mutex // orders calls of route
	routed    routed     // routingMu
	saveMu    sync.Mutex // orders calls of save
	saved     uint64     // saveMu; the digest of the states on disk

	mu    sync.Mutex       // orders changes of view, and guards the rest
	runs  map[string]*run  // by release
	peers map[string]*peer // by edge
}

// view is documents and states at one moment. It is immutable.
type view struct {
	documents *config.Documents
	// next is set while the gateway changes from documents to these.
	next      *config.Documents
	specs     map[string]*rollout.Spec
	states    map[string]rollout.State
	baselines rollout.Baselines
	digest    uint64 // of states
	// hashes returns the result of hashDocuments.
	hashes func() map[string]uint32
}

// New returns a manager with the states that the edge had when it last ran. It starts nothing.
func New(opts Options) *Manager {
	m := &Manager{
		opts: opts, self: opts.Bootstrap.ID, ready: make(chan struct{}), runs: make(map[string]*run), peers: make(map[string]*peer),
		wakeShare: make(chan struct{}, 1), wakeRouting: make(chan struct{}, 1), wakeEtcd: make(chan struct{}, 1), wakeSave: make(chan struct{}, 1),
	}
	m.markReady = sync.OnceFunc(func() { close(m.ready) })
	m.view.Store(&view{documents: new(config.Documents), states: make(map[string]rollout.State), hashes: func() map[string]uint32 { return nil }})
	m.merge(m.load()...)
	m.saved = m.view.Load().digest
	opts.Registerer.MustRegister(newMetrics(m))
	return m
}

// Ready returns a channel that is closed once the edge has the best states that it can get.
func (m *Manager) Ready() <-chan struct{} { return m.ready }

func (m *Manager) isReady() bool {
	select {
	case <-m.ready:
		return true
	default:
		return false
	}
}

// Run follows etcd and the other edges until ctx ends.
func (m *Manager) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	if v := m.view.Load(); len(v.specs)+len(v.states) == 0 && !m.opts.Bootstrap.DocumentsInEtcd {
		m.markReady()
	}
	defer time.AfterFunc(startWait, m.markReady).Stop()
	running.Go(func() { m.opts.Store.Follow(ctx, m.follow) })
	running.Go(func() { m.maintain(ctx) })
	running.Go(func() { m.keepSaved(ctx) })
	running.Go(func() { m.watchCallers(ctx) })
	running.Go(func() {
		for wait.For(ctx, m.wakeRouting) {
			m.Refresh()
		}
	})
	leaders := make(leaders)
	for ticks := time.Tick(tick); ; {
		select {
		case <-ctx.Done():
			return nil
		case <-ticks:
		case <-m.wakeShare:
		}
		m.analyse()
		m.sendStatus()
		leaders.update(ctx, m, &running)
	}
}

// follow takes the states that etcd has.
func (m *Manager) follow(stored releasestate.View) {
	before := m.stored.Swap(&stored)
	for name, err := range stored.Unreadable {
		if before == nil || before.Unreadable[name] == nil {
			m.opts.Log.Warn("state of a release in etcd is invalid, keeping what the edges know", "release", name, "error", err)
		}
	}
	m.mergeAll(stored.States)
	m.markReady()
	wait.Wake(m.wakeEtcd)
}

// Activate changes to new documents. apply passes them to the gateway; if it fails, nothing has
// changed. Meanwhile a release only has a cohort if it has one with both sets of documents.
func (m *Manager) Activate(docs *config.Documents, apply func() error) error {
	m.change(func(v *view) { v.next = docs })
	err := apply()
	m.change(func(v *view) {
		if v.next = nil; err == nil {
			v.documents, v.specs = docs, specsOf(docs)
		}
	})
	return err
}

func specsOf(docs *config.Documents) map[string]*rollout.Spec {
	specs := make(map[string]*rollout.Spec, len(docs.Specs))
	for _, spec := range docs.Specs {
		specs[spec.Name] = spec
	}
	return specs
}

// change replaces the view by a modified copy, and routes by it.
func (m *Manager) change(modify func(*view)) {
	m.mu.Lock()
	v := *m.view.Load()
	modify(&v)
	v.baselines = rollout.NewBaselines(v.documents.Services, v.states)
	v.hashes = sync.OnceValue(v.hashDocuments)
	m.view.Store(&v)
	m.updateRuns(&v)
	m.mu.Unlock()
	m.Refresh()
	wait.Wake(m.wakeShare)
	wait.Wake(m.wakeEtcd)
}

func (m *Manager) mergeAll(states map[string]rollout.State) {
	list := make([]rollout.State, 0, len(states))
	for _, s := range states {
		list = append(list, s)
	}
	m.merge(list...)
}

// merge takes valid states from any source. It returns those that have changed, as they are now.
func (m *Manager) merge(states ...rollout.State) (changed []rollout.State) {
	now := m.opts.Now()
	isNew := func(v *view, s rollout.State) bool {
		known, exists := v.states[s.Release]
		_, differs := known.Merge(s)
		return differs && (exists || v.specs[s.Release] != nil || len(v.states) < maxStates && !s.Expired(now))
	}
	var fresh, reported []rollout.State
	for _, s := range states {
		if isNew(m.view.Load(), s) {
			fresh = append(fresh, s)
		}
	}
	if fresh == nil {
		return nil
	}
	m.change(func(v *view) {
		v.states = maps.Clone(v.states)
		for _, s := range fresh {
			if known := v.states[s.Release]; isNew(v, s) {
				merged, _ := known.Merge(s)
				v.states[s.Release], v.digest = merged, v.digest-digestOf(known)+digestOf(merged)
				if changed = append(changed, merged); merged.Phase() != known.Phase() || merged.Latest().Generation > known.Latest().Generation {
					reported = append(reported, merged)
				}
			}
		}
	})
	wait.Wake(m.wakeSave)
	for _, s := range reported {
		m.report(s)
	}
	return changed
}

// report logs a change and publishes it as an event, unless the edge is still catching up.
func (m *Manager) report(s rollout.State) {
	if !m.isReady() {
		return
	}
	c := s.Latest()
	facts := []any{"release", s.Release, "action", c.Action, "phase", c.Phase, "percent", c.Percent, "generation", s.Generation, "author", c.Author, "reason", c.Reason}
	if c.Phase == rollout.Aborted {
		m.opts.Log.Warn("release aborted, its users get the baseline", facts...)
	} else {
		m.opts.Log.Info("release changed", facts...)
	}
	m.opts.Publish(api.Event{
		Type: api.EventReleaseChanged, Release: s.Release, Status: string(c.Phase), Generation: int64(s.Generation), Author: c.Author,
		Detail: formatPercent(c.Percent) + ": " + c.Reason,
	})
}

// States returns the states of all releases. The caller must not modify them.
func (m *Manager) States() map[string]rollout.State { return m.view.Load().states }

// cause returns the cause of a decision of the edges.
func (m *Manager) cause(reason string) rollout.Cause {
	return rollout.Cause{Reason: shorten(reason), Author: "grayfed", Edge: m.self, Time: m.opts.Now().UTC().Round(0)}
}
