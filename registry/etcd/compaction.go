package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation/wait"
)

const (
	// defaultRetention is the default of Kubernetes' API server.
	defaultRetention = 5 * time.Minute
	// maintenanceTimeout bounds one compaction or defragmentation. An etcd of 8 GB,
	// the most that is recommended, needs about a minute on a slow disk.
	maintenanceTimeout = 5 * time.Minute
)

// Compactor compacts etcd, which by default keeps every revision until its database is full.
//
// It works like Kubernetes' API server. Once per interval one edge rewrites a key, the mark, and
// all edges compact up to the revision that the mark had an interval ago.
type Compactor struct {
	Client *clientv3.Client
	Log    *slog.Logger
	// Mark is a key in the watched range. Its events advance the watches, so that a broken watch
	// resumes from a revision that etcd still has, even if nothing else changes.
	Mark string
	// Retention is how long each revision is kept at least. With 0 the Compactor neither compacts
	// nor repairs. It still writes the mark, since others may compact.
	Retention time.Duration
	Timeout   time.Duration // of an ordinary call
}

// Run calls Step once per interval until ctx ends.
func (c *Compactor) Run(ctx context.Context) {
	interval := cmp.Or(c.Retention, defaultRetention)
	var before int64
	for running := true; running; running = wait.Sleep(ctx, interval) {
		before = c.Step(ctx, before)
	}
}

// Step writes the mark and compacts. before is the mark's revision an interval ago, 0 at first.
// Step returns the mark's current revision.
func (c *Compactor) Step(ctx context.Context, before int64) int64 {
	revision, err := c.replaceMark(ctx, before)
	if err != nil {
		return before // the watch reports outages
	}
	// Compact even if another edge wrote the mark: that edge may not compact. A mark that has
	// moved backwards comes from a restored backup.
	if before == 0 || revision < before || c.Retention == 0 {
		return revision
	}
	if err := c.compact(ctx, before); err != nil && ctx.Err() == nil {
		c.Log.Warn("etcd is not compacted, so its database grows; where something else compacts it, set etcd.compaction_retention to off", "error", err)
	}
	return revision
}

// replaceMark writes the mark if its revision is still before. It returns the
// revision that the mark has then.
func (c *Compactor) replaceMark(ctx context.Context, before int64) (revision int64, err error) {
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(ctx), c.Timeout)
	defer cancel()
	resp, err := c.Client.Txn(ctx).
		If(clientv3.Compare(clientv3.ModRevision(c.Mark), "=", before)).
		Then(clientv3.OpPut(c.Mark, time.Now().UTC().Format(time.RFC3339Nano))). // unique, for Range.Verify
		Else(clientv3.OpGet(c.Mark)).
		Commit()
	if err != nil {
		return 0, fmt.Errorf("replace %s: %w", c.Mark, err)
	}
	if resp.Succeeded {
		return resp.Header.Revision, nil
	}
	for _, kv := range resp.Responses[0].GetResponseRange().Kvs {
		revision = kv.ModRevision
	}
	return revision, nil
}

// compact removes the history before a revision, unless that has been done.
func (c *Compactor) compact(ctx context.Context, revision int64, opts ...clientv3.CompactOption) error {
	ctx, cancel := context.WithTimeout(ctx, maintenanceTimeout)
	defer cancel()
	if _, err := c.Client.Compact(ctx, revision, opts...); err != nil && !errors.Is(err, rpctypes.ErrCompacted) {
		return fmt.Errorf("compact etcd up to revision %d: %w", revision, err)
	}
	return nil
}
