package forward_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

func TestClientGone(t *testing.T) {
	r := NewRig(t, func(o *Options) { FirstByID(o) })
	config := UsersConfig(federation.Strict)
	config.Routes[0].Retries = 5
	r.Configure(config)
	released := make(chan struct{}, 16)
	origins := r.Stage(Backend{"a", "az1", "v1", func(_ *Origin, nc net.Conn, _ string) bool {
		_, _ = io.Copy(io.Discard, nc) // until the gateway hangs up
		released <- struct{}{}
		return false
	}}, Backend{"b", "az2", "v1", Answering("ok")})
	for n := range int64(6) { // more than eject
		c := r.Dial()
		c.Send("GET / HTTP/1.1\r\nHost: users.test\r\n\r\n")
		Eventually(t, "the request is upstream", func() bool { return origins["a"].Heads.Load() == n+1 })
		_ = c.Close()
		<-released
		r.Settled()
	}
	if n := origins["b"].Heads.Load(); n != 0 {
		t.Errorf("%d retries for a client that went", n)
	}
	if endpoint(r, "a").Tracker().Ejected() {
		t.Error("the endpoint pays for its clients")
	}
	Eventually(t, "six lines", func() bool { return strings.Count(r.Log.String(), `"status":499`) == 6 })
	if log := r.Log.String(); !strings.Contains(log, `"fault":"client"`) || strings.Contains(log, `"status":5`) {
		t.Errorf("access log: %s", log)
	}
}

// What the client does wrong is 4xx, whatever the endpoint makes of it, and
// never the endpoint's fault.
func TestClientFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRigOn(t, new(Network), FirstByID)
		config := UsersConfig(federation.Strict)
		config.Routes[0].RequestTimeout = 150 * time.Millisecond
		r.Configure(config)
		r.Stage(Backend{"a", "az1", "v1", Hang})
		const head = "POST / HTTP/1.1\r\nHost: users.test\r\n"
		for range 6 { // more than eject
			c := r.Dial()
			_ = c.SetDeadline(time.Now().Add(time.Minute)) // the edge waits for 30 s
			c.Send(head + "Content-Length: 10\r\n\r\nhalf")
			c.Receive("POST").Expect(t, 408, "body-timeout")
			_ = c.Close()
			c = r.Dial()
			c.Send(head + "Transfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n")
			Eventually(t, "the head went through", func() bool { return r.InFlight() > 0 })
			c.Send("zz\r\n")
			c.Receive("POST").Expect(t, 400, "malformed-body")
			_ = c.Close()
			r.Settled()
		}
		if endpoint(r, "a").Tracker().Ejected() {
			t.Error("the endpoint pays for its clients")
		}
		// The twin: a client that sent everything is not to blame for a timeout.
		for range 5 {
			r.Send(Request{Method: "POST", Body: "hello"}).Expect(t, 504, "upstream-timeout")
			r.Settled()
		}
		if !endpoint(r, "a").Tracker().Ejected() {
			t.Error("an endpoint that never answers is not ejected")
		}
	})
}

// Which outcomes speak against an endpoint, and which for it.
func TestBlame(t *testing.T) {
	half := func(_ *Origin, nc net.Conn, _ string) bool {
		_, _ = io.WriteString(nc, "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf")
		return false
	}
	endless := func(_ *Origin, nc net.Conn, _ string) bool {
		_, _ = io.WriteString(nc, "HTTP/1.1 200 OK\r\nContent-Length: 1000000000\r\n\r\n")
		for {
			if _, err := nc.Write(make([]byte, 1<<16)); err != nil {
				return false
			}
		}
	}
	for _, test := range []struct {
		name    string
		script  func(*Origin, net.Conn, string) bool
		ejected bool
	}{
		{"answers 502", RespondWith("HTTP/1.1 502 Bad Gateway\r\nContent-Length: 0\r\n\r\n"), true},
		{"answers 503", RespondWith(Unavailable), true},
		{"answers 504", RespondWith("HTTP/1.1 504 Gateway Timeout\r\nContent-Length: 0\r\n\r\n"), true},
		{"answers 500", RespondWith("HTTP/1.1 500 Oops\r\nContent-Length: 0\r\n\r\n"), false},
		{"answers 404", RespondWith("HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"), false},
		{"breaks off before the head", Reset, true},
		{"breaks off within the body", half, true},
		{"repeats its length", RespondWith("HTTP/1.1 200 OK\r\nContent-Length: 0\r\nContent-Length: 1\r\n\r\n"), true},
		{"answers rubbish", RespondWith("SSH-2.0-OpenSSH_9.6\r\n\r\n"), true},
		{"client leaves within the body", endless, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := NewRig(t, FirstByID)
			r.Configure(UsersConfig(federation.Strict))
			r.Stage(Backend{"a", "az1", "v1", test.script})
			for range 5 {
				c := r.Dial()
				c.Send("POST / HTTP/1.1\r\nHost: users.test\r\nConnection: close\r\n\r\n")
				if _, err := c.Reader.ReadString('\n'); err != nil {
					t.Fatal(err)
				}
				if test.name == "client leaves within the body" {
					_ = c.Close()
				} else if _, err := io.ReadAll(c.Reader); err != nil && test.name != "breaks off within the body" {
					t.Fatal(err)
				}
				r.Settled()
			}
			if got := endpoint(r, "a").Tracker().Ejected(); got != test.ejected {
				t.Errorf("ejected %v", got)
			}
		})
	}

	t.Run("an answer ends a row of failures", func(t *testing.T) {
		r := NewRig(t, FirstByID)
		r.Configure(UsersConfig(federation.Strict))
		r.Stage(Backend{"a", "az1", "v1", Answering("ok")})
		tracker := endpoint(r, "a").Tracker()
		for range 2 {
			now := time.Now().UnixNano()
			tracker.ConnectFailure(now)
			tracker.ConnectFailure(now)
			r.Send(Request{Method: "GET"}).Expect(t, 200, "ok")
			r.Settled()
		}
		if tracker.Ejected() {
			t.Error("ejected")
		}
	})
}

// TestSlowDownload: a client that takes nothing of a response for longer than the idle
// timeout is not the endpoint's fault. An endpoint that falls silent within a response of
// known length is.
func TestSlowDownload(t *testing.T) {
	const idle, piece = 100 * time.Millisecond, 1 << 20
	for name, slow := range map[string]bool{"client": true, "endpoint": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := NewRigOn(t, new(Network), FirstByID)
				config := UsersConfig(federation.Strict)
				config.Routes[0].Timeouts.Idle = idle
				r.Configure(config)
				r.Stage(Backend{"a", "az1", "v1", func(_ *Origin, nc net.Conn, _ string) bool {
					_, _ = fmt.Fprintf(nc, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n", 2*piece)
					if slow { // more than all buffers on the way hold
						_, err := nc.Write(make([]byte, 2*piece))
						return err == nil
					}
					return Hang(nil, nc, "")
				}})
				for range 5 {
					c := r.Dial()
					began := time.Now()
					c.Send("GET / HTTP/1.1\r\nHost: users.test\r\n\r\n")
					if _, err := c.Reader.ReadString('\n'); err != nil {
						t.Fatal(err)
					}
					if slow {
						Eventually(t, "the time is over", func() bool { return time.Since(began) > 2*idle })
					}
					_, _ = io.Copy(io.Discard, c.Reader)
					r.Settled()
				}
				if got := endpoint(r, "a").Tracker().Ejected(); got == slow {
					t.Errorf("ejected %v", got)
				}
			})
		})
	}
}

// TestReflectedFields: an endpoint repeats what a client sends in its response head,
// which then cannot be passed on. It stays in use for the others.
func TestReflectedFields(t *testing.T) {
	reflect := func(w http.ResponseWriter, q *http.Request) {
		w.Header().Set("Content-Disposition", q.URL.Query().Get("name"))
		w.Header().Set("Location", strings.Repeat(q.URL.RawQuery, 5))
	}
	one := httptest.NewServer(http.HandlerFunc(reflect))
	defer one.Close()
	for _, c := range []struct {
		protocol, address string
		r                 *Rig
	}{
		{"HTTP/1", one.Listener.Addr().String(), NewRig(t, FirstByID)},
		{"HTTP/2", newSharedOrigin(t, reflect).address, newSharedRig(t, nil)},
	} {
		c.r.Configure(UsersConfig(federation.Strict))
		c.r.Register(Instance("a", "az1", "v1", c.address))
		for _, query := range []string{"name=%01", strings.Repeat("x", 7500)} {
			for range 6 { // five failures in a row eject
				c.r.Ask("GET", "/?"+query)
				c.r.Settled()
			}
			if endpoint(c.r, "a").Tracker().Ejected() {
				t.Errorf("%s: ejected after %.10s", c.protocol, query)
			}
		}
	}
}

// lateBody is a response body that does not come in time.
type lateBody struct{ exchange.BytesBody }

func (*lateBody) Next() ([]byte, error) { return nil, late(exchange.PhaseReceive) }

func late(phase exchange.Phase) *exchange.Error {
	return &exchange.Error{Phase: phase, Fault: exchange.FaultUpstream, Timeout: true, Wrote: true, Err: errors.New("late")}
}

// TestStallEndsWithItsAttempt: an endpoint refuses a request while its body is waited
// for. If the next endpoint is late without having asked for the body, that is not the
// client's fault.
func TestStallEndsWithItsAttempt(t *testing.T) {
	refuses := func(x *exchange.Exchange) error {
		body := x.Request.Body.(exchange.Stopper)
		body.StopPulls(true)
		defer body.StopPulls(false)
		if _, err := x.Request.Body.Next(); err == nil {
			t.Error("a piece of the body has come")
		}
		return &exchange.Error{Phase: exchange.PhaseAwait, Fault: exchange.FaultUpstream, Err: errors.New("refused")}
	}
	for name, second := range map[string]func(*exchange.Exchange) error{
		"no response": func(*exchange.Exchange) error { return late(exchange.PhaseAwait) },
		"half a response": func(x *exchange.Exchange) error {
			x.Response.Status, x.Response.ContentLength, x.Response.Body = 200, 5, new(lateBody)
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := NewRig(t, func(o *Options) {
				Patient(t)(o)
				o.NewTransport = func(i *federation.Instance) (forward.Upstream, error) {
					return &fakeEdge{answer: map[string]func(*exchange.Exchange) error{"a": refuses, "b": second}[i.ID]}, nil
				}
			})
			r.Configure(UsersConfig(federation.Strict))
			r.Register(Instance("a", "az1", "v1", "192.0.2.1:80"), Instance("b", "az2", "v1", "192.0.2.2:80"))
			c := r.Dial()
			c.Send("POST / HTTP/1.1\r\nHost: users.test\r\nTransfer-Encoding: chunked\r\n\r\n")
			Eventually(t, "a line", func() bool { return r.Log.String() != "" })
			if log := r.Log.String(); !strings.Contains(log, `"fault":"upstream"`) || strings.Contains(log, `"status":408`) {
				t.Errorf("access log: %s", log)
			}
		})
	}
}
