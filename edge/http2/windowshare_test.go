package http2

import (
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// TestUnreadUploadLeavesAWindow: an endpoint reads some uploads as they come, and
// stops reading others, whose bytes then fill its connection's window. One more
// upload still gets through on the same connection.
func TestUnreadUploadLeavesAWindow(t *testing.T) {
	const window, stalled = 1 << 20, 3
	transport, listener := newTransport(t, codec.TransportOptions{MaxConns: 1})
	arrived := make(chan struct{})
	var serving, asking sync.WaitGroup
	defer serving.Wait()
	serving.Go(func() {
		defer close(arrived)
		origin := acceptRaw(t, listener, http2.Setting{ID: http2.SettingInitialWindowSize, Val: window})
		defer func() { _ = origin.nc.Close() }()
		origin.check(origin.framer.WriteWindowUpdate(0, window-defaultWindow))
		for e := origin.next(); e.data != "last"; e = origin.next() {
			if e.closed {
				t.Error("the last upload has not come")
				return
			}
		}
	})
	defer asking.Wait()
	upload := func(body exchange.Body) {
		asking.Go(func() {
			x := request("POST", body, -1)
			_ = transport.RoundTrip(x)
			end(x)
		})
	}
	for range stalled {
		upload(new(torrent))
	}
	await(t, "uploads without a window", func() bool { return transport.stalled() == stalled })
	upload(&scripted{pieces: []string{"last"}})
	<-arrived
}

// TestUnreadUploadIsBlamed: an endpoint stops reading the only upload, whose own window
// is used up long before that of the connection. No other upload is the cause.
func TestUnreadUploadIsBlamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport := newTransportTo(t, codec.TransportOptions{WriteTimeout: time.Second}, func(origin *raw) {
			origin.check(origin.framer.WriteWindowUpdate(0, 1<<30)) // as nginx does
			origin.headers(origin.await(http2.FrameHeaders).stream, true, ":status", "204")
			for e := origin.next(); !e.closed; e = origin.next() {
			}
		})
		askMany(t, transport, 1)
		x := request("POST", new(torrent), -1)
		if failure := exchange.AsError(transport.RoundTrip(x)); failure == nil || failure.Shared {
			t.Errorf("got %+v", failure)
		}
		end(x)
		_ = transport.Close()
	})
}

// TestWindowOpenedLate: endpoints open their connection's window only when that is
// used up, or when half of it was read, also while one upload stays unread. The
// others get through all the same, and no upload has to wait for a tick.
func TestWindowOpenedLate(t *testing.T) {
	const size = 4 * defaultWindow
	engine := codec.NewEngine() // it does not run: no tick comes
	defer engine.StopWorkers()
	for _, c := range []struct{ unread, step int }{{0, defaultWindow}, {30_000, defaultWindow / 2}} {
		transport, listener := newTransport(t, codec.TransportOptions{MaxConns: 1, Engine: engine})
		var serving, asking sync.WaitGroup
		serving.Go(func() {
			origin := acceptRaw(t, listener, http2.Setting{ID: http2.SettingInitialWindowSize, Val: size})
			defer func() { _ = origin.nc.Close() }()
			held, read, got := 0, 0, 0
			for got < c.step+size {
				e := origin.await(http2.FrameData)
				switch {
				case e.closed:
					t.Error("the connection has ended")
					return
				case c.unread > 0 && e.stream == 3:
					held += len(e.data)
				default:
					got, read = got+len(e.data), read+len(e.data)
				}
				if read >= c.step {
					origin.check(origin.framer.WriteWindowUpdate(0, uint32(read)))
					read = 0
				}
				if e.end && e.stream == 1 {
					origin.headers(1, true, ":status", "204")
				}
			}
			if held != c.unread {
				t.Errorf("%d bytes are unread", held)
			}
		})
		upload := func(size int) {
			asking.Go(func() {
				x := request("POST", whole(strings.Repeat("x", size)), int64(size))
				_ = transport.RoundTrip(x)
				end(x)
			})
		}
		upload(c.step)
		asking.Wait()
		if c.unread > 0 {
			upload(c.unread)
			await(t, "the first upload", func() bool { return transport.sent() == c.unread })
		}
		upload(size)
		serving.Wait()
		asking.Wait()
		_ = transport.Close()
	}
}

// sent returns how many bytes of the only connection's window are used.
func (t *Transport) sent() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.conns) == 0 {
		return 0
	}
	c := t.conns[0]
	c.mu.Lock()
	defer c.mu.Unlock()
	return defaultWindow - int(c.sendWindow)
}

// stalled returns the number of uploads that wait for a window.
func (t *Transport) stalled() (n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.conns {
		c.mu.Lock()
		for _, st := range c.streams {
			if st.blocked && st.sendQuota() == 0 {
				n++
			}
		}
		c.mu.Unlock()
	}
	return n
}

// TestStalledUploadTimesOut although other uploads on its connection move.
func TestStalledUploadTimesOut(t *testing.T) {
	release := make(chan struct{})
	address := newOrigin(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.ContentLength < 0 {
			<-release
		}
		_, _ = io.Copy(io.Discard, r.Body)
	}))
	defer close(release)
	const timeout = 500 * time.Millisecond
	engine := newStillEngine(t)
	transport, err := NewTransport(codec.TransportOptions{Address: address, Engine: engine, WriteTimeout: timeout, MaxConns: 1, ConnectTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = transport.Close() }()
	ended := make(chan error, 1)
	go func() {
		x := request("POST", new(torrent), -1)
		ended <- transport.RoundTrip(x)
		end(x)
	}()
	await(t, "the upload waits", func() bool { return transport.stalled() == 1 })
	for range 10 * timeout / codec.SweepInterval {
		x := request("POST", whole(strings.Repeat("x", 8<<10)), 8<<10)
		if err := transport.RoundTrip(x); err != nil {
			t.Error(err)
		}
		end(x)
		skip(engine, 0)
	}
	if err := <-ended; err == nil {
		t.Error("it was answered")
	}
}

// TestUnreadUploadsSpread: an endpoint reads one upload and no others. These go to
// further connections before they have used up the window of the first.
func TestUnreadUploadsSpread(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	var read atomic.Int64
	transport, err := NewTransport(codec.TransportOptions{Engine: runEngine(t), ConnectTimeout: time.Minute, Address: newOrigin(t, http.HandlerFunc(
		func(_ http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodPut {
				<-release
				return
			}
			for buf := make([]byte, 32<<10); ; {
				n, err := r.Body.Read(buf)
				if read.Add(int64(n)); err != nil {
					return
				}
			}
		}))})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = transport.Close() }()
	var asking sync.WaitGroup
	defer asking.Wait()
	defer close(release)
	for _, method := range []string{"PUT", "POST", "POST", "POST", "POST", "POST", "POST", "POST", "POST"} {
		x := request(method, new(torrent), -1)
		asking.Go(func() { _ = transport.RoundTrip(x); end(x) })
		defer x.Cancel(exchange.ErrClientGone)
		pass(t, transport.eng, codec.SweepInterval)
	}
	before := read.Load()
	await(t, "the upload that is read", func() bool { return read.Load() > before+4<<20 })
}

// TestUploadWaitsForTheClient: an endpoint responds while it reads. It reads no more
// because the client does not take the response. That is no fault of the endpoint.
func TestUploadWaitsForTheClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 100_000
		options := codec.TransportOptions{WriteTimeout: time.Second}
		taken := make(chan struct{})
		transport := newTransportTo(t, options, func(origin *raw) {
			origin.headers(origin.await(http2.FrameHeaders).stream, false, ":status", "200")
			origin.check(origin.framer.WriteData(1, false, []byte("x")))
			<-taken
			origin.open()
			for e := origin.next(); !e.end; e = origin.next() {
				if e.closed || e.kind == http2.FrameRSTStream {
					t.Errorf("got %+v", e)
					return
				}
			}
			origin.check(origin.framer.WriteData(1, true, nil))
		})
		finish := sync.OnceFunc(func() { close(taken) })
		defer finish()
		x := request("POST", &pieces{text: strings.Repeat("x", size)}, size)
		if err := transport.RoundTrip(x); err != nil {
			t.Fatal(err)
		}
		pass(t, transport.eng, 2*options.WriteTimeout)
		finish()
		if body, err := readAll(x.Response.Body); string(body) != "x" || err != nil {
			t.Errorf("got %q, %v", body, err)
		}
		end(x)
	})
}

// TestLargeWindowOpenedLate: an endpoint opens a large window only when all of it is
// used. The reserve does not keep it waiting for long.
func TestLargeWindowOpenedLate(t *testing.T) {
	t.Parallel()
	const window = 1 << 20
	transport := newTransportTo(t, codec.TransportOptions{}, func(origin *raw) {
		origin.check(origin.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: maxWindow}))
		origin.check(origin.framer.WriteWindowUpdate(0, window-defaultWindow))
		used := 0
		for e := origin.next(); !e.end || e.kind != http2.FrameData; e = origin.next() {
			if e.closed {
				t.Error("the connection has ended")
				return
			}
			if used += len(e.data); used == window {
				origin.check(origin.framer.WriteWindowUpdate(0, window))
				used = 0
			}
		}
		origin.headers(1, true, ":status", "204")
	})
	x := request("POST", &pieces{text: strings.Repeat("x", 3*window)}, 3*window)
	if err := transport.RoundTrip(x); err != nil {
		t.Error(err)
	}
	end(x)
}
