package federation_test

import (
	"fmt"
	"time"

	"github.com/grayfed/grayfed/federation"
)

func ExampleCatalog() {
	catalog := federation.NewCatalog(federation.CatalogOptions{
		Self:       "az1-edge",
		RecordTTL:  7 * time.Second,
		NewRuntime: func(*federation.Instance) federation.Runtime { return nil },
	})
	key := federation.Key{Service: "users", ID: "u1"}
	show := func(s *federation.Snapshot) {
		h := s.Endpoint(key).Health
		fmt.Printf("%s, source %s, usable %t\n", h.Status, h.Source, h.Usable())
	}

	// The registry reports an instance in az2.
	az2 := federation.Locality{Zone: "az2"}
	catalog.Replace([]*federation.Instance{{Key: key, Locality: az2, Address: "10.2.0.7:8080", Revision: 1}}, 1)
	first := catalog.Snapshot()

	// Gossip reports that the edge of az2 finds it unhealthy.
	catalog.PutEdge(federation.Edge{ID: "az2-edge", Locality: az2, Status: federation.EdgeAlive})
	catalog.ObserveHealth(time.Now(), federation.HealthRecord{Subject: key, Observer: "az2-edge", Status: federation.Unhealthy})
	show(catalog.Snapshot())

	// This edge's own record wins.
	catalog.ObserveHealth(time.Now(), federation.HealthRecord{Subject: key, Observer: "az1-edge", Status: federation.Healthy})
	show(catalog.Snapshot())

	// A snapshot never changes.
	show(first)

	// Output:
	// unhealthy, source zone, usable false
	// healthy, source own, usable true
	// unknown, source none, usable true
}
