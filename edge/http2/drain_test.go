package http2

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

func TestDrainLetsStreamsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHold()
		r, client := newPipeRig(t, codec.ServerOptions{Handler: h})
		client.headers(1, true, get()...)
		await(t, "the request", func() bool { return h.running.Load() == 1 })
		drained := make(chan error, 1)
		r.drained.Do(func() {})
		go func() { drained <- r.server.Drain(context.Background()) }()
		if e := client.await(http2.FrameGoAway); e.code != http2.ErrCodeNo || e.last != maxStreamID {
			t.Errorf("the first GOAWAY is %+v", e)
		}
		// This one was on its way: it is served, because its number is within
		// what the first GOAWAY lets pass.
		client.headers(3, true, get()...)
		await(t, "the late request", func() bool { return h.running.Load() == 2 })
		ping := client.await(http2.FramePing)
		if ping.ack {
			t.Errorf("got %+v", ping)
		}
		client.check(client.framer.WritePing(true, pingDrain))
		if e := client.await(http2.FrameGoAway); e.code != http2.ErrCodeNo || e.last != 3 {
			t.Errorf("the last GOAWAY is %+v", e)
		}
		client.headers(5, true, get()...)
		if got := client.response(5); !got.reset || got.code != http2.ErrCodeRefusedStream {
			t.Errorf("after the last GOAWAY a request got %+v", got)
		}
		close(h.release)
		bodies := 0
		for e := client.next(); !e.closed; e = client.next() {
			if e.kind == http2.FrameData && e.data == "held" && e.end {
				bodies++
			}
		}
		if bodies != 2 {
			t.Errorf("%d of 2 answers came", bodies)
		}
		_ = client.nc.Close()
		if err := <-drained; err != nil {
			t.Errorf("drain: %v", err)
		}
		if h.served.Load() != 2 {
			t.Errorf("%d requests were served", h.served.Load())
		}
	})
}

// TestCloseGradually: a connection is served as before until it is due, and ends as when
// the server drains.
func TestCloseGradually(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, client := newPipeRig(t, codec.ServerOptions{Handler: handler{serve: echo}})
		r.server.CloseGradually(10 * time.Second)
		began := time.Now()
		client.headers(1, true, get()...)
		if got := client.response(1); got.reset {
			t.Errorf("got %+v", got)
		}
		client.await(http2.FrameGoAway)
		if passed := time.Since(began); passed < 6*time.Second || passed > 7*time.Second { // of connection 1
			t.Errorf("due after %s", passed)
		}
		client.headers(3, true, get()...) // was on its way
		if got := client.response(3); got.reset {
			t.Errorf("got %+v", got)
		}
		if e := goAway(client); e.last != 3 {
			t.Errorf("the last GOAWAY is %+v", e)
		}
		_ = client.nc.Close()
	})
}

func TestDrainCutsWhatIsLeft(t *testing.T) {
	h := newHold()
	r := newRig(t, codec.ServerOptions{Handler: h})
	client := dialRaw(t, r.address)
	client.headers(1, true, get()...)
	await(t, "the request", func() bool { return h.running.Load() == 1 })
	r.drained.Do(func() {})
	ctx, cancel := context.WithCancel(context.Background())
	drained := make(chan error, 1)
	go func() { drained <- r.server.Drain(ctx) }()
	client.await(http2.FrameGoAway)
	cancel()
	for e := client.next(); !e.closed; e = client.next() {
		if e.kind == http2.FrameData || e.kind == http2.FrameHeaders {
			t.Errorf("got %+v", e)
		}
	}
	close(h.release)
	if err := <-drained; !errors.Is(err, context.Canceled) {
		t.Errorf("drain: %v", err)
	}
}

// TestIdleConnectionsDrainWithoutAnAnswer has a client that does not answer
// the PING between the two GOAWAYs.
func TestIdleConnectionsDrainWithoutAnAnswer(t *testing.T) {
	r := newRig(t, codec.ServerOptions{Handler: newHold()})
	client := dialRaw(t, r.address)
	await(t, "the connection", func() bool { return r.server.Stats().Idle == 1 })
	r.drained.Do(func() {})
	drained := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		drained <- r.server.Drain(ctx)
	}()
	if e := goAway(client); e.kind != http2.FrameGoAway || e.last != 0 {
		t.Errorf("got %+v", e)
	}
	_ = client.nc.Close()
	if err := <-drained; err != nil {
		t.Errorf("drain: %v", err)
	}
}

// TestNothingIsServedAfterTheCut: not even by a server that had no connection by then.
func TestNothingIsServedAfterTheCut(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	for range 20 {
		server, err := NewServer(codec.ServerOptions{Engine: newStillEngine(t), Handler: newHold()})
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

// TestConnectionDuringDrain: one that is accepted while the server drains begins
// as any other, and its first request is served.
func TestConnectionDuringDrain(t *testing.T) {
	h := newHold()
	r := newRig(t, codec.ServerOptions{Handler: h, Engine: newStillEngine(t)})
	held := dialRaw(t, r.address)
	held.headers(1, true, get()...)
	await(t, "the request", func() bool { return h.running.Load() == 1 })
	r.drained.Do(func() {})
	drained := make(chan error, 1)
	go func() { drained <- r.server.Drain(context.Background()) }()
	held.await(http2.FrameGoAway)
	client := dialRaw(t, r.address)
	if e := client.next(); e.kind != http2.FrameSettings {
		t.Errorf("the connection begins with %+v", e)
	}
	client.headers(1, true, get()...)
	await(t, "the late request", func() bool { return h.running.Load() == 2 })
	close(h.release)
	if got := client.response(1); got.body != "held" {
		t.Errorf("got %+v", got)
	}
	_, _ = held.nc.Close(), client.nc.Close()
	if err := <-drained; err != nil {
		t.Errorf("drain: %v", err)
	}
}

// TestDrainWaitsForSlowReaders: an answer that was written, and that its client
// has yet to read, arrives as a whole.
func TestDrainWaitsForSlowReaders(t *testing.T) {
	const size = 1 << 20
	r := newRig(t, codec.ServerOptions{Handler: handler{serve: func(x *exchange.Exchange) { answer(x, 200, strings.Repeat("x", size)) }}})
	nc, err := net.Dial("tcp", r.address)
	if err != nil {
		t.Fatal(err)
	}
	_ = nc.(*net.TCPConn).SetReadBuffer(64 << 10)
	client := newRaw(t, nc)
	_, err = io.WriteString(nc, http2.ClientPreface)
	client.check(err)
	client.check(client.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 2 * size}))
	client.check(client.framer.WriteWindowUpdate(0, 2*size))
	client.headers(1, true, get()...)
	client.await(http2.FrameHeaders)
	r.drained.Do(func() {})
	drained := make(chan error, 1)
	go func() { drained <- r.server.Drain(context.Background()) }()
	got := 0
	for e := client.next(); !e.closed; e = client.next() {
		got += len(e.data)
		if e.kind == http2.FramePing && !e.ack {
			client.check(client.framer.WritePing(true, pingDrain))
		}
		if len(e.data) > 0 {
			time.Sleep(20 * time.Millisecond) // a slow reader, for longer than the last words may take
			client.check(client.framer.WriteWindowUpdate(0, uint32(len(e.data))))
		}
		if e.end {
			break
		}
	}
	if got != size {
		t.Errorf("%d of %d bytes came", got, size)
	}
	_ = nc.Close()
	if err := <-drained; err != nil {
		t.Errorf("drain: %v", err)
	}
}

// TestNoRequestsAfterTheEnd: a connection fails while the reader still has requests
// that it has received. Nobody could respond to them.
func TestNoRequestsAfterTheEnd(t *testing.T) {
	var requests atomic.Int64
	server, err := NewServer(codec.ServerOptions{Engine: codec.NewEngine(), Handler: handler{serve: func(*exchange.Exchange) { requests.Add(1) }}})
	if err != nil {
		t.Fatal(err)
	}
	nc, _ := newPipe()
	c := newServerConn(server, nc, exchange.Conn{})
	c.kill(io.ErrClosedPipe)
	c.block.reset()
	for pairs := get(); len(pairs) > 0; pairs = pairs[2:] {
		c.block.emit(hpack.HeaderField{Name: pairs[0], Value: pairs[1]})
	}
	if bad := c.onHeaders(1, true); bad != nil {
		t.Fatal(bad)
	}
	c.onBatchEnd()
	if n := requests.Load(); n != 0 {
		t.Errorf("%d requests were given to the handler", n)
	}
}
