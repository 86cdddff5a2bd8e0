package forward_test

import (
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/breaker"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

// breaking is a configuration in which three failures open a breaker, for longer
// than any test lasts.
func breaking() gateway.Config {
	config := UsersConfig(federation.Strict)
	config.Routes[0].Retries = 0
	config.Policies = map[string]policy.Service{"users": {Breaker: &breaker.Options{
		FailureRatio: 0.5, MinRequests: 3, OpenFor: time.Hour, Window: time.Minute, HalfOpenRequests: 2,
	}}}
	return config
}

// breakerOf is that of instance a.
func breakerOf(r *Rig) *breaker.Breaker { return endpoint(r, "a").Limits().Breaker() }

func TestBreakerOpensAndCloses(t *testing.T) {
	reg := prometheus.NewRegistry()
	r := NewRig(t, func(o *Options) {
		Patient(t)(o)
		o.Registerer = reg
	})
	r.Configure(breaking())
	var broken = make(chan bool, 1)
	broken <- true
	origins := r.Stage(Backend{"a", "az1", "v1", func(o *Origin, nc net.Conn, head string) bool {
		is := <-broken
		broken <- is
		if is {
			return RespondWith(Unavailable)(o, nc, head)
		}
		return Answering("well")(o, nc, head)
	}}, Backend{"b", "az2", "v1", Answering("other")})
	for range 3 {
		r.Send(Request{Method: "GET"}).Expect(t, 503, "busy")
		r.Settled()
	}
	if state := breakerOf(r).State(); state != breaker.Open {
		t.Fatalf("breaker is %s after three failures", state)
	}
	// The ladder passes over it, and explain says why.
	for range 5 {
		r.Send(Request{Method: "GET"}).Expect(t, 200, "other")
	}
	if n := origins["a"].Heads.Load(); n != 3 {
		t.Errorf("%d requests reached an endpoint whose breaker is open", n-3)
	}
	e := r.Gateway.Explain(gateway.Query{Host: "users.test", Path: "/"})
	if e.Chosen == nil || e.Chosen.Instance.ID != "b" || e.Steps[0].BreakerOpen != 1 || !strings.Contains(e.Steps[0].Why, "1 breaker open") {
		t.Errorf("explained: %+v", e)
	}
	if got := Counters(t, reg); !slices.Contains(got, "grayfed_breaker_transitions_total{service=users,state=open} 1") {
		t.Errorf("counted %v", got)
	}
	// A breaker that stays as it is configured keeps its state.
	config := breaking()
	policy := config.Policies["users"]
	policy.MaxRequestsPerEndpoint = 100
	config.Policies["users"] = policy
	r.Configure(config)
	if state := breakerOf(r).State(); state != breaker.Open {
		t.Errorf("breaker is %s after a new configuration that says the same", state)
	}
	// One with other options begins again, and opens by the same failures.
	config = breaking()
	config.Policies["users"].Breaker.OpenFor = breaker.MinDuration
	r.Configure(config)
	for range 3 {
		r.Send(Request{Method: "GET"}).Expect(t, 503, "busy")
		r.Settled()
	}
	<-broken
	broken <- false
	Eventually(t, "half open", func() bool { return breakerOf(r).State() == breaker.HalfOpen })
	for range 2 {
		r.Send(Request{Method: "GET"}).Expect(t, 200, "well")
		r.Settled()
	}
	if state := breakerOf(r).State(); state != breaker.Closed {
		t.Errorf("breaker is %s after its trials went well", state)
	}
	// The twin: without the policy nothing is passed over.
	r.Configure(UsersConfig(federation.Strict))
	if endpoint(r, "a").Limits() != nil {
		t.Error("bounds without a policy")
	}
}

// Which outcomes a breaker counts, and which it ignores.
func TestBreakerCounts(t *testing.T) {
	open := func(r *Rig) bool { return breakerOf(r).State() == breaker.Open }
	for _, test := range []struct {
		name   string
		script func(*Origin, net.Conn, string) bool
		opens  bool
	}{
		{"answers 502", RespondWith("HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n"), true},
		{"answers 500", RespondWith("HTTP/1.1 500 Oops\r\nContent-Length: 0\r\n\r\n"), false},
		{"answers 404", RespondWith("HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"), false},
		{"breaks off", Reset, true},
		{"refuses", nil, true},
		{"breaks off within the body", func(_ *Origin, nc net.Conn, _ string) bool {
			_, _ = io.WriteString(nc, "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf")
			return false
		}, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := NewRig(t, Patient(t))
			r.Configure(breaking())
			r.Stage(Backend{"a", "az1", "v1", test.script})
			for range 3 {
				c := r.Dial()
				c.Send("POST / HTTP/1.1\r\nHost: users.test\r\nConnection: close\r\n\r\n")
				_, _ = io.ReadAll(c.Reader)
				r.Settled()
			}
			if got := open(r); got != test.opens {
				t.Errorf("open: %v", got)
			}
		})
	}

	t.Run("clients that go or send rubbish", func(t *testing.T) {
		r := NewRig(t, Patient(t))
		r.Configure(breaking())
		r.Stage(Backend{"a", "az1", "v1", Hang})
		for range 4 {
			c := r.Dial()
			c.Send("GET / HTTP/1.1\r\nHost: users.test\r\n\r\n")
			Eventually(t, "it is upstream", func() bool { return endpoint(r, "a").InFlight() == 1 })
			_ = c.Close()
			r.Settled()
			c = r.Dial()
			c.Send("POST / HTTP/1.1\r\nHost: users.test\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n")
			Eventually(t, "it is upstream", func() bool { return endpoint(r, "a").InFlight() == 1 })
			c.Send("zz\r\n")
			c.Receive("POST").Expect(t, 400, "malformed-body")
			r.Settled()
		}
		if open(r) {
			t.Error("the endpoint pays for its clients")
		}
	})
}

// What is tried half open and comes to nothing through a client gives its
// place back; a tunnel that stands has gone well, though it lasts.
func TestBreakerTrials(t *testing.T) {
	r := NewRig(t, Patient(t))
	config := breaking()
	policy := config.Policies["users"]
	policy.Breaker.OpenFor, policy.Breaker.HalfOpenRequests = 100*time.Millisecond, 1
	r.Configure(config)
	step := make(chan func(*Origin, net.Conn, string) bool, 16)
	origins := r.Stage(Backend{"a", "az1", "v1", func(o *Origin, nc net.Conn, head string) bool { return (<-step)(o, nc, head) }})
	for range 3 {
		step <- Reset
		r.Send(Request{Method: "POST"}).Expect(t, 502, "upstream-failed")
	}
	Eventually(t, "half open", func() bool { return breakerOf(r).State() == breaker.HalfOpen })
	step <- Hang
	c := r.Dial()
	c.Send("GET / HTTP/1.1\r\nHost: users.test\r\n\r\n")
	Eventually(t, "it is upstream", func() bool { return origins["a"].Heads.Load() == 4 })
	r.Send(Request{Method: "GET"}).Expect(t, 503, "no-baseline-usable") // the only trial is in flight
	_ = c.Close()
	r.Settled()
	for what, answer := range map[string]string{
		"a tunnel":      "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n",
		"a stream":      "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n",
		"a long answer": "HTTP/1.1 200 OK\r\nContent-Length: 100000\r\n\r\n",
	} {
		for breakerOf(r).State() == breaker.Closed {
			step <- Reset
			r.Send(Request{Method: "POST"}).Expect(t, 502, "upstream-failed")
		}
		Eventually(t, "half open", func() bool { return breakerOf(r).State() == breaker.HalfOpen })
		step <- func(_ *Origin, nc net.Conn, _ string) bool {
			_, _ = io.WriteString(nc, answer)
			_, _ = io.Copy(io.Discard, nc)
			return false
		}
		c = r.Dial()
		c.Send("GET / HTTP/1.1\r\nHost: users.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		if line, err := c.Reader.ReadString('\n'); err != nil || !strings.HasPrefix(answer, line) {
			t.Fatalf("%q, %v", line, err)
		}
		if state := breakerOf(r).State(); state != breaker.Closed {
			t.Errorf("breaker is %s while %s stands", state, what)
		}
		_ = c.Close()
		r.Settled()
	}
}

// What went wrong twice within one exchange is one failure.
func TestBreakerCountsOnce(t *testing.T) {
	r := NewRig(t, Patient(t))
	r.Configure(breaking())
	r.Stage(Backend{"a", "az1", "v1", func(_ *Origin, nc net.Conn, _ string) bool {
		_, _ = io.WriteString(nc, "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 10\r\n\r\nhalf")
		return false
	}})
	for n := range 3 {
		if state := breakerOf(r).State(); state != breaker.Closed {
			t.Errorf("breaker is %s after %d failures", state, n)
		}
		c := r.Dial()
		c.Send("POST / HTTP/1.1\r\nHost: users.test\r\n\r\n")
		_, _ = io.ReadAll(c.Reader)
		r.Settled()
	}
	if state := breakerOf(r).State(); state != breaker.Open {
		t.Errorf("breaker is %s after three failures", state)
	}
}
