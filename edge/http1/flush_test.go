package http1

import (
	"io"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// arrived is a body of one piece that has come.
type arrived struct{ exchange.BytesBody }

func (b *arrived) Buffered() ([]byte, bool) { return nil, false }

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
	server, err := NewServer(codec.ServerOptions{Engine: newTestEngine(t), Handler: handlerFunc(func(x *exchange.Exchange) {
		body := new(arrived)
		body.Set([]byte("hello"))
		x.Response.Status, x.Response.ContentLength, x.Response.Body = 200, 5, body
	})})
	if err != nil {
		t.Fatal(err)
	}
	near, far := net.Pipe()
	conn := &writes{Conn: near, each: make(chan string, 10)}
	var serving sync.WaitGroup
	serving.Go(func() { server.ServeConn(conn, exchange.Conn{ID: 1}) })
	if _, err := io.WriteString(far, get+"\r\n"); err != nil {
		t.Fatal(err)
	}
	if write := <-conn.each; !strings.HasSuffix(write, "\r\n\r\nhello") {
		t.Errorf("the head was written alone: %q", write)
	}
	_ = far.Close()
	serving.Wait()
}
