package http2

import (
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// timeOut sends a request that is not answered in time.
func timeOut(t *testing.T, transport *Transport) {
	t.Helper()
	pass(t, transport.eng, 0)
	x := request("GET", nil, 0)
	x.Deadline = time.Now().Add(4 * codec.SweepInterval)
	if failure := exchange.AsError(transport.RoundTrip(x)); failure == nil || !failure.Timeout {
		t.Errorf("got %v", failure)
	}
	end(x)
}

// TestLostConnection: a connection is lost without a sign. After one request has
// timed out, the next one uses another connection.
func TestLostConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport, listener := newPipeTransport(t, codec.TransportOptions{})
		var serving sync.WaitGroup
		defer serving.Wait()
		serving.Go(func() {
			lost := acceptRaw(t, listener)
			lost.await(http2.FrameHeaders)
			lost.headers(1, true, ":status", "200")
			origin := acceptRaw(t, listener)
			e := origin.await(http2.FrameHeaders)
			origin.headers(e.stream, true, ":status", "204")
			origin.await(http2.FrameGoAway)
		})
		x := request("GET", nil, 0)
		if err := transport.RoundTrip(x); err != nil {
			t.Fatal(err)
		}
		end(x)
		timeOut(t, transport)
		x = request("GET", nil, 0)
		if err := transport.RoundTrip(x); err != nil || x.Response.Status != 204 {
			t.Errorf("got %d, %v", x.Response.Status, err)
		}
		end(x)
		_ = transport.Close()
	})
}

// TestSlowEndpointGetsFewPings: an endpoint answers PING, but no request in time. It
// keeps its connection, and gets no more than two PINGs until it has responded.
func TestSlowEndpointGetsFewPings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport, listener := newPipeTransport(t, codec.TransportOptions{})
		var serving sync.WaitGroup
		defer serving.Wait()
		pings := 0
		serving.Go(func() {
			origin := acceptRaw(t, listener)
			for e := origin.next(); !e.closed; e = origin.next() {
				if e.kind == http2.FramePing {
					pings++
					origin.check(origin.framer.WritePing(true, pingHealth))
				}
			}
		})
		for range 4 {
			timeOut(t, transport)
			await(t, "the answer", func() bool { return !transport.suspects() })
		}
		if open := transport.Stats().Open; open != 1 {
			t.Errorf("%d connections are open", open)
		}
		_ = transport.Close()
		serving.Wait()
		if pings != maxPings {
			t.Errorf("the endpoint got %d PINGs", pings)
		}
	})
}

// suspects reports whether a connection is suspected.
func (t *Transport) suspects() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.conns {
		if c.suspected.Load() {
			return true
		}
	}
	return false
}

// TestShutWindow: an endpoint that stops reading an upload does not open its
// connection's window any more. New uploads and WebSockets use another connection, or
// the same one if no other can be opened. Requests without a body use the same one.
func TestShutWindow(t *testing.T) {
	for _, c := range []struct {
		body    exchange.Body
		upgrade string
		refuses bool
		moves   bool
	}{{whole("x"), "", false, true}, {whole("x"), "", true, false}, {nil, "", false, false}, {nil, websocket, false, true}} {
		transport, listener := newTransport(t, codec.TransportOptions{})
		var serving, asking sync.WaitGroup
		release := make(chan struct{})
		serving.Go(func() {
			shut := acceptRaw(t, listener)
			shut.await(http2.FrameHeaders)
			origin := shut
			if c.refuses {
				_ = listener.Close()
			}
			if c.moves {
				origin = acceptRaw(t, listener, http2.Setting{ID: http2.SettingEnableConnectProtocol, Val: 1})
			}
			e := origin.await(http2.FrameHeaders)
			origin.headers(e.stream, true, ":status", "204")
			<-release
			_ = shut.nc.Close()
		})
		asking.Go(func() {
			x := request("POST", new(torrent), -1)
			_ = transport.RoundTrip(x)
			end(x)
		})
		await(t, "the window", func() bool {
			transport.mu.Lock()
			defer transport.mu.Unlock()
			return len(transport.conns) == 1 && transport.conns[0].congested.Load()
		})
		x := request("PUT", c.body, -1)
		if c.upgrade != "" {
			x = request("GET", nil, 0)
			x.Request.Upgrade = c.upgrade
		}
		if err := transport.RoundTrip(x); err != nil {
			t.Errorf("%+v: %v", c, err)
		}
		end(x)
		close(release)
		asking.Wait()
		_ = transport.Close()
		serving.Wait()
	}
}

// TestEndpointThatLimitsConnections: an endpoint does not read an upload, so that
// another connection would be better for new requests. It accepts no other.
func TestEndpointThatLimitsConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport, listener := newPipeTransport(t, codec.TransportOptions{ConnectTimeout: 50 * time.Millisecond})
		var serving, uploading sync.WaitGroup
		defer serving.Wait()
		serving.Go(func() {
			origin := acceptRaw(t, listener)
			for e := origin.next(); !e.closed; e = origin.next() {
				if e.fields[":method"] == http.MethodPut {
					origin.headers(e.stream, true, ":status", "204")
				}
			}
		})
		ask := func() {
			x := request("PUT", whole("x"), 1)
			if err := transport.RoundTrip(x); err != nil {
				t.Error(err)
			}
			end(x)
		}
		ask()
		stuck := request("POST", new(torrent), -1)
		uploading.Go(func() { _ = transport.RoundTrip(stuck); end(stuck) })
		transport.mu.Lock()
		first := transport.conns[0]
		transport.mu.Unlock()
		await(t, "the upload waits", first.congested.Load)
		for range 20 {
			ask()
		}
		stuck.Cancel(io.ErrClosedPipe)
		uploading.Wait()
		_ = transport.Close()
	})
}

// askUntilServed asks until a request is served, and fails the test if that takes more
// than a few.
func askUntilServed(t *testing.T, transport *Transport, listener net.Listener) {
	t.Helper()
	for tries := 1; ; tries++ {
		x := request("GET", nil, 0)
		x.Deadline = time.Now().Add(500 * time.Millisecond)
		err := transport.RoundTrip(x)
		end(x)
		if err == nil {
			break
		}
		if tries == 10 {
			t.Errorf("the last of %d requests: %v", tries, err)
			_ = listener.Close()
			break
		}
	}
}

// TestHungConnection: the first connection to an address reaches an instance that
// hangs. Requests soon use another.
func TestHungConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport, listener := newPipeTransport(t, codec.TransportOptions{ConnectTimeout: 50 * time.Millisecond})
		var serving sync.WaitGroup
		defer serving.Wait()
		serving.Go(func() {
			hung, err := listener.Accept()
			if err != nil {
				t.Error(err)
				return
			}
			defer func() { _ = hung.Close() }()
			if origin := acceptRaw(t, listener); origin != nil {
				origin.headers(origin.await(http2.FrameHeaders).stream, true, ":status", "204")
				origin.await(http2.FrameGoAway)
			}
		})
		askUntilServed(t, transport, listener)
		_ = transport.Close()
	})
}
