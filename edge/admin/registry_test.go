package admin

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry"
	"github.com/grayfed/grayfed/registry/etcd"
	"github.com/grayfed/grayfed/registry/etcdtest"
)

// newRegistryRig is a server on a real registry that runs until the test ends.
func newRegistryRig(t *testing.T, endpoint, id string, edits ...func(*Options)) *rig {
	t.Helper()
	client, err := etcd.Connect(etcd.Options{Endpoints: []string{endpoint}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	clock, err := federation.OpenClock(id, "")
	if err != nil {
		t.Fatal(err)
	}
	catalog := federation.NewCatalog(federation.CatalogOptions{Self: id, RecordTTL: time.Hour, NewRuntime: newLoad})
	self := federation.Edge{ID: id, Locality: federation.Locality{Zone: "az1", Region: "east"}, Incarnation: 1}
	reg, err := registry.New(registry.Options{Client: client, Prefix: "/test", Self: self, Clock: clock, Sink: catalog, Edges: catalog})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- reg.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("registry of %s: %v", id, err)
		}
	})
	r := newRig(t, func(o *Options) {
		o.Self, o.Catalog = self, catalog
		o.Registry = func() Registry { return reg }
		o.AllowedAddresses = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
		for _, edit := range edits {
			edit(o)
		}
	})
	eventually(t, func() error {
		if s := reg.Status(); !s.Synced || !s.Registered {
			return fmt.Errorf("registry of %s: %+v", id, s)
		}
		return nil
	})
	return r
}

// TestWithTheRegistry writes through two servers into one real etcd.
func TestWithTheRegistry(t *testing.T) {
	endpoint, _ := etcdtest.Start(t)
	one, two := newRegistryRig(t, endpoint, "az1-edge"), newRegistryRig(t, endpoint, "az2-edge")
	c1, c2 := one.client(), two.client()
	ctx := t.Context()
	if err := heartbeat(c1); problemOfError(t, err).Type != api.ProblemNoInstance {
		t.Errorf("heartbeat of a stranger: %v", err)
	}
	// Two edges know of each other by etcd alone here.
	eventually(t, func() error {
		fed, err := c1.Federation(ctx)
		if err == nil && len(fed.Edges) != 2 {
			err = fmt.Errorf("edges are %+v", fed.Edges)
		}
		return err
	})
	stored, err := c1.Register(ctx, key1, api.Registration{Zone: "az1", Address: "10.0.0.7:80", Version: "v1"}, api.WriteOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if stored.Owner != "az1-edge" || stored.Revision == 0 || stored.Stamp.Origin != "az1-edge" {
		t.Errorf("stored %+v", stored)
	}
	eventually(t, func() error {
		list, err := c2.Instances(ctx, "user-service")
		if err == nil && (len(list.Instances) != 1 || list.Instances[0].Revision != stored.Revision) {
			err = fmt.Errorf("the other edge lists %+v", list)
		}
		return err
	})
	_, err = c2.Register(ctx, key1, api.Registration{Zone: "az2", Address: "10.0.0.8:80"}, api.WriteOptions{})
	if p := problemOfError(t, err); p.Status != http.StatusConflict || p.Type != api.ProblemOwned || p.Owner != "az1-edge" {
		t.Errorf("a live id at another edge: %v", err)
	}
	if err := heartbeat(c1); err != nil {
		t.Error(err)
	}
	drained, err := c2.Update(ctx, key1, drain, api.WriteOptions{IfMatch: stored.Revision})
	if err != nil || !drained.Draining || drained.Owner != "az1-edge" || drained.Revision <= stored.Revision {
		t.Errorf("drained elsewhere: %+v, %v", drained, err)
	}
	_, err = c1.Register(ctx, key1, api.Registration{Zone: "az1", Address: "10.0.0.9:80"}, api.WriteOptions{IfMatch: stored.Revision})
	if p := problemOfError(t, err); p.Status != http.StatusPreconditionFailed {
		t.Errorf("an old revision: %v", err)
	}
	if queued, err := c2.Deregister(ctx, key1, api.WriteOptions{}); err != nil || queued {
		t.Errorf("queued %t, %v", queued, err)
	}
	if _, err := c1.Deregister(ctx, key1, api.WriteOptions{}); problemOfError(t, err).Status != http.StatusNotFound {
		t.Errorf("deregistered twice: %v", err)
	}
}

// TestRegistryEventsAreDescribed: each kind of the registry's events is one of
// the document's.
func TestRegistryEventsAreDescribed(t *testing.T) {
	types := readOpenAPI(t).Components.Schemas["Event"].Properties["type"].Enum
	described := make(map[string]bool)
	for _, name := range types {
		described[name] = true
	}
	for _, kind := range []registry.EventKind{
		registry.EventRegistered, registry.EventUpdated, registry.EventDraining, registry.EventFailed, registry.EventAdopted, registry.EventOrphaned,
		registry.EventStale, registry.EventResumed, registry.EventDeregistered, registry.EventExpired, registry.EventOrphanExpired,
		registry.EventSuperseded, registry.EventReplayRejected, registry.EventReplayExpired,
	} {
		if !described["instance."+string(kind)] {
			t.Errorf("%s is not described", kind)
		}
	}
}

// TestOneServiceCannotFillEtcd: its token changes the same instance again and again, with tags of
// 4 KB.
func TestOneServiceCannotFillEtcd(t *testing.T) {
	endpoint, _ := etcdtest.Start(t)
	tokens := filepath.Join(t.TempDir(), "tokens")
	write(t, tokens, "write "+writeToken+"\nregister billing,user-service "+usersToken+"\n")
	r := newRegistryRig(t, endpoint, "az1-edge", func(o *Options) { o.TokensFile, o.MaxInstances = tokens, 1 })
	var tags []string
	for n := range 16 {
		tags = append(tags, fmt.Sprintf(`"t%d":%q`, n, strings.Repeat("x", 250)))
	}
	put := func(path, token string, weight int) (got *answer) {
		body := fmt.Sprintf(`{"zone":"az1","address":"10.0.0.7:80","weight":%d,"tags":{%s}}`, weight, strings.Join(tags, ","))
		eventually(t, func() error {
			got = r.send(http.MethodPut, path, body, "Authorization", "Bearer "+token)
			if got.StatusCode == http.StatusAccepted || got.StatusCode == http.StatusServiceUnavailable {
				return fmt.Errorf("etcd has not answered in time: %s %s", got.Status, got.body)
			}
			return nil
		})
		return got
	}
	var refused *answer
	weight := 1
	eventually(t, func() error {
		for ; weight <= 1000; weight++ {
			if refused = put(u1, usersToken, weight); refused.StatusCode == http.StatusTooManyRequests {
				return nil
			}
		}
		weight = 1
		return fmt.Errorf("1000 changes were allowed, the last with %s %s", refused.Status, refused.body)
	})
	if p := refused.problem(t); refused.Header.Get("Retry-After") != "1" || !strings.Contains(p.Detail, "user-service") {
		t.Errorf("refused with %v, Retry-After %q", p, refused.Header.Get("Retry-After"))
	}
	for range 50 { // some programs register in place of heartbeats
		if got := put(u1, usersToken, weight-1); got.StatusCode >= 300 {
			t.Fatalf("a registration that says nothing new: %s %s", got.Status, got.body)
		}
	}
	if got := put("/v1/services/billing/instances/b1", usersToken, 1); got.StatusCode >= 300 {
		t.Errorf("another service: %s %s", got.Status, got.body)
	}
	for weight := range 50 {
		if got := put(u1, writeToken, weight); got.StatusCode >= 300 {
			t.Fatalf("an operator's token: %s %s", got.Status, got.body)
		}
	}
	eventually(t, func() error {
		if got := put(u1, usersToken, 999); got.StatusCode >= 300 {
			return fmt.Errorf("a change after some time: %s %s", got.Status, got.body)
		}
		return nil
	})
}
