package quota

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/grayfed/grayfed/federation/wait"
)

const (
	maxQueued   = 1 << 16 // calls that wait for a connection
	maxPipeline = 256     // calls in one round trip
	pipelines   = 4       // round trips at the same time
	probeEvery  = 500 * time.Millisecond
)

var (
	errTimeout   = errors.New("no answer within redis.timeout")
	errQueueFull = errors.New("too many calls are waiting")
)

// Name is the name of a bucket in Redis: a keyed hash of workspace, limit and key.
type Name [16]byte

// Call is one atomic change of a bucket in Redis. Redis first takes Charge tokens, or puts them
// back if that is negative. It then grants as many as it has up to Most, or none if it has fewer
// than Least.
type Call struct {
	Name                      Name
	Interval, Window, MaxDebt time.Duration
	Charge, Least, Most       int64
	// Debt is the time until the bucket is full. It is sent for the case that Redis has lost the
	// bucket, and the answer replaces it.
	Debt     time.Duration
	Granted  int64
	Answered bool
}

// Redis holds buckets for all edges.
type Redis interface {
	// Do makes the calls, each at most once, and returns an error unless all were answered. It
	// returns within a bounded time.
	Do(ctx context.Context, calls []Call) error
}

// failure is why the edge stopped using Redis.
type failure struct {
	name Name
	err  error
}

// fail makes the edge hold its share until a probe succeeds. The caller may hold a lock, so Run logs it.
func (s *Store) fail(name *Name, err error) {
	if s.redisUp.CompareAndSwap(true, false) {
		s.metrics.failures.Inc()
		s.failure.Store(&failure{*name, err})
		wait.Wake(s.failed)
	}
}

// Run talks to Redis until ctx ends. Without Redis it only reports that global limits lack it.
func (s *Store) Run(ctx context.Context) error {
	if s.opts.Redis == nil {
		if wait.For(ctx, s.failed) {
			s.opts.Log.Warn("a rate limit is global but redis is not configured, each edge holds its share", "edges", s.edges.Load())
		}
		<-ctx.Done()
		return nil
	}
	var running sync.WaitGroup
	defer running.Wait()
	for range pipelines {
		running.Go(func() { s.makeCalls(ctx) })
	}
	running.Go(func() {
		for wait.Sleep(ctx, idleMany/4) {
			s.endIdleLeases()
		}
	})
	s.watch(ctx)
	return nil
}

// makeCalls sends all calls that are queued in one round trip, again and again.
func (s *Store) makeCalls(ctx context.Context) {
	var leases []*lease
	var calls []Call
	for {
		select {
		case <-ctx.Done():
			return
		case l := <-s.calls:
			leases, calls = append(leases[:0], l), calls[:0]
		}
		for more := true; more && len(leases) < maxPipeline; {
			select {
			case l := <-s.calls:
				leases = append(leases, l)
			default:
				more = false
			}
		}
		for _, l := range leases {
			calls = append(calls, l.request())
		}
		sent := s.now()
		var err error
		if s.redisUp.Load() {
			s.metrics.calls.Add(float64(len(calls)))
			err = s.opts.Redis.Do(ctx, calls)
		}
		for i, l := range leases {
			if err != nil && !calls[i].Answered {
				s.fail(&l.name, err)
			}
			l.settle(&calls[i], sent)
		}
		clear(leases)
	}
}

// endIdleLeases gives back the tokens of keys that are no longer used on this edge.
func (s *Store) endIdleLeases() {
	for i := range s.shards {
		shard := &s.shards[i]
		shard.mu.Lock()
		now := s.now()
		for slot, l := range shard.leases {
			switch {
			case l.calling || !l.isIdle(now):
			case l.tokens == 0 || !s.redisUp.Load():
				delete(shard.leases, slot)
			case len(s.calls) < maxPipeline: // requests come first
				l.call(now)
			}
		}
		shard.mu.Unlock()
	}
}

// watch probes Redis, switches back to it, and logs both changes.
func (s *Store) watch(ctx context.Context) {
	// A probe writes, so a replica or a full server fails it. It uses the bucket that failed last,
	// which in a cluster is on the node that failed.
	var name Name
	var downSince time.Time
	for {
		began, wasUp := time.Now(), s.redisUp.Load()
		err := s.opts.Redis.Do(ctx, []Call{{Name: name, Interval: time.Second, Window: time.Second, MaxDebt: time.Second}})
		switch {
		case ctx.Err() != nil:
			return
		case err != nil && wasUp:
			s.fail(&name, err)
		case err != nil:
			s.metrics.failures.Inc()
		case !downSince.IsZero() && time.Since(began) <= s.opts.Timeout:
			s.redisUp.Store(true)
			s.opts.Log.Info("redis answers again, global rate limits use it", "after", time.Since(downSince).Round(time.Millisecond).String())
			downSince = time.Time{}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(probeEvery):
		case <-s.failed:
			f := s.failure.Load()
			name, downSince = f.name, time.Now()
			s.opts.Log.Warn("redis failed, each edge holds its share of global rate limits", "edges", s.edges.Load(), "error", f.err)
			wait.Sleep(ctx, probeEvery)
		}
	}
}
