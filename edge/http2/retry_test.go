package http2

import (
	"bytes"
	"context"
	"io"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// twoPieces is a body that fails, as a codec's does, once it was interrupted.
type twoPieces struct {
	n       int
	stopped atomic.Bool
}

func (b *twoPieces) Next() ([]byte, error) {
	if b.stopped.Load() {
		return nil, &exchange.Error{Phase: exchange.PhaseSend, Fault: exchange.FaultGateway, Wrote: true, Err: exchange.ErrInterrupted}
	}
	b.n++
	switch b.n {
	case 1:
		return []byte("first,"), nil
	case 2:
		return []byte("second"), nil
	}
	return nil, io.EOF
}

func (b *twoPieces) Buffered() ([]byte, bool)  { return nil, false }
func (b *twoPieces) Trailer() *exchange.Fields { return nil }
func (b *twoPieces) Close() error              { return nil }
func (b *twoPieces) StopPulls(stop bool)       { b.stopped.Store(stop) }

// refusedConn delays the end of the write that carries a request until the
// endpoint's GOAWAY has been taken: the request then fails just when its body
// begins to be sent.
type refusedConn struct {
	net.Conn
	refused func() bool
}

func (c *refusedConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if !bytes.Contains(p, []byte("a.test")) {
		return n, err // it carries no request
	}
	for until := time.Now().Add(time.Second); !c.refused() && time.Now().Before(until); {
		runtime.Gosched()
	}
	return n, err
}

// TestRepeatedUploadsAreWhole: an endpoint refuses a request when its body
// begins to be sent. A request that is sent again then has all of its body, and
// one that is not says that it may have been written.
func TestRepeatedUploadsAreWhole(t *testing.T) {
	var transport *Transport
	var conns atomic.Int64
	transport, listener := newTransport(t, codec.TransportOptions{Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
		nc, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil || conns.Add(1)%2 == 0 {
			return nc, err
		}
		return &refusedConn{nc, func() bool { return transport.Stats().Idle == 0 && transport.usable() == 0 }}, nil
	}})
	var serving sync.WaitGroup
	defer serving.Wait()
	defer func() { _ = listener.Close() }()
	serving.Go(func() {
		for n := 1; ; n++ {
			nc, err := listener.Accept()
			if err != nil {
				return
			}
			serving.Go(func() { takeUploads(t, nc, n%2 == 1) })
		}
	})
	whole := 0
	for range 1000 {
		body := new(twoPieces)
		x := request("POST", body, -1)
		failure := exchange.AsError(transport.RoundTrip(x))
		switch {
		case failure == nil:
			whole++
		case !failure.Wrote && (body.stopped.Load() || body.n > 0 && x.Request.Body == exchange.Body(body)):
			t.Errorf("%d pieces were pulled, interrupted %v, of a request that may be sent again", body.n, body.stopped.Load())
		}
		end(x)
	}
	if whole < 900 { // each is small; one that is interrupted between its pieces is lost
		t.Errorf("%d of 1000 uploads came through", whole)
	}
	_ = transport.Close()
}

func (t *Transport) usable() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.conns)
}

// takeUploads answers uploads, or refuses the first one, with GOAWAY.
func takeUploads(t *testing.T, nc net.Conn, refuses bool) {
	defer func() { _ = nc.Close() }()
	if _, err := io.ReadFull(nc, make([]byte, len(http2.ClientPreface))); err != nil {
		return
	}
	framer := http2.NewFramer(nc, nc)
	_ = framer.WriteSettings() // a connection that has ended shows by the next read
	bodies := make(map[uint32]string)
	for {
		frame, err := framer.ReadFrame()
		if err != nil {
			return
		}
		switch frame := frame.(type) {
		case *http2.HeadersFrame:
			if refuses {
				_ = framer.WriteGoAway(0, http2.ErrCodeNo, nil)
			}
		case *http2.DataFrame:
			if bodies[frame.StreamID] += string(frame.Data()); !frame.StreamEnded() {
				continue
			}
			if got := bodies[frame.StreamID]; got != "first,second" {
				t.Errorf("%q was sent as a whole body", got)
			}
			_ = framer.WriteHeaders(http2.HeadersFrameParam{StreamID: frame.StreamID, BlockFragment: []byte{0x89}, EndHeaders: true, EndStream: true})
			_ = framer.WriteGoAway(frame.StreamID, http2.ErrCodeNo, nil)
		}
	}
}

// TestWholeBodyIsNotPulled: a small upload that is there completely waits for the
// endpoint's window. After an answer such as 503 it is still there for another attempt.
func TestWholeBodyIsNotPulled(t *testing.T) {
	transport, listener := newTransport(t, codec.TransportOptions{})
	var serving sync.WaitGroup
	defer serving.Wait()
	serving.Go(func() {
		origin := acceptRaw(t, listener, http2.Setting{ID: http2.SettingInitialWindowSize, Val: 4 << 10})
		origin.headers(origin.await(http2.FrameData).stream, true, ":status", "503")
		origin.await(http2.FrameGoAway)
	})
	body := whole(strings.Repeat("x", 128<<10))
	x := request("PUT", body, 128<<10)
	if err := transport.RoundTrip(x); err != nil || x.Response.Status != 503 {
		t.Errorf("got %d, %v", x.Response.Status, err)
	}
	end(x)
	if _, all := body.Buffered(); !all {
		t.Error("the body was pulled")
	}
	_ = transport.Close()
}

// TestRefusedUpload: an endpoint ends its connection in an orderly way, as nginx does
// after 1000 requests, while an upload is on its way. It is sent again, whether it is
// long, or small and waits for the endpoint's window.
func TestRefusedUpload(t *testing.T) {
	for _, c := range []struct{ size, window int }{{300_000, defaultWindow}, {8 << 10, 4 << 10}} {
		text := strings.Repeat("0123456789", c.size)[:c.size]
		transport, listener := newTransport(t, codec.TransportOptions{})
		var serving sync.WaitGroup
		serving.Go(func() {
			first := acceptRaw(t, listener, http2.Setting{ID: http2.SettingInitialWindowSize, Val: uint32(c.window)})
			first.headers(first.await(http2.FrameHeaders).stream, true, ":status", "204")
			first.await(http2.FrameData)
			first.check(first.framer.WriteGoAway(1, http2.ErrCodeNo, nil))
			second := acceptRaw(t, listener)
			if second == nil {
				return
			}
			second.open()
			var got strings.Builder
			e := second.await(http2.FrameData)
			for ; !e.end && !e.closed; e = second.await(http2.FrameData) {
				got.WriteString(e.data)
			}
			if got.WriteString(e.data); got.String() != text {
				t.Errorf("the endpoint got %d other bytes", got.Len())
			}
			second.headers(e.stream, true, ":status", "204")
			second.await(http2.FrameGoAway)
		})
		askMany(t, transport, 1)
		transport.first(t)
		var body exchange.Body = &pieces{text: text}
		if c.size < c.window*4 {
			body = whole(text)
		}
		x := request("POST", body, int64(c.size))
		if err := transport.RoundTrip(x); err != nil {
			t.Error(err)
			_ = listener.Close()
		}
		end(x)
		_ = transport.Close()
		serving.Wait()
	}
}

// pieces is a body that comes in pieces.
type pieces struct {
	torrent
	text string
}

func (b *pieces) Next() ([]byte, error) {
	if b.stopped.Load() {
		return nil, exchange.ErrInterrupted
	}
	n := min(len(b.text), 10_000)
	piece := b.text[:n]
	if b.text = b.text[n:]; n == 0 {
		return nil, io.EOF
	}
	return []byte(piece), nil
}
