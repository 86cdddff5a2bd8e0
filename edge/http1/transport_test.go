package http1

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/chaos/lab/freeport"
	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// TestEarlyResponse: the endpoint answers and reads no further while the
// client still sends; the client hears it, and both connections end.
func TestEarlyResponse(t *testing.T) {
	for name, response := range map[string]string{
		"with a body":    "HTTP/1.1 413 Too Large\r\nContent-Length: 2\r\n\r\nno",
		"with chunks":    "HTTP/1.1 413 Too Large\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nno\r\n0\r\n\r\n",
		"without a body": "HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n",
	} {
		for _, framed := range []string{
			"POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 1000000000\r\n\r\n",
			chunked("3b9aca00\r\n"),
		} {
			for _, reads := range []bool{true, false} {
				over := make(chan struct{})
				origin := newOrigin(t, func(o *origin, nc net.Conn) {
					o.readUntil(nc, "\r\n\r\n")
					_, _ = io.WriteString(nc, response)
					if reads {
						_, _ = io.Copy(io.Discard, nc)
					}
					<-over
				})
				t.Cleanup(func() { close(over) })
				var ended chan outcome
				rig, transport := newProxyRig(t, origin.address, func(_ *codec.ServerOptions, _ *codec.TransportOptions, p *proxy) { ended = outcomes(p) })
				c := rig.dial()
				c.send(framed)
				sent := make(chan int, 1)
				go func() {
					total := 0
					for piece := make([]byte, 32<<10); ; {
						n, err := c.Write(piece)
						if total += n; err != nil {
							sent <- total
							return
						}
					}
				}()
				got := c.receive(http.MethodPost)
				if got.status != 413 || !got.closes || (got.body == "no") == (name == "without a body") {
					t.Errorf("%s: %+v", name, got)
				}
				if o := <-ended; o.err != nil || o.status != 413 {
					t.Errorf("%s: %+v", name, o)
				}
				_ = c.Close()
				if n := <-sent; n >= 1_000_000_000 {
					t.Errorf("%s: all was sent", name)
				}
				if stats := transport.Stats(); stats.Open != 0 {
					t.Errorf("%s: %+v", name, stats)
				}
			}
		}
	}
}

func TestConnectFailures(t *testing.T) {
	t.Parallel()
	ports, err := freeport.Take(1)
	if err != nil {
		t.Fatal(err)
	}
	refusing := fmt.Sprintf("127.0.0.1:%d", ports[0])
	hang := func(ctx context.Context, _, _ string) (net.Conn, error) {
		<-ctx.Done()
		return nil, &net.OpError{Op: "dial", Err: ctx.Err()}
	}
	short := func(errno syscall.Errno) func(context.Context, string, string) (net.Conn, error) {
		return func(context.Context, string, string) (net.Conn, error) {
			return nil, &net.OpError{Op: "dial", Err: fmt.Errorf("socket: %w", errno)}
		}
	}
	for name, test := range map[string]struct {
		dial    func(context.Context, string, string) (net.Conn, error)
		cancel  error
		fault   exchange.Fault
		timeout bool
	}{
		"refused":           {nil, nil, exchange.FaultUpstream, false},
		"no answer":         {hang, nil, exchange.FaultUpstream, true},
		"cancelled":         {hang, exchange.ErrZoneDead, exchange.FaultGateway, false},
		"client gone":       {hang, exchange.ErrClientGone, exchange.FaultClient, false},
		"no descriptors":    {short(syscall.EMFILE), nil, exchange.FaultGateway, false},
		"no local port":     {short(syscall.EADDRNOTAVAIL), nil, exchange.FaultGateway, false},
		"no route to there": {short(syscall.EHOSTUNREACH), nil, exchange.FaultUpstream, false},
	} {
		transport := newTestTransport(t, newTestEngine(t), refusing, func(o *codec.TransportOptions) {
			o.Dial = test.dial
			o.ConnectTimeout = 100 * time.Millisecond
		})
		x := new(exchange.Exchange)
		x.Request = exchange.Request{Method: "GET", Path: "/"}
		if !test.timeout {
			x.Timeouts.Connect = time.Minute
		}
		if test.cancel != nil {
			go x.Cancel(test.cancel)
		}
		e := exchange.AsError(transport.RoundTrip(x))
		if e == nil || e.Phase != exchange.PhaseConnect || e.Wrote || e.Fault != test.fault || e.Timeout != test.timeout || test.cancel != nil && !errors.Is(e, test.cancel) {
			t.Errorf("%s: %+v", name, e)
		}
		if stats := transport.Stats(); stats.Open != 0 {
			t.Errorf("%s: %+v", name, stats)
		}
	}
}

// TestTimeoutsOfEndpoints: each wait for an endpoint has its bound, and a
// bound that is kept ends nothing.
func TestTimeoutsOfEndpoints(t *testing.T) {
	const (
		short = 300 * time.Millisecond
		hints = "HTTP/1.1 103 Early Hints\r\n\r\n"
		begun = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhe"
	)
	for _, test := range []struct {
		name, method string
		says         []string // what comes from the endpoint, each after half of the bound
		timeouts     exchange.Timeouts
		deadline     bool
		phase        exchange.Phase // unknown: none
	}{
		{"silent", "GET", nil, exchange.Timeouts{Head: short}, false, exchange.PhaseAwait},
		{"silent to the deadline", "GET", nil, exchange.Timeouts{}, true, exchange.PhaseAwait},
		{"interim", "GET", []string{hints}, exchange.Timeouts{Head: short}, false, exchange.PhaseAwait},
		{"stalls", "GET", []string{begun}, exchange.Timeouts{Head: short, Idle: short}, false, exchange.PhaseReceive},
		{"stalls to the deadline", "GET", []string{begun}, exchange.Timeouts{}, true, exchange.PhaseReceive},
		{"slow", "POST", []string{plainOK}, exchange.Timeouts{Head: short}, false, exchange.PhaseUnknown},
		{"hints", "POST", []string{hints, plainOK}, exchange.Timeouts{Head: short}, false, exchange.PhaseUnknown},
		{"late", "POST", nil, exchange.Timeouts{Head: short}, false, exchange.PhaseAwait},
	} {
		t.Run(test.name, func(t *testing.T) {
			says := make(chan string)
			defer close(says)
			origin := newOrigin(t, func(o *origin, nc net.Conn) {
				if strings.HasPrefix(o.readUntil(nc, "\r\n\r\n"), "POST") {
					o.readUntil(nc, "0\r\n\r\n")
				}
				for text := range says {
					_, _ = io.WriteString(nc, text)
				}
			})
			engine := newStillEngine()
			var ended chan outcome
			var failed chan error
			rig, transport := newProxyRig(t, origin.address, func(o *codec.ServerOptions, u *codec.TransportOptions, p *proxy) {
				o.Engine, u.Engine = engine, engine
				ended = outcomes(p)
				p.prepare = func(x *exchange.Exchange) {
					x.Timeouts = test.timeouts
					if test.deadline {
						x.Deadline = time.Now().Add(time.Hour)
					}
				}
				failed = failures(p)
			})
			c := rig.dial()
			c.send(test.method + " / HTTP/1.1\r\nHost: a.test\r\n")
			if test.method == "POST" { // an upload that takes longer than the head may
				c.send("Transfer-Encoding: chunked\r\n\r\n")
				eventually(t, "the upload begins", func() bool { return origin.bytes.Load() > 0 })
				for range 4 {
					skip(engine, short/2)
					c.send("1\r\nx\r\n")
				}
				c.send("0\r\n\r\n")
			} else {
				c.send("\r\n")
			}
			for _, text := range test.says {
				conn := awaiting(t, engine)
				skip(engine, short/2-codec.SweepInterval)
				conn.readUntil.Store(0)
				says <- text
			}
			if test.phase != exchange.PhaseUnknown {
				awaiting(t, engine)
				skip(engine, short)
				if test.deadline {
					skip(engine, 2*time.Hour)
				}
			}
			err := (<-ended).err
			if err == nil && len(failed) > 0 {
				err = <-failed
			}
			failure := exchange.AsError(err)
			switch {
			case test.phase == exchange.PhaseUnknown:
				if failure != nil {
					t.Errorf("%+v", failure)
				}
			case failure == nil || !failure.Timeout || failure.Phase != test.phase || failure.Fault != exchange.FaultUpstream:
				t.Errorf("%+v", failure)
			}
			if stats := transport.Stats(); stats.InFlight != 0 {
				t.Errorf("%+v", stats)
			}
		})
	}
}

// awaiting returns the only connection to an endpoint as soon as it waits with a limit.
func awaiting(t *testing.T, e *codec.Engine) *upstreamConn {
	t.Helper()
	var conn *upstreamConn
	eventually(t, "an endpoint is waited for", func() bool {
		for _, item := range e.AppendSwept(nil) {
			if c, ok := item.(*upstreamConn); ok {
				conn = c
			}
		}
		return conn != nil && conn.readUntil.Load() > 0
	})
	return conn
}

// TestClientGone: a client that goes away ends its call, wherever it is, and
// that is no fault of the endpoint.
func TestClientGone(t *testing.T) {
	t.Parallel()
	gone := make(chan struct{}, 10)
	origin := newOrigin(t, func(o *origin, nc net.Conn) {
		head := o.readUntil(nc, "\r\n\r\n")
		if strings.HasPrefix(head, "GET /begun") {
			_, _ = io.WriteString(nc, "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhe")
		}
		o.readUntil(nc, "never") // returns when the gateway lets go
		gone <- struct{}{}
	})
	for name, test := range map[string]struct {
		request string
		reset   bool
	}{
		"while the head is awaited":           {"GET /wait HTTP/1.1\r\nHost: a.test\r\n\r\n", false},
		"while the head is awaited, by reset": {"GET /wait HTTP/1.1\r\nHost: a.test\r\n\r\n", true},
		"with another request sent ahead":     {"GET /wait HTTP/1.1\r\nHost: a.test\r\n\r\nGET /next HTTP/1.1\r\n", false},
		"within the response":                 {"GET /begun HTTP/1.1\r\nHost: a.test\r\n\r\n", false},
		"within its own body":                 {"POST /up HTTP/1.1\r\nHost: a.test\r\nContent-Length: 5\r\n\r\nhe", false},
		"after its body":                      {"POST /up HTTP/1.1\r\nHost: a.test\r\nContent-Length: 5\r\n\r\nhello", false},
	} {
		var ended chan outcome
		var failed chan error
		rig, transport := newProxyRig(t, origin.address, func(_ *codec.ServerOptions, _ *codec.TransportOptions, p *proxy) {
			failed, ended = failures(p), outcomes(p)
		})
		c := rig.dial()
		before := origin.bytes.Load()
		c.send(test.request)
		eventually(t, "the endpoint has it", func() bool { return origin.bytes.Load() > before })
		if test.reset {
			_ = c.Conn.(*net.TCPConn).SetLinger(0)
		}
		_ = c.Close()
		<-gone
		err := (<-ended).err
		if len(failed) > 0 {
			err = <-failed
		}
		if failure := exchange.AsError(err); failure == nil || failure.Fault != exchange.FaultClient {
			t.Errorf("%s: %v", name, err)
		}
		if stats := transport.Stats(); stats.Open != 0 {
			t.Errorf("%s: %+v", name, stats)
		}
	}
}

// TestCancel: the gateway's own cancellation, which is nobody else's fault.
func TestCancel(t *testing.T) {
	origin := newOrigin(t, func(o *origin, nc net.Conn) { o.readUntil(nc, "never") })
	transport := newTestTransport(t, newTestEngine(t), origin.address, nil)
	for _, early := range []bool{true, false} {
		x := new(exchange.Exchange)
		x.Request = exchange.Request{Method: "GET", Path: "/"}
		if early {
			x.Cancel(exchange.ErrZoneDead)
		} else {
			before := origin.bytes.Load()
			go func() {
				happens(func() bool { return origin.bytes.Load() > before })
				x.Cancel(exchange.ErrZoneDead)
			}()
		}
		e := exchange.AsError(transport.RoundTrip(x))
		if e == nil || e.Fault != exchange.FaultGateway || !errors.Is(e, exchange.ErrZoneDead) || e.Wrote == early {
			t.Errorf("%+v", e)
		}
		if early && e.Phase != exchange.PhaseConnect || !early && e.Phase != exchange.PhaseAwait {
			t.Errorf("%+v", e)
		}
		x.ClearCancel()
		x.Release()
	}
	eventually(t, "the connections are given up", func() bool { return transport.Stats().InFlight == 0 })
}

// TestBadUploads: a body that turns out bad on its way is the client's fault.
// The endpoint never sees an end of it.
func TestBadUploads(t *testing.T) {
	long := strings.Repeat("x", 30_000)
	for name, test := range map[string]struct {
		request string
		ends    bool // the client ends its side
		status  int
	}{
		"bad later chunk":      {chunked("7530\r\n" + long + "\r\nzz\r\n"), false, 400},
		"bad trailer":          {chunked("7530\r\n" + long + "\r\n0\r\nA : b\r\n\r\n"), false, 400},
		"large trailer":        {chunked("7530\r\n" + long + "\r\n0\r\nA: " + long + "\r\n\r\n"), false, 400},
		"chunk without an end": {chunked("7530\r\n" + long + "xx"), false, 400},
		"ended":                {chunked("7531\r\n" + long), true, 400},
		"ended, of a length":   {"POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 30001\r\n\r\n" + long, true, 400},
	} {
		origin := newOrigin(t, func(o *origin, nc net.Conn) { o.readUntil(nc, "0\r\n\r\n") })
		var failed chan error
		rig, transport := newProxyRig(t, origin.address, func(o *codec.ServerOptions, u *codec.TransportOptions, p *proxy) {
			o.Engine = newStillEngine() // else a client that ends its side may count as gone
			u.Engine, failed = o.Engine, failures(p)
		})
		c := rig.dial()
		c.send(test.request)
		if test.ends {
			_ = c.Conn.(*net.TCPConn).CloseWrite()
		}
		if response := c.receive(http.MethodPost); response.status != test.status || !response.closes {
			t.Errorf("%s: %+v", name, response)
		}
		if e := exchange.AsError(<-failed); e.Fault != exchange.FaultClient || e.Status != test.status || !e.Wrote {
			t.Errorf("%s: %+v", name, e)
		}
		eventually(t, "the endpoint's connection is closed", func() bool { return transport.Stats().Open == 0 })
		if strings.HasSuffix(origin.all(), "0\r\n\r\n") {
			t.Errorf("%s: the endpoint takes the body for complete", name)
		}
	}
}

// TestUploadThatNeverBegan: who gives an upload up before the body was pulled
// leaves the body as it was, for another attempt.
func TestUploadThatNeverBegan(t *testing.T) {
	c := newRig(t, codec.ServerOptions{Handler: handlerFunc(func(x *exchange.Exchange) {
		u := &upload{body: x.Request.Body, done: make(chan struct{})}
		go func() {
			happens(u.claimed.Load)
			u.start(x.Request.ContentLength, 0, 0)
		}()
		if u.abandon() {
			t.Error("an upload that never began has sent everything")
		}
		echo(x)
	})}).dial()
	for range 2 {
		c.send("POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 5\r\n\r\nhe")
		c.send("llo")
		if response := c.receive(http.MethodPost); response.body != "POST / hello" || response.closes {
			t.Errorf("%+v", response)
		}
	}
}

// lateWrites is a connection whose writes end a moment after the peer has read them.
type lateWrites struct{ net.Conn }

func (c lateWrites) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	time.Sleep(lastWriteGrace / 2) // of the simulated clock
	return n, err
}

// TestAnswerToTheLastByte: an endpoint may answer before the upload has noticed
// that its last bytes were written, and long before the client has ended its request.
// The connection is kept nevertheless.
func TestAnswerToTheLastByte(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		endpoint, conns := new(origin), 0
		transport := newTestTransport(t, newTestEngine(t), "a.test:80", func(o *codec.TransportOptions) {
			o.Dial = func(context.Context, string, string) (net.Conn, error) {
				conns++
				near, far := net.Pipe()
				go func() {
					for endpoint.readUntil(far, "hello") != "" {
						_, _ = io.WriteString(far, plainOK)
					}
				}()
				return lateWrites{near}, nil
			}
		})
		for range 3 {
			body := &stepped{piece: "hello", end: make(chan struct{})}
			x := &exchange.Exchange{Request: exchange.Request{Method: "POST", Path: "/", Authority: "a.test", Body: body, ContentLength: 5}}
			if err := transport.RoundTrip(x); err != nil {
				t.Fatal(err)
			}
			for {
				if _, err := x.Response.Body.Next(); err != nil {
					break
				}
			}
			x.Release()
			close(body.end)
		}
		if conns != 1 {
			t.Errorf("%d connections for 3 uploads", conns)
		}
	})
}
