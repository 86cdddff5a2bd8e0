package forward_test

import (
	"fmt"
	"net"
	"net/http"
	"runtime"
	"slices"
	"testing"
	"time"
	"weak"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/balance"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/identity"
	"github.com/grayfed/grayfed/federation"
)

func hashing(keys ...policy.HashKey) gateway.Config {
	config := UsersConfig(federation.Strict)
	config.Policies = map[string]policy.Service{"users": {Balance: policy.ConsistentHash, Hash: keys}}
	return config
}

// What has the same key stays together, whatever it comes from and in all zones of
// the region; the first key that a request has decides.
func TestHashKeys(t *testing.T) {
	r := NewRig(t, nil)
	r.Configure(hashing(policy.HashKey{Header: "X-User"}, policy.HashKey{Cookie: "session"}, policy.HashKey{Query: "user"}))
	var slots []Backend
	for n := range 8 {
		name := fmt.Sprintf("e%d", n)
		slots = append(slots, Backend{name, []string{"az1", "az2"}[n%2], "v1", Answering(name)})
	}
	r.Stage(slots...)
	owner := func(path string, fields ...string) string {
		t.Helper()
		first := r.Ask("GET", path, fields...).Text
		for range 4 {
			if again := r.Ask("GET", path, fields...).Text; again != first {
				t.Fatalf("%s %v: %s, then %s", path, fields, first, again)
			}
		}
		return first
	}
	owners := make(map[string]bool)
	for n := range 30 {
		user := fmt.Sprintf("user-%d", n)
		want := owner("/a", "X-User: "+user)
		owners[want] = true
		for _, fields := range [][]string{
			{"x-user: " + user, "Cookie: session=other"},
			{"Cookie: a=b; session=" + user + "; c=d"},
		} {
			if got := owner("/b?user=another", fields...); got != want {
				t.Errorf("%v goes to %s, want %s", fields, got, want)
			}
		}
		if got := owner("/c?x=1&user=" + user); got != want {
			t.Errorf("parameter %s goes to %s, want %s", user, got, want)
		}
	}
	if len(owners) != 8 {
		t.Errorf("30 keys at %d of the 8 endpoints", len(owners))
	}
	// The twin: without a key a request goes anywhere.
	seen := make(map[string]bool)
	for range 60 {
		seen[r.Ask("GET", "/d?userx=1", "Cookie: xsession=1").Text] = true
	}
	if len(seen) < 4 {
		t.Errorf("requests without a key went to %d endpoints", len(seen))
	}
	// A route's own keys come before its service's.
	config := hashing(policy.HashKey{Header: "X-User"})
	config.Routes[0].Hash = []policy.HashKey{{ClientIP: true}}
	r.Configure(config)
	want := owner("/a", "X-User: 1")
	for n := range 20 {
		if got := owner("/a", fmt.Sprintf("X-User: %d", n)); got != want {
			t.Errorf("one client at %s and %s", got, want)
		}
	}
}

// When the owner of a key fails, another endpoint takes the request.
func TestHashedRequestsAreTriedAgain(t *testing.T) {
	r := NewRig(t, Patient(t))
	r.Configure(hashing(policy.HashKey{Header: "X-User"}))
	r.Stage(Backend{"a", "az1", "v1", nil}, Backend{"b", "az1", "v1", Answering("b")}, Backend{"c", "az2", "v1", Answering("c")})
	for n := range 20 {
		if a := r.Ask("GET", "/", fmt.Sprintf("X-User: %d", n)); a.StatusCode != http.StatusOK {
			t.Errorf("key %d: %d", n, a.StatusCode)
		}
	}
}

// TestSessionsStay: while an endpoint lives, its sessions stay there, and all edges of
// the region agree, whatever happens to other endpoints, in which order they learn of
// it, and however long ago that was.
func TestSessionsStay(t *testing.T) {
	const sessions = 2000
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	all := func(but ...string) (list []*federation.Instance) {
		for n := range 12 {
			id := fmt.Sprint("e", n)
			if !slices.Contains(but, id) {
				list = append(list, Instance(id, []string{"az1", "az2", "az3"}[n%3], "v1", fmt.Sprint("10.0.0.", n+1, ":80")))
			}
		}
		return list
	}
	var edges []*Rig
	for _, zone := range []string{"az1", "az2"} {
		r := NewRig(t, func(o *Options) {
			o.Topology.Zone = zone
			o.Now = func() time.Time { return now }
		})
		r.Configure(hashing(policy.HashKey{Header: "X-User"}))
		r.Register(all()...)
		edges = append(edges, r)
	}
	var before []string
	// look returns how many sessions have left an endpoint that is not among the given.
	look := func(what string, gone ...string) (moved int) {
		t.Helper()
		var first []string
		for _, r := range edges {
			r.Forwarder.Refresh(now)
			at := make([]string, sessions)
			for n := range at {
				e := r.Gateway.Explain(gateway.Query{Path: "/", Header: []exchange.Field{{Name: "X-User", Value: fmt.Sprint(n)}}})
				at[n] = e.Chosen.Instance.ID
				if e.Chosen.Instance.Zone == "az3" {
					t.Fatalf("%s: session %d is in another region", what, n)
				}
			}
			if first == nil {
				first = at
			}
			if !slices.Equal(at, first) {
				t.Fatalf("%s: the edges do not agree", what)
			}
		}
		for n := range before {
			if before[n] != first[n] && !slices.Contains(gone, before[n]) {
				moved++
			}
		}
		before = first
		return moved
	}
	look("at first")
	start := before
	for _, step := range []struct {
		what string
		do   func(r *Rig, at int)
		gone []string
	}{
		{what: "an hour later", do: func(*Rig, int) { now = now.Add(30 * time.Minute) }},
		{"half of az1 fails", func(r *Rig, at int) {
			r.Sick([]string{"e0", "e3"}[at]) // each edge learns it in another order
			r.Sick("e0", "e3")
		}, []string{"e0", "e3"}},
		{what: "and is removed", do: func(r *Rig, _ int) { r.Register(all("e0", "e3")...) }},
		{what: "which is long ago", do: func(*Rig, int) { now = now.Add(30 * time.Minute) }},
		{"one of az2 leaves", func(r *Rig, _ int) { r.Register(all("e0", "e3", "e4")...) }, []string{"e4"}},
	} {
		for at, r := range edges {
			step.do(r, at)
		}
		if moved := look(step.what, step.gone...); moved > 0 {
			t.Errorf("%s: %d of %d sessions left an endpoint that lives", step.what, moved, sessions)
		}
	}
	for _, r := range edges {
		r.Register(all()...)
		r.Sick()
	}
	look("all are back")
	if !slices.Equal(before, start) {
		t.Error("not all sessions came back with their endpoints")
	}
}

// TestSessionsLeaveALostZone, and only those that are there.
func TestSessionsLeaveALostZone(t *testing.T) {
	r := NewRig(t, nil)
	r.Configure(hashing(policy.HashKey{Header: "X-User"}))
	r.Register(
		Instance("a", "az1", "v1", "10.0.0.1:80"), Instance("b", "az1", "v1", "10.0.0.2:80"),
		Instance("c", "az2", "v1", "10.0.0.3:80"), Instance("d", "az2", "v1", "10.0.0.4:80"),
	)
	look := func() (at [200]*federation.Instance) {
		for n := range at {
			at[n] = r.Gateway.Explain(gateway.Query{Path: "/", Header: []exchange.Field{{Name: "X-User", Value: fmt.Sprint(n)}}}).Chosen.Instance
		}
		return at
	}
	before := look()
	r.Forwarder.SetZoneDead("az2", true)
	r.Forwarder.ZoneFailed("az2", time.Now())
	for n, at := range look() {
		if at.Zone == "az2" || before[n].Zone == "az1" && at.ID != before[n].ID {
			t.Errorf("session %d was at %s, and is at %s when az2 is lost", n, before[n].ID, at.ID)
		}
	}
	r.Forwarder.SetZoneDead("az2", false)
	for n, at := range look() {
		if at.ID != before[n].ID {
			t.Errorf("session %d was at %s, and is at %s when az2 is back", n, before[n].ID, at.ID)
		}
	}
}

// TestClosedConnectionMovesNoSession: an endpoint that closes idle connections is still
// there.
func TestClosedConnectionMovesNoSession(t *testing.T) {
	r := NewRig(t, nil)
	r.Configure(hashing(policy.HashKey{Header: "X-User"}))
	var slots []Backend
	for n := range 4 {
		name := fmt.Sprint("e", n)
		slots = append(slots, Backend{name, []string{"az1", "az2"}[n%2], "v1", func(o *Origin, nc net.Conn, head string) bool {
			if o.Heads.Load()%3 == 2 { // the second request on a connection, then the same again
				return Reset(o, nc, head)
			}
			return Answering(name)(o, nc, head)
		}})
	}
	origins := r.Stage(slots...)
	for user := range 12 {
		key := fmt.Sprint("X-User: ", user)
		want := r.Ask("GET", "/", key).Text
		r.Settled()
		if got := r.Ask("GET", "/", key).Text; got != want {
			t.Errorf("user %d is at %s, and at %s after %s closed a connection", user, want, got, want)
		}
		r.Settled()
		for range admission.BudgetTicks + 1 { // what is tried here is not the budget
			r.Forwarder.Refresh(time.Now())
		}
		if asked := origins[want].Heads.Load(); asked%3 != 0 {
			t.Fatalf("%s was asked %d times: no connection was closed", want, asked)
		}
	}
}

// TestBusySessionStays: requests of one session go to the same endpoint, however
// many of them there are at once, unless a load bound is set.
func TestBusySessionStays(t *testing.T) {
	for _, bound := range []float64{0, 1.25} {
		r := NewRig(t, nil)
		config := hashing(policy.HashKey{Cookie: "session"})
		config.Policies["users"] = policy.Service{Balance: policy.ConsistentHash, Hash: config.Policies["users"].Hash, HashBalanceFactor: int(100 * bound)}
		r.Configure(config)
		var slots []Backend
		for _, zone := range []string{"az1", "az2"} {
			slots = append(slots, Backend{"in-" + zone, zone, "v1", Answering("in-" + zone)})
		}
		r.Stage(slots...)
		for session := range 10 {
			cookie := fmt.Sprint("Cookie: session=", session)
			want := r.Ask("GET", "/", cookie).Text
			for _, others := range []int64{1, 500} {
				r.Settled()
				endpoint(r, want).Slots().Add(others)
				got := r.Ask("GET", "/", cookie).Text
				endpoint(r, want).Slots().Add(-others)
				if stays := others == 1 || bound == 0; stays != (got == want) {
					t.Errorf("bound %g: with %d more requests at once, session %d is at %s and %s", bound, others, session, want, got)
				}
			}
		}
	}
}

// TestRequestsWithoutAKeyAreSpreadByWeight, exactly.
func TestRequestsWithoutAKeyAreSpreadByWeight(t *testing.T) {
	g, prepare, x := Pipeline(t, func(c *gateway.Config, _ *Options) {
		*c = hashing(policy.HashKey{Header: "X-User"})
	})
	asked := make(map[string]int)
	for range 1000 {
		prepare(x)
		x.Request.Header.Del(exchange.FieldXReleaseTag)
		g.Serve(x)
		asked[g.Forwarder.RequestOf(x).Instance().ID]++
		g.Done(x, nil)
	}
	if asked["v1-a"] != 500 || asked["v1-b"] != 500 {
		t.Errorf("two endpoints of the same weight got %v of 1000 requests", asked)
	}
}

// TestRingsEndWithTheirPlan: nothing is kept of a release that is gone, and what did
// not change is not made again.
func TestRingsEndWithTheirPlan(t *testing.T) {
	r := NewRig(t, nil)
	config := hashing(policy.HashKey{Cookie: "session"})
	r.Configure(config)
	r.Register(Instance("stable", "az1", "v1", "10.0.0.1:80"), Instance("canary", "az1", "v2", "10.0.0.2:80"))
	ring := func(subset string) *balance.Ring {
		return r.Forwarder.Service("users").Plan().Ring(subset, "az1")
	}
	forgotten := weak.Make(ring("v2-beta"))
	config.Releases = nil
	r.Configure(config)
	runtime.GC()
	if forgotten.Value() != nil {
		t.Error("the ring of a deleted release is kept")
	}
	// Each new ranking takes 192 KiB.
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range 100 {
		r.Configure(config)
	}
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / 100; each > 100<<10 {
		t.Errorf("the same configuration again takes %d KiB", each>>10)
	}
}

// TestSessionsStayInPanic: all endpoints are judged unhealthy, and used all the same. Sessions
// stay where they are.
func TestSessionsStayInPanic(t *testing.T) {
	r := NewRig(t, func(o *Options) { o.PanicThreshold = 50 })
	r.Configure(hashing(policy.HashKey{Header: "X-User"}))
	var slots []Backend
	var ids []string
	for n := range 6 {
		ids = append(ids, fmt.Sprint("e", n))
		slots = append(slots, Backend{ids[n], fmt.Sprint("az", 1+n%2), "v1", Answering(ids[n])})
	}
	r.Stage(slots...)
	at := func(user int) string { return r.Ask("GET", "/", fmt.Sprint("X-User: ", user)).Text }
	var before [20]string
	for user := range before {
		before[user] = at(user)
	}
	r.Sick(ids...)
	for user := range before {
		if now := at(user); now != before[user] {
			t.Errorf("user %d was at %s, and is at %s", user, before[user], now)
		}
	}
}

// subjectInHeader stands for an authenticator.
type subjectInHeader struct{}

func (s subjectInHeader) Compile(filter.Route, []filter.Filter) (filter.Filter, error) { return s, nil }

func (subjectInHeader) Request(r *filter.Request) *filter.LocalReply {
	if subject, ok := r.Request.Header.GetName("subject"); ok {
		r.Identity, _ = identity.New(map[string]any{"sub": subject})
	}
	return nil
}

func TestHashByClaim(t *testing.T) {
	r, config := NewRig(t, nil), hashing(policy.HashKey{Claim: "sub"}, policy.HashKey{Header: "X-User"})
	config.Routes[0].Filters = []filter.Config{subjectInHeader{}}
	r.Configure(config)
	r.Stage(Backend{"a", "az1", "v1", Answering("a")}, Backend{"b", "az1", "v1", Answering("b")})
	for n := range 20 {
		user := fmt.Sprint("user-", n)
		r.Ask("GET", "/", "subject: "+user, "X-User: other").Expect(t, 200, r.Ask("GET", "/", "X-User: "+user).Text)
	}
}
