package http1

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// scriptedConn is a connection whose peer says what it says, in pieces, and ends its
// side.
type scriptedConn struct {
	in, pieces []byte
	written    bytes.Buffer
}

func (c *scriptedConn) Read(p []byte) (int, error) {
	if len(c.in) == 0 {
		return 0, io.EOF
	}
	n := min(len(p), len(c.in))
	if len(c.pieces) > 0 {
		n = min(n, int(c.pieces[0])+1)
		c.pieces = c.pieces[1:]
	}
	copy(p, c.in[:n])
	c.in = c.in[n:]
	return n, nil
}

func (c *scriptedConn) Write(p []byte) (int, error)      { return c.written.Write(p) }
func (c *scriptedConn) Close() error                     { return nil }
func (c *scriptedConn) LocalAddr() net.Addr              { return nil }
func (c *scriptedConn) RemoteAddr() net.Addr             { return nil }
func (c *scriptedConn) SetDeadline(time.Time) error      { return nil }
func (c *scriptedConn) SetReadDeadline(time.Time) error  { return nil }
func (c *scriptedConn) SetWriteDeadline(time.Time) error { return nil }

// echoTunnel returns what is written to it.
type echoTunnel struct {
	r *io.PipeReader
	w *io.PipeWriter
}

func (t echoTunnel) Read(p []byte) (int, error)  { return t.r.Read(p) }
func (t echoTunnel) Write(p []byte) (int, error) { return t.w.Write(p) }
func (t echoTunnel) CloseWrite() error           { return t.w.Close() }
func (t echoTunnel) Close() error                { return errors.Join(t.r.Close(), t.w.Close()) }

// echoHandler answers with what it is sent: at once, as it comes, or through a tunnel.
type echoHandler struct {
	methods []string // of the requests that it has seen
	done    int
	failure error // of the last response
}

// Serve implements [exchange.Handler].
func (h *echoHandler) Serve(x *exchange.Exchange) {
	h.methods = append(h.methods, strings.Clone(x.Request.Method))
	switch {
	case x.Request.Upgrade != "":
		r, w := io.Pipe()
		x.Response.Status, x.Response.Upgrade, x.Response.Tunnel = 101, x.Request.Upgrade, echoTunnel{r, w}
	case x.Request.Path == "/stream" && x.Request.Body != nil:
		x.Response.Status, x.Response.ContentLength, x.Response.Body = 200, -1, x.Request.Body
	default:
		echo(x)
	}
}

// Done implements [exchange.Handler].
func (h *echoHandler) Done(_ *exchange.Exchange, err error) { h.done, h.failure = h.done+1, err }

// wellFormed returns what net/http finds wrong with the responses that a client got.
func (h *echoHandler) wellFormed(written []byte) error {
	r := bufio.NewReader(bytes.NewReader(written))
	for n := 0; ; {
		if _, err := r.Peek(1); err != nil {
			if n < len(h.methods) && h.failure == nil {
				return fmt.Errorf("%d responses to %d requests", n, len(h.methods))
			}
			return nil
		}
		method := "" // of what was refused
		if n < len(h.methods) {
			method = h.methods[n]
		}
		response, err := http.ReadResponse(r, &http.Request{Method: method})
		if err != nil {
			return err
		}
		body, err := io.ReadAll(response.Body)
		_ = response.Body.Close()
		if response.StatusCode == http.StatusContinue {
			continue
		}
		if response.StatusCode == http.StatusSwitchingProtocols {
			return nil
		}
		n++
		refusedHead := n > len(h.methods) && len(body) == 0
		if err != nil && !refusedHead && (n < len(h.methods) || h.failure == nil) || n > len(h.methods)+1 {
			return fmt.Errorf("response %d to %d requests: %w", n, len(h.methods), err)
		}
	}
}

// FuzzServerConn has a client send anything, in any pieces. Nothing may panic, each
// request that is served is done, and the client gets well-formed responses, whose
// size is bounded by what it sent.
func FuzzServerConn(f *testing.F) {
	for _, request := range goodRequests {
		f.Add([]byte(request), []byte{1, 5, 40})
		f.Add([]byte(strings.Replace(request, "/", "/stream", 1)+request), []byte{9, 0, 0, 200})
	}
	for _, refusal := range refusals {
		f.Add([]byte(refusal.request), []byte{50, 3})
	}
	engine := codec.NewEngine()
	engine.Poison = true
	f.Fuzz(func(t *testing.T, data, pieces []byte) {
		h, nc := new(echoHandler), &scriptedConn{in: data, pieces: pieces}
		server, err := NewServer(codec.ServerOptions{Engine: engine, Handler: h})
		if err != nil {
			t.Fatal(err)
		}
		goroutines := runtime.NumGoroutine()
		c := &serverConn{srv: server}
		c.init(nc, engine)
		c.loop()
		if c.sess != nil || h.done != len(h.methods) {
			t.Errorf("%d of %d requests are done; a session is left: %t", h.done, len(h.methods), c.sess != nil)
		}
		if !happens(func() bool { return runtime.NumGoroutine() <= goroutines }) { // others may have some for a moment
			t.Errorf("%d goroutines are left", runtime.NumGoroutine()-goroutines)
		}
		if err := h.wellFormed(nc.written.Bytes()); err != nil {
			t.Errorf("a client cannot read %q: %v", nc.written.Bytes(), err)
		}
		if most := 1<<10 + 10*len(data); nc.written.Len() > most {
			t.Errorf("%d bytes were written for %d", nc.written.Len(), len(data))
		}
	})
}

// wholeResponse reports whether data begins with a response that needs no end of the
// connection, and whether the connection may be used again behind it.
func wholeResponse(data []byte, method string) (whole, again bool) {
	for {
		var resp exchange.Response
		var h head
		n, proto, reason := parseResponse(data, &resp, &h, testLimits)
		switch {
		case n == needMore || reason != codec.ReasonNone || resp.Status == 101:
			return false, false
		case resp.Status < 200:
			data = data[n:]
			continue
		}
		kind, _ := responseFraming(method, resp.Status, &h)
		m, _, ok := ownResponse(data, method)
		whole = ok && kind != bodyUntilClose
		return whole, whole && m.rest == "" && h.persistent(proto)
	}
}

// FuzzTransportConn has an endpoint answer a request with anything, and say more
// behind it. The next request, another client's, must get its own response: over the
// same connection only where the first response was whole and nothing followed.
func FuzzTransportConn(f *testing.F) {
	for _, response := range goodResponses {
		f.Add([]byte(response), []byte(nil), []byte{3, 20}, byte(0))
		f.Add([]byte(response), []byte(plainOK), []byte{200}, byte(1))
	}
	f.Add([]byte(plainOK), []byte(nil), []byte(nil), byte(2))
	engine := codec.NewEngine()
	engine.Poison = true
	f.Fuzz(func(t *testing.T, first, behind, pieces []byte, kind byte) {
		if len(first) > 8<<10 || len(behind) > 8<<10 {
			return
		}
		x := &exchange.Exchange{Request: exchange.Request{Method: http.MethodGet, Path: "/1"}}
		switch kind % 3 {
		case 1:
			x.Request.Method = http.MethodHead
		case 2:
			x.Request.Method, x.Request.Body, x.Request.ContentLength = http.MethodPost, &broken{}, -1
		}
		whole, again := wholeResponse(first, x.Request.Method)
		var ends []*net.UnixConn
		var serving sync.WaitGroup
		e := &scriptedEndpoint{first: first, pieces: pieces, ends: !whole, spoken: make(chan struct{})}
		transport := newTestTransport(t, engine, "a.test:80", func(o *codec.TransportOptions) {
			o.Dial = func(context.Context, string, string) (net.Conn, error) {
				near, far := socketPair(t)
				ends = append(ends, far)
				serving.Go(func() { e.answer(far) })
				return near, nil
			}
		})
		if err := transport.RoundTrip(x); err == nil && x.Response.Body != nil {
			n := int64(0)
			for err == nil {
				var piece []byte
				piece, err = x.Response.Body.Next()
				n += int64(len(piece))
			}
			if errors.Is(err, io.EOF) && x.Response.ContentLength >= 0 && n != x.Response.ContentLength {
				t.Errorf("%d bytes of %d", n, x.Response.ContentLength)
			}
		}
		x.CloseResponse()
		x.Release()
		if stats := transport.Stats(); stats.InFlight != 0 {
			t.Errorf("%+v", stats)
		}
		<-e.spoken // what comes behind a request cannot be told from its response
		if len(behind) > 0 {
			_, _ = ends[0].Write(behind)
			again = false
		}
		next := &exchange.Exchange{Request: exchange.Request{Method: http.MethodGet, Path: "/2"}}
		err := transport.RoundTrip(next)
		if err != nil || next.Response.Status != 299 || len(ends) == 1 && !again {
			t.Errorf("%d, %v over %d connections behind %q", next.Response.Status, err, len(ends), first)
		}
		next.CloseResponse()
		next.Release()
		_ = transport.Close()
		serving.Wait()
	})
}

// scriptedEndpoint answers the request for /1 with anything, and all others with 299.
type scriptedEndpoint struct {
	first, pieces []byte
	ends          bool          // it ends its side behind first
	spoken        chan struct{} // closed when it has said that
}

func (e *scriptedEndpoint) answer(nc *net.UnixConn) {
	defer nc.Close()
	r := bufio.NewReader(nc)
	for {
		request, err := http.ReadRequest(r)
		if err != nil {
			return
		}
		if request.URL.Path == "/1" {
			_, _ = io.Copy(nc, &scriptedConn{in: e.first, pieces: e.pieces}) // the gateway may have heard enough
			if e.ends {
				_ = nc.CloseWrite()
			}
			close(e.spoken)
		} else {
			_, _ = io.WriteString(nc, "HTTP/1.1 299 Next\r\nContent-Length: 0\r\n\r\n")
		}
		if _, err := io.Copy(io.Discard, request.Body); err != nil {
			return
		}
	}
}
