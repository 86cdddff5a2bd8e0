package forward_test

import (
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

// In these tests az2 has the first canaries by id and az1, this edge's zone,
// has none: "a" hangs in az2, "b" answers in az3.
func zoneStage(t *testing.T) (*Rig, map[string]*Origin) {
	t.Helper()
	r := NewRig(t, Patient(t))
	r.Configure(UsersConfig(federation.Strict))
	origins := r.Stage(
		Backend{"a", "az2", "v2", Hang},
		Backend{"b", "az3", "v2", Answering("moved")},
		Backend{"c", "az1", "v1", Answering("baseline")},
	)
	return r, origins
}

// asking sends a request, waits until it is at the origin, and returns where its
// answer will be.
func asking(r *Rig, at *Origin, q Request) <-chan Response {
	got := make(chan Response, 1)
	before := at.Heads.Load()
	go func() { got <- r.Send(q) }()
	Eventually(r.T, "the request is at the origin", func() bool { return at.Heads.Load() > before })
	return got
}

// failZone has an endpoint of az2 fail. However slow the machine is, that is no old failure
// within the test.
func failZone(r *Rig) { r.Forwarder.ZoneFailed("az2", time.Now().Add(time.Hour)) }

func canaryZone(g *gateway.Gateway) string {
	e := g.Explain(gateway.Query{Path: "/", Header: []exchange.Field{{Name: "x-release-tag", Value: "v2-beta"}}})
	if e.Chosen == nil {
		return ""
	}
	return e.Chosen.Instance.Zone
}

func TestZoneLost(t *testing.T) {
	t.Run("dead edges and a failure move what waits", func(t *testing.T) {
		r, origins := zoneStage(t)
		first := asking(r, origins["a"], Request{Method: "GET", Tag: "v2-beta"})
		second := asking(r, origins["a"], Request{Method: "PUT", Tag: "v2-beta", Body: "hello"})
		r.Forwarder.SetZoneDead("az2", true)
		if zone := canaryZone(r.Gateway); zone != "az2" {
			t.Fatalf("demoted by gossip alone: %q", zone)
		}
		failZone(r)
		for _, got := range []<-chan Response{first, second} {
			a := <-got
			a.Expect(t, 200, "moved")
			if decision := a.Header.Get("x-gray-decision"); decision != "rung=canary-cross-zone; reason=in-release; release=v2-beta; zone=az3; instance=b" {
				t.Errorf("decision %q", decision)
			}
		}
		r.Settled()
		if origins["a"].Heads.Load() != 2 || origins["b"].Heads.Load() != 2 {
			t.Errorf("asked %d and %d times", origins["a"].Heads.Load(), origins["b"].Heads.Load())
		}
		// From now on nothing begins there, until gossip sees an edge of it.
		if zone := canaryZone(r.Gateway); zone != "az3" {
			t.Errorf("canaries still of %q", zone)
		}
		r.Send(Request{Method: "GET", Tag: "v2-beta"}).Expect(t, 200, "moved")
		r.Forwarder.SetZoneDead("az2", false)
		if zone := canaryZone(r.Gateway); zone != "az2" {
			t.Errorf("the zone is back, but canaries are of %q", zone)
		}
	})

	t.Run("what is not replayable, or streams its body, stays", func(t *testing.T) {
		r, origins := zoneStage(t)
		post := asking(r, origins["a"], Request{Method: "POST", Tag: "v2-beta", Body: "hello"})
		upload := asking(r, origins["a"], Request{Method: "PUT", Tag: "v2-beta", Body: "hello", Stream: true})
		r.Forwarder.SetZoneDead("az2", true)
		failZone(r)
		if n := endpoint(r, "a").InFlight(); n != 2 {
			t.Errorf("%d of 2 still wait", n)
		}
		origins["a"].Kill()
		(<-post).Expect(t, 502, "upstream-failed")
		(<-upload).Expect(t, 200, "moved") // by an ordinary retry: no part of the body was sent
		if n := origins["b"].Heads.Load(); n != 1 {
			t.Errorf("%d requests were sent again, want 1", n)
		}
	})

	t.Run("a failure alone demotes nothing", func(t *testing.T) {
		r, origins := zoneStage(t)
		get := asking(r, origins["a"], Request{Method: "GET", Tag: "v2-beta"})
		failZone(r)
		if n := endpoint(r, "a").InFlight(); n != 1 || canaryZone(r.Gateway) != "az2" {
			t.Errorf("%d wait, canaries of %q", n, canaryZone(r.Gateway))
		}
		origins["a"].Kill()
		(<-get).Expect(t, 200, "moved") // by an ordinary retry
	})

	t.Run("the failure may come first", func(t *testing.T) {
		r, origins := zoneStage(t)
		get := asking(r, origins["a"], Request{Method: "GET", Tag: "v2-beta"})
		failZone(r)
		r.Forwarder.SetZoneDead("az2", true)
		(<-get).Expect(t, 200, "moved")
	})

	t.Run("another zone's failure is none of its", func(t *testing.T) {
		r, origins := zoneStage(t)
		get := asking(r, origins["a"], Request{Method: "GET", Tag: "v2-beta"})
		r.Forwarder.SetZoneDead("az2", true)
		r.Forwarder.ZoneFailed("az3", time.Now())
		if n := endpoint(r, "a").InFlight(); n != 1 {
			t.Errorf("%d wait", n)
		}
		origins["a"].Kill()
		<-get
	})

	t.Run("what waits in another zone stays", func(t *testing.T) {
		r := NewRig(t, Patient(t))
		r.Configure(UsersConfig(federation.Strict))
		waits, open := gate("here")
		origins := r.Stage(Backend{"a", "az2", "v2", waits}, Backend{"b", "az3", "v2", Answering("moved")})
		get := asking(r, origins["a"], Request{Method: "GET", Tag: "v2-beta"})
		r.Forwarder.SetZoneDead("az3", true)
		r.Forwarder.ZoneFailed("az3", time.Now())
		if !r.Forwarder.Demoted("az3") {
			t.Error("not demoted")
		}
		close(open)
		(<-get).Expect(t, 200, "here")
		if n := origins["a"].Heads.Load(); n != 1 {
			t.Errorf("it was asked %d times", n)
		}
	})

	// Whoever demotes a zone looks for waiting requests before plans are made
	// again: a request that begins in between must not wait there unseen.
	t.Run("what begins meanwhile goes elsewhere", func(t *testing.T) {
		r, origins := zoneStage(t)
		r.Forwarder.DemoteWithoutPlans("az2")
		r.Send(Request{Method: "GET", Tag: "v2-beta"}).Expect(t, 200, "moved")
		if n := origins["a"].Heads.Load(); n != 0 {
			t.Errorf("the lost zone was asked %d times", n)
		}
	})

	t.Run("this edge's own zone is never lost", func(t *testing.T) {
		r, _ := zoneStage(t)
		r.Forwarder.SetZoneDead("az1", true)
		r.Forwarder.ZoneFailed("az1", time.Now())
		if r.Forwarder.Demoted("az1") {
			t.Error("demoted")
		}
	})

	t.Run("real failures count", func(t *testing.T) {
		r := NewRig(t, Patient(t))
		r.Configure(UsersConfig(federation.Strict))
		r.Stage(Backend{"a", "az2", "v2", nil}, Backend{"b", "az3", "v2", Answering("moved")})
		r.Forwarder.SetZoneDead("az2", true)
		r.Send(Request{Method: "POST", Tag: "v2-beta"}).Expect(t, 200, "moved")
		if !r.Forwarder.Demoted("az2") {
			t.Error("a refused connection is no failure")
		}
	})

	t.Run("where there is nothing else the lost zone serves", func(t *testing.T) {
		r := NewRig(t, Patient(t))
		r.Configure(UsersConfig(federation.Strict))
		released := make(chan struct{})
		var asked atomic.Int64
		origins := r.Stage(Backend{"a", "az2", "v2", func(_ *Origin, nc net.Conn, _ string) bool {
			if asked.Add(1) == 1 {
				return Hang(nil, nc, "")
			}
			<-released
			_, err := io.WriteString(nc, "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nback")
			return err == nil
		}})
		get := asking(r, origins["a"], Request{Method: "GET", Tag: "v2-beta"})
		r.Forwarder.SetZoneDead("az2", true)
		failZone(r)
		Eventually(t, "it is asked again", func() bool { return asked.Load() == 2 })
		close(released)
		(<-get).Expect(t, 200, "back")
	})
}

// TestAnswerIsNoLoss: a response, be it 503, shows that a zone is reached, although its
// edges are dead. So does one after a failure.
func TestAnswerIsNoLoss(t *testing.T) {
	r := NewRig(t, Patient(t))
	r.Configure(UsersConfig(federation.Strict))
	r.Stage(Backend{"here", "az1", "v1", Answering("here")}, Backend{"there", "az2", "v2", RespondWith(Unavailable)})
	r.Forwarder.SetZoneDead("az2", true)
	if r.Ask("GET", "/", Tagged).Expect(t, 503, "busy"); r.Forwarder.Demoted("az2") {
		t.Error("a response of 503 demoted the zone")
	}
	r.Forwarder.SetZoneDead("az2", false)
	failZone(r)
	r.Ask("GET", "/", Tagged).Expect(t, 503, "busy")
	if r.Forwarder.SetZoneDead("az2", true); r.Forwarder.Demoted("az2") {
		t.Error("a failure before the last response demoted the zone")
	}
}
