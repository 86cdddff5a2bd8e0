package etcd

import (
	"context"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation/wait"
)

// Lease is what a process knows about the lease of its [Claim]. It is safe for concurrent use.
type Lease struct {
	recheck chan struct{}

	mu      sync.Mutex
	id      clientv3.LeaseID // mu; 0: none
	until   time.Time        // mu; by the last renewal
	changed chan struct{}    // mu; closed by Set
}

// NewLease returns a lease that is not held.
func NewLease() *Lease { return &Lease{recheck: make(chan struct{}, 1), changed: make(chan struct{})} }

// Get returns the lease, when it expires, and a channel that is closed when either changes.
func (l *Lease) Get() (id clientv3.LeaseID, until time.Time, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.id, l.until, l.changed
}

// Set records the lease and when it expires. Zero values mean that none is held.
func (l *Lease) Set(id clientv3.LeaseID, until time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	close(l.changed)
	l.id, l.until, l.changed = id, until, make(chan struct{})
}

// Held reports whether the lease is held now.
func (l *Lease) Held() bool {
	_, until, _ := l.Get()
	return time.Now().Before(until)
}

// Wait blocks until the lease is held or ctx ends.
func (l *Lease) Wait(ctx context.Context) error {
	for {
		_, until, changed := l.Get()
		if time.Now().Before(until) {
			return nil
		}
		if !wait.For(ctx, changed) {
			return fmt.Errorf("wait for this edge's lease: %w", ctx.Err())
		}
	}
}

// Recheck makes the claim renew the lease and check its key now. It does not block.
func (l *Lease) Recheck() { wait.Wake(l.recheck) }

// SharedLease is one lease for many keys, since a lease for each would double the writes. A key
// that is put on it lives for at least TTL, and up to a tenth longer.
type SharedLease struct {
	Client *clientv3.Client
	TTL    time.Duration

	mu      sync.Mutex
	id      clientv3.LeaseID // mu; 0: none
	granted time.Time        // mu
}

// Get returns the lease, and replaces it when it has less than TTL left.
func (l *SharedLease) Get(ctx context.Context) (clientv3.LeaseID, error) {
	l.mu.Lock()
	id, granted := l.id, l.granted
	l.mu.Unlock()
	spare := max(l.TTL/10, time.Second)
	if id != 0 && time.Since(granted) < spare {
		return id, nil
	}
	now := time.Now()
	grant, err := l.Client.Grant(ctx, int64((l.TTL+spare+time.Second-1)/time.Second))
	if err != nil {
		return 0, fmt.Errorf("grant lease: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.id, l.granted = grant.ID, now
	return grant.ID, nil
}

// Drop forgets a lease that etcd no longer has.
func (l *SharedLease) Drop() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.id = 0
}
