package registry

import (
	"errors"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/etcd"
)

func (n *node) rereadAll() (repaired int, err error) {
	return n.Reread(n.t.Context(), []string{"user-service", "never-registered"}, n.catalog.Repair)
}

func TestRereadCorrectsTheView(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	n := r.start("a", "az1", "east")
	for _, id := range []string{"missing", "altered", "unreadable"} {
		n.put(instance(id, "az1"))
	}
	r.write(r.keys.instance(key("unreadable")), "{")
	eventually(t, "the unreadable value arrives", func() bool { return n.Status().Revision >= r.revision("unreadable") })
	if repaired, err := n.rereadAll(); repaired != 0 || err != nil {
		t.Errorf("a view that is right: %d repaired, %v", repaired, err)
	}

	altered, extra := *n.instance(key("altered")), *n.instance(key("altered"))
	altered.Weight, altered.Fingerprint, extra.ID = 1, federation.Fingerprint{1}, "extra"
	n.mu.Lock()
	n.view.remove(key("missing"), n.view.Revision)
	n.view.put(&altered, time.Now())
	n.view.put(&extra, time.Now())
	n.mu.Unlock()
	if repaired, err := n.rereadAll(); repaired != 1 || err != nil {
		t.Errorf("a corrupted view: %d repaired, %v", repaired, err)
	}
	if s := n.Status(); s.Instances != 3 || s.Owned != 3 || n.instance(key("extra")) != nil || n.instance(key("altered")).Weight != 100 || n.get("unreadable") == nil {
		t.Errorf("after the repair: %+v", s)
	}
}

// A read that races with the watch neither brings an instance back nor counts as a repair.
func TestRereadNeverOvertakesTheWatch(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	n := r.start("a", "az1", "east")
	written := make(chan struct{})
	go func() {
		defer close(written)
		for range 100 {
			_, err := n.Register(t.Context(), instance("u1", "az1"), PutOptions{})
			if _, deleteErr := r.raw.Delete(t.Context(), r.keys.instance(key("u1"))); err != nil || deleteErr != nil {
				t.Error(err, deleteErr)
			}
		}
	}()
	for writing := true; writing; {
		select {
		case <-written:
			writing = false
		default:
		}
		if repaired, err := n.rereadAll(); repaired != 0 || err != nil {
			t.Errorf("%d repaired, %v", repaired, err)
		}
	}
	r.agree(n)
}

// An etcd that has lost writes must not take instances out of the view. They are written again.
func TestRereadKeepsWhatEtcdHasLost(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	n := r.start("a", "az1", "east")
	lost := n.put(instance("u1", "az1"))
	r.agree(n)
	lost.ID, lost.Revision, lost.Fingerprint = "lost", 0, federation.Fingerprint{}
	n.mu.Lock()
	n.view.put(&lost, time.Now())
	n.mu.Unlock()
	if _, err := n.rereadAll(); err != nil || n.instance(key("lost")) == nil {
		t.Errorf("an instance that waits to be written again was removed: %v", err)
	}

	n.mu.Lock()
	n.view.Cluster++ // as if etcd was replaced, and the watch has not noticed
	n.mu.Unlock()
	if repaired, err := n.rereadAll(); repaired != 0 || !errors.Is(err, etcd.ErrRolledBack) {
		t.Errorf("from another etcd: %d repaired, %v", repaired, err)
	}
}
