package http2

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// TestLastPieceIsNotHeldBack has an endpoint that sends all announced bytes long
// before it ends the stream. The client gets them at once, not with the end.
func TestLastPieceIsNotHeldBack(t *testing.T) {
	still := codec.NewEngine() // nobody runs it: a sweep would write what is queued
	t.Cleanup(func() {
		ctx, stop := context.WithCancel(context.Background())
		stop()
		_ = still.Run(ctx) // ends the workers
	})
	end := make(chan struct{})
	address := newOrigin(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Length", "5")
		_, _ = io.WriteString(w, "hello")
		_ = http.NewResponseController(w).Flush()
		select {
		case <-end:
		case <-r.Context().Done():
		}
	}))
	transport, err := NewTransport(codec.TransportOptions{Address: address, Engine: runEngine(t), ConnectTimeout: 5 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = transport.Close() })
	client := dialRaw(t, newRig(t, codec.ServerOptions{Handler: &proxy{transport: transport}, Engine: still}).address)
	client.headers(1, true, get()...)
	if e := client.await(http2.FrameData); e.data != "hello" || e.end {
		t.Errorf("got %+v", e)
	}
	close(end)
	if e := client.await(http2.FrameData); e.data != "" || !e.end {
		t.Errorf("the end is %+v", e)
	}
}

// arrived is a body with a length whose pieces have all come, but not its end.
type arrived struct {
	scripted
	end chan struct{}
}

func (b *arrived) Next() ([]byte, error) {
	if b.Waits() {
		<-b.end
	}
	return b.scripted.Next()
}

func (b *arrived) Waits() bool { return len(b.pieces) == 0 }

// writes is a connection that tells what is written to it, write by write.
type writes struct {
	net.Conn
	each chan string
}

func (w *writes) Write(p []byte) (int, error) {
	w.each <- string(p)
	return len(p), nil
}

// TestPieceGoesWithTheHead: a piece that has come is written together with the
// head, whoever the body belongs to.
func TestPieceGoesWithTheHead(t *testing.T) {
	end := make(chan struct{})
	server, err := NewServer(codec.ServerOptions{Engine: newStillEngine(t), Handler: handler{serve: func(x *exchange.Exchange) {
		l := x.Interim.(*serverStream).l
		await(t, "the write of the settings", func() bool { // the head would have to wait for it
			l.mu.Lock()
			defer l.unlock()
			return !l.flushing && len(l.out) == 0
		})
		x.Response.Status, x.Response.ContentLength = 200, 5
		x.Response.Body = &arrived{scripted: scripted{pieces: []string{"hello"}}, end: end}
		x.Response.Header.Add("X-Head", "yes")
	}}})
	if err != nil {
		t.Fatal(err)
	}
	near, far := net.Pipe()
	conn := &writes{Conn: near, each: make(chan string, 10)}
	var serving sync.WaitGroup
	serving.Go(func() { server.ServeConn(conn, exchange.Conn{ID: 1}) })
	client := newRaw(t, far)
	_, err = io.WriteString(far, http2.ClientPreface)
	client.check(err)
	client.check(client.framer.WriteSettings())
	client.headers(1, true, get()...)
	write := <-conn.each
	for !strings.Contains(write, "x-head") {
		write = <-conn.each
	}
	if !strings.Contains(write, "hello") {
		t.Errorf("the head was written alone: %q", write)
	}
	close(end)
	_ = far.Close()
	serving.Wait()
}
