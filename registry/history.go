package registry

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

// History returns the latest changes of one instance, of a service if of.ID is empty, or of all
// instances if of is zero. limit must be positive. etcd has the last change of every instance and
// tombstone, and earlier changes until it compacts them.
//
// A call costs etcd one scan of the keys and at most one read per change. An edge makes one call
// at a time and then pauses for as long as the call took, so that readers cannot keep etcd busy.
// The wait for its turn and the read may each take twice Timing.Write. After that History returns
// ErrUnavailable. ctx ends only the wait.
func (r *Registry) History(ctx context.Context, of federation.Key, limit int) (federation.InstanceHistory, error) {
	waiting, stopWaiting := context.WithTimeout(ctx, 2*r.timing.Write)
	defer stopWaiting()
	if !wait.For(waiting, r.historyTurn.C) {
		return federation.InstanceHistory{}, unavailable(ctx, "wait for other readers of the history", waiting.Err())
	}
	start := time.Now()
	defer func() { r.historyTurn.Reset(min(time.Since(start), r.timing.Write)) }()
	// etcd may continue a cancelled scan, so the turn lasts until it has answered.
	reading, cancel := context.WithTimeout(clientv3.WithRequireLeader(context.WithoutCancel(ctx)), 2*r.timing.Write)
	defer cancel()
	history, err := r.readHistory(reading, of, limit)
	if err != nil {
		return federation.InstanceHistory{}, unavailable(ctx, "read the history from etcd", err)
	}
	return history, nil
}

// readHistory merges the revisions of the keys that were written last, from the newest backwards.
func (r *Registry) readHistory(ctx context.Context, of federation.Key, limit int) (federation.InstanceHistory, error) {
	history := federation.InstanceHistory{Changes: []federation.InstanceChange{}}
	from := r.keys.instances
	if of.Service != "" {
		from = r.keys.instance(of)
	}
	opts := []clientv3.OpOption{clientv3.WithSort(clientv3.SortByModRevision, clientv3.SortDescend), clientv3.WithLimit(int64(limit))}
	if of.ID == "" {
		opts = append(opts, clientv3.WithPrefix())
	}
	latest, err := r.client.Get(ctx, from, opts...)
	if err != nil {
		return history, err
	}
	pending, compacted := latest.Kvs, false
	for len(pending) > 0 && len(history.Changes) < limit {
		kv := pending[0]
		pending = pending[1:]
		key, err := r.keys.instanceKey(string(kv.Key))
		if err != nil {
			continue // the watch reports such keys
		}
		if kv.Version > 1 && !compacted {
			previous, err := r.client.Get(ctx, string(kv.Key), clientv3.WithRev(kv.ModRevision-1))
			switch {
			case errors.Is(err, rpctypes.ErrCompacted):
				compacted = true // and so is every older revision
			case err != nil:
				return history, err
			default:
				pending = append(pending, previous.Kvs...)
				slices.SortFunc(pending, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(b.ModRevision, a.ModRevision) })
			}
		}
		change := decodeChange(key, kv)
		change.EarlierCompacted = compacted && kv.Version > 1
		history.Changes = append(history.Changes, change)
	}
	history.More = latest.More || len(pending) > 0
	return history, nil
}

// decodeChange describes the write of a value.
func decodeChange(key federation.Key, kv *mvccpb.KeyValue) federation.InstanceChange {
	stored := decodeRecord(string(kv.Key), key, kv.Value, kv.ModRevision)
	change := federation.InstanceChange{Key: key, Revision: kv.ModRevision, Edge: stored.stamp().Origin}
	var value struct {
		Stamp     federation.Attribution
		Tombstone struct{ Stamp federation.Attribution }
	}
	_ = json.Unmarshal(kv.Value, &value) // an unreadable attribution stays empty
	switch {
	case stored.instance != nil:
		change.Attribution, change.Address, change.Version = value.Stamp, stored.instance.Address, stored.instance.Version
	case stored.tomb != nil:
		change.Attribution, change.Removed = value.Tombstone.Stamp, true
		change.Time = cmp.Or(change.Time, stored.tomb.At)
	}
	change.Edge, change.Action, change.Author = displayText(change.Edge), displayText(change.Action), displayText(change.Author)
	if _, err := change.Time.MarshalJSON(); err != nil { // Go parses zone offsets that it cannot encode
		change.Time = time.Time{}
	}
	return change
}

// displayText shortens unvalidated text from etcd and makes it safe to print in a terminal.
func displayText(text string) string {
	safe := []byte(text[:min(len(text), maxAuthorBytes)])
	for i, c := range safe {
		if c < ' ' || c > '~' {
			safe[i] = '?'
		}
	}
	return string(safe)
}
