package forward_test

import (
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/forward"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

// silence has an origin take no connection any more, while those that stand
// stay as they are.
func silence(o *Origin) { _ = o.Listener.Close() }

func TestUnreachable(t *testing.T) {
	// eject has requests fail to connect to "a" until it is ejected; spent: what
	// they add to the retry budget is taken out of it.
	eject := func(r *Rig, spent bool) {
		for range PatientFailures - 10 {
			endpoint(r, "a").Tracker().ConnectFailure(time.Now().UnixNano())
		}
		Eventually(t, "a is ejected", func() bool {
			if spent {
				for r.Forwarder.Service("users").Budget().Take() {
				}
			}
			r.Send(Request{Method: "GET", Tag: "v2-beta"})
			return endpoint(r, "a").Tracker().Ejected()
		})
	}

	t.Run("what waits is tried elsewhere", func(t *testing.T) {
		r, origins := zoneStage(t)
		get := asking(r, origins["a"], Request{Method: "GET", Tag: "v2-beta"})
		put := asking(r, origins["a"], Request{Method: "PUT", Tag: "v2-beta", Body: "hello"})
		silence(origins["a"])
		eject(r, false)
		(<-get).Expect(t, 200, "moved")
		(<-put).Expect(t, 200, "moved")
		if n := origins["a"].Heads.Load(); n != 2 {
			t.Errorf("a was asked %d times", n)
		}
	})

	t.Run("what is not replayable waits on", func(t *testing.T) {
		r, origins := zoneStage(t)
		post := asking(r, origins["a"], Request{Method: "POST", Tag: "v2-beta", Body: "hello"})
		silence(origins["a"])
		eject(r, false)
		if n := endpoint(r, "a").InFlight(); n != 1 {
			t.Errorf("%d wait", n)
		}
		origins["a"].Kill()
		(<-post).Expect(t, 502, "upstream-failed")
	})

	t.Run("where there is nothing else, all waits on", func(t *testing.T) {
		r := NewRig(t, Patient(t))
		r.Configure(UsersConfig(federation.Strict))
		waits, open := gate("after all")
		origins := r.Stage(Backend{"a", "az2", "v2", waits}, Backend{"c", "az1", "v1", Answering("baseline")})
		get := asking(r, origins["a"], Request{Method: "GET", Tag: "v2-beta"})
		silence(origins["a"])
		eject(r, false)
		close(open)
		(<-get).Expect(t, 200, "after all")
	})

	t.Run("another edge leads to the only endpoint", func(t *testing.T) {
		waiting, release := make(chan struct{}, 1), make(chan struct{})
		a := &fakeEdge{id: "a", answer: silentUntil(waiting, release)}
		b := &fakeEdge{id: "b", answer: says(200, "served;instance=canary")}
		r := peered(t, a, b)
		r.Configure(UsersConfig(federation.Strict))
		r.Register(Instance("canary", "az2", "v2", "192.0.2.9:80"))
		get, post := make(chan Response, 1), make(chan Response, 1)
		go func() { get <- r.Ask("GET", "/", Tagged, Explain) }()
		<-waiting
		r.Forwarder.SetPeer(edgeOf("b", federation.EdgeSuspect), false) // all else goes to a
		go func() { post <- r.Ask("POST", "/", Tagged, Explain, "Content-Length: 0") }()
		<-waiting
		a.answers(unreachable)
		for range forward.PeerFailures {
			r.Ask("GET", "/", Tagged).Expect(t, 200, "")
		}
		Eventually(t, "the GET leaves a", func() bool { return r.Forwarder.PeerInFlight("a") == 1 })
		got := <-get
		got.Expect(t, 200, "")
		if decision := got.Header.Get("x-gray-decision"); !strings.HasSuffix(decision, "instance=canary; through=b") {
			t.Errorf("the GET: %s", decision)
		}
		close(release) // what cannot be sent again has waited on
		got = <-post
		got.Expect(t, 200, "")
		if decision := got.Header.Get("x-gray-decision"); !strings.HasSuffix(decision, "through=a") {
			t.Errorf("the POST: %s", decision)
		}
	})

	t.Run("where no other edge lets it in, it waits on", func(t *testing.T) {
		waiting, release := make(chan struct{}, 1), make(chan struct{})
		a := &fakeEdge{id: "a", answer: silentUntil(waiting, release)}
		b := &fakeEdge{id: "b", answer: unreachable}
		r := peered(t, a, b)
		r.Configure(UsersConfig(federation.Strict))
		r.Register(Instance("canary", "az2", "v2", "192.0.2.9:80"))
		get := make(chan Response, 1)
		go func() { get <- r.Ask("GET", "/", Tagged, Explain) }()
		<-waiting
		a.answers(unreachable)
		for range forward.PeerFailures { // b is the less busy one, so that it is ejected first
			r.Ask("GET", "/", Tagged).Expect(t, 502, "connect-failed")
		}
		close(release)
		got := <-get
		got.Expect(t, 200, "")
		if decision := got.Header.Get("x-gray-decision"); !strings.HasSuffix(decision, "through=a") {
			t.Errorf("decision %s", decision)
		}
	})

	t.Run("what no retry is left for waits on", func(t *testing.T) {
		r := NewRig(t, Patient(t))
		config := UsersConfig(federation.Strict)
		config.Routes[0].Retries = 0
		r.Configure(config)
		waits, open := gate("after all")
		origins := r.Stage(
			Backend{"a", "az2", "v2", waits}, Backend{"b", "az3", "v2", Answering("moved")}, Backend{"c", "az1", "v1", Answering("baseline")},
		)
		get := asking(r, origins["a"], Request{Method: "GET", Tag: "v2-beta"})
		silence(origins["a"])
		eject(r, false)
		close(open)
		(<-get).Expect(t, 200, "after all")
	})

	t.Run("without a budget all waits on, until the zone is lost", func(t *testing.T) {
		r, origins := zoneStage(t)
		get := asking(r, origins["a"], Request{Method: "GET", Tag: "v2-beta"})
		silence(origins["a"])
		eject(r, true)
		if n := endpoint(r, "a").InFlight(); n != 1 {
			t.Errorf("%d wait", n)
		}
		r.Forwarder.SetZoneDead("az2", true)
		(<-get).Expect(t, 200, "moved")
	})
}
