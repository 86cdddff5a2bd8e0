package http1

import (
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/federation/guard"
)

// panickingBody panics when it is pulled for the second time.
type panickingBody struct {
	exchange.Body
	pulled bool
}

func (b *panickingBody) Next() ([]byte, error) {
	if b.pulled {
		panic("planted")
	}
	b.pulled = true
	return []byte("piece"), nil
}
func (b *panickingBody) Buffered() ([]byte, bool) { return nil, false }

// panickingTunnel panics in one direction. reading says that the other one is at work.
type panickingTunnel struct {
	exchange.Tunnel
	reads   bool
	reading atomic.Bool
}

func (p *panickingTunnel) Read(b []byte) (int, error) {
	if p.reads {
		panic("planted")
	}
	p.reading.Store(true)
	defer p.reading.Store(false)
	return p.Tunnel.Read(b)
}

func (p *panickingTunnel) Write(b []byte) (int, error) {
	if p.reads {
		return p.Tunnel.Write(b)
	}
	happens(p.reading.Load)
	panic("planted")
}

// TestPanics: a panic over a request ends its connection and no other. Done follows
// once all the same, when nothing is at work with the request any more.
func TestPanics(t *testing.T) {
	const request = "GET /panics HTTP/1.1\r\nHost: a.test\r\n\r\n"
	upgrade := strings.Replace(asking, "/chat", "/panics", 1)
	for name, test := range map[string]struct {
		request     string
		before      func(x *exchange.Exchange) // it is forwarded
		after, done func(x *exchange.Exchange)
		whole       bool // the client gets a whole response
	}{
		"in Serve": {request: request, before: func(*exchange.Exchange) { panic("planted") }},
		"in Done":  {request: request, done: func(*exchange.Exchange) { panic("planted") }, whole: true},
		"in the request's body": {
			request: strings.Replace(request, "Host", "Transfer-Encoding: chunked\r\nHost", 1), whole: true,
			before: func(x *exchange.Exchange) { x.Request.Body = &panickingBody{Body: x.Request.Body} },
		},
		"in the response's body": {request: request, after: func(x *exchange.Exchange) {
			x.Response.Body = &panickingBody{Body: x.Response.Body}
		}},
		"in the response's body, which has no length": {request: strings.Replace(request, "1.1", "1.0", 1), after: func(x *exchange.Exchange) {
			x.Response.Body, x.Response.ContentLength = &panickingBody{Body: x.Response.Body}, -1
		}},
		"in the reads of a tunnel": {request: upgrade + "x", whole: true, after: func(x *exchange.Exchange) {
			x.Response.Tunnel = &panickingTunnel{Tunnel: x.Response.Tunnel, reads: true}
		}},
		"in the writes of a tunnel": {
			request: upgrade + "x", whole: true,
			after: func(x *exchange.Exchange) { x.Response.Tunnel = &panickingTunnel{Tunnel: x.Response.Tunnel} },
			done: func(x *exchange.Exchange) {
				if x.Response.Tunnel.(*panickingTunnel).reading.Load() {
					t.Error("the tunnel is still read when Done is called")
				}
			},
		},
	} {
		origin := newOrigin(t, func(o *origin, nc net.Conn) {
			for {
				head := o.readUntil(nc, "\r\n\r\n")
				if head == "" || strings.Contains(head, "chunked") && o.readUntil(nc, "0\r\n\r\n") == "" {
					return
				}
				response := "HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\n0123456789"
				if strings.Contains(head, "Upgrade") {
					response = switching
				}
				_, _ = io.WriteString(nc, response)
			}
		})
		var panics, done atomic.Int64
		engine := newStillEngine()
		engine.OnPanic = func(p *guard.Panic) {
			if panics.Add(1); p.Value != "planted" {
				t.Errorf("%s: %v\n%s", name, p.Value, p.Stack)
			}
		}
		transport := newTestTransport(t, runEngine(t, engine), origin.address, nil)
		planted := func(f func(*exchange.Exchange)) func(*exchange.Exchange) {
			return func(x *exchange.Exchange) {
				if f != nil && x.Request.Path == "/panics" {
					f(x)
				}
			}
		}
		r := newRig(t, codec.ServerOptions{Engine: engine, Handler: &proxy{
			transport: transport, prepare: planted(test.before), served: planted(test.after),
			done: func(x *exchange.Exchange, _ error) { done.Add(1); planted(test.done)(x) },
		}})
		other, c := r.dial(), r.dial()
		ask := func() {
			t.Helper()
			other.send(get + "\r\n")
			if response := other.receive(http.MethodGet); response.body != "0123456789" || response.closes {
				t.Errorf("%s: another connection got %+v", name, response)
			}
		}
		ask()
		c.send(test.request)
		if response, err := c.tryReceive(http.MethodGet); (err == nil) != test.whole {
			t.Errorf("%s: %+v, %v", name, response, err)
		}
		_, _ = io.Copy(io.Discard, c.r) // until the server ends it
		_ = c.Close()
		eventually(t, "its connection has ended", func() bool { return r.server.Stats().Ended == 1 })
		ask()
		eventually(t, "the other connection is idle", func() bool { return r.server.Stats().Idle == 1 })
		if panics.Load() != 1 || done.Load() != 3 {
			t.Errorf("%s: %d panics, Done was called %d times", name, panics.Load(), done.Load())
		}
		eventually(t, "the endpoint has no connection but unused ones", func() bool {
			origin.mu.Lock()
			defer origin.mu.Unlock()
			stats := transport.Stats()
			return stats.InFlight == 0 && stats.Open == len(origin.open)
		})
	}
}
