package http2

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// handler is a handler made of functions.
type handler struct {
	serve func(x *exchange.Exchange)
	done  func(x *exchange.Exchange, err error)
}

func (h handler) Serve(x *exchange.Exchange) { h.serve(x) }

func (h handler) Done(x *exchange.Exchange, err error) {
	if h.done != nil {
		h.done(x, err)
	}
}

// readAll pulls a whole body.
func readAll(body exchange.Body) ([]byte, error) {
	var all []byte
	for body != nil {
		piece, err := body.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return all, err
		}
		all = append(all, piece...)
	}
	return all, nil
}

// answer makes a response of a text.
func answer(x *exchange.Exchange, status int, text string) {
	body := new(exchange.BytesBody)
	body.Set([]byte(text))
	x.Response.Status, x.Response.ContentLength = status, int64(len(text))
	if x.Request.Method != http.MethodHead {
		x.Response.Body = body
	}
}

// echo answers with the request's body.
func echo(x *exchange.Exchange) {
	body, err := readAll(x.Request.Body)
	if err != nil {
		answer(x, 400, "body: "+err.Error())
		return
	}
	answer(x, 200, string(body))
}

// runEngine runs an engine for the test.
func runEngine(t testing.TB) *codec.Engine {
	t.Helper()
	engine := codec.NewEngine()
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = engine.Run(ctx) })
	t.Cleanup(func() {
		stop()
		running.Wait()
	})
	return engine
}

// newStillEngine returns an engine that nobody runs. Its clock stands, except for skip.
func newStillEngine(t testing.TB) *codec.Engine {
	engine := codec.NewEngine()
	t.Cleanup(engine.StopWorkers)
	return engine
}

// skip moves the clock of an engine that nobody runs on by d, and by the tick that
// waits last longer.
func skip(engine *codec.Engine, d time.Duration) {
	engine.Tick(engine.Epoch.Add(time.Duration(engine.Now()) + d + codec.SweepInterval))
}

// rig is a server.
type rig struct {
	t        testing.TB
	engine   *codec.Engine
	server   *Server
	listener net.Listener
	address  string
	drained  sync.Once
}

func newRig(t testing.TB, options codec.ServerOptions) *rig { return newTLSRig(t, options, nil) }

func newTLSRig(t testing.TB, options codec.ServerOptions, config *tls.Config) *rig {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return newRigOn(t, listener, options, config)
}

// newPipeRig is a server whose only client is connected in memory.
func newPipeRig(t testing.TB, options codec.ServerOptions) (*rig, *raw) {
	t.Helper()
	listener := newPipeListener()
	r := newRigOn(t, listener, options, nil)
	nc, err := listener.dial(context.Background(), "", "")
	if err != nil {
		t.Fatal(err)
	}
	return r, greetRaw(t, nc)
}

func newRigOn(t testing.TB, listener net.Listener, options codec.ServerOptions, config *tls.Config) *rig {
	t.Helper()
	if options.Engine == nil {
		options.Engine = runEngine(t)
	}
	server, err := NewServer(options)
	if err != nil {
		t.Fatal(err)
	}
	r := &rig{t: t, engine: options.Engine, server: server, listener: listener, address: listener.Addr().String()}
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			nc, err := listener.Accept()
			if err != nil {
				return
			}
			serving.Go(func() {
				info := exchange.Conn{ID: 1}
				if config != nil {
					secure := tls.Server(nc, config)
					if err := secure.Handshake(); err != nil {
						_ = nc.Close()
						return
					}
					state := secure.ConnectionState()
					info.TLS = &state
					nc = secure
				}
				server.ServeConn(nc, info)
			})
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		r.drained.Do(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
			defer cancel()
			_ = server.Drain(ctx)
		})
		serving.Wait()
	})
	return r
}

// await waits for a condition.
func await(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for until := time.Now().Add(30 * time.Second); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(until) {
			t.Fatalf("waited in vain for %s", what)
		}
	}
}

// pass waits until d and a tick more have passed on the engine's clock.
func pass(t testing.TB, engine *codec.Engine, d time.Duration) {
	t.Helper()
	until := engine.Now() + int64(d+codec.SweepInterval)
	await(t, d.String(), func() bool { return engine.Now() >= until })
}

// first waits for the first connection, and until the endpoint's settings have come.
func (t *Transport) first(tb testing.TB) *link {
	tb.Helper()
	var c *upstreamConn
	await(tb, "a connection", func() bool {
		t.mu.Lock()
		defer t.mu.Unlock()
		if len(t.conns) > 0 && t.conns[0].slotsKnown {
			c = t.conns[0]
		}
		return c != nil
	})
	return &c.link
}

// awaitStuckWrite waits until a write has not moved in 100 looks: the peer does not
// read, and the system's buffers are full.
func awaitStuckWrite(t testing.TB, l *link) {
	t.Helper()
	taken, looks := int64(0), 0
	await(t, "a write that does not end", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		looks++
		if !l.flushing || l.taken != taken {
			taken, looks = l.taken, 0
		}
		return looks > 100
	})
}

// reuse answers without allocating.
type reuse struct{ text []byte }

func newReuse() *reuse { return &reuse{text: []byte("hello, world")} }

func (h *reuse) Serve(x *exchange.Exchange) {
	body, ok := x.State.(*exchange.BytesBody)
	if !ok {
		body = new(exchange.BytesBody)
		x.State = body
	}
	body.Set(h.text)
	x.Response.Status, x.Response.ContentLength, x.Response.Body = 200, 12, body
	x.Response.Header.Append(exchange.Field{Name: "Content-Type", Value: "text/plain", ID: exchange.FieldContentType})
}

func (*reuse) Done(*exchange.Exchange, error) {}
