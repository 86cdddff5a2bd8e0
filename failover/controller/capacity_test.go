package controller

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// TestZoneCapacity: what failed is lost for ten minutes, removed or not, and what left
// in order is not. Other zones do not count, nor do upstreams that nobody registered.
func TestZoneCapacity(t *testing.T) {
	catalog := capacityCatalog()
	put := capacityInstance
	now := time.Unix(1000, 0)
	z := newZoneCapacity("az1")
	var documents []*federation.Service
	expect := func(what string, services int64, usable float64) {
		t.Helper()
		if c, h := z.measure(catalog.Snapshot(), documents, now); c != services*oneService || h != int64(math.Ceil(usable*oneService)) {
			t.Errorf("%s: capacity %d, healthy %d, want %d services, of which %.4f usable", what, c, h, services, usable)
		}
	}
	expect("nothing ever", 0, 0)
	revision := int64(0)
	apply := func(changes ...federation.Change) {
		revision++
		for n := range changes {
			changes[n].Revision = revision
			if put := changes[n].Put; put != nil {
				put.Revision = revision
			}
		}
		catalog.Apply(changes, revision)
	}
	a, b := put("a", "users", "az1", 100, false), put("b", "users", "az1", 50, false)
	apply(federation.Change{Put: a}, federation.Change{Put: b},
		federation.Change{Put: put("c", "users", "az2", 100, false)}, federation.Change{Put: put("d", "orders", "az1", 30, false)})
	expect("all well", 2, 2)
	catalog.ObserveHealth(now, federation.HealthRecord{
		Subject: a.Key, Observer: "az1-edge", Incarnation: 1, Seq: 1, Status: federation.Unhealthy, Received: now,
	})
	expect("one ejected", 2, 1+50./150)
	apply(federation.Change{Put: put("b", "users", "az1", 50, true)})
	expect("one drains", 2, 1)
	apply(federation.Change{Key: a.Key}, federation.Change{Key: b.Key})
	expect("two gone", 2, 1)
	now = now.Add(10 * time.Minute)
	expect("still lost", 2, 1)
	now = now.Add(time.Minute)
	expect("forgotten", 1, 1)
	documents = []*federation.Service{{Name: "orders", ZoneCapacity: map[string]int{"az1": 60, "az2": 500}}}
	expect("declared", 1, 0.5)
}

// TestServicesCountAlike: who may register instances of one service, of any weight and
// broken ones too, moves no more clients than the loss of that service does.
func TestServicesCountAlike(t *testing.T) {
	catalog, now := capacityCatalog(), time.Unix(1000, 0)
	z := newZoneCapacity("az1")
	all := []*federation.Instance{capacityInstance("small", "cart", "az1", 1, false)}
	for _, service := range []string{"users", "orders", "search"} {
		all = append(all, capacityInstance("good", service, "az1", 100, false))
	}
	catalog.Replace(all, 1)
	if capacity, healthy := z.measure(catalog.Snapshot(), nil, now); capacity == 0 || healthy != capacity {
		t.Errorf("all is well: %d of %d", healthy, capacity)
	}
	for n := range 5 {
		broken := capacityInstance(fmt.Sprintf("broken%d", n), "orders", "az1", federation.MaxWeight, false)
		all = append(all, broken)
		catalog.ObserveHealth(now, federation.HealthRecord{
			Subject: broken.Key, Observer: "az1-edge", Incarnation: 1, Seq: 1, Status: federation.Unhealthy,
		})
	}
	catalog.Replace(all, 2)
	capacity, healthy := z.measure(catalog.Snapshot(), nil, now)
	if part := float64(healthy) / float64(capacity); part < 0.75 || part > 0.76 {
		t.Errorf("one of four services has 2%% of its weight, and the zone %.0f%% of its capacity", 100*part)
	}
}

func capacityCatalog() *federation.Catalog {
	return federation.NewCatalog(federation.CatalogOptions{
		Self: "az1-edge", RecordTTL: time.Hour,
		NewRuntime: func(*federation.Instance) federation.Runtime { return idle{} },
	})
}

func capacityInstance(id, service, zone string, weight int, draining bool) *federation.Instance {
	return &federation.Instance{
		Key: federation.Key{Service: service, ID: id}, Locality: federation.Locality{Zone: zone},
		Address: "10.0.0.1:80", Weight: weight, Draining: draining, Owner: "az1-edge",
	}
}

// idle is a runtime that nothing goes through.
type idle struct{}

func (idle) InFlight() int64 { return 0 }
func (idle) Admits() bool    { return true }
func (idle) Close()          {}
