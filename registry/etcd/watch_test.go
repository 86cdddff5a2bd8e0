package etcd

import (
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestEventsThatAreKnownAreDropped(t *testing.T) {
	t.Parallel()
	var events []*clientv3.Event
	for _, mod := range []int64{5, 5, 6, 9} {
		events = append(events, &clientv3.Event{Kv: &mvccpb.KeyValue{ModRevision: mod}})
	}
	for revision, left := range map[int64]int{4: 4, 5: 2, 8: 1, 9: 0} {
		if got := after(events, revision); len(got) != left {
			t.Errorf("after %d there are %d events, want %d", revision, len(got), left)
		}
	}
}
