package http2

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// askMany sends n requests at once and waits for their responses.
func askMany(t *testing.T, transport *Transport, n int) {
	t.Helper()
	var asking sync.WaitGroup
	for range n {
		asking.Go(func() {
			x := request("GET", nil, 0)
			if err := transport.RoundTrip(x); err != nil {
				t.Error(err)
			}
			end(x)
		})
	}
	asking.Wait()
}

// TestBurstOnANewConnection: how many requests an endpoint takes on a connection
// is known only once it has said so. A burst before that is spread over as many
// connections as it needs, and none of it is refused.
func TestBurstOnANewConnection(t *testing.T) {
	const each, burst = 10, 90
	all := make(chan struct{})
	var arrived atomic.Int64
	address := newOrigin(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if arrived.Add(1) == burst {
			close(all)
		}
		<-all // nobody makes room for others
		_, _ = io.WriteString(w, "ok")
	}), func(s *http.Server) { s.HTTP2 = &http.HTTP2Config{MaxConcurrentStreams: each} })
	transport, err := NewTransport(codec.TransportOptions{Address: address, Engine: runEngine(t), MaxConns: 16, ConnectTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	askMany(t, transport, burst)
	_ = transport.Close()
}

// TestLeavingConnectionsLeaveRoom: an endpoint that retires each connection after
// a request, which lasts, is sent more requests than connections are allowed.
func TestLeavingConnectionsLeaveRoom(t *testing.T) {
	transport, listener := newTransport(t, codec.TransportOptions{MaxConns: 2})
	var serving sync.WaitGroup
	defer serving.Wait()
	defer func() { _ = listener.Close() }()
	var lasting []*exchange.Exchange
	for n := range 5 {
		serving.Go(func() {
			origin := acceptRaw(t, listener)
			e := origin.await(http2.FrameHeaders)
			origin.headers(e.stream, false, ":status", "200")
			origin.check(origin.framer.WriteGoAway(e.stream, http2.ErrCodeNo, nil))
			for !origin.next().closed {
			}
		})
		x := request("GET", nil, 0)
		if err := transport.RoundTrip(x); err != nil {
			t.Fatalf("request %d: %v", n+1, err)
		}
		lasting = append(lasting, x)
		await(t, "the GOAWAY", func() bool { return transport.usable() == 0 })
	}
	if open := transport.Stats().Open; open != 5 {
		t.Errorf("%d connections are open", open)
	}
	for _, x := range lasting {
		end(x)
	}
}

// TestImpatientRequestCostsNobodyElse: the request for which a connection is
// opened gives up, by its deadline or because its client left. Those that wait
// for the same connection get it.
func TestImpatientRequestCostsNobodyElse(t *testing.T) {
	r := newRig(t, codec.ServerOptions{Handler: handler{serve: func(x *exchange.Exchange) { answer(x, 200, "ok") }}})
	for _, leaves := range []bool{false, true} {
		connect := make(chan struct{})
		transport, err := NewTransport(codec.TransportOptions{
			Address: r.address, Engine: r.engine, ConnectTimeout: time.Minute,
			Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
				<-connect
				return new(net.Dialer).DialContext(ctx, network, address)
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		first := request("GET", nil, 0)
		if !leaves {
			first.Deadline = time.Now().Add(10 * time.Millisecond)
		}
		gaveUp := make(chan *exchange.Error, 1)
		go func() { gaveUp <- exchange.AsError(transport.RoundTrip(first)) }()
		await(t, "the dial", func() bool { return transport.Stats().Open == 1 })
		if leaves {
			first.Cancel(exchange.ErrClientGone)
		}
		if failure := <-gaveUp; failure == nil || failure.Wrote || failure.Fault == exchange.FaultUpstream {
			t.Errorf("who gave up got %+v", failure)
		}
		var asking sync.WaitGroup
		for range 5 {
			asking.Go(func() {
				x := request("GET", nil, 0)
				if err := transport.RoundTrip(x); err != nil {
					t.Errorf("who waited got %v", err)
				}
				end(x)
			})
		}
		await(t, "all wait", func() bool { return transport.waiting() == 5 })
		close(connect)
		asking.Wait()
		if open := transport.Stats().Open; open != 1 {
			t.Errorf("%d connections were opened", open)
		}
		_ = transport.Close()
	}
}

// waiting is how many exchanges wait for connections.
func (t *Transport) waiting() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.queue)
}

// TestFailureOfManyCountsOnce: one connection that cannot be opened, or that
// breaks, is one event, however many requests fail by it.
func TestFailureOfManyCountsOnce(t *testing.T) {
	const many = 20
	count := func(t *testing.T, failures chan *exchange.Error) {
		t.Helper()
		counted := 0
		for range many {
			failure := <-failures
			if failure == nil || failure.Fault != exchange.FaultUpstream {
				t.Fatalf("got %+v", failure)
			}
			if !failure.Shared {
				counted++
			}
		}
		if counted != 1 {
			t.Errorf("%d failures count", counted)
		}
	}
	t.Run("connect", func(t *testing.T) {
		fail := make(chan struct{})
		transport, _ := newTransport(t, codec.TransportOptions{Dial: func(context.Context, string, string) (net.Conn, error) {
			<-fail
			return nil, errors.New("refused")
		}})
		failures := make(chan *exchange.Error, many)
		for range many {
			go func() { failures <- exchange.AsError(transport.RoundTrip(request("GET", nil, 0))) }()
		}
		await(t, "all wait", func() bool { return transport.waiting() == many })
		close(fail)
		count(t, failures)
	})
	t.Run("break", func(t *testing.T) {
		transport, listener := newTransport(t, codec.TransportOptions{})
		failures := make(chan *exchange.Error, many)
		for range many {
			go func() {
				x := request("POST", nil, 0)
				failures <- exchange.AsError(transport.RoundTrip(x))
				end(x)
			}()
		}
		origin := acceptRaw(t, listener)
		for range many {
			origin.await(http2.FrameHeaders)
		}
		_ = origin.nc.Close()
		count(t, failures)
	})
}

// TestLateSettings: an endpoint that accepts at once, but says late how many
// requests it takes, gets those that wait all the same.
func TestLateSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport, listener := newPipeTransport(t, codec.TransportOptions{ConnectTimeout: 50 * time.Millisecond})
		var serving sync.WaitGroup
		defer serving.Wait()
		const many = 20
		serving.Go(func() {
			nc, err := listener.Accept()
			if err != nil {
				t.Error(err)
				return
			}
			origin := newRaw(t, nc)
			_, err = io.ReadFull(nc, make([]byte, len(http2.ClientPreface)))
			origin.check(err)
			var ids []uint32
			for len(ids) < many { // all of them, before it says anything
				ids = append(ids, origin.await(http2.FrameHeaders).stream)
			}
			origin.check(origin.framer.WriteSettings())
			for _, id := range ids {
				origin.headers(id, true, ":status", "204")
			}
			origin.await(http2.FrameGoAway)
		})
		askMany(t, transport, many)
		_ = transport.Close()
	})
}

// TestOneStreamEach: an endpoint takes one request on each connection. Those who
// come later do not take the places of those who wait.
func TestOneStreamEach(t *testing.T) {
	address := newOrigin(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "ok")
	}), func(s *http.Server) { s.HTTP2 = &http.HTTP2Config{MaxConcurrentStreams: 1} })
	transport, err := NewTransport(codec.TransportOptions{Address: address, Engine: runEngine(t), ConnectTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = transport.Close() }()
	var asking sync.WaitGroup
	for range 50 {
		asking.Go(func() {
			for range 20 {
				x := request("GET", nil, 0)
				if err := transport.RoundTrip(x); err != nil {
					t.Error(err)
				}
				end(x)
			}
		})
	}
	asking.Wait()
}

// TestEndpointPauses: an endpoint allows no requests for a moment. Requests wait.
func TestEndpointPauses(t *testing.T) {
	transport, listener := newTransport(t, codec.TransportOptions{ConnectTimeout: time.Minute})
	var serving sync.WaitGroup
	defer serving.Wait()
	serving.Go(func() {
		origin := acceptRaw(t, listener)
		e := origin.await(http2.FrameHeaders)
		origin.check(origin.framer.WriteSettings(http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: 0}))
		origin.headers(e.stream, true, ":status", "204")
		await(t, "a request", func() bool { return transport.waiting() == 1 })
		origin.check(origin.framer.WriteSettings(http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: 10}))
		e = origin.await(http2.FrameHeaders)
		origin.headers(e.stream, true, ":status", "204")
		origin.await(http2.FrameGoAway)
	})
	askMany(t, transport, 1)
	await(t, "the settings", func() bool {
		transport.mu.Lock()
		defer transport.mu.Unlock()
		return transport.allowsNoStreams()
	})
	askMany(t, transport, 1)
	if open := transport.Stats().Open; open != 1 {
		t.Errorf("%d connections are open", open)
	}
	_ = transport.Close()
}

// TestEndpointThatTakesNothing: its settings allow no request. More connections
// would not help, and are not opened.
func TestEndpointThatTakesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport, listener := newPipeTransport(t, codec.TransportOptions{ConnectTimeout: 50 * time.Millisecond})
		var serving sync.WaitGroup
		defer serving.Wait()
		serving.Go(func() {
			origin := acceptRaw(t, listener, http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: 0})
			for e := origin.next(); !e.closed; e = origin.next() {
				if e.kind == http2.FrameHeaders {
					origin.check(origin.framer.WriteRSTStream(e.stream, http2.ErrCodeRefusedStream))
				}
			}
		})
		for range 10 {
			x := request("GET", nil, 0)
			failure := exchange.AsError(transport.RoundTrip(x))
			if failure == nil || failure.Wrote {
				t.Errorf("got %v", failure)
			}
			end(x)
		}
		if open := transport.Stats().Open; open != 1 {
			t.Errorf("%d connections are open", open)
		}
		_ = transport.Close()
	})
}

// TestEndpointThatHangsUp: it accepts and ends each connection before it says
// anything. All who wait learn it at once, and look elsewhere.
func TestEndpointThatHangsUp(t *testing.T) {
	transport, listener := newTransport(t, codec.TransportOptions{})
	var serving, asking sync.WaitGroup
	defer serving.Wait()
	defer func() { _ = listener.Close() }()
	const many = 50
	var conns atomic.Int64
	serving.Go(func() {
		for {
			nc, err := listener.Accept()
			if err != nil {
				return
			}
			conns.Add(1)
			await(t, "all wait", func() bool { return conns.Load() > 1 || transport.waiting() == many-1 })
			_ = nc.Close()
		}
	})
	for range many {
		asking.Go(func() {
			x := request("GET", nil, 0)
			if err := transport.RoundTrip(x); err == nil {
				t.Error("it was answered")
			}
			end(x)
		})
	}
	asking.Wait()
	if n := conns.Load(); n > 10 {
		t.Errorf("%d connections were opened", n)
	}
}
