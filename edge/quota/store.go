// Package quota keeps the token buckets and concurrency counts of an edge in bounded memory, and
// shares buckets with other edges through Redis. README.md explains the design.
package quota

import (
	"cmp"
	"hash/maphash"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/filter"
)

// DefaultMaxKeys lets the clients of one network have a million buckets.
const DefaultMaxKeys = 1_600_000

// Options configure a [Store]. The zero value is valid.
type Options struct {
	// MaxKeys bounds the buckets that are not full. Defaults to DefaultMaxKeys.
	MaxKeys int
	// Redis holds the buckets of global limits. If it is nil, the edge holds its share of them.
	Redis Redis
	// Timeout is how long a request waits for Redis. It is required with Redis.
	Timeout time.Duration
	// Secret is the key of the hash that names buckets in Redis. All edges need the same.
	Secret     []byte
	Registerer prometheus.Registerer
	Log        *slog.Logger
}

// Store holds the buckets of all limits of an edge. It is safe for concurrent use.
type Store struct {
	shards             [shards]shard
	opts               Options
	metrics            *metrics
	start              time.Time
	keySeed, limitSeed maphash.Seed

	edges   atomic.Int64 // that share global limits, including this one
	redisUp atomic.Bool
	failure atomic.Pointer[failure]
	failed  chan struct{} // 1-buffered; signals a new failure or, without Redis, the use of a global limit
	calls   chan *lease   // that need a call to Redis; each is in it at most once

	keys        atomic.Int64
	byNetwork   [math.MaxUint16 + 1]atomic.Int32 // entries, by the hash of workspace and wide network
	byWorkspace [math.MaxUint8 + 1]atomic.Int32  // entries, by the hash of the workspace
	nextSweep   atomic.Int64
	sweeps      atomic.Uint64
}

// NewStore returns an empty store. With Redis, it needs [Store.Run].
func NewStore(opts Options) *Store {
	opts.MaxKeys, opts.Log = cmp.Or(opts.MaxKeys, DefaultMaxKeys), cmp.Or(opts.Log, slog.New(slog.DiscardHandler))
	s := &Store{opts: opts, start: time.Now(), failed: make(chan struct{}, 1), keySeed: maphash.MakeSeed(), limitSeed: maphash.MakeSeed()}
	s.edges.Store(1)
	if opts.Redis != nil {
		s.calls = make(chan *lease, maxQueued)
		s.redisUp.Store(true)
	}
	s.metrics = newMetrics(s)
	return s
}

// StoreOf returns the store of the edge that a host belongs to. Outside an edge, it has the defaults.
func StoreOf(host *filter.Host) *Store {
	return filter.Singleton(host, func() *Store { return NewStore(Options{Registerer: host.Registerer, Log: host.Log}) })
}

// SetEdges sets how many edges serve clients, including this one.
func (s *Store) SetEdges(n int) { s.edges.Store(int64(max(n, 1))) }

func (s *Store) now() time.Duration { return time.Since(s.start) }
