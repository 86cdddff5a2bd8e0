// Package registry keeps in etcd which instances and edges exist. Each instance has an owner: the
// edge that tracks its heartbeats in memory and removes it when they stop. Only an edge's own key
// depends on the edge's lease, so its death deletes no instance. Other edges adopt them.
//
// Writes are compare-and-swap on etcd's ModRevision, so the writes of a key have one order. Each
// edge follows them with a list and a watch that leave no gap. While etcd is down, an edge keeps
// its last view, accepts heartbeats, and queues writes to its own instances on disk.
package registry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
	"github.com/grayfed/grayfed/registry/etcd"
)

// Registry is one edge's access to the registry. It is safe for concurrent use. Writes need Run.
type Registry struct {
	opts   Options
	timing Timing
	client *clientv3.Client
	keys   keyspace
	self   string
	log    *slog.Logger

	forward         atomic.Pointer[func(ctx context.Context, owner string, key federation.Key) error]
	forwardRejected atomic.Pointer[func(ctx context.Context, owner string, key federation.Key) error]
	relay           atomic.Pointer[func(ctx context.Context, key federation.Key) error]
	edgeAlive       atomic.Pointer[func(id string) bool]

	lease       *etcd.Lease
	watched     etcd.Range
	compactor   etcd.Compactor
	expiry      etcd.SharedLease // of tombstones and receipts
	historyTurn *time.Timer      // fires when the next History call may begin
	slots       receiptSlots
	reads       chan struct{} // bounds reads on behalf of heartbeats
	relayed     chan federation.Key
	rejected    chan federation.Key // heartbeats of instances that another edge owns

	ready       chan struct{} // closed when the sink has a first snapshot
	markReady   func()
	wakeSweep   chan struct{} // 1-buffered
	wakeRestore chan struct{} // 1-buffered: etcd has lost instances
	pending     replayQueue
	counters    counters

	names intern // since the last list; only follow uses it

	// applying is held while instances from etcd go into the view and the sink. It is taken before mu.
	applying  sync.Mutex
	stopWatch atomic.Pointer[context.CancelCauseFunc]

	mu    sync.Mutex
	view  view      // mu
	state freshness // mu
}

// New checks the options and returns a registry that does nothing before Run.
func New(opts Options) (*Registry, error) {
	if err := opts.complete(); err != nil {
		return nil, fmt.Errorf("registry options: %w", err)
	}
	r := &Registry{
		opts:        opts,
		timing:      opts.Timing,
		client:      opts.Client,
		keys:        newKeyspace(opts.Prefix),
		self:        opts.Self.ID,
		log:         opts.Log,
		reads:       make(chan struct{}, 16),
		relayed:     make(chan federation.Key, relayedQueue),
		rejected:    make(chan federation.Key, relayedQueue),
		ready:       make(chan struct{}),
		wakeSweep:   make(chan struct{}, 1),
		wakeRestore: make(chan struct{}, 1),
		historyTurn: time.NewTimer(0),
		lease:       etcd.NewLease(),
		view:        newView(opts.Self.ID),
	}
	r.markReady = sync.OnceFunc(func() { close(r.ready) })
	r.watched = etcd.Range{Client: r.client, From: r.keys.edges, End: r.keys.end, Timeout: r.timing.Write, Progress: r.timing.Progress}
	r.compactor = etcd.Compactor{Client: r.client, Log: r.log, Mark: r.keys.mark, Retention: opts.CompactionRetention, Timeout: r.timing.Write}
	r.pending.init()
	// Twice the replay age, because this edge's clock and etcd's may differ.
	r.expiry = etcd.SharedLease{Client: r.client, TTL: 2 * r.timing.ReplayAge}
	if unreadable, err := r.pending.load(opts.QueuePath); err != nil {
		r.log.Warn("writes that an earlier process queued for etcd cannot be read", "path", opts.QueuePath, "lost", unreadable, "error", err)
	}
	r.slots.init(r.pending.inOrder())
	if err := newMetrics(opts.Registerer, r); err != nil {
		return nil, err
	}
	return r, nil
}

// Ready returns a channel that is closed when the sink has its first snapshot, from etcd or the
// cache.
func (r *Registry) Ready() <-chan struct{} { return r.ready }

// SetForward sets the function that sends a heartbeat to an instance's owner.
func (r *Registry) SetForward(forward func(ctx context.Context, owner string, key federation.Key) error) {
	r.forward.Store(&forward)
}

// SetForwardRejected sets the function that notifies an instance's owner of a rejected heartbeat.
func (r *Registry) SetForwardRejected(forward func(ctx context.Context, owner string, key federation.Key) error) {
	r.forwardRejected.Store(&forward)
}

// SetEdgeAlive sets the function that reports whether gossip considers an edge alive. The instances
// of a dead edge can then move to another one before its lease expires.
func (r *Registry) SetEdgeAlive(alive func(id string) bool) { r.edgeAlive.Store(&alive) }

// Run holds the edge's lease, follows etcd, and expires and adopts instances, until ctx ends. It
// then revokes the lease, so that other edges take over at once. It returns ErrDuplicateEdge if
// another living edge has this one's id. An outage of etcd is no error.
func (r *Registry) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	for _, loop := range []func(context.Context){
		r.follow, r.expireLoop, r.sweep, r.replayPending, r.restoreLost,
		r.saveQueueLoop, r.saveCacheLoop, r.handleRelayed, r.forwardRejections, r.compactor.Run,
	} {
		running.Go(func() { loop(ctx) })
	}
	running.Go(func() { r.compactor.Repair(ctx, r.timing.Space, r.hasRepairTurn) })
	return r.holdEdge(ctx)
}

// backoff returns the delays between attempts to reach etcd.
func (r *Registry) backoff() wait.Backoff {
	return wait.Backoff{First: 50 * time.Millisecond, Max: r.timing.BackoffMax}
}

// MemberURLs returns the URLs at which the members of etcd listen, for clients and for each other.
func (r *Registry) MemberURLs(ctx context.Context) ([]string, error) {
	list, err := r.client.MemberList(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the members of etcd: %w", err)
	}
	var urls []string
	for _, m := range list.Members {
		urls = append(append(urls, m.ClientURLs...), m.PeerURLs...)
	}
	return urls, nil
}

// instance returns an instance of the view, or nil.
func (r *Registry) instance(key federation.Key) *federation.Instance {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.view.instances[key]
}

// Status describes this edge's view of the registry.
type Status struct {
	Synced     bool // the sink has had a full snapshot from etcd
	FromCache  bool // the sink has the snapshot of an earlier process
	Revision   int64
	StaleSince time.Time     // when etcd last confirmed the view; zero while the view is fresh
	ViewAge    time.Duration // since etcd last confirmed the view
	Err        string        // the last error of an ongoing outage
	Registered bool          // this edge holds its lease
	Instances  int
	Owned      int
	Orphans    int
	Stale      int // instances that are kept without accepted heartbeats
	Queued     int // writes that wait for etcd
}

// freshness records when etcd last confirmed the view. Registry.mu guards it.
type freshness struct {
	synced, fromCache bool
	confirmed         time.Time // or when the cache was written
	err               string
	failing           time.Time // when the outage began
}

// Status returns the current status.
func (r *Registry) Status() Status {
	s := Status{Registered: r.lease.Held()}
	s.Queued, _ = r.pending.len()
	r.mu.Lock()
	defer r.mu.Unlock()
	s.Synced, s.FromCache, s.Err = r.state.synced, r.state.fromCache, r.state.err
	s.Revision, s.Instances, s.Owned = r.view.Revision, len(r.view.instances), len(r.view.heartbeats)
	s.Orphans, s.Stale = r.view.orphans, r.view.stale
	if !r.state.confirmed.IsZero() {
		s.ViewAge = max(0, time.Since(r.state.confirmed))
	}
	if s.ViewAge > 3*r.timing.Progress || s.FromCache {
		s.StaleSince = r.state.confirmed
	}
	return s
}

// recordFailure records an error of etcd, unless ctx has ended. It logs the first error of an outage.
func (r *Registry) recordFailure(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	r.mu.Lock()
	first := r.state.err == ""
	if r.state.err = err.Error(); first {
		r.state.failing = time.Now()
	}
	r.mu.Unlock()
	switch {
	case !first:
	case errors.Is(err, etcd.ErrRelist):
		r.log.Warn("watch of etcd ended, reading everything again", "error", err)
	default:
		r.log.Warn("etcd cannot be used, keeping the last view and queueing changes of this edge's instances", "error", err)
	}
}

// recordConfirmation records that etcd has confirmed the view. That ends an outage only if this edge also
// has its lease: a full etcd answers, but grants none.
func (r *Registry) recordConfirmation() {
	leased := r.lease.Held()
	r.mu.Lock()
	before := r.state
	r.state.synced, r.state.fromCache, r.state.confirmed = true, false, time.Now()
	if leased {
		r.state.err = ""
	}
	r.mu.Unlock()
	if leased && before.err != "" {
		r.log.Info("etcd answers again", "after", time.Since(before.failing).Round(time.Millisecond).String())
	}
}
