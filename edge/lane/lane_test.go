package lane_test

import (
	"fmt"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/lane"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// rig is an assigner with the services web and orders. Release r covers orders.
type rig struct {
	*lane.Assigner
	services map[string]*lane.Service
	meter    *rollout.Meter
}

func release(name string, percent float64, users rollout.Users) lane.Release {
	return lane.Release{Percent: percent, Spec: &rollout.Spec{Release: &federation.Release{Name: name}, Users: users, Analysis: rollout.DefaultAnalysis()}}
}

var byUser = rollout.Users{StickyBy: []rollout.UserKey{{Cookie: "session"}, {Header: "x-user"}, {ClientIP: true}}}

func newRig(percent float64, users rollout.Users, others ...lane.Release) *rig {
	g := &rig{Assigner: lane.New(), meter: new(rollout.Meter)}
	g.services = g.SetServices(map[string]bool{"web": true, "orders": true})
	r := release("r", percent, users)
	if r.Meters = map[string]*rollout.Meter{"orders": g.meter}; percent > 0 {
		g.SetReleases(append([]lane.Release{r}, others...))
	}
	return g
}

// request is a request in flight.
type request struct {
	filter.Request
	lane lane.Request
}

// prepare reads the header as the gateway does.
func (r *request) prepare(trusts bool, header []exchange.Field) {
	r.lane.Reset()
	r.Request.Request.Header.Reset()
	r.Text, r.Tag = r.Text[:0], route.RequestTag{}
	for _, field := range header {
		switch field.ID {
		case exchange.FieldXReleaseTag:
			if r.Tag = (route.RequestTag{Value: field.Value, Accepted: trusts}); !trusts {
				continue
			}
		case exchange.FieldBaggage:
			r.lane.HasBaggage = true
		case exchange.FieldTraceparent:
			r.lane.Traceparent = field.Value
		case exchange.FieldXRequestID:
			r.lane.ReceivedID = field.Value
		default:
		}
		r.Request.Request.Header.Append(field)
	}
}

func newRequest(client string) *request {
	x := &exchange.Exchange{Start: time.Now()}
	return &request{Request: filter.Request{Exchange: x, Client: client, ID: fmt.Sprintf("%032p", x)}}
}

func fields(lines ...string) (header []exchange.Field) {
	for _, line := range lines {
		name, value, _ := strings.Cut(line, ": ")
		header = append(header, exchange.Field{Name: name, Value: value, ID: exchange.LookupField(name)})
	}
	return header
}

func (g *rig) send(service, client string, trusts bool, header ...string) *request {
	r := newRequest(client)
	r.prepare(trusts, fields(header...))
	g.Assign(&r.Request, &r.lane, g.services[service], trusts)
	return r
}

func (r *request) sent(name string) string {
	value, _ := r.Request.Request.Header.GetName(name)
	return value
}

// keyOn returns a key, such as an address, that is in the cohort of r at 50% or not.
func keyOn(canary bool, format string) string {
	for n := 1; ; n++ {
		if key := fmt.Sprintf(format, n); rollout.NewCohort("r", 50).Contains(rollout.HashUser(key)) == canary {
			return key
		}
	}
}

var in, out, inIP, outIP = keyOn(true, "u%d"), keyOn(false, "u%d"), keyOn(true, "10.0.0.%d"), keyOn(false, "10.0.0.%d")

func TestWhoGetsTheRelease(t *testing.T) {
	users := byUser
	users.Always = rollout.Match{{Key: rollout.UserKey{Header: "x-team"}, Equal: "canary"}}
	users.Never = rollout.Match{{Key: rollout.UserKey{Cookie: "plan"}, Equal: "gold"}}
	g := newRig(50, users)
	for _, c := range []struct {
		client    string
		untrusted bool
		header    []string
		want      string
		measured  bool
	}{
		{inIP, false, nil, "r", true},
		{outIP, false, nil, "baseline", true},
		{outIP, false, []string{"X-User: " + in}, "r", true},
		{inIP, false, []string{"X-User: " + in, "cookie: a=b; session=" + out}, "baseline", true},
		{outIP, false, []string{"x-team: canary"}, "r", true},
		{outIP, false, []string{"x-team: canary2"}, "baseline", true},
		{inIP, false, []string{"x-team: canary", "cookie: plan=gold"}, "baseline", false},
		{inIP, false, []string{"x-release-tag: baseline"}, "baseline", true},
		{outIP, false, []string{"x-release-tag: r"}, "r", true},
		{outIP, false, []string{"baggage: a=b, grayfed-release = r%2cq;p=1"}, "r,q", true},
		{outIP, false, []string{"baggage: grayfed-release=r%0Aq"}, "baseline", true},
		{outIP, true, []string{"x-release-tag: r", "baggage: grayfed-release=r"}, "baseline", true},
		{inIP, true, []string{"x-release-tag: baseline"}, "r", true},
	} {
		r := g.send("orders", c.client, !c.untrusted, c.header...)
		if r.Tag.Value != c.want || !r.Tag.Accepted || r.sent("x-release-tag") != c.want || r.lane.Measured() != c.measured {
			t.Errorf("%s %q: tag %+v, sent %q, measured %t; want %s, %t", c.client, c.header, r.Tag, r.sent("x-release-tag"), r.lane.Measured(), c.want, c.measured)
		}
	}
}

func TestTagAndBaggageListTheReleases(t *testing.T) {
	g := newRig(50, byUser, release("nobody", 0, byUser), release("s", 100, byUser))
	r := g.send("web", outIP, true, "x-user: "+in, "baggage: a=1,grayfed-service=forged", "Baggage: b=2;p")
	want := fmt.Sprintf("grayfed-release=r%%2Cs,grayfed-service=web,grayfed-user=%x,a=1,b=2;p", uint32((31*31+31+1)*rollout.HashUser(in)))
	if r.sent("x-release-tag") != "r,s" || r.sent("baggage") != want || r.Request.Request.Header.Count(exchange.FieldBaggage) != 1 || r.lane.Measured() {
		t.Errorf("got %v, want the baggage %s", r.Request.Request.Header.All(), want)
	}
	idle := newRig(0, byUser)
	if r := idle.send("web", inIP, true, "baggage: a=1,  b=2"); r.sent("x-release-tag") != "" || r.sent("baggage") != "a=1,  b=2" {
		t.Errorf("without a release: %v", r.Request.Request.Header.All())
	}
	if r := idle.send("web", inIP, false, "baggage: grayfed-release=r,+%20Grayfed%2Drelease=r,g%67rayfed%2duser=1"); r.Request.Request.Header.Len() != 0 {
		t.Errorf("from a client that may not choose: %v", r.Request.Request.Header.All())
	}
}

func TestVisitorsGetACookie(t *testing.T) {
	users := rollout.Users{StickyBy: []rollout.UserKey{{Header: "x-user"}}, CookieMaxAge: time.Hour}
	g, sides := newRig(50, users, release("nobody", 0, users)), make(map[string]bool)
	cookies := func(r *request) []exchange.Field {
		r.lane.SetCookie(&r.Request)
		return r.Response.Header.All()
	}
	for range 64 {
		first := g.send("orders", inIP, true)
		set := cookies(first)
		cookie, attributes, _ := strings.Cut(set[0].Value, ";")
		next := g.send("orders", outIP, true, "cookie: "+cookie)
		if sides[first.Tag.Value] = true; len(set) != 1 || attributes != " Path=/; HttpOnly; SameSite=Lax; Max-Age=3600" || next.Tag != first.Tag || cookies(next) != nil {
			t.Fatalf("with %v, %s became %s", set, first.Tag.Value, next.Tag.Value)
		}
	}
	if len(sides) != 2 || cookies(g.send("orders", inIP, true, "x-user: "+in)) != nil {
		t.Errorf("visitors got %v, or a user with a key got a cookie", sides)
	}
	users.CookieMaxAge = 0
	if r := newRig(99, users).send("orders", inIP, true); r.Tag.Value != "baseline" || r.lane.Measured() || cookies(r) != nil {
		t.Errorf("without set_cookie a visitor gets %+v", r.Tag)
	}
}

// The service web, at an address that is in the cohort, calls orders for a user who is not.
func TestServicesThatDropTheTagAreNamed(t *testing.T) {
	const trace = "traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	for name, c := range map[string]struct {
		passes         func(*request) []string
		knownAddress   bool
		lost, restored uint64
	}{
		"the tag":        {passes: func(r *request) []string { return []string{"x-release-tag: " + r.sent("x-release-tag")} }, knownAddress: true},
		"baggage":        {passes: func(r *request) []string { return []string{"baggage: " + r.sent("baggage")} }, restored: 1},
		"the request id": {passes: func(r *request) []string { return []string{"x-request-id: " + r.ID} }, lost: 1},
		"the trace":      {passes: func(*request) []string { return []string{trace} }, lost: 1, knownAddress: true},
		"nothing":        {passes: func(*request) []string { return nil }, lost: 1, knownAddress: true},
		"the user":       {passes: func(*request) []string { return []string{"x-user: " + out} }, knownAddress: true},
	} {
		g := newRig(50, byUser)
		if c.knownAddress {
			catalog := federation.NewCatalog(federation.CatalogOptions{NewRuntime: func(*federation.Instance) federation.Runtime { return nil }})
			catalog.Replace([]*federation.Instance{{Key: federation.Key{Service: "web", ID: "a"}, Address: netip.MustParseAddrPort(inIP + ":80").String()}}, 1)
			g.SetAddresses(catalog.Snapshot())
		}
		inner := g.send("orders", inIP, true, c.passes(g.send("web", "192.0.2.1", true, "x-user: "+out, trace))...)
		var want []lane.Loss
		got := g.Losses()
		if c.lost+c.restored > 0 {
			want = []lane.Loss{{Service: "web", Lost: c.lost, Restored: c.restored, Last: inner.Start.UTC()}}
		}
		if inner.Tag.Value != "baseline" || !reflect.DeepEqual(got, want) {
			t.Errorf("web passes on %s: tag %q, losses %+v, want %+v", name, inner.Tag.Value, got, want)
		}
	}
	g := newRig(50, byUser)
	first := g.send("web", inIP, true, trace)
	g.send("orders", outIP, true, trace, "baggage: "+first.sent("baggage"), "x-release-tag: r")
	second := g.send("web", inIP, true, trace)
	id := first.ID
	first.lane.Reset()
	g.send("web", outIP, true, "x-request-id: "+id, "baggage: grayfed-service=web")
	if g.send("web", outIP, true, "baggage: grayfed-release=r,grayfed-service=invented"); second.Tag.Value != "r" || g.Losses() != nil {
		t.Errorf("a client with two requests in one trace gets %q, losses %+v", second.Tag.Value, g.Losses())
	}
}

func TestErrorsOfATesterCountAsOneUser(t *testing.T) {
	g := newRig(50, byUser)
	for n := range 10 {
		g.Observe(&g.send("orders", outIP, true, fmt.Sprintf("baggage: grayfed-release=r,grayfed-user=%d", n+1)).lane, lane.Outcome{Release: "r", Failed: true}, time.Now().Add(time.Duration(n)*100*time.Millisecond))
	}
	if got := g.meter.Flush(50, 0).Windows[0].Errors.Canary; got != 1 {
		t.Errorf("%d errors count", got)
	}
}

func TestCoarseKeyOfAnotherReleaseKeepsUsersApart(t *testing.T) {
	g := newRig(50, byUser)
	g.SetReleases([]lane.Release{release("a", 1, rollout.Users{StickyBy: []rollout.UserKey{{ClientIP: true}}}), release("r", 0, byUser), release("z", 1, rollout.Users{})})
	if a, b := g.send("web", outIP, true, "x-user: a"), g.send("web", outIP, true, "x-user: b"); a.sent("baggage") == b.sent("baggage") {
		t.Errorf("both users have %s", a.sent("baggage"))
	}
}

func TestObserve(t *testing.T) {
	g := newRig(50, byUser)
	for _, o := range []lane.Outcome{{Release: "r", Failed: true}, {Release: "r", Latency: 2 * time.Second}, {Latency: time.Second}, {Abandoned: true, Latency: time.Millisecond}, {Release: "r", Abandoned: true, Latency: time.Second / 2}, {Release: "other", Failed: true}} {
		g.Observe(&g.send("orders", inIP, true).lane, o, time.Now())
	}
	if r := g.meter.Flush(50, 0); r.Canary != (rollout.Counts{Requests: 3, Errors: 1, Slow: 2}) || r.Baseline != (rollout.Counts{Requests: 1}) {
		t.Errorf("canary %+v, baseline %+v", r.Canary, r.Baseline)
	}
}

var browser = []string{"user-agent: Mozilla/5.0", "accept: */*", "accept-language: en", "cookie: theme=dark; session=0af7651916cd43dd8448eb211c80319c"}

func TestAssignAllocatesNothing(t *testing.T) {
	users := rollout.Users{StickyBy: []rollout.UserKey{{Cookie: "session"}}, CookieMaxAge: time.Hour}
	g := newRig(50, users, release("s", 100, users))
	for _, lines := range [][]string{browser, nil, {"baggage: a=b,grayfed-release=r%2Cs,grayfed-user=zz,grayfed-service=web"}, {"x-release-tag: r", "traceparent: " + strings.Repeat("0", 55)}} {
		r, header := newRequest(inIP), fields(lines...)
		if n := testing.AllocsPerRun(100, func() {
			r.prepare(true, header)
			r.Response.Header.Reset()
			g.Assign(&r.Request, &r.lane, g.services["orders"], true)
			r.lane.SetCookie(&r.Request)
			g.Observe(&r.lane, lane.Outcome{Failed: true}, r.Start)
		}); n > 0 {
			t.Errorf("%q: %g allocations", lines, n)
		}
	}
}

// BenchmarkCohort finds a user's key among a browser's cookies, decides, and writes tag and baggage.
// The floor only fills the header. The goal for the difference is 200 ns.
func BenchmarkCohort(b *testing.B) {
	for name, percent := range map[string]float64{"floor": 0, "running": 50} {
		b.Run(name, func(b *testing.B) {
			g, r, header := newRig(percent, byUser), newRequest(inIP), fields(browser...)
			orders := g.services["orders"]
			for b.Loop() {
				r.prepare(true, header)
				g.Assign(&r.Request, &r.lane, orders, true)
			}
		})
	}
}

func FuzzBaggage(f *testing.F) {
	f.Add("a=b, grayfed-release=r%2Cs;p,grayfed-user=ff,,grayfed-service=web", true)
	f.Add("grayfed-release=%2", false)
	g := newRig(50, byUser)
	f.Fuzz(func(t *testing.T, text string, trusts bool) {
		r := g.send("orders", outIP, trusts, "baggage: "+text)
		next := g.send("orders", inIP, true, "baggage: "+r.sent("baggage"))
		if !route.ValidTag(r.Tag.Value) || !trusts && r.Tag.Value != "baseline" || next.Tag.Value != strings.ReplaceAll(r.Tag.Value, " ", "") {
			t.Fatalf("tag %q, then %q", r.Tag.Value, next.Tag.Value)
		}
	})
}
