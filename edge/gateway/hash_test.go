package gateway

import (
	"fmt"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/grayfed/grayfed/edge/balance"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/federation"
)

func hashing(keys ...HashKey) Config {
	config := usersConfig(federation.Strict)
	config.Policies = map[string]Policy{"users": {Balance: ConsistentHash, Hash: keys}}
	return config
}

// What has the same key stays together, whatever it comes from and in all zones of
// the region; the first key that a request has decides.
func TestHashKeys(t *testing.T) {
	r := newRig(t, nil)
	r.configure(hashing(HashKey{HashHeader, "X-User"}, HashKey{HashCookie, "session"}, HashKey{HashQuery, "user"}))
	var places []place
	for n := range 8 {
		name := fmt.Sprintf("e%d", n)
		places = append(places, place{name, []string{"az1", "az2"}[n%2], "v1", answering(name)})
	}
	r.stage(places...)
	owner := func(path string, fields ...string) string {
		t.Helper()
		first := r.ask("GET", path, fields...).body
		for range 4 {
			if again := r.ask("GET", path, fields...).body; again != first {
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
		seen[r.ask("GET", "/d?userx=1", "Cookie: xsession=1").body] = true
	}
	if len(seen) < 4 {
		t.Errorf("requests without a key went to %d endpoints", len(seen))
	}
	// A route's own keys come before its service's.
	config := hashing(HashKey{HashHeader, "X-User"})
	config.Routes[0].Hash = []HashKey{{Source: HashClientIP}}
	r.configure(config)
	want := owner("/a", "X-User: 1")
	for n := range 20 {
		if got := owner("/a", fmt.Sprintf("X-User: %d", n)); got != want {
			t.Errorf("one client at %s and %s", got, want)
		}
	}
}

// When the owner of a key fails, another endpoint takes the request.
func TestHashedRequestsAreTriedAgain(t *testing.T) {
	r := newRig(t, patient(t))
	r.configure(hashing(HashKey{HashHeader, "X-User"}))
	r.stage(place{"a", "az1", "v1", nil}, place{"b", "az1", "v1", answering("b")}, place{"c", "az2", "v1", answering("c")})
	for n := range 20 {
		if a := r.ask("GET", "/", fmt.Sprintf("X-User: %d", n)); a.StatusCode != http.StatusOK {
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
				list = append(list, instance(id, []string{"az1", "az2", "az3"}[n%3], "v1", fmt.Sprint("10.0.0.", n+1, ":80")))
			}
		}
		return list
	}
	var edges []*rig
	for _, zone := range []string{"az1", "az2"} {
		r := newRig(t, func(o *Options) {
			o.Topology.Zone = zone
			o.Now = func() time.Time { return now }
		})
		r.configure(hashing(HashKey{HashHeader, "X-User"}))
		r.register(all()...)
		edges = append(edges, r)
	}
	var before []string
	// look returns how many sessions have left an endpoint that is not among the given.
	look := func(what string, gone ...string) (moved int) {
		t.Helper()
		var first []string
		for _, r := range edges {
			r.gateway.Refresh(now)
			at := make([]string, sessions)
			for n := range at {
				e := r.gateway.Explain(Query{Path: "/", Header: []exchange.Field{{Name: "X-User", Value: fmt.Sprint(n)}}})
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
		do   func(r *rig, at int)
		gone []string
	}{
		{what: "an hour later", do: func(*rig, int) { now = now.Add(30 * time.Minute) }},
		{"half of az1 fails", func(r *rig, at int) {
			r.sick([]string{"e0", "e3"}[at]) // each edge learns it in another order
			r.sick("e0", "e3")
		}, []string{"e0", "e3"}},
		{what: "and is removed", do: func(r *rig, _ int) { r.register(all("e0", "e3")...) }},
		{what: "which is long ago", do: func(*rig, int) { now = now.Add(30 * time.Minute) }},
		{"one of az2 leaves", func(r *rig, _ int) { r.register(all("e0", "e3", "e4")...) }, []string{"e4"}},
	} {
		for at, r := range edges {
			step.do(r, at)
		}
		if moved := look(step.what, step.gone...); moved > 0 {
			t.Errorf("%s: %d of %d sessions left an endpoint that lives", step.what, moved, sessions)
		}
	}
	for _, r := range edges {
		r.register(all()...)
		r.sick()
	}
	look("all are back")
	if !slices.Equal(before, start) {
		t.Error("not all sessions came back with their endpoints")
	}
}

// TestSessionsLeaveALostZone, and only those that are there.
func TestSessionsLeaveALostZone(t *testing.T) {
	r := newRig(t, nil)
	r.configure(hashing(HashKey{HashHeader, "X-User"}))
	r.register(
		instance("a", "az1", "v1", "10.0.0.1:80"), instance("b", "az1", "v1", "10.0.0.2:80"),
		instance("c", "az2", "v1", "10.0.0.3:80"), instance("d", "az2", "v1", "10.0.0.4:80"),
	)
	look := func() (at [200]*federation.Instance) {
		for n := range at {
			at[n] = r.gateway.Explain(Query{Path: "/", Header: []exchange.Field{{Name: "X-User", Value: fmt.Sprint(n)}}}).Chosen.Instance
		}
		return at
	}
	before := look()
	r.gateway.SetZoneDead("az2", true)
	r.gateway.zoneFailed(r.gateway.zone("az2"), time.Now())
	for n, at := range look() {
		if at.Zone == "az2" || before[n].Zone == "az1" && at.ID != before[n].ID {
			t.Errorf("session %d was at %s, and is at %s when az2 is lost", n, before[n].ID, at.ID)
		}
	}
	r.gateway.SetZoneDead("az2", false)
	for n, at := range look() {
		if at.ID != before[n].ID {
			t.Errorf("session %d was at %s, and is at %s when az2 is back", n, before[n].ID, at.ID)
		}
	}
}

// TestClosedConnectionMovesNoSession: an endpoint that closes idle connections is still
// there.
func TestClosedConnectionMovesNoSession(t *testing.T) {
	r := newRig(t, nil)
	r.configure(hashing(HashKey{HashHeader, "X-User"}))
	var places []place
	for n := range 4 {
		name := fmt.Sprint("e", n)
		places = append(places, place{name, []string{"az1", "az2"}[n%2], "v1", func(o *origin, nc net.Conn, head string) bool {
			if o.heads.Load()%3 == 2 { // the second request on a connection, then the same again
				return reset(o, nc, head)
			}
			return answering(name)(o, nc, head)
		}})
	}
	origins := r.stage(places...)
	for user := range 12 {
		key := fmt.Sprint("X-User: ", user)
		want := r.ask("GET", "/", key).body
		r.settled()
		if got := r.ask("GET", "/", key).body; got != want {
			t.Errorf("user %d is at %s, and at %s after %s closed a connection", user, want, got, want)
		}
		r.settled()
		for range budgetTicks + 1 { // what is tried here is not the budget
			r.gateway.Refresh(time.Now())
		}
		if asked := origins[want].heads.Load(); asked%3 != 0 {
			t.Fatalf("%s was asked %d times: no connection was closed", want, asked)
		}
	}
}

// TestBusySessionStays: requests of one session go to the same endpoint, however
// many of them there are at once, unless a load bound is set.
func TestBusySessionStays(t *testing.T) {
	for _, bound := range []float64{0, 1.25} {
		r := newRig(t, nil)
		config := hashing(HashKey{HashCookie, "session"})
		config.Policies["users"] = Policy{Balance: ConsistentHash, Hash: config.Policies["users"].Hash, LoadBound: bound}
		r.configure(config)
		var places []place
		for _, zone := range []string{"az1", "az2"} {
			places = append(places, place{"in-" + zone, zone, "v1", answering("in-" + zone)})
		}
		r.stage(places...)
		for session := range 10 {
			cookie := fmt.Sprint("Cookie: session=", session)
			want := r.ask("GET", "/", cookie).body
			for _, others := range []int64{1, 500} {
				r.settled()
				r.endpoint(want).inFlight.Add(others)
				got := r.ask("GET", "/", cookie).body
				r.endpoint(want).inFlight.Add(-others)
				if stays := others == 1 || bound == 0; stays != (got == want) {
					t.Errorf("bound %g: with %d more requests at once, session %d is at %s and %s", bound, others, session, want, got)
				}
			}
		}
	}
}

// TestRequestsWithoutAKeyAreSpreadByWeight, exactly.
func TestRequestsWithoutAKeyAreSpreadByWeight(t *testing.T) {
	g, prepare, x := pipeline(t, func(c *Config, _ *Options) {
		*c = hashing(HashKey{HashHeader, "X-User"})
	})
	asked := make(map[string]int)
	for range 1000 {
		prepare(x)
		x.Request.Header.Del(exchange.FieldXReleaseTag)
		g.Serve(x)
		asked[x.State.(*activeRequest).at.endpoint.ID]++
		g.Done(x, nil)
	}
	if asked["v1-a"] != 500 || asked["v1-b"] != 500 {
		t.Errorf("two endpoints of the same weight got %v of 1000 requests", asked)
	}
}

// TestRingsEndWithTheirPlan: nothing is kept of a release that is gone, and what did
// not change is not made again.
func TestRingsEndWithTheirPlan(t *testing.T) {
	r := newRig(t, nil)
	config := hashing(HashKey{HashCookie, "session"})
	r.configure(config)
	r.register(instance("stable", "az1", "v1", "10.0.0.1:80"), instance("canary", "az1", "v2", "10.0.0.2:80"))
	ring := func(subset string) *balance.Ring {
		return r.gateway.routing.Load().services["users"].current.Load().ring(subset, "az1")
	}
	forgotten := weak.Make(ring("v2-beta"))
	config.Releases = nil
	r.configure(config)
	runtime.GC()
	if forgotten.Value() != nil {
		t.Error("the ring of a deleted release is kept")
	}
	// Each new ranking takes 192 KiB.
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range 100 {
		r.configure(config)
	}
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / 100; each > 100<<10 {
		t.Errorf("the same configuration again takes %d KiB", each>>10)
	}
}

// FuzzCookie: a cookie that net/http finds is found with the same value, unless
// it is quoted or not well formed there.
func FuzzCookie(f *testing.F) {
	for _, seed := range []string{"a=b; session=x; c=d", "session=1", "session", " session =2", "session=a=b", ";;=;session=;"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if strings.ContainsAny(text, "\x00\r\n") {
			return // no codec lets it come here (RFC 9110, section 5.5)
		}
		var header exchange.Fields
		header.Append(exchange.Field{Name: "cookie", Value: text, ID: exchange.FieldCookie})
		got := cookie(&header, "session")
		known := (&http.Request{Header: http.Header{"Cookie": {text}}}).CookiesNamed("session")
		if len(known) > 0 && known[0].Value != "" && !known[0].Quoted && got == "" {
			t.Errorf("%q: got nothing, net/http has %q", text, known[0].Value)
		}
	})
}

// TestSessionsStayInPanic: all endpoints are judged unhealthy, and used all the same. Sessions
// stay where they are.
func TestSessionsStayInPanic(t *testing.T) {
	r := newRig(t, func(o *Options) { o.PanicThreshold = 50 })
	r.configure(hashing(HashKey{HashHeader, "X-User"}))
	var places []place
	var ids []string
	for n := range 6 {
		ids = append(ids, fmt.Sprint("e", n))
		places = append(places, place{ids[n], fmt.Sprint("az", 1+n%2), "v1", answering(ids[n])})
	}
	r.stage(places...)
	at := func(user int) string { return r.ask("GET", "/", fmt.Sprint("X-User: ", user)).body }
	var before [20]string
	for user := range before {
		before[user] = at(user)
	}
	r.sick(ids...)
	for user := range before {
		if now := at(user); now != before[user] {
			t.Errorf("user %d was at %s, and is at %s", user, before[user], now)
		}
	}
}
