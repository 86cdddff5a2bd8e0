package quota

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"math"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation/wait"
)

const (
	// leasesPerShard bounds the keys that hold tokens. Further keys ask Redis for each request.
	leasesPerShard = 256
	// A key that is refused floodRefusals times, without a pause of floodPause, is a flood. Its
	// requests do not wait for Redis, and it is fetched for about once in floodPoll.
	floodRefusals = 8
	floodPause    = 250 * time.Millisecond
	floodPoll     = 20 * time.Millisecond
	// Tokens go back to Redis when their key has been idle this long. A few tokens stay longer, so
	// that a client with pauses between its requests does not wait.
	idleMany, idleFew = time.Second, 10 * time.Second
)

// lease holds the tokens that this edge has taken out of a bucket in Redis. The key's entry in
// the table is a copy of that bucket. Other edges may have taken more since, so the copy is
// enough to refuse a request but not to allow one. If Redis fails, the edge's share continues
// from the copy. The shard's lock guards all fields that change.
type lease struct {
	limit *Limit
	shard *shard
	slot  uint64
	name  Name

	tokens  int64     // negative if the costs of responses are still to be paid
	waiters []*Waiter // in the order of their arrival

	demand          float64       // tokens that were asked for, halved each second
	halvedAt        time.Duration // of demand
	usedAt          time.Duration
	refusals        int // since the last pause
	refusedAt       time.Duration
	calling         bool          // the lease is in the queue, or its call is in flight
	calledAt        time.Duration // when calling was set
	noPrefetchUntil time.Duration
	wanted          int64 // cost of the latest request
}

// leaseFor returns the bucket's lease, which it creates if needed.
func (b *bucket) leaseFor(key *Key) *lease {
	l := b.shard.leases[b.slot]
	if l == nil {
		l = &lease{limit: b.Limit, shard: b.shard, slot: b.slot, halvedAt: b.now}
		mac := hmac.New(sha256.New, b.store.opts.Secret)
		mac.Write([]byte(b.id + "\n"))
		mac.Write(slices.Clone(key.name(b.level, new([maxSharedName]byte))))
		copy(l.name[:], mac.Sum(nil))
		if b.shard.leases == nil {
			b.shard.leases = make(map[uint64]*lease)
		}
		b.shard.leases[b.slot] = l
	}
	l.usedAt = b.now
	return l
}

// bucket returns the copy of the lease's bucket, which is kept as long as the lease. The caller holds the lock.
func (l *lease) bucket() bucket {
	return bucket{Limit: l.limit, entry: l.shard.entries.find(l.slot), shard: l.shard, slot: l.slot, now: l.limit.store.now()}
}

func (b *bucket) takeGlobal(key *Key, cost int64) Decision {
	b.shard.global++
	if !b.store.redisUp.Load() {
		return b.takeShare(b.shard.leases[b.slot], cost)
	}
	l := b.leaseFor(key)
	l.noteDemand(b.now, cost)
	if l.tokens >= cost && len(l.waiters) == 0 {
		l.tokens -= cost
		l.prefetch(b)
		return l.allowed(b)
	}
	// If the bucket has more than one batch, a fetch in the background would leave tokens unused.
	flood := l.refusals >= floodRefusals && b.now-l.refusedAt < floodPause && b.available() <= max(l.batch(b), cost)
	switch {
	case l.calling && b.now-l.calledAt > b.store.opts.Timeout:
		b.store.fail(&l.name, errTimeout)
		return b.takeShare(l, cost)
	case l.shortFor(b, cost) > 0:
		return l.refused(b, cost)
	case flood && (l.calling || l.batch(b) >= cost):
		l.prefetch(b)
		return l.refused(b, cost)
	case !l.call(b.now):
		return b.takeShare(l, cost)
	}
	w := &Waiter{lease: l, cost: cost, done: make(chan struct{})}
	l.waiters = append(l.waiters, w)
	return Decision{Pending: w}
}

// takeShare decides without Redis. Tokens that the edge holds are used first. l may be nil.
func (b *bucket) takeShare(l *lease, cost int64) Decision {
	b.store.metrics.shared.Inc()
	if b.store.opts.Redis == nil {
		wait.Wake(b.store.failed)
	}
	if l != nil && l.tokens >= cost {
		l.tokens -= cost
		return l.allowed(b)
	}
	return b.take(cost, b.store.edges.Load())
}

func (l *lease) noteDemand(now time.Duration, cost int64) {
	if seconds := (now - l.halvedAt) / time.Second; seconds > 0 {
		l.demand, l.halvedAt = math.Ldexp(l.demand, -int(seconds)), l.halvedAt+seconds*time.Second
	}
	l.demand += float64(cost)
	l.wanted = cost
}

// shortFor returns for how long the lease and its bucket together have less than cost tokens.
func (l *lease) shortFor(b *bucket, cost int64) time.Duration {
	return b.debt() + b.timeFor(cost-l.tokens) - b.window
}

func (l *lease) remaining(b *bucket) int64 { return min(max(b.available()+l.tokens, 0), b.burst) }

func (l *lease) allowed(b *bucket) Decision {
	return Decision{Allowed: true, Remaining: l.remaining(b), Reset: max(b.debt()-b.timeFor(l.tokens), 0)}
}

func (l *lease) refused(b *bucket, cost int64) Decision {
	if b.now-l.refusedAt >= floodPause {
		l.refusals = 0
	}
	l.refusals, l.refusedAt = l.refusals+1, b.now
	return Decision{Remaining: min(l.remaining(b), cost-1), Reset: max(l.shortFor(b, cost), floodPoll)}
}

// maxBatch returns the most tokens that an edge takes ahead, which other edges then lack. It is 0
// for a slow limit with a small burst, so such a limit is exact.
func (l *Limit) maxBatch() int64 {
	share := l.burst / l.store.edges.Load()
	return min(max(share/2, 1), max(int64(time.Second/2/l.interval), share/100))
}

// batch returns how many tokens to take ahead: the demand of about a second. A key's first
// request takes none, because most keys of a scan never come again.
func (l *lease) batch(b *bucket) int64 {
	if len(l.shard.leases) > leasesPerShard {
		return 0
	}
	requests := math.Ceil((l.demand - float64(l.wanted)) / float64(2*max(l.wanted, 1)))
	return min(int64(requests)*l.wanted, b.maxBatch())
}

// prefetch asks for the next batch when half of the last one is used, so that no request waits.
func (l *lease) prefetch(b *bucket) {
	if l.calling || b.now < l.noPrefetchUntil {
		return
	}
	if batch := l.batch(b); batch > l.tokens && (2*l.tokens <= batch || l.tokens < l.wanted) && b.available() > 0 {
		l.call(b.now)
	}
}

// call queues the lease for Redis, unless it is there already. A full queue counts as a failure of Redis.
func (l *lease) call(now time.Duration) bool {
	if s := l.limit.store; !l.calling {
		select {
		case s.calls <- l: // never blocks, so the lock may be held
			l.calling, l.calledAt = true, now
		default:
			s.fail(&l.name, errQueueFull)
		}
	}
	return l.calling
}

func (l *lease) charge(cost int64) {
	limit := l.limit
	if l.tokens = max(l.tokens-cost, -int64((limit.window+maxDebt)/limit.interval)); l.tokens < 0 {
		l.call(l.usedAt)
	}
}

// isIdle reports whether the lease should end.
func (l *lease) isIdle(now time.Duration) bool {
	share := l.limit.burst / l.limit.store.edges.Load()
	few := min(4*l.wanted, l.limit.maxBatch(), max(share/8, min(share/3, 1)))
	idle := now - l.usedAt
	return len(l.waiters) == 0 && (idle >= idleFew || idle >= idleMany && l.tokens > few || len(l.shard.leases) > leasesPerShard && l.tokens == 0)
}

// request returns the lease's call to Redis. The tokens that it gives back or pays leave the
// lease now: if the call fails, nobody knows whether Redis has counted them.
func (l *lease) request() Call {
	l.shard.mu.Lock()
	defer l.shard.mu.Unlock()
	b := l.bucket()
	c := Call{Name: l.name, Interval: b.interval, Window: b.window, MaxDebt: b.window + maxDebt, Debt: b.debt()}
	idle := l.isIdle(b.now)
	if idle || l.tokens < 0 {
		c.Charge, l.tokens = -l.tokens, 0
		b.charge(c.Charge, 1) // the copy must be right while the call is in flight
	}
	if idle {
		return c
	}
	c.Most = l.batch(&b)
	for _, w := range l.waiters {
		c.Most += w.cost
	}
	c.Most = min(max(c.Most-l.tokens, 0), b.burst)
	if len(l.waiters) > 0 {
		c.Least = l.waiters[0].cost - l.tokens
	}
	return c
}

// settle takes Redis' answer to a call that was sent at a time, and decides for the requests that wait.
func (l *lease) settle(c *Call, sent time.Duration) {
	l.shard.mu.Lock()
	defer l.shard.mu.Unlock()
	b := l.bucket()
	l.calling = false
	if c.Answered {
		l.tokens += c.Granted
		// Redis read its clock after sent, so the copy never has more debt than the original.
		b.setDebt(c.Debt - (b.now - sent))
		if c.Granted < c.Most {
			// The jitter keeps one edge from always asking just after another.
			l.noPrefetchUntil = b.now + wait.Jitter(min(floodPoll, b.timeFor(b.maxBatch())/2))
		}
	}
	up := b.store.redisUp.Load()
	l.waiters = slices.DeleteFunc(l.waiters, func(w *Waiter) bool {
		switch {
		case l.tokens >= w.cost:
			l.tokens -= w.cost
			w.decide(l.allowed(&b))
		case !up:
			w.decide(b.takeShare(l, w.cost))
		case c.Debt+b.timeFor(w.cost-l.tokens) > b.window: // by Redis' clock, so that nobody waits twice for an empty bucket
			w.decide(l.refused(&b, w.cost))
		default:
			return false // it came after the call was sent
		}
		return true
	})
	if up && (len(l.waiters) > 0 || l.tokens < 0) {
		l.call(b.now)
	} else if l.isIdle(b.now) && l.tokens == 0 {
		delete(l.shard.leases, l.slot)
	}
}

// Waiter is a request that waits for Redis.
type Waiter struct {
	lease    *lease
	cost     int64
	done     chan struct{}
	decision Decision
}

func (w *Waiter) decide(d Decision) {
	w.decision = d
	close(w.done)
}

// Timeout returns the timeout for Wait.
func (w *Waiter) Timeout() time.Duration { return w.lease.limit.store.opts.Timeout }

// Wait returns when Redis has decided or ctx has ended.
func (w *Waiter) Wait(ctx context.Context) { wait.For(ctx, w.done) }

// End returns the decision. If there is none yet, a cancelled request is refused. For any other,
// Redis counts as failed and the edge's share decides.
func (w *Waiter) End(cancelled bool) Decision {
	l := w.lease
	l.limit.store.metrics.waits.Inc()
	l.shard.mu.Lock()
	defer l.shard.mu.Unlock()
	if i := slices.Index(l.waiters, w); i >= 0 {
		if l.waiters = slices.Delete(l.waiters, i, i+1); !cancelled {
			b := l.bucket()
			b.store.fail(&l.name, errTimeout)
			return b.takeShare(l, w.cost)
		}
	}
	return w.decision
}
