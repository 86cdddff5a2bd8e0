package etcd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation/wait"
)

// Claim keeps an edge's key on a lease. One process at a time can hold the key.
type Claim struct {
	Client     *clientv3.Client
	Key, Value string
	TTL        time.Duration // in whole seconds; the lease is renewed three times per TTL
	Lease      *Lease        // Run keeps it up to date
	// Conflict gets the value that the key already has. If it returns nil, the value is replaced
	// at once. Otherwise Run waits for the key to expire, or returns that error if it is renewed.
	Conflict func(value []byte) error
	// OnError receives the errors after which Run tries again.
	OnError func(context.Context, error)
	Backoff wait.Backoff
	Log     *slog.Logger
}

// errTaken says that the key belongs to another process, which may be dead.
var errTaken = errors.New("edge id is taken")

// Run holds the key, on a new lease whenever the old one is lost. It revokes the lease when ctx ends.
func (c *Claim) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		var other holder
		id, err := c.acquire(ctx, &other)
		switch {
		case other.isAlive():
			return err
		case err != nil:
			c.OnError(ctx, err)
			c.Backoff.Sleep(ctx)
			continue
		}
		c.Backoff.Reset()
		c.Log.Info("edge registered", "lease", fmt.Sprintf("%x", id))
		c.renew(ctx, id)
		c.Lease.Set(0, time.Time{})
	}
	return nil
}

// acquire puts the key on a new lease. It waits while another holder's lease runs out.
func (c *Claim) acquire(ctx context.Context, other *holder) (clientv3.LeaseID, error) {
	call, cancel := context.WithTimeout(ctx, c.TTL)
	grant, err := c.Client.Grant(call, int64(c.TTL/time.Second))
	cancel()
	if err != nil {
		return 0, fmt.Errorf("grant edge lease: %w", err)
	}
	for {
		until := time.Now().Add(c.TTL) // from before the renewal, so the lease lasts at least so long
		err := c.put(ctx, grant.ID, other)
		if err == nil {
			c.Lease.Set(grant.ID, until)
			return grant.ID, nil
		}
		if !errors.Is(err, errTaken) || !wait.Sleep(ctx, wait.Jitter(c.TTL/10)) {
			c.revoke(grant.ID)
			return 0, err
		}
	}
}

// put renews the lease and tries once to put the key on it.
func (c *Claim) put(ctx context.Context, id clientv3.LeaseID, other *holder) error {
	ctx, cancel := context.WithTimeout(ctx, c.TTL)
	defer cancel()
	kv, err := c.keepAlive(ctx, id)
	if err != nil {
		return err
	}
	// A key without a lease shows no living edge, and would never expire.
	if conflict := c.Conflict(kv.GetValue()); conflict != nil && kv.GetLease() != 0 {
		life, err := c.Client.TimeToLive(ctx, clientv3.LeaseID(kv.Lease))
		if err != nil {
			return fmt.Errorf("read the other lease of this edge id: %w", err)
		}
		if other.observe(time.Now(), kv.Lease, life.TTL); other.isAlive() {
			return conflict
		}
		return errTaken
	}
	resp, err := c.Client.Txn(ctx).
		If(clientv3.Compare(clientv3.ModRevision(c.Key), "=", kv.GetModRevision())).
		Then(clientv3.OpPut(c.Key, c.Value, clientv3.WithLease(id))).
		Commit()
	if err != nil {
		return fmt.Errorf("claim edge id: %w", err)
	}
	if !resp.Succeeded {
		return errTaken
	}
	return nil
}

// holder tracks the lease on which another process holds the key.
type holder struct {
	lease    int64
	left     int64     // seconds, rounded down
	ends     time.Time // when the key is gone unless the lease was renewed
	renewals int
}

// isAlive needs two renewals. One may be etcd's own: a new leader renews every lease.
func (h *holder) isAlive() bool { return h.renewals >= 2 }

// observe counts a renewal if the lease has gained time or the key has outlived it.
func (h *holder) observe(now time.Time, lease, left int64) {
	// etcd rounds the time left down to seconds, and removes expired leases every 0.5 s.
	const slack = 2 * time.Second
	ends := now.Add(time.Duration(left)*time.Second + slack)
	switch {
	case h.lease != lease:
		*h = holder{lease: lease, ends: ends}
	case left > h.left, now.After(h.ends):
		h.renewals++
		h.ends = ends
	}
	h.left = left
}

// renew renews the lease until the lease or the key is lost. If ctx ends, it revokes the lease.
func (c *Claim) renew(ctx context.Context, id clientv3.LeaseID) {
	interval := c.TTL / 3
	for start := time.Now(); ; {
		select {
		case <-ctx.Done():
			c.revoke(id)
			return
		case <-c.Lease.recheck:
		case <-time.After(interval - time.Since(start)): // at once if the last call timed out
		}
		start = time.Now()
		call, cancel := context.WithTimeout(ctx, interval)
		kv, err := c.keepAlive(call, id)
		cancel()
		switch {
		case err == nil && kv.GetLease() == int64(id):
			c.Lease.Set(id, start.Add(c.TTL))
		case err == nil, errors.Is(err, rpctypes.ErrLeaseNotFound):
			c.Log.Warn("edge lease is lost")
			return
		default:
			c.OnError(ctx, err)
		}
	}
}

// keepAlive renews a lease once and returns the key, nil if there is none. It reads first, because
// a read waits while etcd is down and KeepAliveOnce spins. It reads the value too, because etcd
// 3.7 omits the lease when it is asked for keys only.
func (c *Claim) keepAlive(ctx context.Context, id clientv3.LeaseID) (*mvccpb.KeyValue, error) {
	got, err := c.Client.Get(ctx, c.Key)
	if err != nil {
		return nil, fmt.Errorf("read edge key: %w", err)
	}
	if _, err := c.Client.KeepAliveOnce(ctx, id); err != nil {
		return nil, fmt.Errorf("renew edge lease: %w", err)
	}
	if len(got.Kvs) == 0 {
		return nil, nil
	}
	return got.Kvs[0], nil
}

// revoke ends a lease, so that nobody has to wait for it. If that fails, the lease expires.
func (c *Claim) revoke(id clientv3.LeaseID) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if _, err := c.Client.Revoke(ctx, id); err != nil && !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		c.Log.Info("edge lease cannot be revoked, it will expire", "error", err)
	}
}
