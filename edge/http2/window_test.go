package http2

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// paused is a body of one piece whose end comes when it is told.
type paused struct {
	sent bool
	end  chan struct{}
}

func (b *paused) Next() ([]byte, error) {
	if !b.sent {
		b.sent = true
		return []byte("0123456789"), nil
	}
	<-b.end
	return nil, io.EOF
}

func (b *paused) Buffered() ([]byte, bool)  { return nil, false }
func (b *paused) Trailer() *exchange.Fields { return nil }
func (b *paused) Close() error              { return nil }

// shutWindow lowers the initial window below what the open streams have used,
// and waits until the other end has taken note.
func (r *raw) shutWindow() {
	r.t.Helper()
	r.check(r.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 0}))
	if e := r.await(http2.FrameSettings); !e.ack {
		r.t.Errorf("got %+v", e)
	}
}

// TestEndWithNegativeWindow: the end of a body needs no window, whichever side
// has made that negative.
func TestEndWithNegativeWindow(t *testing.T) {
	t.Run("response", func(t *testing.T) {
		body := &paused{end: make(chan struct{})}
		r := newRig(t, codec.ServerOptions{Handler: handler{serve: func(x *exchange.Exchange) {
			x.Response.Status, x.Response.ContentLength, x.Response.Body = 200, -1, body
		}}})
		client := dialRaw(t, r.address)
		client.await(http2.FrameSettings) // of our own greeting
		client.await(http2.FrameSettings)
		client.headers(1, true, get()...)
		client.await(http2.FrameData)
		client.shutWindow()
		close(body.end)
		if e := client.await(http2.FrameData); !e.end || e.data != "" {
			t.Errorf("got %+v", e)
		}
	})
	t.Run("request", func(t *testing.T) {
		transport, listener := newTransport(t, codec.TransportOptions{})
		body := &paused{end: make(chan struct{})}
		done := make(chan error, 1)
		go func() {
			x := request("POST", body, -1)
			done <- transport.RoundTrip(x)
			end(x)
		}()
		origin := acceptRaw(t, listener)
		origin.await(http2.FrameData)
		origin.shutWindow()
		close(body.end)
		if e := origin.await(http2.FrameData); !e.end || e.data != "" {
			t.Errorf("got %+v", e)
		}
		origin.headers(1, true, ":status", "204")
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// TestSlowReadersDelayNobodyElse: as many responses as a connection carries
// besides one are received and not pulled. The one still comes at once.
func TestSlowReadersDelayNobodyElse(t *testing.T) {
	const streams = 20
	address := newOrigin(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, strings.Repeat("x", 1<<20))
	}))
	transport, err := NewTransport(codec.TransportOptions{Address: address, Engine: runEngine(t), MaxConns: 1, MaxStreamsPerConn: streams, ConnectTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = transport.Close() }()
	var slow []*exchange.Exchange
	for range streams - 1 {
		x := request("GET", nil, 0)
		if err := transport.RoundTrip(x); err != nil {
			t.Fatal(err)
		}
		slow = append(slow, x)
	}
	await(t, "full windows", func() bool {
		for _, x := range slow {
			if c := x.Response.Body.(*upstreamRequest); c.unread() < c.l.startWindow() {
				return false
			}
		}
		return true
	})
	x := request("GET", nil, 0)
	if err := transport.RoundTrip(x); err != nil {
		t.Fatal(err)
	}
	if body, err := readAll(x.Response.Body); len(body) != 1<<20 || err != nil {
		t.Errorf("got %d bytes, %v", len(body), err)
	}
	for _, x := range append(slow, x) {
		end(x)
	}
}

func (st *stream) unread() int64 {
	st.l.mu.Lock()
	defer st.l.unlock()
	return st.unpulled()
}

// TestStalledUploadsDelayNobodyElse is the same on a client's connection: an
// endpoint that takes no more of some uploads holds up no other request.
func TestStalledUploadsDelayNobodyElse(t *testing.T) {
	h := newHold()
	r := newRig(t, codec.ServerOptions{Handler: handler{serve: func(x *exchange.Exchange) {
		if x.Request.Path == "/held" {
			h.Serve(x)
			return
		}
		echo(x)
	}}, MaxStreams: 10})
	defer close(h.release)
	client := dialRaw(t, r.address)
	window := defaultWindow
	send := func(id uint32, end bool, p []byte) {
		for window < len(p) {
			e := client.next()
			if e.closed {
				t.Fatal("the connection ended")
			}
			if e.kind == http2.FrameWindowUpdate && e.stream == 0 {
				window += e.more
			}
		}
		client.check(client.framer.WriteData(id, end, p))
		window -= len(p)
	}
	for id := uint32(1); id < 19; id += 2 {
		client.headers(id, false, ":method", "POST", ":scheme", "http", ":path", "/held", ":authority", "a.test")
		for range 4 {
			send(id, false, make([]byte, 16<<10))
		}
	}
	client.headers(19, false, post()...)
	send(19, true, []byte(strings.Repeat("y", 16<<10)))
	if got := client.response(19); len(got.body) != 16<<10 {
		t.Errorf("got %d bytes, %+v", len(got.body), got.fields)
	}
}

// TestWindowGrowsForQuickReaders: a stream whose body is pulled as it comes may
// get ahead further, up to the limit.
func TestWindowGrowsForQuickReaders(t *testing.T) {
	address := newOrigin(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, strings.Repeat("x", 8<<20))
	}))
	transport, err := NewTransport(codec.TransportOptions{Address: address, Engine: runEngine(t), StreamWindow: 256 << 10, ConnectTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = transport.Close() }()
	x := request("GET", nil, 0)
	if err := transport.RoundTrip(x); err != nil {
		t.Fatal(err)
	}
	most := int64(0)
	for {
		if _, err := x.Response.Body.Next(); err != nil {
			if !errors.Is(err, io.EOF) {
				t.Error(err)
			}
			break
		}
		most = max(most, x.Response.Body.(*upstreamRequest).window)
	}
	if most != 256<<10 {
		t.Errorf("the window grew to %d bytes", most)
	}
	end(x)
}

// TestShortMemory: where many bodies wait to be pulled, new connections may send
// little ahead.
func TestShortMemory(t *testing.T) {
	r := newRig(t, codec.ServerOptions{Handler: handler{serve: echo}})
	r.engine.Buffered.Store(maxBuffered + 1)
	client := dialRaw(t, r.address)
	client.headers(1, false, post()...)
	client.check(client.framer.WriteData(1, false, make([]byte, lowMemoryWindow)))
	if e := client.await(http2.FrameWindowUpdate); e.more > lowMemoryWindow {
		t.Errorf("got %+v", e) // there is none in the greeting
	}
	client.check(client.framer.WriteData(1, true, nil))
	if got := client.response(1); len(got.body) != lowMemoryWindow {
		t.Errorf("%d bytes came back", len(got.body))
	}

	// A client that has not seen the settings yet may send 65,535 bytes.
	client = dialRaw(t, r.address)
	client.headers(1, false, post()...)
	const sent = defaultWindow
	for range 5 {
		client.check(client.framer.WriteData(1, false, make([]byte, sent/5)))
	}
	client.check(client.framer.WriteSettingsAck())
	client.check(client.framer.WriteData(1, true, nil))
	if got := client.response(1); len(got.body) != sent {
		t.Errorf("%d bytes came back", len(got.body))
	}
	if held := r.engine.Buffered.Load(); held != maxBuffered+1 {
		t.Errorf("%d bytes are held", held-maxBuffered-1)
	}
}

// TestMemoryIsVeryShort: clients whose connections began with large windows may
// not use them any more.
func TestMemoryIsVeryShort(t *testing.T) {
	release := make(chan struct{})
	r := newRig(t, codec.ServerOptions{Handler: handler{serve: func(x *exchange.Exchange) {
		<-release
		echo(x)
	}}})
	greedy, modest := dialRaw(t, r.address), dialRaw(t, r.address)
	for _, client := range []*raw{greedy, modest} {
		client.headers(1, false, post()...)
		client.check(client.framer.WriteData(1, false, make([]byte, maxFrame)))
	}
	greedy.sync()
	modest.sync()
	r.engine.Buffered.Add(2 * maxBuffered)
	for id := uint32(3); id < 13; id += 2 {
		greedy.headers(id, false, post()...)
		greedy.check(greedy.framer.WriteData(id, false, make([]byte, maxFrame)))
	}
	if e := greedy.await(http2.FrameRSTStream); e.code != http2.ErrCodeEnhanceYourCalm || e.stream == 1 {
		t.Errorf("got %+v", e)
	}
	modest.check(modest.framer.WriteData(1, true, make([]byte, maxFrame)))
	modest.sync()
	close(release)
	if got := modest.response(1); len(got.body) != 2*maxFrame {
		t.Errorf("%d bytes came back", len(got.body))
	}
}
