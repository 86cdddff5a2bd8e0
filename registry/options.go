package registry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation"
)

// Sink receives the registered instances. Replace and Apply are called by one goroutine at a time,
// in the order of etcd's revisions.
type Sink interface {
	// Replace replaces all instances with those of a revision.
	Replace(all []*federation.Instance, revision int64)
	// Apply applies the changes up to a revision. There may be none.
	Apply(changes []federation.Change, revision int64)
	// Anticipate applies a queued update until the instance has another revision. Any goroutine may
	// call it.
	Anticipate(i *federation.Instance)
}

// EdgeSink receives the registered edges, including this one, from the same goroutine as [Sink].
type EdgeSink interface {
	PutEdge(edge federation.Edge)
	RemoveEdge(id string)
}

var (
	_ Sink     = (*federation.Catalog)(nil)
	_ EdgeSink = (*federation.Catalog)(nil)
)

// Options configure a [Registry].
type Options struct {
	Client *clientv3.Client // see etcd.Connect; the caller closes it after Run
	// Prefix begins every key, such as "/grayfed". Federations that share an etcd need different ones.
	Prefix string
	// Self is this edge: id, locality, incarnation and addresses.
	Self federation.Edge
	// PreviousIncarnations are this edge's processes that are known to have ended. Their lease is
	// replaced without waiting for it.
	PreviousIncarnations []uint64
	Clock                *federation.Clock
	Sink                 Sink
	Edges                EdgeSink
	Log                  *slog.Logger
	// Changes logs each change that a client has asked for, with its author. It may be nil.
	Changes *slog.Logger
	// Probe reports whether an instance answers this edge. It is called before the sweep adopts an
	// instance, and for silent instances that may be kept. If it is nil, only a heartbeat or a
	// registration leads to an adoption. It must obey ctx.
	Probe func(ctx context.Context, i *federation.Instance) bool
	// Gone reports whether certainly nothing listens at an instance's address. Then another program may
	// take its id from a living owner. If Gone is nil, that program waits until the instance expires.
	// It must obey ctx.
	Gone func(ctx context.Context, i *federation.Instance) bool
	// OnEvent receives the events, from several goroutines. It must not block.
	OnEvent func(Event)
	// CachePath is the file of the last good snapshot; "": none is kept.
	CachePath string
	// QueuePath is the file of the writes that wait for etcd; "": they are lost when the
	// process ends.
	QueuePath string
	// OrphanTTL is how long an instance without an owner is kept. Defaults to 24 h.
	OrphanTTL time.Duration
	// CompactionRetention is how much of etcd's history is kept at least; older
	// revisions are removed, and an etcd whose database is full is repaired. 0 leaves
	// both to others.
	CompactionRetention time.Duration
	// Now is the wall clock that measures how long an instance has been orphaned. Defaults to time.Now.
	Now func() time.Time
	// Registerer receives the metrics; nil: none are published.
	Registerer prometheus.Registerer
	// Timing is for tests and unusual networks; zero fields get defaults.
	Timing Timing
}

// Timing holds the intervals of a [Registry].
type Timing struct {
	// EdgeLease is the TTL of the edge's lease in whole seconds: how long a dead edge counts as alive.
	// Defaults to 5 s. etcd raises it to at least 1.5 election timeouts.
	EdgeLease time.Duration
	// Write limits one registration, heartbeat, update or removal. Defaults to 2 s.
	Write time.Duration
	// Progress is how often etcd is asked for its revision. After three intervals without an answer the
	// view is stale. Defaults to 1 s.
	Progress time.Duration
	// AdoptGrace is how long an edge must be gone before the sweep adopts its instances. Defaults to
	// 1 s, which is longer than a restart.
	AdoptGrace time.Duration
	// AdoptTier is how long edges of the region leave an instance to a living edge of its zone. After
	// twice as long it is marked as orphaned. Defaults to 3 s.
	AdoptTier time.Duration
	// OrphanProbe is how often an orphan is probed. Defaults to 10 s.
	OrphanProbe time.Duration
	// StaleProbe is how often a stale instance is probed. Defaults to 1 min.
	StaleProbe time.Duration
	// ReplayAge is the age at which a queued write is dropped. Defaults to 24 h. Tombstones and
	// receipts last twice as long.
	ReplayAge time.Duration
	// Space is how often etcd is asked whether its database is full. Defaults to 10 s.
	Space time.Duration
	// SpaceTurn is how long one edge tries to repair a full database before the next one does. Defaults
	// to 5 min.
	SpaceTurn time.Duration
	// CacheAfter is how long a starting edge waits for etcd before it uses the cache. Defaults to 1 s.
	CacheAfter time.Duration
	// CacheEvery is how often a changed view is written to the cache. Defaults to 30 s.
	CacheEvery time.Duration
	// Save is how long the answer to a queued write waits for the disk. Defaults to 1 s.
	Save time.Duration
	// BackoffMax limits the delay between attempts to reach etcd. Defaults to 2 s.
	BackoffMax time.Duration
}

// complete fills in the defaults and validates the options.
func (o *Options) complete() error {
	if o.Now == nil {
		o.Now = time.Now
	}
	discard := slog.New(slog.DiscardHandler)
	o.Log, o.Changes = cmp.Or(o.Log, discard), cmp.Or(o.Changes, discard)
	var wrong []error
	bad := func(format string, args ...any) { wrong = append(wrong, fmt.Errorf(format, args...)) }
	duration := func(name string, d *time.Duration, fallback time.Duration) {
		if *d = cmp.Or(*d, fallback); *d < 0 {
			bad("%s %s: allowed more than 0", name, *d)
		}
	}
	duration("orphan TTL", &o.OrphanTTL, 24*time.Hour)
	duration("compaction retention", &o.CompactionRetention, 0)
	duration("edge lease", &o.Timing.EdgeLease, 5*time.Second)
	duration("write", &o.Timing.Write, 2*time.Second)
	duration("progress", &o.Timing.Progress, time.Second)
	duration("adopt grace", &o.Timing.AdoptGrace, time.Second)
	duration("adopt tier", &o.Timing.AdoptTier, 3*time.Second)
	duration("orphan probe", &o.Timing.OrphanProbe, 10*time.Second)
	duration("stale probe", &o.Timing.StaleProbe, time.Minute)
	duration("replay age", &o.Timing.ReplayAge, 24*time.Hour)
	duration("space", &o.Timing.Space, 10*time.Second)
	duration("space turn", &o.Timing.SpaceTurn, 5*time.Minute)
	duration("cache after", &o.Timing.CacheAfter, time.Second)
	duration("cache every", &o.Timing.CacheEvery, 30*time.Second)
	duration("save", &o.Timing.Save, time.Second)
	duration("backoff", &o.Timing.BackoffMax, 2*time.Second)
	if o.Client == nil || o.Clock == nil || o.Sink == nil || o.Edges == nil {
		bad("client, clock and sinks are required")
	}
	if strings.Trim(o.Prefix, "/") == "" {
		bad("prefix %q: found no name, allowed a path such as /grayfed", o.Prefix)
	}
	if !federation.ValidName(o.Self.ID) || !federation.ValidName(o.Self.Zone) {
		bad("edge id %s and zone %s must be valid names", federation.Quote(o.Self.ID), federation.Quote(o.Self.Zone))
	}
	if o.Self.Incarnation == 0 {
		bad("edge incarnation must not be 0")
	}
	if lease := o.Timing.EdgeLease; lease < time.Second || lease%time.Second != 0 {
		bad("edge lease %s: allowed whole seconds", lease)
	}
	return errors.Join(wrong...)
}
