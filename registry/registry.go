// Package registry keeps the facts that must not be lost in etcd: which
// instances exist and which edges. Only an edge's own key hangs on a lease, so
// the death of an edge deletes no instance: another edge adopts what it owned.
// The owner keeps heartbeats in memory and removes what lapsed.
//
// Writes are compare-and-swap on etcd's ModRevision, so the writes of one key
// have one order, and each edge follows them with a list and a watch that
// leave no gap. While etcd is away an edge goes on with the last view, says how
// stale that is, takes heartbeats, and queues writes to what it owns, on disk.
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

// Registry is this edge's part in the registry. Its methods are safe for
// concurrent use; writes need Run to be running.
type Registry struct {
	opts   Options
	timing Timing
	client *clientv3.Client
	keys   keyspace
	self   string
	log    *slog.Logger

	forward        atomic.Pointer[func(ctx context.Context, owner string, key federation.Key) error]
	forwardRefused atomic.Pointer[func(ctx context.Context, owner string, key federation.Key) error]
	relay          atomic.Pointer[func(ctx context.Context, key federation.Key) error]
	edgeAlive      atomic.Pointer[func(id string) bool]

	lease       *etcd.Lease
	watched     etcd.Range
	compactor   etcd.Compactor
	expiry      etcd.SharedLease // of tombstones and receipts
	historyTurn *time.Timer      // fires when the next History call may begin
	slots       receiptSlots
	reads       chan struct{} // bounds reads on behalf of heartbeats
	relayed     chan federation.Key
	refused     chan federation.Key // heartbeats of instances that another edge owns

	ready     chan struct{} // closed when the sink has a first snapshot
	markReady func()
	sweepKick chan struct{} // 1-buffered
	lostKick  chan struct{} // 1-buffered: etcd has lost instances
	pending   replayQueue
	state     freshness
	counters  counters

	names intern // of the last list and what the watch brought since; follow's

	mu   sync.Mutex
	view view // mu
}

// New checks the options and returns a registry that does nothing before Run.
func New(opts Options) (*Registry, error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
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
		refused:     make(chan federation.Key, relayedQueue),
		ready:       make(chan struct{}),
		sweepKick:   make(chan struct{}, 1),
		lostKick:    make(chan struct{}, 1),
		historyTurn: time.NewTimer(0),
		lease:       etcd.NewLease(),
		view:        newView(opts.Self.ID),
	}
	r.markReady = sync.OnceFunc(func() { close(r.ready) })
	r.watched = etcd.Range{Client: r.client, From: r.keys.edges, End: r.keys.end, Timeout: r.timing.Write, Progress: r.timing.Progress}
	r.compactor = etcd.Compactor{Client: r.client, Log: r.log, Mark: r.keys.mark, Retention: opts.CompactionRetention, Timeout: r.timing.Write}
	r.pending.init()
	// A tombstone or receipt outlives any replay twice over: the clock that ages a
	// queued write and etcd's need not agree.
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

// Ready is closed when the sink has its first full snapshot, from etcd or from
// the cache.
func (r *Registry) Ready() <-chan struct{} { return r.ready }

// SetForward says how a heartbeat reaches the living owner of an instance.
func (r *Registry) SetForward(forward func(ctx context.Context, owner string, key federation.Key) error) {
	r.forward.Store(&forward)
}

// SetForwardRejected says how the living owner of an instance learns that a heartbeat of it
// was refused here.
func (r *Registry) SetForwardRejected(forward func(ctx context.Context, owner string, key federation.Key) error) {
	r.forwardRefused.Store(&forward)
}

// SetEdgeAlive adds gossip's view of who is alive to that of the leases: with
// it, an instance whose owner is dead by gossip can be registered or send its
// heartbeat elsewhere before the owner's lease has ended.
func (r *Registry) SetEdgeAlive(alive func(id string) bool) { r.edgeAlive.Store(&alive) }

// Run holds the edge's lease, follows etcd into the sink, removes what lapsed
// and adopts what lost its owner, until ctx ends or another living edge has
// this one's id (ErrDuplicateEdge). It ends the lease on its way out, so that
// siblings take over at once. An etcd that is away is not an error.
func (r *Registry) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	for _, loop := range []func(context.Context){
		r.follow, r.expireLapsed, r.sweep, r.replayPending, r.restoreLost,
		r.keepQueue, r.keepCache, r.takeRelayed, r.takeRefused, r.compactor.Run,
	} {
		running.Go(func() { loop(ctx) })
	}
	running.Go(func() { r.compactor.Repair(ctx, r.timing.Space, r.hasTurn) })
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

// Status says how far and how fresh this edge's view is.
type Status struct {
	// Synced: the sink had a full snapshot from etcd.
	Synced bool
	// FromCache: what the sink has is the snapshot of an earlier run.
	FromCache bool
	Revision  int64
	// StaleSince is when etcd last confirmed the view, zero while it is
	// fresh.
	StaleSince time.Time
	// Lag is how long ago etcd confirmed the view.
	Lag time.Duration
	// Err is what last went wrong in following etcd, "" while all is well.
	Err string
	// Registered: this edge holds its lease.
	Registered bool
	Instances  int
	Owned      int
	Orphans    int
	Stale      int // kept although no heartbeat of them is accepted
	Queued     int // writes waiting for etcd
	// What only grows since the start.
	Malformed, Conflicts, Relists, Adopted, Expired uint64
	Forwarded, StrayHeartbeats, Relayed             uint64
	ReplaysRejected, QueueOverflows                 uint64
}

// Status returns the registry's state at this moment.
func (r *Registry) Status() Status {
	s := r.state.status(time.Now(), 3*r.timing.Progress)
	s.Registered = r.lease.Held()
	s.Queued, s.QueueOverflows = r.pending.len()
	r.mu.Lock()
	s.Revision = r.view.Revision
	s.Instances = len(r.view.instances)
	s.Owned = len(r.view.beats)
	s.Orphans, s.Stale = r.view.orphans, r.view.stale
	r.mu.Unlock()
	c := &r.counters
	s.Malformed, s.Conflicts, s.Relists = c.malformed.Load(), c.conflicts.Load(), c.relists.Load()
	s.Adopted, s.Expired, s.Forwarded = c.adopted.Load(), c.expired.Load(), c.forwarded.Load()
	s.StrayHeartbeats, s.ReplaysRejected = c.strayBeats.Load(), c.refusedPlays.Load()
	s.Relayed = c.relayedBeats.Load()
	return s
}

// failed notes that etcd did not do what this edge needs, and logs the first error until it does.
func (r *Registry) failed(ctx context.Context, err error) {
	switch {
	case ctx.Err() != nil, !r.state.fail(err, time.Now()):
	case errors.Is(err, etcd.ErrRelist):
		r.log.Warn("watch of etcd ended, reading everything again", "error", err)
	default:
		r.log.Warn("etcd cannot be used; until it can, this edge continues on what it knows and queues changes of its instances", "error", err)
	}
}

// confirmed notes that etcd says now that the view is complete, and logs the end of a failure. An
// etcd that is full answers, but gives this edge no lease.
func (r *Registry) confirmed() {
	now := time.Now()
	if lasted := r.state.confirm(now, r.lease.Held()); lasted > 0 {
		r.log.Info("etcd answers again", "after", lasted.Round(time.Millisecond).String())
	}
}

// freshness is when the view was last confirmed and what is wrong.
type freshness struct {
	mu        sync.Mutex
	synced    bool      // mu
	fromCache bool      // mu
	confirmed time.Time // mu; by etcd, or when the cache was written
	err       string    // mu
	failing   time.Time // mu; since when there is err
}

func (f *freshness) status(now time.Time, limit time.Duration) Status {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := Status{Synced: f.synced, FromCache: f.fromCache, Err: f.err}
	if f.confirmed.IsZero() {
		return s
	}
	s.Lag = max(0, now.Sub(f.confirmed))
	if s.Lag > limit || f.fromCache {
		s.StaleSince = f.confirmed
	}
	return s
}

// confirm notes that etcd said now that the view is complete, and whether all is well. It returns
// how long something was wrong before, 0 if nothing was or it still is.
func (f *freshness) confirm(now time.Time, well bool) (failed time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.synced, f.fromCache, f.confirmed = true, false, now
	if well && f.err != "" {
		failed, f.err = now.Sub(f.failing), ""
	}
	return failed
}

func (f *freshness) cached(savedAt time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.fromCache, f.confirmed = true, savedAt
}

// fail notes what is wrong and reports whether that is news.
func (f *freshness) fail(err error, now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	news := f.err == ""
	if news {
		f.failing = now
	}
	f.err = err.Error()
	return news
}
