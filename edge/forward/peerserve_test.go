package forward_test

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/balance"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward/hop"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

// hopped is what became of a request that another edge sent.
type hopped struct {
	status  int
	verdict string
	body    string
}

// sendHop sends a request to the handler for other edges.
func sendHop(r *Rig, method, hop string, fields ...string) hopped {
	r.T.Helper()
	x := &exchange.Exchange{Conn: &exchange.Conn{Remote: netip.MustParseAddrPort("192.0.2.7:1234")}, Start: time.Now()}
	x.Conn.TLS = showing("az2-edge")
	if r.PeerCertificates != nil {
		x.Conn.TLS.PeerCertificates = r.PeerCertificates
	}
	x.Request = exchange.Request{Method: method, Scheme: "https", Authority: "users.test", Path: "/a", Proto: exchange.HTTP2}
	for n := 0; n < len(fields); n += 2 {
		x.Request.Header.Add(fields[n], fields[n+1])
	}
	if hop != "" {
		x.Request.Header.Add("x-gray-hop", hop)
	}
	h := r.Gateway.PeerHandler()
	h.Serve(x)
	got := hopped{status: x.Response.Status}
	got.verdict, _ = x.Response.Header.Get(exchange.FieldXGrayHop)
	if n := x.Response.Header.Count(exchange.FieldXGrayHop); n != 1 {
		r.T.Errorf("%d verdicts", n)
	}
	for body := x.Response.Body; body != nil; {
		piece, err := body.Next()
		if err == io.EOF { //nolint:errorlint // as bodies return it
			break
		}
		if err != nil {
			r.T.Fatal(err)
		}
		got.body += string(piece)
	}
	if x.Response.Body != nil {
		_ = x.Response.Body.Close()
	}
	h.Done(x, nil)
	x.Release()
	return got
}

// showing is a connection whose other side has shown a certificate with a name.
func showing(name string, dns ...string) *tls.ConnectionState {
	certificate := &x509.Certificate{Subject: pkix.Name{CommonName: name}, DNSNames: dns}
	return &tls.ConnectionState{PeerCertificates: []*x509.Certificate{certificate}}
}

// from is what az2's edge says of a request for a subset, as this edge's
// documents have it.
func from(r *Rig, release string, change ...func(*hop.Request)) string {
	h := hop.Request{From: "az2-edge", Hops: 1, Service: "users", Release: release, Client: "198.51.100.7"}
	decision, _ := r.Forwarder.Service("users").Plan().Named(release)
	h.SelectorHash = decision.Lane.SelectorHash
	for _, c := range change {
		c(&h)
	}
	return string(h.Append(nil))
}

func receiving(o *Options) { o.Edge, o.Gateway.Peers = "az1-edge", true }

// TestHopsThatAreNotProcessed: each says why, has no body, and reached nobody.
func TestHopsThatAreNotProcessed(t *testing.T) {
	reg := prometheus.NewRegistry()
	r := NewRig(t, func(o *Options) { Patient(t)(o); receiving(o); o.Registerer = reg })
	config := UsersConfig(federation.Permissive)
	config.Releases = append(config.Releases, &federation.Release{
		Name: "paused", Paused: true, Services: map[string]federation.Selector{"users": {Version: "v2"}},
	})
	config.Policies = map[string]policy.Service{"users": {MaxRequestsPerService: 1}}
	r.Configure(config)
	here, there := NewOrigin(t, Answering("here")), NewOrigin(t, Answering("there"))
	r.Register(Instance("stable", "az1", "v1", here.Address), Instance("canary", "az2", "v2", there.Address))
	for name, c := range map[string]struct{ hop, reason string }{
		"no word":           {"", "malformed-hop"},
		"malformed":         {"from=az2-edge", "malformed-hop"},
		"sent on before":    {from(r, "", func(h *hop.Request) { h.Hops = 2 }), "hop-limit"},
		"unknown service":   {from(r, "", func(h *hop.Request) { h.Service = "orders" }), "unknown-service"},
		"unknown release":   {from(r, "", func(h *hop.Request) { h.Release = "v9" }), "unknown-subset"},
		"release elsewhere": {from(r, "", func(h *hop.Request) { h.Release = "elsewhere" }), "unknown-subset"},
		"paused":            {from(r, "", func(h *hop.Request) { h.Release = "paused" }), "unknown-subset"},
		"other selector":    {from(r, "", func(h *hop.Request) { h.SelectorHash++ }), "other-subset"},
		// It is in the sender's zone: nothing goes back.
		"canary elsewhere":       {from(r, "v2-beta"), "no-endpoint"},
		"the one that failed it": {from(r, "", func(h *hop.Request) { h.Tried = "other,stable" }), "no-endpoint"},
	} {
		got := sendHop(r, "POST", c.hop)
		if got.status != 503 || got.verdict != "not-processed;reason="+c.reason || got.body != "" {
			t.Errorf("%s: %+v, want %s", name, got, c.reason)
		}
	}
	for what, more := range map[string][]string{
		"twice":                {"x-gray-hop", from(r, "")},
		"twice, empty between": {"x-gray-hop", from(r, ""), "x-gray-hop", ""},
	} {
		if got := sendHop(r, "POST", from(r, ""), more...); got.verdict != "not-processed;reason=malformed-hop" {
			t.Errorf("%s: %+v", what, got)
		}
	}
	if here.Heads.Load() != 0 || there.Heads.Load() != 0 {
		t.Errorf("endpoints were asked %d and %d times", here.Heads.Load(), there.Heads.Load())
	}
	Eventually(t, "the log has the release", func() bool { return strings.Contains(r.Log.String(), `"release":"v2-beta"`) })
	// The twin, and that no slot was kept.
	if got := sendHop(r, "POST", from(r, "")); got != (hopped{200, "served;instance=stable", "here"}) {
		t.Errorf("the baseline: %+v", got)
	}
	r.Settled()
	if got := fmt.Sprint(Counters(t, reg)); !strings.Contains(got, "grayfed_peer_requests_total{edge=unknown,outcome=not-processed} 12") {
		t.Errorf("counted %s", got)
	}
	r.Forwarder.SetPeer(edgeOf("az2-edge", federation.EdgeAlive), false)
	sendHop(r, "POST", from(r, ""))
	if got := fmt.Sprint(Counters(t, reg)); !strings.Contains(got, "grayfed_peer_requests_total{edge=az2-edge,outcome=served} 1") {
		t.Errorf("counted %s", got)
	}
}

// TestEdgesSpeakForThemselves: whoever has the certificate of one edge cannot pass for
// another, and what it says of clients is not believed then.
func TestEdgesSpeakForThemselves(t *testing.T) {
	reached := func(hosts ...net.IP) []*x509.Certificate { return []*x509.Certificate{{IPAddresses: hosts}} }
	const served, refused = "served;instance=stable", "not-processed;reason=certificate-mismatch"
	reg := prometheus.NewRegistry()
	r := NewRig(t, func(o *Options) { Patient(t)(o); receiving(o); o.Registerer = reg })
	r.Configure(UsersConfig(federation.Strict))
	r.Register(Instance("stable", "az1", "v1", NewOrigin(t, Answering("here")).Address))
	for id, address := range map[string]string{"az2-edge": "192.0.2.1:7443", "az3-edge": "edge.az3.test:7443"} {
		edge := edgeOf(id, federation.EdgeAlive)
		edge.Peer = address
		r.Forwarder.SetPeer(edge, false)
	}
	for _, c := range []struct {
		what  string
		shown []*x509.Certificate
		said  string
		want  string
	}{
		{"its common name", showing("az2-edge").PeerCertificates, "az2-edge", served},
		{"its DNS name", showing("", "edge.internal", "az2-edge").PeerCertificates, "az2-edge", served},
		{"its address", reached(net.IPv4(192, 0, 2, 9), net.IPv4(192, 0, 2, 1)), "az2-edge", served},
		{"its host", showing("", "edge.az3.test").PeerCertificates, "az3-edge", served},
		{"its domain", showing("", "*.az3.test").PeerCertificates, "az3-edge", served},
		{"an edge that is not known yet", showing("az9-edge").PeerCertificates, "az9-edge", served},
		{"another's common name", showing("az3-edge").PeerCertificates, "az2-edge", refused},
		{"another's host", showing("", "edge.az3.test").PeerCertificates, "az2-edge", refused},
		{"another's address", reached(net.IPv4(192, 0, 2, 1)), "az3-edge", refused},
		{"nobody's name", showing("users", "users.test").PeerCertificates, "az2-edge", refused},
		{"a host of an edge that is not known", showing("", "edge.az9.test").PeerCertificates, "az9-edge", refused},
		{"no certificate", []*x509.Certificate{}, "az2-edge", refused},
	} {
		r.PeerCertificates = c.shown
		if got := sendHop(r, "GET", from(r, "", func(h *hop.Request) { h.From = c.said })); got.verdict != c.want {
			t.Errorf("%s: %+v, want %s", c.what, got, c.want)
		}
	}
	Eventually(t, "a line for each", func() bool { return strings.Count(r.Log.String(), "\n") == 12 })
	if log := r.Log.String(); strings.Count(log, "198.51.100.7") != 6 {
		t.Errorf("the client that the edges named is not that of the 6 requests which were served: %s", log)
	}
	if got := Counters(t, reg); !slices.Contains(got, "grayfed_peer_requests_total{edge=unknown,outcome=not-processed} 6") {
		t.Errorf("counted %s", got)
	}
}

// TestHopsEndHere: also when the instance has moved to a zone that is reached
// through its edges, and the plan does not know yet.
func TestHopsEndHere(t *testing.T) {
	other := &fakeEdge{id: "a", answer: says(200, "served;instance=stable")}
	r := peered(t, other)
	r.Configure(UsersConfig(federation.Strict))
	r.Register(Instance("stable", "az1", "v1", NewOrigin(t, Answering("here")).Address))
	if got := sendHop(r, "GET", from(r, "")); got != (hopped{200, "served;instance=stable", "here"}) {
		t.Fatalf("before it moves: %+v", got)
	}
	r.Settled()
	endpoint(r, "stable").ReachThrough("az2")
	if got := sendHop(r, "GET", from(r, "")); got.verdict != "not-processed;reason=no-endpoint" || other.asked.Load() != 0 {
		t.Errorf("%+v, and another edge was asked %d times", got, other.asked.Load())
	}
	r.Settled()
}

// TestHopsAreTriedAgainOnlyUnsent: what reached an endpoint is the sender's to
// decide on, also when this edge would try again.
func TestHopsAreTriedAgainOnlyUnsent(t *testing.T) {
	r := NewRig(t, func(o *Options) { Patient(t)(o); receiving(o) })
	r.Configure(UsersConfig(federation.Strict))
	breaks := NewOrigin(t, func(*Origin, net.Conn, string) bool { return false })
	unwell := NewOrigin(t, RespondWith("HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\nx-gray-hop: not-processed\r\n\r\n"))
	well := NewOrigin(t, Answering("well"))
	for name, c := range map[string]struct {
		first string // address of the endpoint that is taken first
		want  hopped
		asked int64 // of the second
	}{
		"refuses":  {RefusingAddress(t), hopped{200, "served;instance=b", "well"}, 1},
		"breaks":   {breaks.Address, hopped{502, "failed;instance=a", ""}, 0},
		"answers":  {unwell.Address, hopped{503, "served;instance=a", ""}, 0},
		"is asked": {well.Address, hopped{200, "served;instance=a", "well"}, 1},
	} {
		before := well.Heads.Load()
		r.Register(Instance("a", "az1", "v2", c.first), Instance("b", "az1", "v2", well.Address))
		got := sendHop(r, "GET", from(r, "v2-beta"))
		if asked := well.Heads.Load() - before; got != c.want || asked != c.asked {
			t.Errorf("%s: %+v, the second asked %d times; want %+v and %d", name, got, asked, c.want, c.asked)
		}
		r.Settled()
	}
	// None can be reached.
	r.Register(Instance("a", "az1", "v2", RefusingAddress(t)), Instance("b", "az1", "v2", RefusingAddress(t)))
	if got := sendHop(r, "GET", from(r, "v2-beta")); got != (hopped{503, "not-processed;reason=not-reached;tried=2", ""}) {
		t.Errorf("none reached: %+v", got)
	}
	// The sender may leave fewer attempts to this zone than there are endpoints.
	if got := sendHop(r, "GET", from(r, "v2-beta", func(h *hop.Request) { h.Tries = 1 })); got != (hopped{503, "not-processed;reason=not-reached;tried=1", ""}) {
		t.Errorf("one try: %+v", got)
	}
}

// TestHopsOpenAConnection: if the sender says that an idle connection has failed the
// request.
func TestHopsOpenAConnection(t *testing.T) {
	r := NewRig(t, func(o *Options) { Patient(t)(o); receiving(o) })
	r.Configure(UsersConfig(federation.Strict))
	openDead(r, 2)
	if got := sendHop(r, "GET", from(r, "")); got != (hopped{502, "failed;instance=a;reused=1", ""}) {
		t.Errorf("over an idle connection: %+v", got)
	}
	if got := sendHop(r, "GET", from(r, "", func(h *hop.Request) { h.NewConn = true })); got != (hopped{200, "served;instance=a", "ok"}) {
		t.Errorf("over a new connection: %+v", got)
	}
}

// TestHopsKeepTheRequest: an endpoint sees the request as the sender made it.
func TestHopsKeepTheRequest(t *testing.T) {
	r := NewRig(t, func(o *Options) { Patient(t)(o); receiving(o) })
	r.Configure(UsersConfig(federation.Strict))
	o := NewOrigin(t, Answering("x"))
	limited := Instance("stable", "az1", "v1", o.Address)
	limited.Capacity = 1
	r.Register(limited)
	fields := []string{
		"X-Forwarded-For", "198.51.100.7", "X-Real-IP", "198.51.100.7", "X-Request-ID", "abc", "Forwarded", "for=198.51.100.7",
		"x-release-tag", "v9", "x_mine", "1",
	}
	if got := sendHop(r, "GET", from(r, ""), fields...); got.status != 200 {
		t.Fatalf("%+v", got)
	}
	head := o.Last()
	for n := 0; n < len(fields); n += 2 {
		if line := fields[n] + ": " + fields[n+1] + "\r\n"; strings.Count(head, line) != 1 {
			t.Errorf("no %q in %q", line, head)
		}
	}
	if strings.Contains(head, "x-gray-hop") || strings.Count(head, "\r\n") != 2+1+len(fields)/2 || !strings.Contains(head, "Host: users.test\r\n") {
		t.Errorf("head %q", head)
	}
	sendHop(r, "GET", from(r, "", func(h *hop.Request) { h.AutoHost = true }))
	if head := o.Last(); !strings.Contains(head, "Host: "+o.Address+"\r\n") {
		t.Errorf("head with the endpoint's host %q", head)
	}
	// Its declared capacity holds for other zones.
	r.Settled()
	endpoint(r, "stable").Slots().Add(1)
	if got := sendHop(r, "GET", from(r, "")); got.verdict != "not-processed;reason=endpoint-limit;full=1" {
		t.Errorf("beyond its capacity: %+v", got)
	}
	r.Ask("GET", "/").Expect(t, 200, "x") // within the zone the operator balances
	endpoint(r, "stable").Slots().Add(-1)
}

// TestHopsKeepTheirKey: what one key belongs to is asked by it, whichever edge
// took it.
func TestHopsKeepTheirKey(t *testing.T) {
	r := NewRig(t, func(o *Options) { Patient(t)(o); receiving(o) })
	config := UsersConfig(federation.Strict)
	config.Policies = map[string]policy.Service{"users": {Balance: policy.ConsistentHash, Hash: []policy.HashKey{{Header: "x-user"}}}}
	r.Configure(config)
	var instances []*federation.Instance
	for _, id := range []string{"a", "b", "c", "d"} {
		instances = append(instances, Instance(id, "az1", "v1", NewOrigin(t, Answering(id)).Address))
	}
	r.Register(instances...)
	met := make(map[string]bool)
	for n := range 20 {
		user := fmt.Sprint("user-", n)
		direct := r.Ask("GET", "/", "x-user: "+user)
		r.Settled()
		got := sendHop(r, "GET", from(r, "", func(h *hop.Request) { h.Hash, h.Hashed = balance.HashKey(user), true }))
		if got.body != direct.Text || got.verdict != "served;instance="+direct.Text {
			t.Errorf("%s is %s's, and %+v by another edge", user, direct.Text, got)
		}
		met[got.body] = true
		r.Settled()
	}
	if len(met) < 3 {
		t.Errorf("all keys are those of %v", met)
	}
}

// TestPanicOfAnotherEdge opens unhealthy endpoints here to its requests alone.
func TestPanicOfAnotherEdge(t *testing.T) {
	r := NewRig(t, func(o *Options) { Patient(t)(o); receiving(o) })
	r.Configure(UsersConfig(federation.Strict))
	o := NewOrigin(t, Answering("ill"))
	r.Register(Instance("stable", "az1", "v1", o.Address))
	r.Catalog.ObserveHealth(time.Now(), federation.HealthRecord{
		Subject: federation.Key{Service: "users", ID: "stable"}, Observer: "edge-1", Incarnation: 1, Seq: 1,
		Status: federation.Unhealthy, Received: time.Now(),
	})
	r.Follow()
	if got := sendHop(r, "GET", from(r, "")); got.verdict != "not-processed;reason=no-endpoint" {
		t.Errorf("without panic: %+v", got)
	}
	if got := sendHop(r, "GET", from(r, "", func(h *hop.Request) { h.Panicking = true })); got != (hopped{200, "served;instance=stable", "ill"}) {
		t.Errorf("with panic: %+v", got)
	}
}

// TestHopsAllocateLittle: a request that another edge sent costs the reading of
// its word beside what any costs.
func TestHopsAllocateLittle(t *testing.T) {
	g, prepare, x := Pipeline(t, func(_ *gateway.Config, o *Options) { receiving(o) })
	g.Forwarder.SetPeer(edgeOf("az2-edge", federation.EdgeAlive), false)
	x.Conn.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{{IPAddresses: []net.IP{net.IPv4(192, 0, 2, 1)}}}}
	h := g.PeerHandler()
	decision, _ := g.Forwarder.Service("users").Plan().Named("")
	told := hop.Request{From: "az2-edge", Hops: 1, Service: "users", Client: "192.0.2.1", SelectorHash: decision.Lane.SelectorHash}
	text := string(told.Append(nil))
	once := func() {
		prepare(x)
		x.Request.Header.Append(exchange.Field{Name: "x-gray-hop", Value: text, ID: exchange.FieldXGrayHop})
		h.Serve(x)
		if x.Response.Status != 200 {
			t.Fatalf("status %d", x.Response.Status)
		}
		h.Done(x, nil)
	}
	once()
	if n := testing.AllocsPerRun(1000, once); n > 3 {
		t.Errorf("%v allocations per request", n)
	}
}
