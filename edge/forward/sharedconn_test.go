package forward_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	xhttp2 "golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/forward"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/http2"
	"github.com/grayfed/grayfed/federation"
)

// sharedOrigin is an endpoint that speaks HTTP/2, and whose connections can be
// broken.
type sharedOrigin struct {
	address string
	mu      sync.Mutex
	conns   []net.Conn // mu
}

func newSharedOrigin(t *testing.T, h http.HandlerFunc) *sharedOrigin {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	o := &sharedOrigin{address: listener.Addr().String()}
	server := &http.Server{Handler: h, Protocols: new(http.Protocols), ReadHeaderTimeout: time.Minute, ConnState: func(nc net.Conn, s http.ConnState) {
		if s == http.StateNew {
			o.mu.Lock()
			defer o.mu.Unlock()
			o.conns = append(o.conns, nc)
		}
	}}
	server.Protocols.SetUnencryptedHTTP2(true)
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) })
	t.Cleanup(func() { _ = server.Close(); serving.Wait() })
	return o
}

// breakAll ends all connections, and returns how many there were.
func (o *sharedOrigin) breakAll() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	n := len(o.conns)
	for _, nc := range o.conns {
		_ = nc.Close()
	}
	o.conns = nil
	return n
}

// newSharedRig is a gateway that speaks HTTP/2 to its endpoints.
func newSharedRig(t *testing.T, dial func(ctx context.Context, network, address string) (net.Conn, error)) *Rig {
	engine := codec.NewEngine()
	r := NewRig(t, func(o *Options) {
		FirstByID(o)
		o.NewTransport = func(i *federation.Instance) (forward.Upstream, error) {
			return http2.NewTransport(codec.TransportOptions{Address: i.Address, Engine: engine, ConnectTimeout: time.Minute, Dial: dial})
		}
	})
	r.Run(engine.Run)
	r.Configure(UsersConfig(federation.Strict))
	return r
}

// One connection that breaks counts once, however many answers end with it.
func TestBrokenConnectionCountsOnce(t *testing.T) {
	origin := newSharedOrigin(t, func(w http.ResponseWriter, q *http.Request) {
		w.Header().Set("Content-Length", "1000")
		_, _ = io.WriteString(w, "half")
		_ = http.NewResponseController(w).Flush()
		<-q.Context().Done()
	})
	r := newSharedRig(t, nil)
	r.Register(Instance("a", "az1", "v1", origin.address))
	var clients []*Client
	for range 6 { // five failures in a row eject
		c := r.Dial()
		c.Send("GET / HTTP/1.1\r\nHost: users.test\r\n\r\n")
		if _, err := c.Reader.ReadString('\n'); err != nil {
			t.Fatal(err)
		}
		clients = append(clients, c)
	}
	if n := origin.breakAll(); n != 1 {
		t.Fatalf("%d connections were open", n)
	}
	for _, c := range clients {
		_, _ = io.Copy(io.Discard, c.Reader)
	}
	r.Settled()
	if endpoint(r, "a").Tracker().Ejected() {
		t.Error("the endpoint is ejected for one connection")
	}
}

// The only endpoint ends a connection that has worked: every request on it is sent
// again.
func TestBrokenConnectionIsReplaced(t *testing.T) {
	var holds atomic.Bool
	arrived := make(chan struct{})
	origin := newSharedOrigin(t, func(_ http.ResponseWriter, q *http.Request) {
		if holds.Load() {
			arrived <- struct{}{}
			<-q.Context().Done()
		}
	})
	r := newSharedRig(t, nil)
	r.Register(Instance("a", "az1", "v1", origin.address))
	ask := func() *Client {
		c := r.Dial()
		c.Send("GET / HTTP/1.1\r\nHost: users.test\r\n\r\n")
		return c
	}
	holds.Store(true)
	var clients []*Client
	for range 3 {
		clients = append(clients, ask())
		<-arrived
	}
	holds.Store(false)
	ask().Receive("GET").Expect(t, 200, "")
	if n := origin.breakAll(); n != 1 {
		t.Fatalf("%d connections were open", n)
	}
	for _, c := range clients {
		c.Receive("GET").Expect(t, 200, "")
	}
}

// An endpoint that breaks each connection when many requests are on it is ejected
// as one with a connection for each.
func TestEachBrokenConnectionCounts(t *testing.T) {
	const each = 10
	var arrived sync.WaitGroup
	origin := newSharedOrigin(t, func(_ http.ResponseWriter, q *http.Request) {
		arrived.Done()
		<-q.Context().Done()
	})
	r := newSharedRig(t, nil)
	r.Register(Instance("a", "az1", "v1", origin.address))
	for n := range 5 {
		if endpoint(r, "a").Tracker().Ejected() {
			t.Fatalf("it is ejected after %d", n)
		}
		var asking sync.WaitGroup
		arrived.Add(each)
		for range each {
			asking.Go(func() {
				c := r.Dial()
				c.Send("POST / HTTP/1.1\r\nHost: users.test\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
				_, _ = io.Copy(io.Discard, c.Reader)
			})
		}
		arrived.Wait()
		origin.breakAll()
		asking.Wait()
		r.Settled()
	}
	if !endpoint(r, "a").Tracker().Ejected() {
		t.Error("it is not ejected")
	}
}

// An instance is replaced while a connection to it is being opened: the request
// goes to the new one.
func TestReplacedWhileConnecting(t *testing.T) {
	const old = "192.0.2.1:80"
	dialing := make(chan struct{}, 1)
	r := newSharedRig(t, func(ctx context.Context, network, address string) (net.Conn, error) {
		if address == old { // it is on its way out and accepts nothing any more
			dialing <- struct{}{}
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	})
	origin := newSharedOrigin(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "new") })
	r.Register(Instance("a", "az1", "v1", old))
	c := r.Dial()
	c.Send("POST / HTTP/1.1\r\nHost: users.test\r\nContent-Length: 0\r\n\r\n")
	<-dialing
	r.Register(Instance("b", "az1", "v1", origin.address))
	c.Receive("POST").Expect(t, 200, "new")
}

// net/http takes no WebSocket over HTTP/2.
func TestEndpointWithoutWebSocket(t *testing.T) {
	r := newSharedRig(t, nil)
	r.Register(Instance("a", "az1", "v1", newSharedOrigin(t, http.NotFound).address))
	c := r.Dial()
	c.Send("GET / HTTP/1.1\r\nHost: users.test\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n" +
		"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n")
	c.Receive("GET").Expect(t, 501, "upgrade-unsupported")
}

// serveFrames listens for HTTP/2 connections and returns the address. take gets the
// frames, and ends their connection when it returns false.
func serveFrames(t *testing.T, take func(framer *xhttp2.Framer, frame xhttp2.Frame) bool) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	t.Cleanup(func() { _ = listener.Close(); serving.Wait() })
	serve := func(nc net.Conn) {
		defer func() { _ = nc.Close() }()
		if _, err := io.ReadFull(nc, make([]byte, len(xhttp2.ClientPreface))); err != nil {
			return
		}
		framer := xhttp2.NewFramer(nc, nc)
		framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
		_ = framer.WriteSettings() // a connection that has ended shows by the next read
		for more := true; more; {
			frame, err := framer.ReadFrame()
			more = err == nil && take(framer, frame)
		}
	}
	serving.Go(func() {
		for {
			nc, err := listener.Accept()
			if err != nil {
				return
			}
			serving.Go(func() { serve(nc) })
		}
	})
	return listener.Addr().String()
}

// An endpoint ends a connection for one request on it, as net/http does when a
// header is too large. The other requests are sent again, and the endpoint stays.
func TestAccusedConnection(t *testing.T) {
	origin := &accusingOrigin{held: make(chan struct{})}
	address := serveFrames(t, origin.take)
	r := newSharedRig(t, nil)
	r.Register(Instance("a", "az1", "v1", address))
	accused := func() {
		t.Helper()
		c := r.Dial()
		c.Send("POST / HTTP/1.1\r\nHost: users.test\r\nContent-Length: 0\r\n\r\n")
		c.Receive("POST").Expect(t, 502, "upstream-failed")
	}
	fine := func() {
		t.Helper()
		c := r.Dial()
		c.Send("GET / HTTP/1.1\r\nHost: users.test\r\n\r\n")
		c.Receive("GET").Expect(t, 200, "")
	}
	fine()
	for range 10 { // five failures in a row eject
		accused()
	}
	origin.holds.Store(true)
	good := r.Dial()
	good.Send("GET / HTTP/1.1\r\nHost: users.test\r\n\r\n")
	<-origin.held
	accused()
	good.Receive("GET").Expect(t, 200, "")

	// One that responds to nothing else is ejected.
	r.Replace()
	r.Register(Instance("b", "az1", "v1", address))
	for range 5 {
		accused()
	}
	r.Settled()
	if !endpoint(r, "b").Tracker().Ejected() {
		t.Error("an endpoint that never responds is not ejected")
	}
}

// TestRefusedBeforeTheBody: an endpoint refuses a request whose body is still on its
// way. Another endpoint gets it whole.
func TestRefusedBeforeTheBody(t *testing.T) {
	refusing := serveFrames(t, refuseAll)
	reached := make(chan struct{})
	good := newSharedOrigin(t, func(w http.ResponseWriter, r *http.Request) {
		reached <- struct{}{}
		_, _ = io.Copy(w, r.Body)
	})
	r := newSharedRig(t, nil)
	r.Register(Instance("a", "az1", "v1", refusing), Instance("b", "az1", "v1", good.address))
	for _, method := range []string{"POST", "PUT"} {
		c := r.Dial()
		c.Send(method + " / HTTP/1.1\r\nHost: users.test\r\nTransfer-Encoding: chunked\r\n\r\n")
		select {
		case <-reached:
			c.Send("5\r\nhello\r\n0\r\n\r\n")
		case <-time.After(10 * time.Second):
			t.Errorf("%s: the other endpoint is not asked", method)
		}
		c.Receive(method).Expect(t, 200, "hello")
	}
}

// TestEndpointLeavesDuringAnUpload: an endpoint takes a part of an upload and then says
// that it has not processed the request, as one does that is being replaced. Another
// endpoint gets it whole.
func TestEndpointLeavesDuringAnUpload(t *testing.T) {
	leaving := serveFrames(t, func(framer *xhttp2.Framer, frame xhttp2.Frame) bool {
		return frame.Header().Type != xhttp2.FrameData || framer.WriteGoAway(0, xhttp2.ErrCodeNo, nil) == nil
	})
	reached := make(chan struct{})
	good := newSharedOrigin(t, func(w http.ResponseWriter, r *http.Request) {
		reached <- struct{}{}
		_, _ = io.Copy(w, r.Body)
	})
	r := newSharedRig(t, nil)
	r.Register(Instance("a", "az1", "v1", leaving), Instance("b", "az1", "v1", good.address))
	c := r.Dial()
	c.Send("POST / HTTP/1.1\r\nHost: users.test\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nhel\r\n")
	select {
	case <-reached:
		c.Send("2\r\nlo\r\n0\r\n\r\n")
	case <-time.After(10 * time.Second):
		t.Error("the other endpoint is not asked")
	}
	c.Receive("POST").Expect(t, 200, "hello")
}

// refuseAll refuses all streams of a connection.
func refuseAll(framer *xhttp2.Framer, frame xhttp2.Frame) bool {
	asked, isRequest := frame.(*xhttp2.MetaHeadersFrame)
	return !isRequest || framer.WriteRSTStream(asked.StreamID, xhttp2.ErrCodeRefusedStream) == nil
}

// accusingOrigin ends a connection with an error at each POST.
type accusingOrigin struct {
	holds atomic.Bool   // the next GET gets no answer
	held  chan struct{} // one has arrived
}

func (o *accusingOrigin) take(framer *xhttp2.Framer, frame xhttp2.Frame) bool {
	asked, isRequest := frame.(*xhttp2.MetaHeadersFrame)
	switch {
	case !isRequest:
	case asked.PseudoValue("method") == http.MethodPost:
		_ = framer.WriteGoAway(asked.StreamID, xhttp2.ErrCodeEnhanceYourCalm, nil)
		return false
	case o.holds.Swap(false):
		o.held <- struct{}{}
	default:
		return framer.WriteHeaders(xhttp2.HeadersFrameParam{StreamID: asked.StreamID, BlockFragment: []byte{0x88}, EndHeaders: true, EndStream: true}) == nil
	}
	return true
}
