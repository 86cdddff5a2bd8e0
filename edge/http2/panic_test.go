package http2

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/federation/guard"
)

// panicking panics when it is pulled.
type panicking struct{ scripted }

func (*panicking) Next() ([]byte, error) { panic("body") }

// recovering is an engine that recovers from panics and counts them.
func recovering(t *testing.T) (*codec.Engine, *atomic.Int64) {
	engine, count := runEngine(t), new(atomic.Int64)
	engine.OnPanic = func(*guard.Panic) { count.Add(1) }
	return engine, count
}

// TestPanicEndsItsRequestAlone: others on the same connection continue, and the
// handler is told of each end.
func TestPanicEndsItsRequestAlone(t *testing.T) {
	engine, count := recovering(t)
	var served, done atomic.Int64
	held := make(chan struct{})
	r := newRig(t, codec.ServerOptions{Engine: engine, Handler: handler{
		serve: func(x *exchange.Exchange) {
			served.Add(1)
			switch x.Request.Path {
			case "/held":
				<-held
				answer(x, 200, "held")
			case "/serve":
				panic("serve")
			case "/body":
				x.Response.Status, x.Response.ContentLength, x.Response.Body = 200, -1, new(panicking)
			default:
				answer(x, 200, "ok")
			}
		},
		done: func(x *exchange.Exchange, _ error) {
			done.Add(1)
			if x.Request.Path == "/done" {
				panic("done")
			}
		},
	}})
	client := dialRaw(t, r.address)
	path := func(path string) []string {
		return []string{":method", "GET", ":scheme", "http", ":path", path, ":authority", "a.test"}
	}
	client.headers(1, true, path("/held")...)
	for i, c := range []string{"/serve", "/body", "/done"} {
		id := uint32(3 + 2*i)
		client.headers(id, true, path(c)...)
		if got := client.response(id); (c != "/done") != (got.reset && got.code == http2.ErrCodeInternal) {
			t.Errorf("%s: got %+v", c, got)
		}
	}
	close(held)
	if got := client.response(1); got.body != "held" {
		t.Errorf("the other request got %+v", got)
	}
	await(t, "the ends", func() bool { return done.Load() == 4 && count.Load() >= 3 && r.server.Stats().Streams == 0 })
	if served.Load() != 4 || count.Load() != 3 {
		t.Errorf("%d were served, %d panics counted", served.Load(), count.Load())
	}
}

// TestPanicOverAConnection: where the state of a connection is in doubt, the
// connection ends with all that it carries, and nothing hangs.
func TestPanicOverAConnection(t *testing.T) {
	engine, count := recovering(t)
	h := newHold()
	server := newRig(t, codec.ServerOptions{Engine: engine, Handler: h})
	defer close(h.release)
	transport, err := NewTransport(codec.TransportOptions{Address: server.address, Engine: engine, ConnectTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = transport.Close() }()
	const many = 10
	failures := make(chan error, many)
	for range many {
		go func() {
			x := request("GET", nil, 0)
			failures <- transport.RoundTrip(x)
			end(x)
		}()
	}
	await(t, "the requests", func() bool { return h.running.Load() == many })
	transport.mu.Lock()
	c := transport.conns[0]
	transport.mu.Unlock()
	engine.OnPanic.Do(func() {
		c.mu.Lock()
		defer c.unlock()
		panic("the state is in doubt")
	})
	for range many {
		failure := exchange.AsError(<-failures)
		if failure == nil || failure.Fault != exchange.FaultGateway || !strings.Contains(failure.Error(), "panicked") {
			t.Errorf("got %v", failure)
		}
	}
	await(t, "the connection's end", func() bool { return transport.Stats().Open == 0 })
	if count.Load() != 1 {
		t.Errorf("%d panics were counted", count.Load())
	}
}

// TestPanicOfAnUpload: a request body that panics ends its request.
func TestPanicOfAnUpload(t *testing.T) {
	engine, count := recovering(t)
	server := newRig(t, codec.ServerOptions{Engine: engine, Handler: handler{serve: echo}})
	transport, err := NewTransport(codec.TransportOptions{Address: server.address, Engine: engine, ConnectTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = transport.Close() }()
	var asking sync.WaitGroup
	asking.Go(func() {
		x := request("POST", new(panicking), -1)
		if failure := exchange.AsError(transport.RoundTrip(x)); failure == nil || failure.Fault != exchange.FaultGateway {
			t.Errorf("got %v", failure)
		}
		end(x)
	})
	asking.Wait()
	x := request("POST", whole("next"), 4)
	if err := transport.RoundTrip(x); err != nil {
		t.Error(err)
	}
	end(x)
	if stats := transport.Stats(); count.Load() != 1 || stats.Open != 1 || stats.InFlight != 0 {
		t.Errorf("%d panics, %+v", count.Load(), stats)
	}
}

// TestPanicWhileConnecting: what verifies a certificate, say, panics. It ends the
// requests that wait for the connection.
func TestPanicWhileConnecting(t *testing.T) {
	engine, count := recovering(t)
	transport, err := NewTransport(codec.TransportOptions{Address: "a.test:80", Engine: engine, Dial: func(context.Context, string, string) (net.Conn, error) {
		panic("certificate")
	}})
	if err != nil {
		t.Fatal(err)
	}
	x := request("GET", nil, 0)
	failure := exchange.AsError(transport.RoundTrip(x))
	end(x)
	if failure == nil || !errors.Is(failure, exchange.ErrPanicked) || failure.Fault != exchange.FaultGateway || count.Load() != 1 {
		t.Errorf("%d panics, got %v", count.Load(), failure)
	}
	if err := transport.Close(); err != nil || transport.Stats().Open != 0 {
		t.Errorf("%v, %+v", err, transport.Stats())
	}
}
