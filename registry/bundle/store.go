package bundle

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

const (
	// A transaction stays below etcd's defaults of 128 operations and 1.5 MiB.
	maxOperations  = 64
	maxTransaction = 512 << 10
	// callTimeout limits one call to etcd, and commitTimeout all tries of a commit. The latter
	// outlasts an election.
	callTimeout   = 3 * time.Second
	commitTimeout = 8 * time.Second
)

var (
	// ErrConflict means that something was written after the read that a write is based on.
	ErrConflict = errors.New("etcd was changed meanwhile")
	// ErrInDoubt means that etcd did not answer a write, which may or may not have happened.
	ErrInDoubt = errors.New("etcd did not confirm the write")
)

// Store reads and writes the keys of workspaces:
//
//	{prefix}/v1/bundles/{hash}                  the hashes of a bundle's chunks
//	{prefix}/v1/chunks/{hash}                   documents
//	{prefix}/v1/changes/{workspace}/{number}    the history: a federation.Generation
//	{prefix}/v1/secrets/{workspace}/{name}      a Secret
//	{prefix}/v1/status/{workspace}/{edge}       a Report
//	{prefix}/v1/workspaces/{workspace}          the pointer: the newest federation.Generation
//
// The last three are adjacent, so that one watch delivers them in etcd's order.
type Store struct {
	client     *clientv3.Client
	federation string

	bundles, chunks, history, secrets, reports, pointers string
}

// NewStore returns the store below a prefix such as "/grayfed/".
func NewStore(client *clientv3.Client, prefix string) *Store {
	prefix = strings.TrimRight(prefix, "/")
	root := prefix + "/v1/"
	return &Store{
		client: client, federation: prefix,
		bundles: root + "bundles/", chunks: root + "chunks/", history: root + "changes/",
		secrets: root + "secrets/", reports: root + "status/", pointers: root + "workspaces/",
	}
}

func (s *Store) historyKey(workspace string, number int64) string {
	return fmt.Sprintf("%s%s/%019d", s.history, workspace, number)
}

func (s *Store) get(ctx context.Context, key string, opts ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(ctx), callTimeout)
	defer cancel()
	resp, err := s.client.Get(ctx, key, opts...)
	if err != nil {
		return nil, fmt.Errorf("read %s from etcd: %w", key, err)
	}
	return resp, nil
}

func (s *Store) txn(ctx context.Context, conditions []clientv3.Cmp, then ...clientv3.Op) (*clientv3.TxnResponse, error) {
	ctx, cancel := context.WithTimeout(clientv3.WithRequireLeader(ctx), callTimeout)
	defer cancel()
	return s.client.Txn(ctx).If(conditions...).Then(then...).Commit()
}

// Build returns the bundle of documents that are sorted by name. It shares equal chunks with base.
func (s *Store) Build(workspace string, documents []Document, base *Bundle) (*Bundle, error) {
	return build(owner{s.federation, workspace}, documents, base)
}

// Load returns a workspace's bundle. It reads only what known lacks. If the bundle is broken,
// foreign or too new, the error wraps [ErrUnusable].
func (s *Store) Load(ctx context.Context, workspace, hash string, known *Bundle) (*Bundle, error) {
	return load(owner{s.federation, workspace}, hash, known, s.reader(ctx, s.bundles), s.reader(ctx, s.chunks))
}

func (s *Store) reader(ctx context.Context, prefix string) reader {
	return func(hashes []string) (map[string]string, error) {
		var gets []clientv3.Op
		for _, hash := range hashes {
			gets = append(gets, clientv3.OpGet(prefix+hash))
		}
		resp, err := s.txn(ctx, nil, gets...)
		if err != nil {
			return nil, fmt.Errorf("read %s from etcd: %w", prefix, err)
		}
		found := make(map[string]string, len(hashes))
		for i, r := range resp.Responses {
			for _, kv := range r.GetResponseRange().Kvs {
				found[hashes[i]] = string(kv.Value)
			}
		}
		return found, nil
	}
}

// Since has the revisions up to which a write's validation has seen the pointers of all workspaces,
// and the secrets of its own. The write fails with [ErrConflict] if any of them is newer.
type Since struct{ Pointers, Secrets int64 }

// Unchecked is a revision for [Since] that nothing is newer than.
const Unchecked = 1 << 62

func (s *Store) secretsUnchanged(workspace string, revision int64) clientv3.Cmp {
	return clientv3.Compare(clientv3.ModRevision(s.secrets+workspace+"/"), "<", revision+1).WithPrefix()
}

// Commit makes g its workspace's pointer, and stores what it needs of bundles: all that stored
// lacks. After any error except [ErrInDoubt], no pointer has changed.
func (s *Store) Commit(ctx context.Context, since Since, g *federation.Generation, stored *Bundle, bundles ...*Bundle) error {
	last, err := s.upload(ctx, stored, bundles)
	if err != nil {
		return err
	}
	last = append(last, s.putGeneration(g)...)
	// The caller may go away, but the outcome must be known.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), commitTimeout)
	defer cancel()
	inDoubt := false
	for retry := backoff(); ; inDoubt = true {
		resp, err := s.txn(ctx, []clientv3.Cmp{s.pointersUnchanged(since.Pointers), s.secretsUnchanged(g.Workspace, since.Secrets)}, last...)
		switch {
		case err == nil && resp.Succeeded:
			return nil
		case err == nil && !inDoubt:
			return ErrConflict
		case err == nil: // perhaps because of an earlier try
			var written *federation.Generation
			if written, err = s.Generation(ctx, g.Workspace, g.Number); err == nil && written != nil && written.ID == g.ID {
				return nil
			} else if err == nil {
				return ErrConflict
			}
		case isRejection(err) && !inDoubt:
			return fmt.Errorf("write to etcd: %w", err)
		}
		if !retry.Sleep(ctx) {
			return fmt.Errorf("%w: %w", ErrInDoubt, err)
		}
	}
}

// isRejection reports whether etcd has certainly not done a write.
func isRejection(err error) bool {
	return errors.Is(err, rpctypes.ErrNoSpace) || errors.Is(err, rpctypes.ErrPermissionDenied) ||
		errors.Is(err, rpctypes.ErrRequestTooLarge) || errors.Is(err, rpctypes.ErrTooManyOps)
}

func backoff() wait.Backoff {
	return wait.Backoff{First: 20 * time.Millisecond, Max: 500 * time.Millisecond}
}

// pointersUnchanged also covers the mark that [Store.Collect] writes.
func (s *Store) pointersUnchanged(revision int64) clientv3.Cmp {
	return clientv3.Compare(clientv3.ModRevision(s.pointers), "<", revision+1).WithPrefix()
}

// upload writes chunks and manifests in transactions of limited size. It returns the last of
// them instead of writing it, so that a small change takes one write in all.
func (s *Store) upload(ctx context.Context, stored *Bundle, bundles []*Bundle) (batch []clientv3.Op, err error) {
	have := map[string]bool{s.bundles: true, s.bundles + stored.Hash: true}
	for _, c := range stored.chunks {
		have[s.chunks+c.hash] = true
	}
	size := 0
	put := func(key, value string) {
		if err != nil || have[key] {
			return
		}
		if len(batch) == maxOperations || len(batch) > 0 && size+len(value) > maxTransaction {
			err = s.writeBatch(ctx, batch)
			batch, size = nil, 0
		}
		batch, size, have[key] = append(batch, clientv3.OpPut(key, value)), size+len(value), true
	}
	for _, b := range bundles {
		for _, c := range b.chunks {
			put(s.chunks+c.hash, c.data)
		}
		put(s.bundles+b.Hash, b.manifest)
	}
	return batch, err
}

// writeBatch writes keys that are named by their content, so it is safe to repeat.
func (s *Store) writeBatch(ctx context.Context, puts []clientv3.Op) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	for retry := backoff(); ; {
		if _, err := s.txn(ctx, nil, puts...); err == nil {
			return nil
		} else if isRejection(err) || !retry.Sleep(ctx) {
			return fmt.Errorf("write chunks to etcd: %w", err)
		}
	}
}

func (s *Store) putGeneration(g *federation.Generation) []clientv3.Op {
	value := encode(g)
	return []clientv3.Op{clientv3.OpPut(s.pointers+g.Workspace, value), clientv3.OpPut(s.historyKey(g.Workspace, g.Number), value)}
}

// Advance replaces a pointer with the next state of the same generation. It returns
// [ErrConflict] if the pointer is no longer from.
func (s *Store) Advance(ctx context.Context, from *Pointer, next *federation.Generation) error {
	unchanged := clientv3.Compare(clientv3.ModRevision(s.pointers+next.Workspace), "=", from.Revision)
	_, err := s.writeIf(ctx, []clientv3.Cmp{unchanged}, s.putGeneration(next)...)
	return err
}

func (s *Store) writeIf(ctx context.Context, conditions []clientv3.Cmp, then ...clientv3.Op) (revision int64, err error) {
	resp, err := s.txn(ctx, conditions, then...)
	switch {
	case isRejection(err):
		return 0, fmt.Errorf("write to etcd: %w", err)
	case err != nil:
		return 0, fmt.Errorf("%w: %w", ErrInDoubt, err)
	case !resp.Succeeded:
		return 0, ErrConflict
	}
	return resp.Header.Revision, nil
}

// Generation returns a generation from the history, or nil if it is not there or unreadable.
func (s *Store) Generation(ctx context.Context, workspace string, number int64) (*federation.Generation, error) {
	resp, err := s.get(ctx, s.historyKey(workspace, number))
	if err != nil || len(resp.Kvs) == 0 {
		return nil, err
	}
	g, _ := decodeGeneration(workspace, resp.Kvs[0].Value)
	return g, nil
}

// History returns a workspace's latest readable generations, the newest first, and whether there
// are older ones.
func (s *Store) History(ctx context.Context, workspace string, limit int) (all []federation.Generation, more bool, err error) {
	resp, err := s.get(ctx, s.history+workspace+"/", clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend), clientv3.WithLimit(int64(limit)))
	if err != nil {
		return nil, false, err
	}
	for _, kv := range resp.Kvs {
		if g, err := decodeGeneration(workspace, kv.Value); err == nil {
			all = append(all, *g)
		}
	}
	return all, resp.More, nil
}

func decodeGeneration(workspace string, data []byte) (*federation.Generation, error) {
	g := new(federation.Generation)
	if err := decode(data, g); err != nil {
		return nil, err
	}
	invalid := func(hash string) bool {
		return hash != "" && (len(hash) != 64 || strings.Trim(hash, "0123456789abcdef") != "")
	}
	switch {
	case g.Workspace != workspace:
		return nil, fmt.Errorf("it belongs to workspace %s", federation.Quote(g.Workspace))
	case g.State.Rank() == 0:
		return nil, fmt.Errorf("it has the unknown state %s", federation.Quote(string(g.State)))
	case !ValidTime(g.Time) || !ValidTime(g.CommitTime):
		return nil, errors.New("it has an impossible time")
	case g.Number < 1 || g.Number > 1<<53:
		return nil, fmt.Errorf("it has the generation %d", g.Number)
	case slices.ContainsFunc([]string{g.Bundle, g.PreviousBundle}, invalid):
		return nil, fmt.Errorf("it names the bundles %s and %s, which are not both hashes", federation.Quote(g.Bundle), federation.Quote(g.PreviousBundle))
	}
	return g, nil
}

// PutReport stores an edge's report on a workspace.
func (s *Store) PutReport(ctx context.Context, workspace, edge string, r *Report) error {
	_, err := s.txn(ctx, nil, clientv3.OpPut(s.reports+workspace+"/"+edge, encode(r)))
	return err
}

// PutSecret stores a secret. It returns [ErrConflict] unless the key's revision is still
// secret.Revision, which is 0 for a new one, and the workspace's pointer and other secrets are not
// newer than the revision since.
func (s *Store) PutSecret(ctx context.Context, workspace, name string, secret Secret, since int64) (revision int64, err error) {
	key := s.secrets + workspace + "/" + name
	return s.writeIf(ctx, []clientv3.Cmp{
		clientv3.Compare(clientv3.ModRevision(key), "=", secret.Revision),
		clientv3.Compare(clientv3.ModRevision(s.pointers+workspace), "<", since+1),
		s.secretsUnchanged(workspace, since),
	}, clientv3.OpPut(key, encode(secret)))
}
