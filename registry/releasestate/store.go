// Package releasestate keeps the states of releases in etcd, at {prefix}/v1/releases/{name}.
package releasestate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/grayfed/grayfed/federation/rollout"
	"github.com/grayfed/grayfed/federation/wait"
	"github.com/grayfed/grayfed/registry/etcd"
)

// callTimeout limits one call to etcd. It outlasts an election.
const callTimeout = 3 * time.Second

// ErrConflict means that a state was written after the read that a write is based on.
var ErrConflict = errors.New("the release was changed meanwhile")

// Store reads and writes states.
type Store struct {
	client *clientv3.Client
	prefix string
}

// NewStore returns the store below a prefix such as "/grayfed/".
func NewStore(client *clientv3.Client, prefix string) *Store {
	return &Store{client: client, prefix: strings.TrimRight(prefix, "/") + "/v1/releases/"}
}

// View is the result of a read.
type View struct {
	States map[string]rollout.State
	// Unreadable says why other keys have no state, by name. The next write replaces them.
	Unreadable map[string]error

	unchanged clientv3.Cmp
}

func newView() View {
	return View{States: make(map[string]rollout.State), Unreadable: make(map[string]error)}
}

// set puts a key into the view, or removes it if it was deleted.
func (s *Store) set(v View, kv *mvccpb.KeyValue) {
	name := strings.TrimPrefix(string(kv.Key), s.prefix)
	delete(v.States, name)
	if delete(v.Unreadable, name); kv.CreateRevision == 0 {
		return
	}
	var state rollout.State
	err := json.Unmarshal(kv.Value, &state)
	if err == nil {
		err = state.Validate(time.Now())
	}
	if err == nil && state.Release != name {
		err = fmt.Errorf("it is the state of release %s", state.Release)
	}
	if err != nil {
		v.Unreadable[name] = err
	} else {
		v.States[name] = state
	}
}

// Read returns the state of one release or, for "", of all.
func (s *Store) Read(ctx context.Context, name string) (View, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	key := s.prefix + name
	end := key + "\x00"
	if name == "" {
		end = clientv3.GetPrefixRangeEnd(key)
	}
	resp, err := s.client.Get(ctx, key, clientv3.WithRange(end))
	if err != nil {
		return View{}, fmt.Errorf("read %s from etcd: %w", key, err)
	}
	v := newView()
	v.unchanged = clientv3.Compare(clientv3.ModRevision(key), "<", resp.Header.Revision+1).WithRange(end)
	for _, kv := range resp.Kvs {
		s.set(v, kv)
	}
	return v, nil
}

// Put writes a state, unless something that Read has returned as since was written meanwhile. After an
// error other than [ErrConflict], the write may have happened.
func (s *Store) Put(ctx context.Context, since View, state rollout.State) error {
	value, err := json.Marshal(state)
	if err != nil {
		return fmt.Errorf("encode the state of release %s: %w", state.Release, err)
	}
	return s.commit(ctx, since, clientv3.OpPut(s.prefix+state.Release, string(value)))
}

// Delete is like Put, but removes a state.
func (s *Store) Delete(ctx context.Context, since View, name string) error {
	return s.commit(ctx, since, clientv3.OpDelete(s.prefix+name))
}

func (s *Store) commit(ctx context.Context, since View, op clientv3.Op) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resp, err := s.client.Txn(ctx).If(since.unchanged).Then(op).Commit()
	if err != nil {
		return fmt.Errorf("write %s to etcd: %w", op.KeyBytes(), err)
	} else if !resp.Succeeded {
		return ErrConflict
	}
	return nil
}

// Follow calls use with all states, at first and after each change, until ctx ends. Whenever the
// watch breaks it lists again, so compaction and a restore from a backup need no special case.
func (s *Store) Follow(ctx context.Context, use func(View)) {
	keys := etcd.Range{Client: s.client, From: s.prefix, End: clientv3.GetPrefixRangeEnd(s.prefix), Timeout: callTimeout / 5, Progress: time.Second}
	retry := wait.Backoff{First: 50 * time.Millisecond, Max: time.Second}
	for ; ctx.Err() == nil; retry.Sleep(ctx) {
		v := newView()
		deliver := func() { use(View{States: maps.Clone(v.States), Unreadable: maps.Clone(v.Unreadable)}) }
		at, err := keys.List(ctx, func(page []*mvccpb.KeyValue) {
			for _, kv := range page {
				s.set(v, kv)
			}
		})
		if err != nil {
			continue // the registry reports outages
		}
		deliver()
		_ = keys.Watch(ctx, at, callTimeout, func(events []*clientv3.Event, _ etcd.Position, _ bool) {
			retry.Reset()
			for _, e := range events {
				s.set(v, e.Kv)
			}
			if len(events) > 0 {
				deliver()
			}
		})
	}
}
