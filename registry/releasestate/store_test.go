package releasestate

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
	"github.com/grayfed/grayfed/registry/etcdtest"
)

func TestStore(t *testing.T) {
	endpoint, _ := etcdtest.Start(t)
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = client.Close() }()
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	s, views := NewStore(client, "/test/"), make(chan View, 100)
	var following sync.WaitGroup
	following.Go(func() { s.Follow(ctx, func(v View) { views <- v }) })
	defer following.Wait()
	defer stop()

	read := func(name string) View {
		v, err := s.Read(ctx, name)
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
	put := func(since View, name string, want error) {
		t.Helper()
		state := rollout.State{}.Start(&rollout.Spec{Release: &federation.Release{Name: name}}, rollout.Cause{})
		if err := s.Put(ctx, since, state); !errors.Is(err, want) {
			t.Fatalf("put %s: got %v, want %v", name, err, want)
		}
	}
	all, a, ab := read(""), read("a"), read("ab")
	put(ab, "ab", nil)
	put(ab, "ab", ErrConflict)
	put(all, "c", ErrConflict) // two releases of one service must not start together
	put(a, "a", nil)
	for key, value := range map[string]string{"broken": "{", "empty": "{}"} {
		if _, err := client.Put(ctx, "/test/v1/releases/"+key, value); err != nil {
			t.Fatal(err)
		}
	}
	put(read("empty"), "empty", nil)
	if err := s.Delete(ctx, read("ab"), "ab"); err != nil {
		t.Fatal(err)
	}
	for v := (View{}); len(v.States) != 2 || v.States["empty"].Generation != 1 || len(v.Unreadable) != 1 || v.Unreadable["broken"] == nil; {
		select {
		case v = <-views:
		case <-ctx.Done():
			t.Fatalf("the last view is %+v", v)
		}
	}
}
