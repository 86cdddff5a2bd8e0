package edge

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

// TestZoneIsGivenUpWithItsEdge: what gossip says of a zone's only edge and what
// requests meet there take the zone off the ladder together, and the request
// that waits there is moved on; when the edge is back, so is the zone.
func TestZoneIsGivenUpWithItsEdge(t *testing.T) {
	etcd, _ := startEtcd(t)
	p1, p2 := failoverSettings(t, "az1", etcd), failoverSettings(t, "az2", etcd)
	meet(p1, p2)
	// Nothing but the zone's end moves requests.
	p1.Health.OutlierDetection.ConnectFailures, p1.Health.OutlierDetection.GatewayFailures = 1000, 1000
	p1.Upstream.ConnectTimeout = 5 * time.Second
	p1.Health.Probe.Interval, p1.Health.Probe.UnhealthyThreshold, p1.Health.OutlierDetection.FailurePercentage = 5*time.Minute, 100, 100
	one, two := start(t, p1), startChild(t, p2)
	one.ready()
	two.ready()
	eventually(t, "the edges meet", func() error {
		if !one.edge.gossip.Alive("az2-edge") {
			return fmt.Errorf("az2-edge is not alive")
		}
		return nil
	})
	arrived, release := make(chan struct{}), make(chan struct{})
	hanging := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/users/waits" {
			return
		}
		close(arrived)
		select {
		case <-release:
		case <-r.Context().Done():
		}
	}))
	defer hanging.Close()
	defer close(release)
	moved := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "moved")
	}))
	defer moved.Close()
	add := func(id, zone, version, address string) {
		t.Helper()
		register(t, one.api, federation.Key{Service: "users", ID: id}, api.Registration{
			Zone: zone, Region: "east", Address: address, Version: version,
		})
	}
	add("hanging", "az2", "v2-beta", strings.TrimPrefix(hanging.URL, "http://"))
	add("moved", "az3", "v2-beta", strings.TrimPrefix(moved.URL, "http://"))
	add("gone", "az2", "v1", "127.0.0.1:"+freePort(t)) // nobody listens there
	eventually(t, "all are known", func() error {
		x, err := one.api.Explain(t.Context(), api.ExplainRequest{Path: "/users/1"})
		if err == nil && (x.Endpoint == nil || x.Endpoint.ID != "gone") {
			err = fmt.Errorf("%s", toJSON(x))
		}
		return err
	})
	answered := make(chan string, 1)
	go func() {
		status, body, _ := one.get("/users/waits", "v2-beta")
		answered <- fmt.Sprint(status, " ", body)
	}()
	<-arrived
	place := one.eventCursor()
	two.kill()
	demoted := make(chan struct{})
	asking := make(chan struct{})
	go func() {
		defer close(asking)
		for {
			select {
			case <-demoted:
				return
			case <-time.After(10 * time.Millisecond):
				_, _, _ = one.get("/users/1", "")
			}
		}
	}()
	one.awaitEvent(place, "the zone is given up", func(e api.Event) bool { return e.Type == api.EventZoneDemoted && e.Zone == "az2" })
	close(demoted)
	<-asking
	select {
	case got := <-answered:
		if got != "200 moved" {
			t.Errorf("the request that waited there got %s", got)
		}
	case <-time.After(patience):
		t.Error("the request that waits there is not moved")
	}
	startChild(t, p2).ready()
	one.awaitEvent(place, "the zone is back", func(e api.Event) bool { return e.Type == api.EventZoneRestored && e.Zone == "az2" })
	one.says(`"level":"WARN","msg":"edge considered dead, `, `"edge":"az2-edge"`)
	one.says(`"level":"INFO","msg":"edge alive again"`, `"edge":"az2-edge"`, `"after":`)
}

// TestEjectionsAreTold: what this edge finds out about an instance, once each
// way.
func TestEjectionsAreTold(t *testing.T) {
	etcd, _ := startEtcd(t)
	p := settings(t, "az1", etcd)
	p.Health.Probe.Interval = 100 * time.Millisecond
	e := start(t, p)
	e.ready()
	place := e.eventCursor()
	well := make(chan bool, 1)
	well <- false
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		now := <-well
		well <- now
		if !now {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		_, _ = io.WriteString(w, "well")
	}))
	defer server.Close()
	register(t, e.api, federation.Key{Service: "users", ID: "u1"}, api.Registration{
		Zone: "az1", Address: strings.TrimPrefix(server.URL, "http://"), Version: "v1",
	})
	ejected := func(kind api.EventType) func(api.Event) bool {
		return func(e api.Event) bool {
			return e.Type == kind && e.Service == "users" && e.Instance == "u1" && strings.HasSuffix(e.Detail, "GET /healthz: 500")
		}
	}
	e.awaitEvent(place, "ejected", ejected(api.EventInstanceEjected))
	eventually(t, "explained", func() error {
		x, err := e.api.Explain(t.Context(), api.ExplainRequest{Path: "/users/1"})
		if err == nil && !strings.HasSuffix(x.Steps[0].Reason, "1 unhealthy; u1: GET /healthz: 500") {
			err = fmt.Errorf("explained as %s", toJSON(x))
		}
		return err
	})
	<-well
	well <- true
	e.awaitEvent(place, "readmitted", ejected(api.EventInstanceReadmitted))
	e.says(`"level":"WARN","msg":"instance ejected, `, `"instance":"users/u1","reason":"GET /healthz: 500","usable_others":0`)
	e.says(`"level":"INFO","msg":"instance readmitted, `, `"instance":"users/u1"`, `"after":`)
}

// says waits for a line of the log that has all of these.
func (r *running) says(wants ...string) {
	r.t.Helper()
	eventually(r.t, "line in the log", func() error {
		for line := range strings.Lines(r.log.String()) {
			if !slices.ContainsFunc(wants, func(want string) bool { return !strings.Contains(line, want) }) {
				return nil
			}
		}
		return fmt.Errorf("none has all of %q", wants)
	})
}
