package http2

import (
	"bytes"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// flood is a body without an end, in pieces of one frame.
type flood struct{ piece []byte }

func newFlood() flood { return flood{bytes.Repeat([]byte("x"), maxFrame)} }

func (b flood) Next() ([]byte, error)     { return b.piece, nil }
func (b flood) Buffered() ([]byte, bool)  { return nil, false }
func (b flood) Trailer() *exchange.Fields { return nil }
func (b flood) Close() error              { return nil }

// open lets the peer send as much as it likes.
func (r *raw) open() {
	r.check(r.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: maxWindow}))
	r.check(r.framer.WriteWindowUpdate(0, maxWindow-defaultWindow))
}

// shares counts the DATA frames of each stream among the next n.
func (r *raw) shares(n int, pace time.Duration) map[uint32]int {
	r.t.Helper()
	got := make(map[uint32]int)
	for n > 0 {
		e := r.next()
		if e.closed || e.kind == http2.FrameRSTStream {
			r.t.Fatalf("%d frames before the last, got %+v", n, e)
		}
		if e.kind == http2.FrameData {
			got[e.stream]++
			n--
			time.Sleep(pace)
		}
	}
	return got
}

// TestStreamsTakeTurns: when a connection is slower than its streams, each of them
// gets its share, in both directions.
func TestStreamsTakeTurns(t *testing.T) {
	const streams, each = 20, 50
	check := func(t *testing.T, peer *raw) {
		t.Helper()
		peer.shares(streams*each, time.Millisecond) // all have begun
		got := peer.shares(streams*each, time.Millisecond)
		for id, n := range got {
			if n < each/2 || n > 2*each {
				t.Errorf("stream %d got %d frames of %d", id, n, streams*each)
			}
		}
		if len(got) != streams {
			t.Errorf("%d of %d streams got something", len(got), streams)
		}
	}
	t.Run("responses", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			_, client := newPipeRig(t, codec.ServerOptions{Handler: handler{serve: func(x *exchange.Exchange) {
				x.Response.Status, x.Response.ContentLength, x.Response.Body = 200, -1, newFlood()
			}}})
			client.open()
			for i := range streams {
				client.headers(uint32(2*i+1), true, get()...)
			}
			check(t, client)
		})
	})
	t.Run("uploads", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			transport, listener := newPipeTransport(t, codec.TransportOptions{})
			var asking sync.WaitGroup
			defer asking.Wait()
			for range streams {
				asking.Go(func() {
					x := request("POST", newFlood(), -1)
					_ = transport.RoundTrip(x)
					end(x)
				})
			}
			origin := acceptRaw(t, listener)
			origin.open()
			check(t, origin)
			_ = origin.nc.Close()
		})
	})
}

// TestWaitingForATurnIsNoStall: a client reads slowly but steadily, so that each
// stream waits for longer than the write timeout.
func TestWaitingForATurnIsNoStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const streams = 30
		_, client := newPipeRig(t, codec.ServerOptions{WriteTimeout: time.Second, Handler: handler{serve: func(x *exchange.Exchange) {
			x.Response.Status, x.Response.ContentLength, x.Response.Body = 200, -1, newFlood()
		}}})
		client.open()
		for i := range streams {
			client.headers(uint32(2*i+1), true, get()...)
		}
		client.shares(3*streams, 50*time.Millisecond)
	})
}

// TestResetStreamsLeaveRoom: a client that cancels its requests may send others at
// once, even if the handlers have not ended yet.
func TestResetStreamsLeaveRoom(t *testing.T) {
	h := newHold()
	r := newRig(t, codec.ServerOptions{MaxStreams: 2, Handler: h})
	client := dialRaw(t, r.address)
	client.headers(1, true, get()...)
	client.headers(3, true, get()...)
	await(t, "the first requests", func() bool { return h.running.Load() == 2 })
	client.check(client.framer.WriteRSTStream(1, http2.ErrCodeCancel))
	client.check(client.framer.WriteRSTStream(3, http2.ErrCodeCancel))
	client.headers(5, true, get()...)
	client.headers(7, true, get()...)
	await(t, "the next requests", func() bool { return h.running.Load() == 4 })
	close(h.release)
}
