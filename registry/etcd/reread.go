package etcd

import (
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// MaxParts is the most prefixes of one [Range.Reread]. Each takes two operations of a transaction,
// and etcd allows 128 by default.
const MaxParts = 32

// Part is the keys of a range that begin with one prefix.
type Part struct {
	Values []*mvccpb.KeyValue // at the position
	// Changed is a revision that the watch must reach for the part to be up to date. It is 0 if the
	// part has not changed since the position.
	Changed int64
}

// Reread returns one part for each prefix, as it was at a position. If etcd no longer has the
// position's history, the error wraps ErrRelist.
func (r Range) Reread(ctx context.Context, at Position, prefixes []string) ([]Part, error) {
	if err := r.Verify(ctx, at); err != nil {
		return nil, err
	}
	var reads []clientv3.Op
	for _, prefix := range prefixes {
		reads = append(reads,
			clientv3.OpGet(prefix, clientv3.WithPrefix(), clientv3.WithRev(at.Revision)),
			clientv3.OpGet(prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly()))
	}
	call, cancel := context.WithTimeout(clientv3.WithRequireLeader(ctx), r.Timeout)
	defer cancel()
	resp, err := r.Client.Txn(call).Then(reads...).Commit()
	if errors.Is(err, rpctypes.ErrCompacted) {
		return nil, fmt.Errorf("%w: compacted beyond %d", ErrRelist, at.Revision)
	} else if err != nil {
		return nil, fmt.Errorf("read %d prefixes again: %w", len(prefixes), err)
	}
	parts := make([]Part, len(prefixes))
	for n := range parts {
		then, now := resp.Responses[2*n].GetResponseRange().Kvs, resp.Responses[2*n+1].GetResponseRange().Kvs
		parts[n].Values = then
		if len(now) < len(then) { // the revision of a delete is not known
			parts[n].Changed = at.Revision + 1
		}
		for _, kv := range now {
			if kv.ModRevision > at.Revision {
				parts[n].Changed = max(parts[n].Changed, kv.ModRevision)
			}
		}
	}
	return parts, nil
}
