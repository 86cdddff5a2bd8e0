package etcd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/grayfed/grayfed/federation/wait"
)

var (
	// ErrRelist ends a watch that cannot continue without a new list.
	ErrRelist = errors.New("watch cannot continue from its revision")
	// ErrRolledBack is the ErrRelist of an etcd that has lost writes.
	ErrRolledBack = fmt.Errorf("%w: etcd was restored from a backup or replaced", ErrRelist)
)

// PageSize is the number of keys that a list reads at a time, about 4 MB. Smaller pages cost etcd
// more, because it counts all remaining keys for each page.
const PageSize = 10_000

// Range is a range of keys that is listed and then watched.
type Range struct {
	Client    *clientv3.Client
	From, End string        // End is excluded
	Timeout   time.Duration // of an ordinary call; a page may take five times as long
	Progress  time.Duration // how often a watch asks etcd for its revision
}

// Position is how far a list or a watch has come.
type Position struct {
	Revision int64            // of the list or the last event
	Cluster  uint64           // etcd's id; 0: unknown
	last     *mvccpb.KeyValue // the last put, for Verify
}

// IsLost reports whether an etcd with this id and revision is another one or was rolled back.
func (p Position) IsLost(cluster uint64, revision int64) bool {
	return revision < p.Revision || p.Cluster != 0 && cluster != p.Cluster
}

// List calls use with each page of the range, all at one revision. It fetches the next page while
// use runs.
func (r Range) List(ctx context.Context, use func(page []*mvccpb.KeyValue)) (Position, error) {
	var using sync.WaitGroup
	defer using.Wait()
	at := Position{last: &mvccpb.KeyValue{Key: []byte(r.From)}}
	for from := r.From; ; {
		// Later pages need a quorum too: a member that lags does not have the revision yet.
		call, cancel := context.WithTimeout(clientv3.WithRequireLeader(ctx), 5*r.Timeout)
		resp, err := r.Client.Get(call, from, clientv3.WithRange(r.End), clientv3.WithLimit(PageSize), clientv3.WithRev(at.Revision))
		cancel()
		if err != nil {
			return Position{}, fmt.Errorf("list registry from %q: %w", from, err)
		}
		if at.Revision == 0 {
			at.Revision, at.Cluster = resp.Header.Revision, resp.Header.ClusterId
		}
		for _, kv := range resp.Kvs {
			if kv.ModRevision > at.last.ModRevision {
				at.last = kv
			}
		}
		using.Wait()
		using.Go(func() { use(resp.Kvs) })
		if !resp.More || len(resp.Kvs) == 0 {
			return at, nil
		}
		from = string(resp.Kvs[len(resp.Kvs)-1].Key) + "\x00"
	}
}

// Watch calls use for each response after a position, with the new events, if any, and the
// position after them. It returns when the watch breaks or etcd is silent for too long.
//
// Only events advance the position. A progress notification shows that the stream works, no more:
// etcd before 3.4.25 and 3.5.8 can send it ahead of earlier events.
func (r Range) Watch(ctx context.Context, at Position, silence time.Duration, use func(events []*clientv3.Event, at Position, caughtUp bool)) error {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	watcher := clientv3.NewWatchFromWatchClient(&oneStream{WatchClient: etcdserverpb.NewWatchClient(r.Client.ActiveConnection())}, r.Client)
	defer func() { _ = watcher.Close() }() // its streams have ended with ctx
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	// Not from the next revision: etcd reports no progress to a watch from a future revision.
	responses := watcher.Watch(ctx, r.From, clientv3.WithRange(r.End), clientv3.WithRev(at.Revision), clientv3.WithFragment())
	asking.Go(func() {
		for wait.Sleep(ctx, r.Progress) {
			call, cancel := context.WithTimeout(ctx, r.Progress)
			_ = watcher.RequestProgress(call) // an error shows as silence
			cancel()
		}
	})

	// Silence despite these requests means a dead stream, or an etcd that is down or rolled back.
	quiet := time.NewTimer(silence)
	defer quiet.Stop()
	for {
		select {
		case resp, open := <-responses:
			if !open {
				return errors.New("watch was closed")
			}
			if err := watchError(resp, at.Cluster); err != nil {
				return err
			}
			if resp.Header.Revision < at.Revision {
				continue // etcd may be rolled back; if this lasts, Verify finds out
			}
			quiet.Reset(silence)
			events := after(resp.Events, at.Revision)
			for _, e := range events {
				at.Revision = e.Kv.ModRevision
				if e.Type == mvccpb.PUT {
					at.last = e.Kv
				}
			}
			// The header is ahead of the events while etcd catches the watch up in batches.
			use(events, at, len(resp.Events) == 0 || at.Revision >= resp.Header.Revision)
		case <-quiet.C:
			return errors.New("etcd does not answer the watch")
		}
	}
}

// oneStream opens only one stream. etcd's client would resume a broken watch from the last progress
// notification, which can skip events.
type oneStream struct {
	etcdserverpb.WatchClient
	opened bool
}

// Watch implements [etcdserverpb.WatchClient].
func (o *oneStream) Watch(ctx context.Context, opts ...grpc.CallOption) (etcdserverpb.Watch_WatchClient, error) {
	if o.opened {
		return nil, errors.New("connection to etcd broke")
	}
	stream, err := o.WatchClient.Watch(ctx, opts...)
	o.opened = err == nil
	return stream, err
}

// after returns the events after a revision. Events are sorted by revision.
func after(events []*clientv3.Event, revision int64) []*clientv3.Event {
	for len(events) > 0 && events[0].Kv.ModRevision <= revision {
		events = events[1:]
	}
	return events
}

func watchError(resp clientv3.WatchResponse, cluster uint64) error {
	switch err := resp.Err(); {
	case resp.CompactRevision != 0, errors.Is(err, rpctypes.ErrCompacted):
		return fmt.Errorf("%w: compacted up to %d", ErrRelist, resp.CompactRevision)
	case err != nil:
		return fmt.Errorf("watch registry: %w", err)
	case resp.Header.ClusterId != cluster:
		return ErrRolledBack
	}
	return nil
}

// Verify returns ErrRolledBack if etcd does not have the last put before a position. Comparing
// revisions is not enough: after a restore from a backup, new writes can take etcd past the
// position.
func (r Range) Verify(ctx context.Context, at Position) error {
	last := at.last
	call, cancel := context.WithTimeout(clientv3.WithRequireLeader(ctx), r.Timeout)
	defer cancel()
	resp, err := r.Client.Get(call, string(last.Key), clientv3.WithRev(last.ModRevision))
	switch {
	case errors.Is(err, rpctypes.ErrFutureRev):
		return ErrRolledBack
	case errors.Is(err, rpctypes.ErrCompacted):
		return fmt.Errorf("%w: compacted beyond %d", ErrRelist, last.ModRevision)
	case err != nil:
		return fmt.Errorf("etcd does not answer: %w", err)
	case at.IsLost(resp.Header.ClusterId, resp.Header.Revision):
		return ErrRolledBack
	case last.ModRevision == 0: // there was none
	case len(resp.Kvs) != 1, resp.Kvs[0].ModRevision != last.ModRevision, resp.Kvs[0].Lease != last.Lease,
		!bytes.Equal(resp.Kvs[0].Value, last.Value):
		return ErrRolledBack
	}
	return nil
}
