package http1

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/socket"
)

// TestTLSConnectionsAreReused: in the pool of endpoints as with clients.
func TestTLSConnectionsAreReused(t *testing.T) {
	var mu sync.Mutex
	peers := make(map[string]bool)
	r := newTLSRig(t, func(_ http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		peers[r.RemoteAddr] = true
	}, unchanged)
	c := r.dialTLS()
	ask := func() {
		t.Helper()
		c.send(get + "\r\n")
		if got := c.receive(http.MethodGet); got.status != 200 {
			t.Fatalf("%+v", got)
		}
	}
	for range 5 {
		ask()
	}
	if len(peers) != 1 {
		t.Errorf("%d connections for one client's requests", len(peers))
	}
	eventually(t, "the connection is unused", func() bool { return r.transport.Stats().Idle == 1 })
	r.origin.CloseClientConnections()
	eventually(t, "its end has arrived", func() bool { return endsArrived(r.transport) })
	ask() // over a new one, and nobody sees it
}

func TestTLSEndpointIsVerified(t *testing.T) {
	for what, spoil := range map[string]func(*tls.Config){
		"roots": func(c *tls.Config) { c.RootCAs = x509.NewCertPool() },
		"name":  func(c *tls.Config) { c.ServerName = "users.test" },
	} {
		reached := false
		failures := make(chan *exchange.Error, 1)
		r := newTLSRig(t, func(http.ResponseWriter, *http.Request) { reached = true },
			func(_ *codec.ServerOptions, o *codec.TransportOptions, p *proxy) {
				spoil(o.TLS)
				p.failed = func(err error) { failures <- exchange.AsError(err) }
			})
		c := r.dialTLS()
		c.send(get + "\r\n")
		if got := c.receive(http.MethodGet); got.status != 502 || reached {
			t.Errorf("%s: %d, reached %t", what, got.status, reached)
		}
		failure := <-failures
		if failure.Phase != exchange.PhaseConnect || failure.Fault != exchange.FaultUpstream || failure.Wrote {
			t.Errorf("%s: %+v", what, failure)
		}
	}
	// The host of the address counts where nothing else is said: httptest's
	// certificate is for 127.0.0.1, too.
	r := newTLSRig(t, func(http.ResponseWriter, *http.Request) {}, func(_ *codec.ServerOptions, o *codec.TransportOptions, _ *proxy) { o.TLS.ServerName = "" })
	c := r.dialTLS()
	c.send(get + "\r\n")
	if got := c.receive(http.MethodGet); got.status != 200 {
		t.Errorf("%+v", got)
	}
}

// TestSilentTLSEndpoint: the handshake is part of connecting.
func TestSilentTLSEndpoint(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	transport := newTestTransport(t, newTestEngine(t), listener.Addr().String(), func(o *codec.TransportOptions) {
		o.TLS, o.ConnectTimeout = &tls.Config{}, 20*time.Millisecond
	})
	failure := exchange.AsError(transport.RoundTrip(&exchange.Exchange{Request: exchange.Request{Method: "GET", Path: "/"}}))
	if failure == nil || failure.Phase != exchange.PhaseConnect || !failure.Timeout || failure.Wrote {
		t.Errorf("%+v", failure)
	}
	if stats := transport.Stats(); stats.Open != 0 {
		t.Errorf("%+v", stats)
	}
}

// TestEarlyAnswerOfDeafEndpoint: an endpoint answers and reads no more of the
// upload. The client does not wait until the closing alert has been written, which
// takes 5 s.
func TestEarlyAnswerOfDeafEndpoint(t *testing.T) {
	var alerts atomic.Int64
	ended, dialled := make(chan struct{}), make(chan net.Conn, 1)
	defer close(ended)
	r := newTLSRig(t, func(w http.ResponseWriter, _ *http.Request) {
		nc := hijack(t, w)
		defer nc.Close()
		ours := <-dialled
		if !happens(func() bool { return socket.Unacknowledged(ours) > 100<<10 }) {
			t.Error("the upload does not wait")
		}
		_, _ = io.WriteString(nc, "HTTP/1.1 413 Content Too Large\r\nContent-Length: 0\r\n\r\n")
		<-ended
	}, func(_ *codec.ServerOptions, o *codec.TransportOptions, _ *proxy) {
		o.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			nc, err := new(net.Dialer).DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			dialled <- nc
			return &alertingConn{nc.(*net.TCPConn), &alerts}, nil
		}
	})
	x := &exchange.Exchange{Request: exchange.Request{Method: "PUT", Path: "/", Body: flood{make([]byte, 16<<10)}, ContentLength: 1 << 40}}
	if err := r.transport.RoundTrip(x); err != nil || x.Response.Status != 413 {
		t.Errorf("got %d, %v", x.Response.Status, err)
	}
	x.CloseResponse()
	x.Release()
	if n := alerts.Load(); n != 0 {
		t.Errorf("%d alerts were written", n)
	}
}

// hijack takes a connection over from httptest.
func hijack(t *testing.T, w http.ResponseWriter) *tls.Conn {
	t.Helper()
	nc, _, err := w.(http.Hijacker).Hijack()
	if err != nil {
		t.Error(err)
		return nil
	}
	return nc.(*tls.Conn)
}

// TestSurplusBytesOverTLS: what an endpoint sends behind a response is no
// response to another client's request, whether or not TLS has read it already.
func TestSurplusBytesOverTLS(t *testing.T) {
	const evil = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nevil"
	for _, late := range []bool{false, true} {
		var conns atomic.Int64
		pull, unused, dialled := make(chan struct{}), make(chan struct{}), make(chan net.Conn, 2)
		r := newTLSRig(t, func(w http.ResponseWriter, _ *http.Request) {
			nc := hijack(t, w)
			defer nc.Close()
			again := conns.Add(1) > 1
			_, _ = io.WriteString(nc, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n")
			_, _ = io.WriteString(nc, "ok")
			if again {
				return
			}
			if !late {
				_, _ = io.WriteString(nc, evil)
			}
			close(pull)
			if late {
				<-unused
				_, _ = io.WriteString(nc, evil)
			}
			_, _ = io.Copy(io.Discard, nc) // until the gateway closes it
		}, func(_ *codec.ServerOptions, o *codec.TransportOptions, p *proxy) {
			p.served = func(*exchange.Exchange) { <-pull }
			o.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
				nc, err := new(net.Dialer).DialContext(ctx, network, address)
				dialled <- nc
				return nc, err
			}
		})
		first, second := r.dialTLS(), r.dialTLS()
		first.send(get + "\r\n")
		if response := first.receive(http.MethodGet); response.body != "ok" {
			t.Errorf("late %t: %+v", late, response)
		}
		eventually(t, "the connection is unused", func() bool { return r.transport.Stats().InFlight == 0 })
		if late {
			nc := <-dialled
			close(unused)
			eventually(t, "more has arrived", func() bool { return unread(nc) })
		}
		second.send(get + "\r\n")
		if response := second.receive(http.MethodGet); response.body != "ok" || conns.Load() != 2 {
			t.Errorf("late %t: %+v over %d connections", late, response, conns.Load())
		}
	}
}

// TestCutTLSResponse: a response that only the end of the connection ends is
// whole only behind TLS's close_notify. Anybody between can send a FIN.
func TestCutTLSResponse(t *testing.T) {
	r := newTLSRig(t, func(w http.ResponseWriter, _ *http.Request) {
		nc := hijack(t, w)
		_, _ = io.WriteString(nc, "HTTP/1.1 200 OK\r\n\r\nthe first half")
		tcp := nc.NetConn().(*net.TCPConn)
		_ = tcp.CloseWrite()
		_, _ = io.Copy(io.Discard, tcp) // until the gateway closes it
		_ = tcp.Close()
	}, unchanged)
	c := r.dialTLS()
	c.send(get + "\r\n")
	if response, err := c.tryReceive(http.MethodGet); err == nil {
		t.Errorf("taken for whole: %+v", response)
	}
}

// stepped is a request body of one piece, whose end comes when the test says so.
type stepped struct {
	piece string
	end   chan struct{}
	sent  bool
}

func (b *stepped) Next() ([]byte, error) {
	if !b.sent {
		b.sent = true
		return []byte(b.piece), nil
	}
	<-b.end
	return nil, io.EOF
}
func (b *stepped) Buffered() ([]byte, bool)  { return nil, false }
func (b *stepped) Trailer() *exchange.Fields { return nil }
func (b *stepped) Close() error              { return nil }

// TestLimitOfAnEarlierUpload: the time that one upload grants for its response
// does not end the wait for the next one on the same connection.
func TestLimitOfAnEarlierUpload(t *testing.T) {
	r := newTLSRig(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		_, _ = io.WriteString(w, "ok")
	}, unchanged)
	engine := codec.NewEngine() // nobody runs it: its clock is this test's
	transport := newTestTransport(t, engine, r.origin.Listener.Addr().String(), func(o *codec.TransportOptions) {
		o.TLS = &tls.Config{RootCAs: r.roots, ServerName: tlsName}
	})
	post := func(length int64) (*exchange.Exchange, *stepped) {
		body := &stepped{piece: "hello", end: make(chan struct{})}
		x := &exchange.Exchange{Request: exchange.Request{Method: "POST", Path: "/", Authority: "a.test", Body: body, ContentLength: length}}
		x.Timeouts.Head, x.Deadline = time.Second, time.Now().Add(time.Hour)
		return x, body
	}
	x, body := post(5)
	if err := transport.RoundTrip(x); err != nil {
		t.Fatal(err)
	}
	close(body.end) // behind the response
	<-x.Response.Body.(*upstreamRequest).upload.done
	x.CloseResponse()
	x.Release()
	if stats := transport.Stats(); stats.Idle != 1 {
		t.Fatalf("the connection is not kept: %+v", stats)
	}
	conn := transport.idle[0]
	conn.readUntil.Store(0)

	x, body = post(-1)
	ended := make(chan error, 1)
	go func() { ended <- transport.RoundTrip(x) }()
	eventually(t, "the response is awaited", func() bool { return conn.readUntil.Load() != 0 })
	engine.Tick(engine.Epoch.Add(10 * time.Second))
	close(body.end)
	if err := <-ended; err != nil {
		t.Error(err)
	}
	x.CloseResponse()
	x.Release()
}
