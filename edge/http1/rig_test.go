package http1

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// proxy is the least a gateway does: one transport, errors as statuses.
type proxy struct {
	transport exchange.Transport
	prepare   func(x *exchange.Exchange)
	served    func(x *exchange.Exchange)
	failed    func(err error)
	done      func(x *exchange.Exchange, err error)
}

func (p *proxy) Serve(x *exchange.Exchange) {
	if p.prepare != nil {
		p.prepare(x)
	}
	err := p.transport.RoundTrip(x)
	if p.served != nil {
		p.served(x)
	}
	if err == nil {
		return
	}
	if p.failed != nil {
		p.failed(err)
	}
	failure := exchange.AsError(err)
	x.Response.Reset()
	switch {
	case failure.Status != 0:
		x.Response.Status = failure.Status
	case failure.Timeout:
		x.Response.Status = 504
	default:
		x.Response.Status = 502
	}
}

func (p *proxy) Done(x *exchange.Exchange, err error) {
	if p.done != nil {
		p.done(x, err)
	}
}

// rig is a server on loopback.
type rig struct {
	t       testing.TB
	engine  *codec.Engine
	server  *Server
	address string
}

func newRig(t testing.TB, options codec.ServerOptions) *rig {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return newRigOn(t, listener, exchange.Conn{ID: 1}, options)
}

// newRigOn is a server on a listener, whose connections info describes.
func newRigOn(t testing.TB, listener net.Listener, info exchange.Conn, options codec.ServerOptions) *rig {
	t.Helper()
	if options.Engine == nil {
		options.Engine = newTestEngine(t)
	}
	server, err := NewServer(options)
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			nc, err := listener.Accept()
			if err != nil {
				return
			}
			serving.Go(func() { server.ServeConn(nc, info) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_ = server.Drain(ctx)
		serving.Wait()
	})
	return &rig{t: t, engine: options.Engine, server: server, address: listener.Addr().String()}
}

func newTestEngine(t testing.TB) *codec.Engine { return runEngine(t, newStillEngine()) }

// newStillEngine returns an engine whose clock stands until somebody runs it, or calls
// skip. No wait ends before.
func newStillEngine() *codec.Engine {
	engine := codec.NewEngine()
	engine.Poison = true
	return engine
}

// skip moves the clock of an engine that nobody runs on by d, and by the tick that
// waits last longer.
func skip(engine *codec.Engine, d time.Duration) {
	engine.Tick(engine.Epoch.Add(time.Duration(engine.Now()) + d + codec.SweepInterval))
}

func runEngine(t testing.TB, engine *codec.Engine) *codec.Engine {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = engine.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return engine
}

func newTestTransport(t testing.TB, engine *codec.Engine, address string, change func(*codec.TransportOptions)) *Transport {
	t.Helper()
	options := codec.TransportOptions{Address: address, Engine: engine, ConnectTimeout: 5 * time.Second}
	if change != nil {
		change(&options)
	}
	transport, err := NewTransport(options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = transport.Close() })
	return transport
}

// waiting returns the server's only connection as soon as that waits for its client.
// The test may set readUntil to 0, to find out when the next wait begins.
func (r *rig) waiting() *serverConn {
	r.t.Helper()
	var conn *serverConn
	eventually(r.t, "the connection waits for its client", func() bool {
		if conns := r.server.Conns(); len(conns) == 1 {
			conn = conns[0]
		}
		return conn != nil && conn.readUntil.Load() > 0
	})
	return conn
}

// client is a raw connection to the rig.
type client struct {
	net.Conn
	t testing.TB
	r *bufio.Reader
}

func (r *rig) dial() *client {
	r.t.Helper()
	nc, err := net.Dial("tcp", r.address)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = nc.Close() })
	_ = nc.SetDeadline(time.Now().Add(20 * time.Second))
	return &client{Conn: nc, t: r.t, r: bufio.NewReader(nc)}
}

func (c *client) send(text string) {
	c.t.Helper()
	if _, err := io.WriteString(c, text); err != nil {
		c.t.Fatalf("send: %v", err)
	}
}

// answer is a response with its whole body.
type answer struct {
	status  int
	header  http.Header
	length  int64 // announced, -1 when nothing is
	chunked bool
	closes  bool
	body    string
	trailer http.Header
}

// receive reads one response to a request of the method.
func (c *client) receive(method string) answer {
	c.t.Helper()
	a, err := c.tryReceive(method)
	if err != nil {
		c.t.Fatalf("response: %v", err)
	}
	return a
}

func (c *client) tryReceive(method string) (answer, error) {
	response, err := http.ReadResponse(c.r, &http.Request{Method: method})
	if err != nil {
		return answer{}, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	length := int64(-1)
	if announced := response.Header.Get("Content-Length"); announced != "" {
		length, _ = strconv.ParseInt(announced, 10, 64)
	}
	return answer{
		status: response.StatusCode, header: response.Header, length: length,
		chunked: len(response.TransferEncoding) > 0, closes: response.Close,
		body: string(body), trailer: response.Trailer,
	}, err
}

// ended reads to the end of the connection and returns what came before it.
func (c *client) ended() string {
	c.t.Helper()
	rest, err := io.ReadAll(c.r)
	if err != nil {
		c.t.Fatalf("end of connection: %v", err)
	}
	return string(rest)
}

// handlerFunc is a handler that is done when it has served.
type handlerFunc func(x *exchange.Exchange)

func (f handlerFunc) Serve(x *exchange.Exchange)     { f(x) }
func (f handlerFunc) Done(*exchange.Exchange, error) {}

// unread reports whether a plain connection has something to read, or has ended.
func unread(nc net.Conn) bool {
	s := new(sock)
	s.init(nc, nil)
	return !s.quiet()
}

// endsArrived reports whether the other side of every unused connection has ended it, as
// far as this side can see.
func endsArrived(t *Transport) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !slices.ContainsFunc(t.idle, func(c *upstreamConn) bool { return !unread(c.nc) })
}

func newReader(text string) *bufio.Reader { return bufio.NewReader(strings.NewReader(text)) }
