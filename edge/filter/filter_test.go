package filter_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/edge/socket"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/guard"
)

// hooks is a filter with every hook. It passes the hook's name to the function.
type hooks func(hook string, r *filter.Request) *filter.LocalReply

func (h hooks) Compile(filter.Route, []filter.Filter) (filter.Filter, error) { return h, nil }
func (h hooks) Request(r *filter.Request) *filter.LocalReply                 { return h("request", r) }
func (h hooks) Decided(r *filter.Request) *filter.LocalReply                 { return h("decided", r) }
func (h hooks) Response(r *filter.Request)                                   { h("response", r) }
func (h hooks) Done(r *filter.Request)                                       { h("done", r) }

func newRig(t *testing.T, script func(*Origin, net.Conn, string) bool, filters ...filter.Config) *Rig {
	t.Helper()
	r := NewRig(t, nil)
	config := UsersConfig(federation.Strict)
	config.Routes[0].Filters = filters
	r.Configure(config)
	r.Stage(Backend{"stable", "az1", "v1", script}, Backend{"canary", "az1", "v2", Answering("canary")})
	return r
}

func TestOrder(t *testing.T) {
	const forwarded, end = "a.request b.request a.decided b.decided", " b.response a.response b.done a.done"
	for _, c := range []struct {
		replies, panics string
		status          int
		want            string
	}{
		{"", "", 200, forwarded + end},
		{"a.request", "", 403, "a.request" + end},
		{"a.decided", "", 403, "a.request b.request a.decided" + end},
		{"", "a.request", 500, "a.request b.done a.done"},
		{"", "b.response", 500, forwarded + " b.response b.done a.done"},
		{"", "b.done", 200, forwarded + end},
	} {
		var calls []string
		named := func(name string) hooks {
			return func(hook string, _ *filter.Request) *filter.LocalReply {
				calls = append(calls, name+"."+hook)
				switch name + "." + hook {
				case c.replies:
					return &filter.LocalReply{Status: 403}
				case c.panics:
					panic(hook)
				}
				return nil
			}
		}
		g, prepare, x := Pipeline(t, func(c *gateway.Config, o *Options) {
			c.Routes[0].Filters = []filter.Config{named("a"), named("b")}
			c.Policies = map[string]policy.Service{"users": {MaxRequestsPerService: 1}}
			o.Gateway.OnPanic = func(*guard.Panic) {}
		})
		for range 2 { // the second request needs the slot of the first
			calls = nil
			prepare(x)
			g.Serve(x)
			g.Done(x, nil)
			if got := strings.Join(calls, " "); got != c.want || x.Response.Status != c.status {
				t.Errorf("%+v: got %d, %s", c, x.Response.Status, got)
			}
		}
	}
}

func TestBeforeAndAfterTheDecision(t *testing.T) {
	r := newRig(t, Answering("stable"), hooks(func(hook string, r *filter.Request) *filter.LocalReply {
		switch {
		case hook == "request" && r.Path != "/":
			r.Tag = route.RequestTag{Value: "v2-beta", Accepted: true}
		case hook == "decided":
			r.ReplyHeader.Add("X-Release", r.Release)
			if r.Path == "/denied" {
				return &filter.LocalReply{Status: 403, Reason: "denied", Detail: `not "you"`}
			}
		}
		return nil
	}))
	c := r.Dial()
	if a := c.Ask("GET", "/beta"); a.Text != "canary" || a.Header["X-Release"] != nil {
		t.Errorf("%q with %v", a.Text, a.Header)
	}
	c.Ask("GET", "/").Expect(t, 200, "stable")
	if a := c.Ask("GET", "/denied"); a.Problem(t) != "denied" || !slices.Equal(a.Header["X-Release"], []string{"v2-beta"}) {
		t.Errorf("%q with %v", a.Text, a.Header)
	}
	Eventually(t, "the log has the reason", func() bool { return strings.Contains(r.Log.String(), `"reason":"denied"`) })
}

func TestStateIsPerRequestAndAllocatesNothing(t *testing.T) {
	type calls int
	type other int
	g, prepare, x := Pipeline(t, func(c *gateway.Config, _ *Options) {
		c.Routes[0].Filters = []filter.Config{hooks(func(hook string, r *filter.Request) *filter.LocalReply {
			*filter.State[other](r) = 100
			n := filter.State[calls](r)
			if *n++; hook == "done" && *n != 4 {
				t.Fatalf("counted %d calls", *n)
			}
			return nil
		})}
	})
	if n := testing.AllocsPerRun(100, func() { prepare(x); g.Serve(x); g.Done(x, nil) }); n != 0 {
		t.Errorf("%v allocations per request", n)
	}
}

func TestWait(t *testing.T) {
	waiting, ended := make(chan bool, 1), make(chan error, 1)
	r := newRig(t, Answering("stable"), hooks(func(hook string, r *filter.Request) *filter.LocalReply {
		if hook != "request" {
			return nil
		}
		timeout, _ := time.ParseDuration(r.Path[1:])
		return r.Wait(timeout, func(ctx context.Context) {
			waiting <- true
			<-ctx.Done()
			ended <- ctx.Err()
		})
	}))
	c := r.Dial()
	c.Ask("GET", "/1ms").Expect(t, 200, "stable")
	<-waiting
	if err := <-ended; !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("after the timeout: %v", err)
	}
	c.Send("GET /1m HTTP/1.1\r\nHost: a\r\n\r\n")
	<-waiting
	socket.Reset(c.Conn)
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("after the client left: %v", err)
	}
	Eventually(t, "499 is logged", func() bool { return strings.Contains(r.Log.String(), `"status":499`) })
}

type upperBody struct{ filter.Body }

func (upperBody) Buffered() ([]byte, bool) { return nil, false }

func (b upperBody) Next() ([]byte, error) {
	piece, err := b.Body.Next()
	return bytes.ToUpper(piece), err
}

type upperTunnel struct{ exchange.Tunnel }

func (u upperTunnel) Read(p []byte) (int, error) {
	n, err := u.Tunnel.Read(p)
	return copy(p, bytes.ToUpper(p[:n])), err
}

// A wrapper sees each piece while the endpoint is still sending, and Done waits for the end.
func TestStreamsAndTunnels(t *testing.T) {
	for fields, response := range map[string]string{
		"": "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n6\r\nhello!\r\n",
		"Connection: upgrade\r\nUpgrade: chat\r\n": "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: chat\r\n\r\nhello!",
	} {
		var done atomic.Int64
		r := newRig(t, RespondWith(response), hooks(func(hook string, r *filter.Request) *filter.LocalReply {
			switch {
			case hook == "done":
				done.Add(1)
			case hook == "response" && r.Response.Tunnel != nil:
				r.Response.Tunnel = upperTunnel{r.Response.Tunnel}
			case hook == "response":
				r.Response.Body = upperBody{filter.Body{Body: r.Response.Body}}
			}
			return nil
		}))
		c := r.Dial()
		c.Send("GET / HTTP/1.1\r\nHost: a\r\n" + fields + "\r\n")
		if got, err := c.Reader.ReadString('!'); !strings.HasSuffix(got, "HELLO!") || done.Load() != 0 {
			t.Errorf("read %q, %v; Done ran %d times", got, err, done.Load())
		}
		socket.Reset(c.Conn)
		Eventually(t, "Done runs", func() bool { return done.Load() == 1 })
	}
}

// ableBody has every optional interface of a body.
type ableBody struct {
	exchange.BytesBody
	stopped  bool
	deadline time.Time
}

func (*ableBody) Receive() error            { return io.ErrUnexpectedEOF }
func (*ableBody) Restarts() bool            { return true }
func (b *ableBody) StopPulls(stop bool)     { b.stopped = stop }
func (b *ableBody) SetDeadline(t time.Time) { b.deadline = t }

func TestBodyKeepsOptionalInterfaces(t *testing.T) {
	for _, able := range []bool{true, false} {
		inner := new(ableBody)
		b := upperBody{filter.Body{Body: inner}}
		if !able {
			b.Body.Body = struct{ exchange.Body }{inner}
		}
		b.StopPulls(true)
		b.SetDeadline(time.Now())
		if got := []bool{inner.stopped, !inner.deadline.IsZero(), b.Receive() != nil, b.Restarts(), !b.Waits()}; slices.Contains(got, !able) {
			t.Errorf("got %v, want all %t", got, able)
		}
	}
}
