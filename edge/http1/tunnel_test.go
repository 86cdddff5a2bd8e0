package http1

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

const (
	asking    = "GET /chat HTTP/1.1\r\nHost: a.test\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: k\r\n\r\n"
	switching = "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: WebSocket\r\nSec-WebSocket-Accept: a\r\n\r\n"
)

// tunnelled opens a tunnel through a rig and reads the 101.
func tunnelled(t *testing.T, rig *rig, ahead string) *client {
	t.Helper()
	c := rig.dial()
	c.send(asking + ahead)
	response, err := http.ReadResponse(c.r, nil)
	if err != nil {
		t.Fatal(err)
	}
	_ = response.Body.Close()
	if response.StatusCode != http.StatusSwitchingProtocols || response.Header.Get("Upgrade") != "WebSocket" || response.Header.Get("Connection") != "Upgrade" || response.Header.Get("Sec-WebSocket-Accept") != "a" {
		t.Fatalf("%d %v", response.StatusCode, response.Header)
	}
	return c
}

// TestTunnel carries bytes both ways at once, those sent together with the
// heads included, until each side has ended its own.
func TestTunnel(t *testing.T) {
	const size = 4 << 20
	origin := newOrigin(t, func(o *origin, nc net.Conn) {
		head := o.readUntil(nc, "\r\n\r\n")
		if !strings.Contains(head, "\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n") || strings.Contains(head, "keep-alive") || !strings.Contains(head, "Sec-WebSocket-Key: k") {
			t.Errorf("endpoint received %q", head)
		}
		_, _ = io.WriteString(nc, switching+"first")
		_, _ = io.Copy(nc, nc) // until the client's end
		_, _ = io.WriteString(nc, "last")
	})
	var ended chan outcome
	var counts [2]int64
	rig, transport := newProxyRig(t, origin.address, func(_ *codec.ServerOptions, _ *codec.TransportOptions, p *proxy) {
		ended = outcomes(p)
		tell := p.done
		p.done = func(x *exchange.Exchange, err error) {
			counts = [2]int64{x.RequestBytes, x.ResponseBytes}
			tell(x, err)
		}
	})
	c := tunnelled(t, rig, "ahead")
	data := bytes.Repeat([]byte("0123456789abcdef"), size/16)
	sent := make(chan error, 1)
	go func() {
		_, err := c.Write(data)
		sent <- errors.Join(err, c.Conn.(*net.TCPConn).CloseWrite())
	}()
	if got := c.ended(); got != "first"+"ahead"+string(data)+"last" {
		t.Errorf("%d bytes came back, beginning with %.20q, ending in %q", len(got), got, got[max(len(got)-20, 0):])
	}
	if err := <-sent; err != nil {
		t.Error(err)
	}
	if o := <-ended; o.err != nil || o.status != 101 {
		t.Errorf("%+v", o)
	}
	if want := [2]int64{size + 5, size + 14}; counts != want {
		t.Errorf("counted %v, want %v", counts, want)
	}
	if stats := transport.Stats(); stats.Open != 0 {
		t.Errorf("%+v", stats)
	}
}

// TestTunnelLeavesItsRequest: the bytes of a tunnel do not overwrite the strings of
// the request, which are good until Done returns.
func TestTunnelLeavesItsRequest(t *testing.T) {
	origin := newOrigin(t, func(o *origin, nc net.Conn) {
		o.readUntil(nc, "\r\n\r\n")
		_, _ = io.WriteString(nc, switching)
		_, _ = io.Copy(nc, nc)
	})
	seen := make(chan string, 1)
	rig, _ := newProxyRig(t, origin.address, func(_ *codec.ServerOptions, _ *codec.TransportOptions, p *proxy) {
		p.done = func(x *exchange.Exchange, _ error) { seen <- x.Request.Method + " " + x.Request.Path }
	})
	c := tunnelled(t, rig, "")
	c.send(strings.Repeat("x", len(asking)))
	_ = c.Conn.(*net.TCPConn).CloseWrite()
	c.ended()
	if got := <-seen; got != "GET /chat" {
		t.Errorf("the request became %q", got)
	}
}

// TestTunnelEnds: however a tunnel ends, both connections do.
func TestTunnelEnds(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		endpoint func(nc net.Conn) // after the 101
		client   func(c *client)   // after the 101
		rig      func(rig *rig)    // after the 101
		fault    exchange.Fault    // unknown: none
	}{
		"by the endpoint": {func(nc net.Conn) { _ = nc.Close() }, nil, nil, exchange.FaultUnknown},
		"by the client":   {nil, func(c *client) { _ = c.Close() }, nil, exchange.FaultUnknown},
		"by the endpoint's reset": {
			func(nc net.Conn) { _ = nc.(*net.TCPConn).SetLinger(0); _ = nc.Close() }, nil, nil, exchange.FaultUpstream,
		},
		"by the client's reset": {
			nil, func(c *client) { _ = c.Conn.(*net.TCPConn).SetLinger(0); _ = c.Close() }, nil, exchange.FaultClient,
		},
		"by silence": {nil, nil, nil, exchange.FaultClient},
		"by silence after the client's end": {
			nil, func(c *client) { _ = c.Conn.(*net.TCPConn).CloseWrite() }, nil, exchange.FaultClient,
		},
		"by silence after the endpoint's end": {
			func(nc net.Conn) { _ = nc.(*net.TCPConn).CloseWrite() }, nil, nil, exchange.FaultClient,
		},
		"by a drain": {nil, nil, func(rig *rig) {
			ctx, cancel := context.WithCancel(context.Background())
			cancel()
			_ = rig.server.Drain(ctx)
		}, exchange.FaultGateway},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			gone := make(chan struct{})
			origin := newOrigin(t, func(o *origin, nc net.Conn) {
				o.readUntil(nc, "\r\n\r\n")
				_, _ = io.WriteString(nc, switching)
				o.readUntil(nc, "go")
				if test.endpoint != nil {
					test.endpoint(nc)
				}
				if name == "by silence after the client's end" {
					o.readUntil(nc, "never") // its end
					_ = nc.SetDeadline(time.Now().Add(20 * time.Second))
					for {
						if _, err := nc.Write([]byte("x")); err != nil {
							break
						}
						<-gone
					}
					return
				}
				o.readUntil(nc, "never")
			})
			var ended chan outcome
			rig, transport := newProxyRig(t, origin.address, func(o *codec.ServerOptions, _ *codec.TransportOptions, p *proxy) {
				ended = outcomes(p)
				o.TunnelTimeout = time.Minute
				if strings.Contains(name, "silence") {
					o.TunnelTimeout = 300 * time.Millisecond
				}
			})
			c := tunnelled(t, rig, "go")
			if test.client != nil {
				test.client(c)
			}
			if test.rig != nil {
				test.rig(rig)
			}
			if name == "by the endpoint" {
				if rest := c.ended(); rest != "" {
					t.Errorf("%q", rest)
				}
				_ = c.Close()
			}
			failure := exchange.AsError((<-ended).err)
			if (failure == nil) != (test.fault == exchange.FaultUnknown) || failure != nil && failure.Fault != test.fault {
				t.Errorf("%+v", failure)
			}
			close(gone)
			eventually(t, "both connections are closed", func() bool { return transport.Stats().Open == 0 && rig.server.Stats().Ended == 1 })
		})
	}
}

// TestSilentSideOfATunnel: a tunnel in which only one side speaks is alive.
func TestSilentSideOfATunnel(t *testing.T) {
	for _, name := range []string{"the client", "the endpoint"} {
		synctest.Test(t, func(t *testing.T) {
			toClient, client := net.Pipe()
			toEndpoint, endpoint := net.Pipe()
			engine := newTestEngine(t)
			transport := newTestTransport(t, engine, "a.test:80", func(o *codec.TransportOptions) {
				o.Dial = func(context.Context, string, string) (net.Conn, error) { return toEndpoint, nil }
			})
			server, err := NewServer(codec.ServerOptions{Engine: engine, Handler: &proxy{transport: transport}, TunnelTimeout: time.Second})
			if err != nil {
				t.Fatal(err)
			}
			var serving sync.WaitGroup
			defer serving.Wait()
			defer func() { _, _ = client.Close(), endpoint.Close() }()
			serving.Go(func() { server.ServeConn(toClient, exchange.Conn{ID: 1}) })
			serving.Go(func() { _, _ = io.WriteString(client, asking) })
			if _, err := http.ReadRequest(bufio.NewReader(endpoint)); err != nil {
				t.Fatal(err)
			}
			serving.Go(func() { _, _ = io.WriteString(endpoint, switching) })
			if _, err := http.ReadResponse(bufio.NewReader(client), nil); err != nil { //nolint:bodyclose // it has none
				t.Fatal(err)
			}
			from, to := client, endpoint
			if name == "the endpoint" {
				from, to = to, from
			}
			for range 10 {
				time.Sleep(900 * time.Millisecond) // of the simulated clock
				if _, err := from.Write([]byte("x")); err != nil {
					t.Fatalf("only %s speaks: %v", name, err)
				}
				if _, err := io.ReadFull(to, make([]byte, 1)); err != nil {
					t.Fatalf("only %s speaks: %v", name, err)
				}
			}
			if server.Stats().Tunnels != 1 {
				t.Errorf("only %s spoke: the tunnel has ended", name)
			}
		})
	}
}

// TestSwitchesThatAreNone: only what the client asked for and the endpoint
// agreed to is a switch; all else is HTTP.
func TestSwitchesThatAreNone(t *testing.T) {
	const refusal = "HTTP/1.1 426 No\r\nContent-Length: 2\r\n\r\nno"
	for name, test := range map[string]struct {
		request, response string
		status            int
		passed            bool // the wish reaches the endpoint
	}{
		"refused":               {asking, refusal, 426, true},
		"another protocol":      {asking, strings.Replace(switching, "WebSocket", "h3", 1), 502, true},
		"no protocol":           {asking, strings.Replace(switching, "Upgrade: WebSocket\r\n", "", 1), 502, true},
		"two protocols":         {asking, strings.Replace(switching, "WebSocket", "WebSocket, h3", 1), 502, true},
		"not in Connection":     {asking, strings.Replace(switching, "Connection: upgrade\r\n", "", 1), 502, true},
		"not asked for":         {get + "\r\n", switching, 502, false},
		"not in the Connection": {strings.Replace(asking, ", Upgrade", "", 1), refusal, 426, false},
		"two wishes":            {strings.Replace(asking, "websocket", "websocket, irc", 1), refusal, 426, false},
		"in two fields":         {strings.Replace(asking, "Upgrade: websocket", "Upgrade: websocket\r\nUpgrade: irc", 1), refusal, 426, false},
		"HTTP/2":                {strings.Replace(asking, "websocket", "h2c", 1), refusal, 426, false},
		"TLS":                   {strings.Replace(asking, "websocket", "TLS/1.0", 1), refusal, 426, false},
		"from HTTP/1.0":         {strings.Replace(asking, "HTTP/1.1", "HTTP/1.0", 1), refusal, 426, false},
		"with a body":           {strings.Replace(asking, "Host", "Content-Length: 2\r\nHost", 1) + "ab", refusal, 426, false},
	} {
		origin := newOrigin(t, answering(test.response))
		rig, _ := newProxyRig(t, origin.address, nil)
		c := rig.dial()
		c.send(test.request)
		if response := c.receive(http.MethodGet); response.status != test.status {
			t.Errorf("%s: %+v", name, response)
		}
		if passed := strings.Contains(origin.all(), "Upgrade: "); passed != test.passed {
			t.Errorf("%s: endpoint received %q", name, origin.all())
		}
		if test.status == 426 && name != "from HTTP/1.0" { // the connection continues as HTTP
			c.send(get + "\r\n")
			c.receive(http.MethodGet)
		}
	}
}

// brokenTunnel is an upstream that has sent its last bytes, or stops reading.
type brokenTunnel struct {
	read, write func(p []byte) (int, error)
	closed      chan struct{}
	once        sync.Once
}

func (t *brokenTunnel) Read(p []byte) (int, error)  { return t.read(p) }
func (t *brokenTunnel) Write(p []byte) (int, error) { return t.write(p) }
func (t *brokenTunnel) CloseWrite() error           { return nil }
func (t *brokenTunnel) Close() error                { t.once.Do(func() { close(t.closed) }); return nil }

// aMoment gives the codec time to close the tunnel. It reports false if it does.
func (t *brokenTunnel) aMoment() bool {
	select {
	case <-t.closed:
		return false
	case <-time.After(100 * time.Millisecond):
		return true
	}
}

// serveBroken opens a tunnel to an upstream that is no real one.
func serveBroken(t *testing.T, tunnel *brokenTunnel) *client {
	t.Helper()
	tunnel.closed = make(chan struct{})
	return tunnelled(t, newRig(t, codec.ServerOptions{Handler: handlerFunc(func(x *exchange.Exchange) {
		x.Response.Status, x.Response.Upgrade, x.Response.Tunnel = 101, "WebSocket", tunnel
		x.Response.Header.Add("Sec-WebSocket-Accept", "a")
	})}), "")
}

// TestLastBytesOfTheEndpoint: the endpoint has sent its last bytes and closed
// while the client still sends. The failed write must not keep them from the
// client, even if that reads slowly.
func TestLastBytesOfTheEndpoint(t *testing.T) {
	t.Parallel()
	last := strings.Repeat("x", 100_000) + "last"
	rest := strings.NewReader(last)
	tunnel, failed := &brokenTunnel{}, make(chan struct{})
	tunnel.write = func([]byte) (int, error) {
		close(failed)
		return 0, syscall.EPIPE
	}
	tunnel.read = func(p []byte) (int, error) {
		<-failed
		if rest.Len() == len(last) && !tunnel.aMoment() {
			return 0, net.ErrClosed
		}
		return rest.Read(p)
	}
	c := serveBroken(t, tunnel)
	_ = c.Conn.(*net.TCPConn).SetReadBuffer(32 << 10)
	c.send("a")
	<-failed
	c.send("b") // nobody reads it
	<-tunnel.closed
	if got, err := io.ReadAll(c.r); string(got) != last {
		t.Errorf("%d bytes of %d came, then %v", len(got), len(last), err)
	}
}

// TestLastBytesOfTheClient: the client has sent its last bytes and closed while
// the endpoint still sends.
func TestLastBytesOfTheClient(t *testing.T) {
	t.Parallel()
	var got []byte
	tunnel, gone, whole := &brokenTunnel{}, make(chan struct{}), make(chan struct{})
	tunnel.read = func(p []byte) (int, error) {
		select {
		case <-gone:
			return copy(p, "more"), nil // the second one cannot be written
		case <-tunnel.closed:
			return 0, net.ErrClosed
		}
	}
	tunnel.write = func(p []byte) (int, error) {
		if len(got) == 0 {
			<-gone
			if !tunnel.aMoment() {
				return 0, net.ErrClosed
			}
		}
		if got = append(got, p...); len(got) == 50_009 {
			close(whole)
		}
		return len(p), nil
	}
	c := serveBroken(t, tunnel)
	c.send("first")
	c.send(strings.Repeat("x", 50_000) + "last")
	_ = c.Close()
	close(gone)
	<-tunnel.closed
	select {
	case <-whole:
	default:
		t.Error("the tunnel was closed before the client's last bytes had come")
	}
}

// TestDrainEndsHalfClosedTunnels: a drain whose time is up does not wait for an
// endpoint that says nothing.
func TestDrainEndsHalfClosedTunnels(t *testing.T) {
	ended := make(chan struct{})
	origin := newOrigin(t, func(o *origin, nc net.Conn) {
		o.readUntil(nc, "\r\n\r\n")
		_, _ = io.WriteString(nc, switching)
		_, _ = io.Copy(io.Discard, nc)
		ended <- struct{}{} // the client has ended its side
		<-ended
	})
	rig, _ := newProxyRig(t, origin.address, func(o *codec.ServerOptions, _ *codec.TransportOptions, _ *proxy) { o.TunnelTimeout = time.Hour })
	c := tunnelled(t, rig, "")
	_ = c.Conn.(*net.TCPConn).CloseWrite()
	<-ended
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = rig.server.Drain(ctx)
	close(ended)
}
