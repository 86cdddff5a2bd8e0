package exchange_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/http1"
	"github.com/grayfed/grayfed/edge/http2"
)

const (
	pauseIdle  = time.Second
	pausePace  = pauseIdle / 10
	pauseCount = 15
)

// paced is an upload that a client sends at its own pace.
type paced struct {
	left  int
	pause time.Duration
	piece []byte
}

func (b *paced) Next() ([]byte, error) {
	if b.left == 0 {
		return nil, io.EOF
	}
	b.left--
	time.Sleep(b.pause)
	return b.piece, nil
}

func (b *paced) Buffered() ([]byte, bool)  { return nil, false }
func (b *paced) Trailer() *exchange.Fields { return nil }
func (b *paced) Close() error              { return nil }

// pipes is a listener in memory, whose connections a simulated clock can wait for.
type pipes struct {
	accepted chan net.Conn
	closed   chan struct{}
	once     sync.Once
}

func (p *pipes) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case p.accepted <- far:
		return near, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case nc := <-p.accepted:
		return nc, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error   { p.once.Do(func() { close(p.closed) }); return nil }
func (p *pipes) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 80} }

// TestPauseInOneDirection: the idle time counts while nothing moves in either
// direction. An endpoint may send its response's head and then read the request for
// long, or respond for long before it reads the rest of the request.
func TestPauseInOneDirection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			control := http.NewResponseController(w)
			_ = control.EnableFullDuplex() // it is always so over HTTP/2
			w.WriteHeader(http.StatusOK)
			_ = control.Flush()
			if r.URL.Path == "/reads" {
				_, _ = io.Copy(w, r.Body)
				return
			}
			for range pauseCount {
				time.Sleep(pausePace)
				_, _ = io.WriteString(w, "tick")
				_ = control.Flush()
			}
			n, err := io.Copy(io.Discard, r.Body)
			_, _ = fmt.Fprint(w, n, err)
		}))
		server.Config.Protocols = new(http.Protocols)
		server.Config.Protocols.SetHTTP1(true)
		server.Config.Protocols.SetUnencryptedHTTP2(true)
		endpoint := &pipes{accepted: make(chan net.Conn), closed: make(chan struct{})}
		_ = server.Listener.Close()
		server.Listener = endpoint
		server.Start()
		defer server.Close()

		engine := codec.NewEngine()
		ctx, stop := context.WithCancel(context.Background())
		var running sync.WaitGroup
		running.Go(func() { _ = engine.Run(ctx) })
		defer running.Wait()
		defer stop()
		address := endpoint.Addr().String()
		var asking sync.WaitGroup
		for path, body := range map[string]func() exchange.Body{
			"/reads":  func() exchange.Body { return &paced{pauseCount, pausePace, []byte("tick")} },
			"/writes": func() exchange.Body { return &paced{1000, 0, make([]byte, 16<<10)} },
		} {
			one, err := http1.NewTransport(codec.TransportOptions{Address: address, Engine: engine, Dial: endpoint.dial})
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = one.Close() }()
			two, err := http2.NewTransport(codec.TransportOptions{Address: address, Engine: engine, Dial: endpoint.dial})
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = two.Close() }()
			for name, transport := range map[string]exchange.Transport{"http1": one, "http2": two} {
				asking.Go(func() { askPaused(t, name+path, transport, path, body()) })
			}
		}
		asking.Wait()
	})
}

func askPaused(t *testing.T, name string, transport exchange.Transport, path string, body exchange.Body) {
	x := new(exchange.Exchange)
	x.Request = exchange.Request{Method: "POST", Scheme: "http", Authority: "a.test", Path: path, Body: body, ContentLength: -1}
	x.Timeouts.Idle = pauseIdle
	if err := transport.RoundTrip(x); err != nil {
		t.Errorf("%s: %v", name, err)
		return
	}
	var got strings.Builder
	piece, err := x.Response.Body.Next()
	for ; err == nil; piece, err = x.Response.Body.Next() {
		got.Write(piece)
	}
	want := strings.Repeat("tick", pauseCount)
	if path == "/writes" {
		want += "16384000 <nil>"
	}
	if got.String() != want {
		t.Errorf("%s: got %q, %v", name, got.String(), err)
	}
	x.CloseResponse()
	x.Release()
}
