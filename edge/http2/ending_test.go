package http2

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/http1"
)

// newHTTP1Server is a server for HTTP/1 clients. It returns its address.
func newHTTP1Server(t *testing.T, h exchange.Handler) string {
	t.Helper()
	engine := codec.NewEngine()
	ctx, stop := context.WithCancel(context.Background())
	server, err := http1.NewServer(codec.ServerOptions{Handler: h, Engine: engine})
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { _ = engine.Run(ctx) })
	running.Go(func() {
		for {
			nc, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { server.ServeConn(nc, exchange.Conn{ID: 1}) })
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		stop()
		_ = server.Drain(ctx)
		running.Wait()
	})
	return listener.Addr().String()
}

// asker sends requests on one connection. ask returns when all announced bytes of
// the response have come, which may be before its end.
type asker interface {
	ask(method, path string, size int)
	leave()
}

type asker1 struct {
	t  *testing.T
	nc net.Conn
	r  *bufio.Reader
}

func (a *asker1) leave() { _ = a.nc.Close() }

func (a *asker1) ask(method, path string, size int) {
	a.t.Helper()
	_ = a.nc.SetDeadline(time.Now().Add(30 * time.Second))
	if _, err := io.WriteString(a.nc, method+" "+path+" HTTP/1.1\r\nHost: a.test\r\n\r\n"); err != nil {
		a.t.Fatal(err)
	}
	response, err := http.ReadResponse(a.r, &http.Request{Method: method})
	if err != nil {
		a.t.Fatalf("%s %s: %v", method, path, err)
	}
	defer func() { _ = response.Body.Close() }()
	if n, err := io.Copy(io.Discard, response.Body); n != int64(size) || err != nil || response.Close {
		a.t.Fatalf("%s %s: %d bytes, %v, the connection ends: %v", method, path, n, err, response.Close)
	}
}

type asker2 struct {
	*raw
	id uint32
}

func (a *asker2) leave() { _ = a.nc.Close() }

func (a *asker2) ask(method, path string, size int) {
	a.t.Helper()
	a.id += 2
	a.headers(a.id, true, ":method", method, ":scheme", "http", ":path", path, ":authority", "a.test")
	for headed := false; !headed || size > 0; {
		e := a.next()
		if e.closed || e.stream == a.id && e.kind == http2.FrameRSTStream {
			a.t.Fatalf("%s %s: %+v, %d bytes are missing", method, path, e, size)
		}
		if e.stream == a.id {
			headed = headed || e.kind == http2.FrameHeaders
			size -= len(e.data)
		}
	}
}

// forAskers runs a test with a client of each protocol, whose requests go to an
// endpoint that the test accepts from.
func forAskers(t *testing.T, p *proxy, test func(t *testing.T, client asker, endpoint net.Listener)) {
	for _, protocol := range []string{"HTTP/1", "HTTP/2"} {
		t.Run(protocol, func(t *testing.T) {
			transport, listener := newTransport(t, codec.TransportOptions{})
			p := *p
			p.transport = transport
			if protocol == "HTTP/2" {
				test(t, &asker2{raw: dialRaw(t, newRig(t, codec.ServerOptions{Handler: &p}).address), id: ^uint32(0)}, listener)
				return
			}
			nc, err := net.Dial("tcp", newHTTP1Server(t, &p))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = nc.Close() })
			test(t, &asker1{t: t, nc: nc, r: bufio.NewReader(nc)}, listener)
		})
	}
}

// TestWholeResponseEndsByItself: an endpoint may still be at work when all
// announced bytes of its response have come. The client has them then, and the
// endpoint is left to end the stream. If it never does so, nothing has failed.
func TestWholeResponseEndsByItself(t *testing.T) {
	cases := []struct {
		method, path string // the path is how the stream ends
		status, size int
		unannounced  bool
	}{
		{"GET", "/ends", 200, 5, false},
		{"GET", "/ends", 200, 20_000, false},
		{"GET", "/ends", 200, 0, false},
		{"GET", "/ends", 204, 0, true},
		{"GET", "/ends", 304, 0, true},
		{"HEAD", "/ends", 200, 0, true},
		{"GET", "/reset", 200, 5, false},
		{"GET", "/reset", 204, 0, true},
		{"GET", "/silent", 200, 5, false},
		{"HEAD", "/silent", 200, 0, true},
	}
	ends := make(chan error, 100)
	p := &proxy{
		prepare: func(x *exchange.Exchange) {
			if x.Request.Path == "/silent" {
				x.Timeouts.Idle = 200 * time.Millisecond
			}
		},
		done: func(_ *exchange.Exchange, err error) { ends <- err },
	}
	forAskers(t, p, func(t *testing.T, client asker, endpoint net.Listener) {
		received, ended := make(chan struct{}, len(cases)), make(chan struct{}, len(cases))
		var serving sync.WaitGroup
		defer serving.Wait()
		defer close(received)
		serving.Go(func() {
			defer close(ended)
			origin := acceptRaw(t, endpoint)
			for _, c := range cases {
				id := origin.await(http2.FrameHeaders).stream
				fields := []string{":status", strconv.Itoa(c.status)}
				if !c.unannounced {
					fields = append(fields, "content-length", strconv.Itoa(c.size))
				}
				// All in one write: the idle time begins when the bytes have come.
				out := appendHeaderBlock(nil, origin.encode(fields...), id, false, maxFrame)
				for left := c.size; left > 0; left -= maxFrame {
					n := min(left, maxFrame)
					out = append(appendFrameHeader(out, n, http2.FrameData, 0, id), strings.Repeat("x", n)...)
				}
				_, err := origin.nc.Write(out)
				origin.check(err)
				<-received
				switch c.path {
				case "/ends":
					origin.check(origin.framer.WriteData(id, true, nil))
				case "/reset":
					origin.check(origin.framer.WriteRSTStream(id, http2.ErrCodeInternal))
				default:
					if e := origin.await(http2.FrameRSTStream); e.stream != id || e.code != http2.ErrCodeCancel {
						t.Errorf("%+v: got %+v", c, e)
					}
				}
				origin.check(origin.framer.WritePing(false, [8]byte{}))
				for e := origin.next(); e.kind != http2.FramePing && !e.closed; e = origin.next() {
					if e.kind == http2.FrameRSTStream {
						t.Errorf("%+v: the endpoint was cancelled", c)
					}
				}
				ended <- struct{}{}
			}
		})
		for _, c := range cases {
			client.ask(c.method, c.path, c.size)
			received <- struct{}{}
			if err := <-ends; err != nil {
				t.Errorf("%+v: %v", c, err)
			}
			<-ended
		}
	})
}

// TestClientGoneBehindAWholeResponse: a client that leaves cancels an endpoint that
// has not ended its response.
func TestClientGoneBehindAWholeResponse(t *testing.T) {
	forAskers(t, &proxy{}, func(t *testing.T, client asker, endpoint net.Listener) {
		var serving sync.WaitGroup
		defer serving.Wait()
		serving.Go(func() {
			origin := acceptRaw(t, endpoint)
			origin.await(http2.FrameHeaders)
			origin.headers(1, false, ":status", "200", "content-length", "5")
			origin.check(origin.framer.WriteData(1, false, []byte("hello")))
			if e := origin.await(http2.FrameRSTStream); e.code != http2.ErrCodeCancel {
				t.Errorf("got %+v", e)
			}
		})
		client.ask("GET", "/", 5)
		client.leave()
	})
}

// TestWholeResponseOfABrokenConnection: what has come whole is no failure, whatever
// happens to the connection before it is pulled.
func TestWholeResponseOfABrokenConnection(t *testing.T) {
	transport := newTransportTo(t, codec.TransportOptions{}, func(origin *raw) {
		origin.await(http2.FrameHeaders)
		origin.headers(1, false, ":status", "200", "content-length", "5")
		origin.check(origin.framer.WriteData(1, false, []byte("hello")))
		_ = origin.nc.Close()
	})
	x := request("GET", nil, 0)
	if err := transport.RoundTrip(x); err != nil {
		t.Fatal(err)
	}
	await(t, "the connection's end", func() bool { return transport.Stats().Open == 0 })
	if body, err := readAll(x.Response.Body); string(body) != "hello" || err != nil {
		t.Errorf("got %q, %v", body, err)
	}
	end(x)
}
