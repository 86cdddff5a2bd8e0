package forward_test

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

func TestTryingAgain(t *testing.T) {
	get, post := Request{Method: "GET"}, Request{Method: "POST", Body: "hello"}
	ok := Answering("ok")
	head := "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf"
	canaryGet := Request{Method: "GET", Tag: "v2-beta"}
	for _, test := range []struct {
		name     string
		backends []Backend
		request  Request
		fallback federation.Fallback
		retries  int
		noBudget bool
		status   int
		body     string
		instance string         // that x-gray-decision names
		asked    map[string]int // requests that each origin received
	}{
		// An attempt that wrote no byte may be repeated for any method, outside
		// count and budget ...
		{name: "unsent, POST", backends: []Backend{{"a", "az1", "v1", nil}, {"b", "az2", "v1", ok}}, request: post,
			noBudget: true, status: 200, body: "ok", instance: "b", asked: map[string]int{"b": 1}},
		{name: "unsent, GET", backends: []Backend{{"a", "az1", "v1", nil}, {"b", "az2", "v1", ok}}, request: get,
			noBudget: true, status: 200, body: "ok", instance: "b", asked: map[string]int{"b": 1}},
		{name: "unsent, streamed PATCH", backends: []Backend{{"a", "az1", "v1", nil}, {"b", "az2", "v1", ok}},
			request: Request{Method: "PATCH", Body: "hello", Stream: true}, noBudget: true, status: 200, body: "ok", instance: "b", asked: map[string]int{"b": 1}},
		// ... but not one that wrote.
		{name: "written, POST", backends: []Backend{{"a", "az1", "v1", Reset}, {"b", "az2", "v1", ok}}, request: post,
			retries: 5, status: 502, body: "upstream-failed", instance: "a", asked: map[string]int{"a": 1, "b": 0}},

		// On at most 3 endpoints.
		{name: "third endpoint", backends: []Backend{{"a", "az1", "v1", nil}, {"b", "az2", "v1", nil}, {"c", "az2", "v1", ok}}, request: post,
			noBudget: true, status: 200, body: "ok", instance: "c", asked: map[string]int{"c": 1}},
		{name: "no fourth endpoint", backends: []Backend{{"a", "az1", "v1", nil}, {"b", "az2", "v1", nil}, {"c", "az4", "v1", nil}, {"d", "az3", "v1", ok}},
			request: get, retries: 5, status: 502, body: "connect-failed", instance: "c", asked: map[string]int{"d": 0}},

		// The second in the same zone, which has refused and is there, the third in another.
		{name: "same zone", backends: []Backend{{"a", "az1", "v1", nil}, {"b", "az1", "v1", ok}, {"c", "az2", "v1", ok}}, request: post,
			noBudget: true, status: 200, body: "ok", instance: "b", asked: map[string]int{"b": 1, "c": 0}},
		{name: "another zone", backends: []Backend{{"a", "az1", "v1", nil}, {"b", "az1", "v1", nil}, {"c", "az1", "v1", nil}, {"d", "az2", "v1", ok}}, request: post,
			noBudget: true, status: 200, body: "ok", instance: "d", asked: map[string]int{"d": 1}},
		{name: "no other zone", backends: []Backend{{"a", "az1", "v1", nil}, {"b", "az1", "v1", ok}}, request: post,
			noBudget: true, status: 200, body: "ok", instance: "b", asked: map[string]int{"b": 1}},

		// Other retries: only replayable requests.
		{name: "written, GET", backends: []Backend{{"a", "az1", "v1", Reset}, {"b", "az2", "v1", ok}}, request: get,
			retries: 1, status: 200, body: "ok", instance: "b", asked: map[string]int{"a": 1, "b": 1}},
		{name: "written, PUT at hand", backends: []Backend{{"a", "az1", "v1", Reset}, {"b", "az2", "v1", ok}}, request: Request{Method: "PUT", Body: "hello"},
			retries: 1, status: 200, body: "ok", instance: "b", asked: map[string]int{"a": 1, "b": 1}},
		{name: "written, DELETE", backends: []Backend{{"a", "az1", "v1", Reset}, {"b", "az2", "v1", ok}}, request: Request{Method: "DELETE"},
			retries: 1, status: 200, body: "ok", instance: "b", asked: map[string]int{"a": 1, "b": 1}},
		{name: "written, PUT streamed", backends: []Backend{{"a", "az1", "v1", Reset}, {"b", "az2", "v1", ok}}, request: Request{Method: "PUT", Body: "hello", Stream: true},
			retries: 1, status: 200, body: "ok", instance: "b", asked: map[string]int{"a": 1, "b": 1}}, // no part of the body was
		{name: "written, PATCH", backends: []Backend{{"a", "az1", "v1", Reset}, {"b", "az2", "v1", ok}}, request: Request{Method: "PATCH", Body: "hello"},
			retries: 1, status: 502, body: "upstream-failed", instance: "a", asked: map[string]int{"a": 1, "b": 0}},

		// As many as the route says ...
		{name: "none", backends: []Backend{{"a", "az1", "v1", Reset}, {"b", "az2", "v1", ok}}, request: get,
			retries: 0, status: 502, body: "upstream-failed", instance: "a", asked: map[string]int{"a": 1, "b": 0}},
		{name: "one of two", backends: []Backend{{"a", "az1", "v1", Reset}, {"b", "az2", "v1", Reset}, {"c", "az2", "v1", ok}}, request: get,
			retries: 1, status: 502, body: "upstream-failed", instance: "b", asked: map[string]int{"a": 1, "b": 1, "c": 0}},
		{name: "two", backends: []Backend{{"a", "az1", "v1", Reset}, {"b", "az2", "v1", Reset}, {"c", "az2", "v1", ok}}, request: get,
			retries: 2, status: 200, body: "ok", instance: "c", asked: map[string]int{"a": 1, "b": 1, "c": 1}},
		// ... under the budget.
		{name: "no budget", backends: []Backend{{"a", "az1", "v1", Reset}, {"b", "az2", "v1", ok}}, request: get,
			retries: 1, noBudget: true, status: 502, body: "upstream-failed", instance: "a", asked: map[string]int{"a": 1, "b": 0}},

		// A count is not lost to attempts that wrote nothing.
		{name: "both kinds", backends: []Backend{{"a", "az1", "v1", Reset}, {"b", "az2", "v1", nil}, {"c", "az2", "v1", ok}}, request: get,
			retries: 1, status: 200, body: "ok", instance: "c", asked: map[string]int{"a": 1, "c": 1}},

		// Gateway errors that an endpoint answers.
		{name: "503, GET", backends: []Backend{{"a", "az1", "v1", RespondWith(Unavailable)}, {"b", "az2", "v1", ok}}, request: get,
			retries: 1, status: 200, body: "ok", instance: "b", asked: map[string]int{"a": 1, "b": 1}},
		{name: "503, POST", backends: []Backend{{"a", "az1", "v1", RespondWith(Unavailable)}, {"b", "az2", "v1", ok}}, request: post,
			retries: 1, status: 503, body: "busy", instance: "a", asked: map[string]int{"b": 0}},
		{name: "500, GET", backends: []Backend{{"a", "az1", "v1", RespondWith("HTTP/1.1 500 Oops\r\nContent-Length: 4\r\n\r\noops")}, {"b", "az2", "v1", ok}}, request: get,
			retries: 1, status: 500, body: "oops", instance: "a", asked: map[string]int{"a": 1, "b": 0}},
		{name: "503 everywhere", backends: []Backend{{"a", "az1", "v1", RespondWith(Unavailable)}, {"b", "az2", "v1", RespondWith(Unavailable)}}, request: get,
			retries: 3, status: 503, body: "busy", instance: "b", asked: map[string]int{"a": 1, "b": 1}},
		{name: "503, no budget", backends: []Backend{{"a", "az1", "v1", RespondWith(Unavailable)}, {"b", "az2", "v1", ok}}, request: get,
			retries: 1, noBudget: true, status: 503, body: "busy", instance: "a", asked: map[string]int{"a": 1, "b": 0}},

		// Never once a response head was passed on.
		{name: "broken body", backends: []Backend{{"a", "az1", "v1", func(_ *Origin, nc net.Conn, _ string) bool {
			_, _ = io.WriteString(nc, head)
			return false
		}}, {"b", "az2", "v1", ok}}, request: get, retries: 5, status: 200, body: "", instance: "a", asked: map[string]int{"a": 1, "b": 0}},

		// Retries stay within the lane's rules.
		{name: "strict, refused", backends: []Backend{{"a", "az1", "v2", nil}, {"b", "az1", "v1", ok}}, request: canaryGet, fallback: federation.Strict,
			retries: 5, status: 502, body: "connect-failed", instance: "a", asked: map[string]int{"b": 0}},
		{name: "permissive, refused", backends: []Backend{{"a", "az1", "v2", nil}, {"b", "az1", "v1", ok}}, request: canaryGet, fallback: federation.Permissive,
			retries: 1, status: 200, body: "ok", instance: "b", asked: map[string]int{"b": 1}},
		{name: "permissive, canaries elsewhere first", backends: []Backend{{"a", "az1", "v2", nil}, {"b", "az1", "v1", ok}, {"c", "az2", "v2", ok}}, request: canaryGet, fallback: federation.Permissive,
			retries: 1, status: 200, body: "ok", instance: "c", asked: map[string]int{"b": 0, "c": 1}},
		{name: "permissive, canary answers 503", backends: []Backend{{"a", "az1", "v2", RespondWith(Unavailable)}, {"b", "az1", "v1", ok}}, request: canaryGet, fallback: federation.Permissive,
			retries: 5, status: 503, body: "busy", instance: "a", asked: map[string]int{"b": 0}},
		{name: "untagged never meets a canary", backends: []Backend{{"a", "az1", "v1", nil}, {"b", "az1", "v2", ok}}, request: get, fallback: federation.Permissive,
			retries: 5, status: 502, body: "connect-failed", instance: "a", asked: map[string]int{"b": 0}},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := NewRig(t, Patient(t))
			config := UsersConfig(test.fallback)
			config.Routes[0].Retries = test.retries
			r.Configure(config)
			origins := r.Stage(test.backends...)
			if test.noBudget {
				for r.Forwarder.Service("users").Budget().Take() {
				}
			}
			if test.body == "" { // the answer breaks off
				c := r.Dial()
				c.Send("GET / HTTP/1.1\r\nHost: users.test\r\nx-gray-explain: 1\r\n\r\n")
				got, _ := io.ReadAll(c)
				if !strings.Contains(string(got), "instance=a") || !strings.HasSuffix(string(got), "half") {
					t.Errorf("got %q", got)
				}
			} else {
				a := r.Send(test.request)
				a.Expect(t, test.status, test.body)
				if got := a.Header.Get("x-gray-decision"); !strings.HasSuffix(got, "instance="+test.instance) {
					t.Errorf("decision %q, want instance %s", got, test.instance)
				}
			}
			r.Settled()
			for id, want := range test.asked {
				if got := int(origins[id].Heads.Load()); got != want {
					t.Errorf("%s received %d requests, want %d", id, got, want)
				}
			}
		})
	}
}

func TestReplayedBodyIsTheSame(t *testing.T) {
	r := NewRig(t, Patient(t))
	r.Configure(UsersConfig(federation.Strict))
	got := make(chan string, 1)
	r.Stage(Backend{"a", "az1", "v1", Reset}, Backend{"b", "az2", "v1", func(_ *Origin, nc net.Conn, head string) bool {
		got <- Field(head, "Content-Length")
		_, err := io.WriteString(nc, "HTTP/1.1 204 No Content\r\n\r\n")
		return err == nil
	}})
	r.Send(Request{Method: "PUT", Body: strings.Repeat("x", 5000)}).Expect(t, 204, "")
	if length := <-got; length != "5000" {
		t.Errorf("replayed with length %q", length)
	}
}

// A connection that had been used before and ends without an answer was closed
// for being idle: the request is tried again, on the same endpoint if there is
// no other, and the endpoint's health does not suffer.
func TestIdleConnectionThatDies(t *testing.T) {
	dies := func(o *Origin, nc net.Conn, _ string) bool {
		if o.Heads.Load()%2 == 0 {
			_ = nc.(*net.TCPConn).SetLinger(0)
			return false
		}
		_, err := io.WriteString(nc, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
		return err == nil
	}
	r := NewRig(t, FirstByID)
	r.Configure(UsersConfig(federation.Strict))
	origins := r.Stage(Backend{"a", "az1", "v1", dies})
	for range 8 {
		r.Send(Request{Method: "GET"}).Expect(t, 200, "ok")
		r.Settled()
		for range admission.BudgetTicks + 1 { // what is tried here is not the budget
			r.Forwarder.Refresh(time.Now())
		}
	}
	if endpoint(r, "a").Tracker().Ejected() {
		t.Error("ejected")
	}
	// The twin: what is not idempotent may have been done.
	for origins["a"].Heads.Load()%2 == 0 {
		r.Send(Request{Method: "GET"}).Expect(t, 200, "ok")
	}
	r.Settled()
	r.Send(Request{Method: "POST", Body: "hello"}).Expect(t, 502, "upstream-failed")
}

// openDead opens connections to the only endpoint that are idle and dead, as if a
// firewall had forgotten them. New ones work.
func openDead(r *Rig, conns int) {
	r.T.Helper()
	waits, open := gate("ok")
	seen := make(map[net.Conn]bool)
	var mu sync.Mutex
	origins := r.Stage(Backend{"a", "az1", "v1", func(o *Origin, nc net.Conn, head string) bool {
		mu.Lock()
		again := seen[nc]
		seen[nc] = true
		mu.Unlock()
		if again {
			return Reset(o, nc, head)
		}
		return waits(o, nc, head)
	}})
	got := make(chan Response, conns)
	for range conns {
		go func() { got <- r.Send(Request{Method: "POST"}) }()
	}
	Eventually(r.T, "all wait at once", func() bool { return origins["a"].Heads.Load() == int64(conns) })
	close(open)
	for range conns {
		(<-got).Expect(r.T, 200, "ok")
	}
	r.Settled()
}

func TestManyIdleConnectionsDie(t *testing.T) {
	const conns = 6 // more than eject
	r := NewRig(t, FirstByID)
	r.Configure(UsersConfig(federation.Strict))
	openDead(r, conns)
	for range conns {
		r.Send(Request{Method: "POST"}).Expect(t, 502, "upstream-failed")
		r.Settled()
	}
	if endpoint(r, "a").Tracker().Ejected() {
		t.Error("ejected for connections that it closed for being idle")
	}
}

// TestRetryOpensAConnection: the other idle ones may be as dead.
func TestRetryOpensAConnection(t *testing.T) {
	r := NewRig(t, FirstByID)
	r.Configure(UsersConfig(federation.Strict))
	openDead(r, 4)
	r.Send(Request{Method: "GET"}).Expect(t, 200, "ok")
}

func TestDeadlineCoversAllAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRigOn(t, new(Network), Patient(t))
		origins := r.Stage(Backend{"a", "az1", "v1", Hang}, Backend{"b", "az2", "v1", Answering("ok")})
		// A timeout of one attempt leaves time for another.
		config := UsersConfig(federation.Strict)
		config.Routes[0].Timeouts.Head = 100 * time.Millisecond
		r.Configure(config)
		r.Send(Request{Method: "GET"}).Expect(t, 200, "ok")
		r.Send(Request{Method: "POST", Body: "hello"}).Expect(t, 504, "upstream-timeout")
		// The end of the whole does not, though a connection stands ready.
		config = UsersConfig(federation.Strict)
		config.Routes[0].RequestTimeout, config.Routes[0].Retries = 150*time.Millisecond, 5
		r.Configure(config)
		r.Send(Request{Method: "GET"}).Expect(t, 504, "upstream-timeout")
		if n := origins["b"].Heads.Load(); n != 1 {
			t.Errorf("%d attempts after the deadline", n-1)
		}
	})
}

// TestSilentZone: an endpoint that says nothing may have lost its whole zone.
func TestSilentZone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRigOn(t, new(Network), Patient(t))
		config := UsersConfig(federation.Strict)
		config.Routes[0].Timeouts.Head = 100 * time.Millisecond
		r.Configure(config)
		r.Stage(Backend{"a", "az1", "v1", Hang}, Backend{"b", "az1", "v1", Answering("same zone")}, Backend{"c", "az2", "v1", Answering("another zone")})
		r.Send(Request{Method: "GET"}).Expect(t, 200, "another zone")
	})
}

// TestNoRetryWithoutTheBody: a body of which a transport has pulled a part, and not put
// that back, is not sent again.
func TestNoRetryWithoutTheBody(t *testing.T) {
	for pulls, attempts := range map[bool]int32{true: 1, false: 3} {
		upstream := &fakeEdge{answer: func(x *exchange.Exchange) error {
			if pulls {
				_, _ = x.Request.Body.Next()
			}
			return &exchange.Error{Phase: exchange.PhaseSend, Fault: exchange.FaultUpstream, Wrote: true, Err: io.EOF}
		}}
		g, prepare, x := Pipeline(t, func(_ *gateway.Config, o *Options) {
			o.NewTransport = func(*federation.Instance) (forward.Upstream, error) { return upstream, nil }
		})
		prepare(x)
		body := new(exchange.BytesBody)
		body.Set([]byte("hello"))
		x.Request.Method, x.Request.Body, x.Request.ContentLength = "PUT", body, -1
		g.Serve(x)
		if n := upstream.asked.Load(); n != attempts || x.Response.Status != 502 {
			t.Errorf("pulled %t: %d attempts, status %d", pulls, n, x.Response.Status)
		}
		g.Done(x, nil)
	}
}

// TestRetriesOpenConnections: after an idle connection has failed, further attempts open
// one. The firewall that has forgotten it may have forgotten others as well.
func TestRetriesOpenConnections(t *testing.T) {
	var attempts []string
	g, prepare, x := Pipeline(t, func(_ *gateway.Config, o *Options) {
		FirstByID(o)
		o.NewTransport = func(i *federation.Instance) (forward.Upstream, error) {
			return &fakeEdge{answer: func(x *exchange.Exchange) error {
				attempts = append(attempts, fmt.Sprint(i.ID, " ", x.NewConn))
				if x.NewConn {
					x.Response.Status = 200
					return nil
				}
				return &exchange.Error{Phase: exchange.PhaseAwait, Fault: exchange.FaultUpstream, Wrote: true, Reused: true, RetrySame: true, Err: io.EOF}
			}}, nil
		}
	})
	prepare(x)
	g.Serve(x)
	if got := strings.Join(attempts, ", "); got != "v2-a false, v2-a true" || x.Response.Status != 200 {
		t.Errorf("%s; status %d", got, x.Response.Status)
	}
	g.Done(x, nil)
}

// TestDeadCanaries: all canaries of a permissive release have died, and nobody knows yet.
// The request ends at the baseline, and a strict one with an error. A canary that lives is
// found before that.
func TestDeadCanaries(t *testing.T) {
	for name, dead := range map[string]func(*Origin, net.Conn, string) bool{"refused": nil, "broken off": Reset} {
		for _, c := range []struct {
			fallback   federation.Fallback
			dead, well int
			status     int
			text       string
		}{
			{federation.Strict, 5, 0, 502, ""},
			{federation.Permissive, 5, 0, 200, "stable"},
			{federation.Permissive, 1, 1, 200, "canary"},
		} {
			r := NewRig(t, Patient(t))
			r.Configure(UsersConfig(c.fallback))
			backends := []Backend{{"stable", "az1", "v1", Answering("stable")}}
			for n := range c.dead + c.well {
				script := dead
				if n >= c.dead {
					script = Answering("canary")
				}
				backends = append(backends, Backend{fmt.Sprint("canary-", n), "az1", "v2", script})
			}
			r.Stage(backends...)
			if a := r.Ask("GET", "/", Tagged); a.StatusCode != c.status || !strings.Contains(a.Text, c.text) {
				t.Errorf("%s, %s, %d dead: %d %q", name, c.fallback, c.dead, a.StatusCode, a.Text)
			}
		}
	}
}
