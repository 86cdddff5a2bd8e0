package wire

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// rig is a tunnel through a proxy that throttles it. The proxy buffers without a limit, as the
// worst modems do.
type rig struct {
	edge, laptop *WebSocket
	dialer       *Dialer
	dropping     atomic.Bool // as a NAT that has forgotten the connection
}

func (r *rig) throttle(to, from net.Conn, bytesPerSecond int) {
	queue := make(chan []byte, 1<<16)
	go func() {
		for piece := range queue {
			if !r.dropping.Load() {
				time.Sleep(time.Duration(len(piece)) * time.Second / time.Duration(bytesPerSecond))
				_, _ = to.Write(piece)
			}
		}
		if !r.dropping.Load() {
			_ = to.Close()
		}
	}()
	defer close(queue)
	for {
		piece := make([]byte, 1400)
		n, err := from.Read(piece)
		if err != nil {
			return
		}
		queue <- piece[:n]
	}
}

// newRig must be called in a bubble.
func newRig(t *testing.T, bytesPerSecond int) *rig {
	r := new(rig)
	laptop, proxyIn := net.Pipe()
	proxyOut, edge := net.Pipe()
	go r.throttle(proxyOut, proxyIn, bytesPerSecond)
	go r.throttle(proxyIn, proxyOut, bytesPerSecond)
	accepted := make(chan *websocket.Conn, 1)
	go func() {
		request, _ := http.ReadRequest(bufio.NewReader(edge))
		conn, _ := websocket.Accept(hijacker{httptest.NewRecorder(), edge}, request, nil)
		accepted <- conn
	}()
	transport := &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return laptop, nil }}
	conn, _, err := websocket.Dial(t.Context(), "ws://edge", &websocket.DialOptions{HTTPClient: &http.Client{Transport: transport}}) //nolint:bodyclose // conn has it
	if err != nil {
		t.Fatal(err)
	}
	r.laptop, r.edge = NewWebSocket(conn, DefaultSilence), NewWebSocket(<-accepted, DefaultSilence)
	go Serve(r.laptop, func(context.Context) (net.Conn, error) {
		ours, theirs := net.Pipe()
		go program(theirs)
		return ours, nil
	})
	if r.dialer, err = NewDialer(r.edge); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		r.dropping.Store(true)
		r.dialer.Close()
		_, _, _ = r.laptop.Close(), proxyIn.Close(), proxyOut.Close()
		time.Sleep(2 * time.Hour) // for the proxy and the program
	})
	return r
}

type hijacker struct {
	*httptest.ResponseRecorder
	conn net.Conn
}

func (h hijacker) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	head := bytes.NewBufferString("HTTP/1.1 101 Switching Protocols\r\n")
	_ = h.Header().Write(head)
	_, err := io.WriteString(h.conn, head.String()+"\r\n")
	return h.conn, bufio.NewReadWriter(bufio.NewReader(h.conn), bufio.NewWriter(h.conn)), err
}

// What the program can do.
const (
	download = "d" // without an end
	upload   = "u"
	greet    = "g"
	stall    = "s" // as on a breakpoint
)

func program(conn net.Conn) {
	defer conn.Close()
	command := make([]byte, 1)
	switch _, _ = conn.Read(command); string(command) {
	case download:
		_, _ = io.Copy(conn, rand.Reader)
	case upload:
		_, _ = io.Copy(io.Discard, conn)
	case stall:
		time.Sleep(2 * time.Hour)
	case greet:
		_, _ = io.WriteString(conn, "hello")
	}
}

func (r *rig) ask(command string) net.Conn {
	conn := r.dialer.Dial()
	_, _ = io.WriteString(conn, command)
	return conn
}

func (r *rig) expectGreeting(t *testing.T, within time.Duration) {
	t.Helper()
	began, conn := time.Now(), r.ask(greet)
	defer conn.Close()
	if got, err := io.ReadAll(conn); string(got) != "hello" || err != nil || time.Since(began) > within {
		t.Fatalf("got %q, %v after %s, want hello within %s", got, err, time.Since(began), within)
	}
}

func TestSlowLinkKeepsTheTunnelAndOtherRequests(t *testing.T) {
	// At the lower rate, a ping would wait for longer than the silence that ends a tunnel.
	for _, bytesPerSecond := range []int{128 << 10, 4 << 10} {
		for _, direction := range []string{download, upload} {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, bytesPerSecond)
				bulk, window := r.ask(direction), time.Second*streamWindow/time.Duration(bytesPerSecond)
				defer bulk.Close()
				go func() { _, _ = io.Copy(io.Discard, bulk) }()
				if direction == upload {
					go func() { _, _ = io.Copy(bulk, rand.Reader) }()
				}
				for range 3 {
					time.Sleep(2 * window)
					r.expectGreeting(t, window*5/4)
				}
			})
		}
	}
}

func TestUnreadStreamsBlockNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 100<<20)
		for range 40 {
			unread, stalled := r.ask(download), r.ask(stall)
			defer unread.Close()
			defer stalled.Close()
			go func() { _, _ = io.Copy(stalled, rand.Reader) }()
		}
		time.Sleep(time.Hour) // only keepalives flow
		r.expectGreeting(t, time.Millisecond)
	})
}

func TestSilentDropEndsBothSides(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1<<20)
		cut := r.ask(upload)
		defer cut.Close()
		r.expectGreeting(t, time.Second)
		r.dropping.Store(true)
		time.Sleep(DefaultSilence + time.Second)
		if !errors.Is(r.edge.Err(), ErrSilent) || !errors.Is(r.laptop.Err(), ErrSilent) {
			t.Fatalf("the edge says %v and the laptop %v, want silence", r.edge.Err(), r.laptop.Err())
		}
		<-r.dialer.Done()
		if _, err := io.ReadAll(cut); err == nil {
			t.Error("a connection that was cut has ended like a complete one")
		}
	})
}

func TestOtherSideLearnsWhyItEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1<<20)
		r.expectGreeting(t, time.Second)
		r.edge.End(ReasonExpired)
		synctest.Wait()
		if ended, ok := errors.AsType[*EndedError](r.laptop.Err()); !ok || ended.Reason != ReasonExpired {
			t.Errorf("got %v, want %s", r.laptop.Err(), ReasonExpired)
		}
	})
}

// broken is a connection that is reset after some bytes.
type broken struct {
	net.Conn
	from io.Reader
}

func (b broken) Read(p []byte) (int, error) { return b.from.Read(p) }

func TestFailuresPassTwoTunnels(t *testing.T) {
	through := func(dial func(context.Context) (net.Conn, error)) func(context.Context) (net.Conn, error) {
		near, far := net.Pipe()
		go Serve(far, dial)
		dialer, err := NewDialer(near)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(dialer.Close)
		return func(context.Context) (net.Conn, error) { return dialer.Dial(), nil }
	}
	conn, _ := through(through(func(context.Context) (net.Conn, error) { return nil, syscall.ECONNREFUSED }))(t.Context())
	defer conn.Close()
	if _, err := io.ReadAll(conn); !errors.Is(err, ErrRefused) {
		t.Errorf("got %v, want %v", err, ErrRefused)
	}
	conn, _ = through(through(func(context.Context) (net.Conn, error) {
		ours, _ := net.Pipe()
		return broken{ours, io.MultiReader(strings.NewReader("half"), iotest.ErrReader(syscall.ECONNRESET))}, nil
	}))(t.Context())
	defer conn.Close()
	if got, err := io.ReadAll(conn); err == nil {
		t.Errorf("got %q as if it were complete", got)
	}
}

// FuzzDialer gives the edge's side what a hostile laptop might send.
func FuzzDialer(f *testing.F) {
	const settings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	f.Add([]byte(settings + "\x00\x00\x01\x01\x04\x00\x00\x00\x01\x88" + "\x00\x00\x02\x00\x01\x00\x00\x00\x01hi"))
	f.Add([]byte(settings + "\x00\x00\x05\x05\x04\x00\x00\x00\x01\x00\x00\x00\x02\x82")) // a stream of its own
	f.Fuzz(func(t *testing.T, data []byte) {
		edge, laptop := net.Pipe()
		go func() { _, _ = io.Copy(io.Discard, laptop) }()
		dialer, err := NewDialer(edge)
		if err != nil {
			t.Fatal(err)
		}
		conn := dialer.Dial()
		defer conn.Close()
		_, _ = io.WriteString(conn, greet)
		_, _ = laptop.Write(data)
		_ = laptop.Close()
		_, _ = io.ReadAll(conn)
		<-dialer.Done()
	})
}
