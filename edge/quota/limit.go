package quota

import (
	"fmt"
	"hash/maphash"
	"math"
	"time"
)

// maxDebt limits how long the costs of responses keep a key waiting, so that one wrong number
// from an upstream does not lock a customer out for years.
const maxDebt = time.Hour

// Rate describes token buckets. A bucket is full at first and gains Tokens in each Period, up to Burst.
type Rate struct {
	Tokens int
	Period time.Duration
	Burst  int
}

// Limit is a token bucket for each key. It is immutable: the buckets are in the [Store].
//
// A bucket is one number, the time at which it is full again (the generic cell rate algorithm
// of ITU-T I.371). The time until then is its debt.
type Limit struct {
	store    *Store
	id       string
	hash     uint64 // of id
	owner    uint64 // hash of the workspace
	global   bool
	burst    int64
	interval time.Duration // in which a bucket gains one token
	window   time.Duration // in which an empty bucket fills
}

// Limit returns a workspace's limit. Limits with equal arguments have the same buckets, so these
// survive a change of the configuration. The buckets of a global limit are shared by all edges.
func (s *Store) Limit(workspace, name string, rate Rate, global bool) *Limit {
	l := &Limit{store: s, global: global, burst: int64(rate.Burst), id: fmt.Sprintf("%q %q %d/%d %d %t", workspace, name, rate.Tokens, rate.Period, rate.Burst, global)}
	l.hash, l.owner = maphash.String(s.limitSeed, l.id), maphash.String(s.limitSeed, workspace)
	l.interval = (rate.Period + time.Duration(rate.Tokens/2)) / time.Duration(rate.Tokens)
	l.window = l.timeFor(l.burst)
	return l
}

// Decision is the answer to a request for tokens.
type Decision struct {
	Allowed   bool
	Remaining int64
	// Reset is the time until the bucket is full or, if the request is refused, until it would be allowed.
	Reset time.Duration
	// Pending is set if Redis has to decide. The other fields are then zero, and the caller must
	// call its End, usually after Wait.
	Pending *Waiter
}

// Take takes cost tokens, from 1 to the burst, out of a key's bucket. It never blocks.
func (l *Limit) Take(key *Key, cost int64) Decision {
	b := bucket{Limit: l}
	b.lock(key)
	defer b.shard.mu.Unlock()
	if l.global {
		return b.takeGlobal(key, cost)
	}
	return b.take(cost, 1)
}

// Charge takes tokens out of a key's bucket even if it is empty. A negative cost puts them back.
// It returns the tokens that remain, and the time until the bucket is full.
func (l *Limit) Charge(key *Key, cost int64) (remaining int64, reset time.Duration) {
	cost = min(cost, int64((l.window+maxDebt)/l.interval))
	b := bucket{Limit: l}
	b.lock(key)
	defer b.shard.mu.Unlock()
	edges := int64(1)
	if l.global && l.store.redisUp.Load() {
		lease := b.leaseFor(key)
		lease.charge(cost)
		d := lease.allowed(&b)
		return d.Remaining, d.Reset
	} else if l.global {
		edges = l.store.edges.Load()
	}
	b.charge(cost, edges)
	return b.share(edges), b.debt()
}

func (l *Limit) timeFor(tokens int64) time.Duration { return time.Duration(tokens) * l.interval }

// bucket is one bucket of a limit while its shard is locked.
type bucket struct {
	*Limit
	entry *entry
	shard *shard
	slot  uint64
	level level
	now   time.Duration
}

func (b *bucket) debt() time.Duration { return max(b.entry.fullAt-b.now, 0) }

// available returns the whole tokens in the bucket.
func (b *bucket) available() int64 { return b.share(1) }

// share returns the whole tokens that one of so many edges has.
func (b *bucket) share(edges int64) int64 {
	return int64(max(b.window-b.debt(), 0) / (b.interval * time.Duration(edges)))
}

func (b *bucket) setDebt(debt time.Duration) {
	b.entry.fullAt = b.now + min(max(debt, 0), b.window+maxDebt)
}

// price returns the debt for cost tokens. To hold one n-th of the rate and of the burst is the
// same as to pay n times.
func (b *bucket) price(cost, edges int64) time.Duration {
	const most = math.MaxInt64 / 4
	if edges == 1 {
		return b.timeFor(cost)
	}
	return min(max(b.timeFor(cost), -most/time.Duration(edges)), most/time.Duration(edges)) * time.Duration(edges)
}

func (b *bucket) charge(cost, edges int64) { b.setDebt(b.debt() + b.price(cost, edges)) }

// take decides on this edge alone, which is one of so many edges.
func (b *bucket) take(cost, edges int64) Decision {
	debt, price := b.debt(), b.price(cost, edges)
	// A full bucket admits any request, because an edge's share of the burst can be below one cost.
	wait := min(debt+price-b.window, debt)
	if wait > 0 {
		return Decision{Remaining: b.share(edges), Reset: wait}
	}
	b.setDebt(debt + price)
	return Decision{Allowed: true, Remaining: b.share(edges), Reset: b.debt()}
}
