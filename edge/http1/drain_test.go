package http1

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

func TestDrain(t *testing.T) {
	t.Parallel()
	hold, serving := make(chan struct{}), make(chan struct{})
	rig := newRig(t, codec.ServerOptions{Handler: handlerFunc(func(x *exchange.Exchange) {
		if x.Request.Path == "/held" {
			serving <- struct{}{}
			<-hold
		}
		echo(x)
	})})
	idle, fresh, busy := rig.dial(), rig.dial(), rig.dial()
	idle.send(get + "\r\n")
	idle.receive(http.MethodGet)
	busy.send("GET /held HTTP/1.1\r\nHost: a.test\r\n\r\nGET /ahead HTTP/1.1\r\nHost: a.test\r\n\r\n")
	<-serving
	eventually(t, "all connections are known", func() bool { s := rig.server.Stats(); return s.Idle == 2 && s.Active == 1 })
	drained := make(chan error, 1)
	go func() { drained <- rig.server.Drain(context.Background()) }()
	for _, c := range []*client{idle, fresh} {
		if rest := c.ended(); rest != "" {
			t.Errorf("an idle connection got %q", rest)
		}
	}
	select {
	case err := <-drained:
		t.Fatalf("drained before the last response: %v", err)
	default:
	}
	close(hold)
	if response := busy.receive(http.MethodGet); response.body != "GET /held " || !response.closes {
		t.Errorf("%+v", response)
	}
	if rest := busy.ended(); rest != "" {
		t.Errorf("%q after the last response", rest)
	}
	_ = busy.Close() // else it is lingered for
	if err := <-drained; err != nil {
		t.Error(err)
	}
}

// TestDrainWaitsForRequests: a request that is on its way when a drain begins is
// answered.
func TestDrainWaitsForRequests(t *testing.T) {
	rig := newRig(t, codec.ServerOptions{Engine: newStillEngine(), Handler: handlerFunc(echo)}) // its grace does not end
	c := rig.dial()
	conn := rig.waiting()
	drained := make(chan error, 1)
	go func() { drained <- rig.server.Drain(context.Background()) }()
	eventually(t, "its wait is shortened", func() bool { return conn.idle.until.Load() != 0 })
	c.send(get + "\r\n")
	if response := c.receive(http.MethodGet); response.status != 200 || !response.closes {
		t.Errorf("%+v", response)
	}
	if err := <-drained; err != nil {
		t.Error(err)
	}
}

// TestDrainAfterAPause: if the process has stood still until a drain begins, idle
// connections still get their grace.
func TestDrainAfterAPause(t *testing.T) {
	const pause = 3 * time.Second
	engine := newStillEngine()
	engine.Epoch = engine.Epoch.Add(-pause) // its clock has not moved for so long
	rig := newRig(t, codec.ServerOptions{Engine: engine, Handler: handlerFunc(echo)})
	c := rig.dial()
	conn := rig.waiting()
	drained := make(chan error, 1)
	go func() { drained <- rig.server.Drain(context.Background()) }()
	eventually(t, "its wait is shortened", func() bool {
		until := conn.idle.until.Load()
		return until != 0 && conn.readUntil.Load() == until
	})
	engine.Tick(engine.Epoch.Add(pause))
	if conn.readUntil.Load() == expired {
		t.Error("its grace is over at once")
	}
	_ = c.Close()
	if err := <-drained; err != nil {
		t.Error(err)
	}
}

func TestDrainCutsWhatLasts(t *testing.T) {
	origin := newOrigin(t, func(o *origin, nc net.Conn) { o.readUntil(nc, "never") })
	var ended chan outcome
	rig, transport := newProxyRig(t, origin.address, func(_ *codec.ServerOptions, _ *codec.TransportOptions, p *proxy) { ended = outcomes(p) })
	c := rig.dial()
	c.send(get + "\r\n")
	eventually(t, "the request is in progress", func() bool { return origin.bytes.Load() > 0 })
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := rig.server.Drain(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("drained: %v", err)
	}
	// The proxy's word that the request was cancelled may still get out before
	// the connection is cut.
	if end := <-ended; end.err != nil && exchange.AsError(end.err).Fault != exchange.FaultGateway || end.err == nil && end.status < 500 {
		t.Errorf("%+v", end)
	}
	if stats := transport.Stats(); stats.Open != 0 {
		t.Errorf("%+v", stats)
	}
	for range 20 {
		late := rig.dial()
		_, _ = io.WriteString(late.Conn, get+"\r\n") // it may be closed already
		if rest, _ := io.ReadAll(late); len(rest) != 0 {
			t.Fatalf("a connection after the end got %q", rest)
		}
	}
}

// TestNothingIsServedAfterTheCut: not even by a server that had no connection by then.
func TestNothingIsServedAfterTheCut(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	for range 20 {
		server, err := NewServer(codec.ServerOptions{Engine: newStillEngine(), Handler: handlerFunc(echo)})
		if err != nil {
			t.Fatal(err)
		}
		if err := server.Drain(ctx); !errors.Is(err, context.Canceled) {
			t.Fatalf("drained: %v", err)
		}
		near, far := net.Pipe()
		server.ServeConn(far, exchange.Conn{}) // returns at once
		if _, err := near.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Fatalf("a connection after the end: %v", err)
		}
	}
}

// TestCutAsARequestBegins: a request that nobody sees yet when a drain's time is up
// is cancelled all the same.
func TestCutAsARequestBegins(t *testing.T) {
	causes := make(chan error, 1)
	rig := newRig(t, codec.ServerOptions{Handler: handlerFunc(func(x *exchange.Exchange) { causes <- x.Cause() })})
	c := rig.dial()
	eventually(t, "it is accepted", func() bool { return rig.server.Stats().Idle == 1 })
	rig.server.Conns()[0].stopped.Store(true) // cut does so first
	c.send(get + "\r\n")
	if cause := <-causes; !errors.Is(cause, errDrained) {
		t.Errorf("cancelled by %v", cause)
	}
}

// TestCloseGradually: a connection is served as before until it is due, and ends with
// its next response.
func TestCloseGradually(t *testing.T) {
	engine := newStillEngine()
	rig := newRig(t, codec.ServerOptions{Engine: engine, Handler: handlerFunc(echo)})
	c := rig.dial()
	rig.server.CloseGradually(10 * time.Second)
	for _, due := range []bool{false, true} {
		c.send(get + "\r\n")
		if response := c.receive(http.MethodGet); response.status != 200 || response.closes != due {
			t.Errorf("due %t: %+v", due, response)
		}
		skip(engine, 10*time.Second)
	}
}

// TestRequestAsTheWaitEnds: a request that is there when the wait for it ends is served,
// whatever the server's goroutine hears of first.
func TestRequestAsTheWaitEnds(t *testing.T) {
	origin := httptest.NewTLSServer(nil)
	defer origin.Close()
	for _, secure := range []bool{false, true} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		if secure {
			listener = tls.NewListener(wrappingListener{listener}, &tls.Config{Certificates: origin.TLS.Certificates})
		}
		engine := newStillEngine()
		rig := newRigOn(t, listener, exchange.Conn{ID: 1}, codec.ServerOptions{Engine: engine, IdleTimeout: time.Second, Handler: handlerFunc(echo)})
		for range 300 {
			c := rig.dial()
			if secure {
				c.Conn = tls.Client(c.Conn, &tls.Config{InsecureSkipVerify: true})
				c.r = bufio.NewReader(c.Conn)
			}
			c.send(get + "\r\n")
			c.receive(http.MethodGet)
			rig.waiting()
			c.send(get + "\r\n")
			skip(engine, time.Second)
			if response := c.receive(http.MethodGet); response.status != 200 {
				t.Fatalf("TLS %t: %+v", secure, response)
			}
			_ = c.Close()
			eventually(t, "the connection has ended", func() bool { return len(rig.server.Conns()) == 0 })
		}
	}
}
