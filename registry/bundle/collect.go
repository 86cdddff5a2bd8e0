package bundle

import (
	"context"
	"fmt"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation"
)

// Retention says what [Store.Collect] keeps.
type Retention struct {
	Generations int       // of each workspace
	Since       time.Time // older generations are removed
	// Uploaded is a revision. Later chunks may belong to a change that is not committed yet.
	Uploaded int64
	// HasEdge reports whether an edge still belongs to the federation.
	HasEdge func(id string) bool
}

// Collect removes old generations, the bundles and chunks that no generation names, and the
// reports of former edges. A workspace's active generation and the one before it always stay.
// It returns the revision that it read, and [ErrConflict] if a pointer was written meanwhile.
// It removes nothing while a pointer or bundle is unreadable: a newer version may need it.
func (s *Store) Collect(ctx context.Context, keep Retention) (revision int64, removed int, err error) {
	view, err := s.List(ctx)
	if err != nil {
		return 0, 0, err
	}
	var garbage []string
	used := make(map[string]bool)
	for name, w := range view.Workspaces {
		old, err := s.mark(ctx, name, &w.Pointer, keep, used)
		if err != nil {
			return view.Revision, 0, err
		}
		garbage = append(garbage, old...)
		for edge := range w.Reports {
			if !keep.HasEdge(edge) {
				garbage = append(garbage, s.reports+name+"/"+edge)
			}
		}
	}
	for _, prefix := range []string{s.bundles, s.chunks} { // a bundle goes before its chunks
		resp, err := s.get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
		if err != nil {
			return view.Revision, 0, err
		}
		for _, kv := range resp.Kvs {
			if !used[string(kv.Key)] && kv.ModRevision <= keep.Uploaded {
				garbage = append(garbage, string(kv.Key))
			}
		}
	}
	// The mark is among the pointers, so it fails each commit that could rely on a removed key.
	unchangedSince := view.Revision
	for batch := range slices.Chunk(garbage, maxOperations) {
		ops := []clientv3.Op{clientv3.OpPut(s.pointers+".collected", "")}
		for _, key := range batch {
			ops = append(ops, clientv3.OpDelete(key))
		}
		resp, err := s.txn(ctx, []clientv3.Cmp{s.pointersUnchanged(unchangedSince)}, ops...)
		if err != nil {
			return view.Revision, removed, fmt.Errorf("delete from etcd: %w", err)
		} else if !resp.Succeeded {
			return view.Revision, removed, ErrConflict
		}
		unchangedSince, removed = resp.Header.Revision, removed+len(batch)
	}
	return view.Revision, removed, nil
}

// mark adds the keys of the bundles and chunks that a workspace keeps to used, and returns the
// keys of its old generations.
func (s *Store) mark(ctx context.Context, workspace string, p *Pointer, keep Retention, used map[string]bool) (old []string, err error) {
	if p.Err != nil {
		return nil, p.Err
	}
	history, _, err := s.History(ctx, workspace, 0)
	if err != nil {
		return nil, err
	}
	hashes := []string{p.Bundle, p.PreviousBundle}
	needed := []int64{p.Number, p.Previous}
	for i, g := range history {
		if g.Number == p.Previous && p.State != federation.GenerationApplied { // it is active, or may become so again
			needed = append(needed, g.Previous)
		}
		if i < keep.Generations && !g.Time.Before(keep.Since) || slices.Contains(needed, g.Number) {
			hashes = append(hashes, g.Bundle)
		} else {
			old = append(old, s.historyKey(workspace, g.Number))
		}
	}
	slices.Sort(hashes)
	for batch := range slices.Chunk(slices.Compact(hashes), maxOperations) {
		manifests, err := s.reader(ctx, s.bundles)(batch)
		if err != nil {
			return nil, err
		}
		for hash, data := range manifests {
			var m manifest
			if err := decode([]byte(data), &m); err != nil && hashOf(data) == hash {
				return nil, fmt.Errorf("bundle %s %w: %w", Short(hash), ErrUnusable, err)
			}
			used[s.bundles+hash] = true
			for _, chunk := range m.Chunks {
				used[s.chunks+chunk] = true
			}
		}
	}
	return old, nil
}
