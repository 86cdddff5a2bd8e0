package exchange_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"math/big"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/http1"
	"github.com/grayfed/grayfed/edge/http2"
)

// site is a gateway with an endpoint behind it and clients in front, each in
// both protocols.
type site struct {
	t      *testing.T
	secure *tls.Config // nil: cleartext
	engine *codec.Engine
	fronts [2]exchange.Transport // what clients use
	backs  [2]exchange.Transport // what the gateway uses

	ids                 atomic.Uint64
	whole, left, failed atomic.Int64
	open                atomic.Int64 // requests that a handler has and is not done with

	mu  sync.Mutex
	why map[string]int // mu; failures by their text
}

// codecServer is a server of either protocol.
type codecServer interface {
	ServeConn(conn net.Conn, info exchange.Conn)
	Drain(ctx context.Context) error
}

func newSite(t *testing.T, secure *tls.Config) *site {
	s := &site{t: t, secure: secure, engine: codec.NewEngine(), why: make(map[string]int)}
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = s.engine.Run(ctx) })
	t.Cleanup(func() { stop(); running.Wait() })
	for n := range s.backs {
		s.backs[n] = s.connect(n, s.listen(n, endpoint{s}, 200*time.Millisecond))
	}
	for n := range s.fronts { // after backs, which the gateways read
		s.fronts[n] = s.connect(n, s.listen(n, gate{s}, 0))
	}
	return s
}

// listen serves a protocol on a port. restart is after how long a new server
// takes the place of the last one, which ends as at an upgrade; 0: never.
func (s *site) listen(protocol int, handler exchange.Handler, restart time.Duration) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		s.t.Fatal(err)
	}
	start := func() codecServer {
		server, err := s.newCodec(protocol, handler)
		if err != nil {
			s.t.Fatal(err)
		}
		return server
	}
	var current atomic.Pointer[codecServer]
	first := start()
	current.Store(&first)
	var serving, restarting sync.WaitGroup
	serving.Go(func() {
		for id := uint64(1); ; id++ {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			serving.Go(func() { s.serve(conn, protocol, id, &current) })
		}
	})
	end := func(server codecServer) {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		if err := server.Drain(ctx); err != nil {
			s.t.Errorf("a server had to cut its requests: %v", err)
		}
	}
	ctx, stop := context.WithCancel(context.Background())
	if restart > 0 {
		restarting.Go(func() {
			for ticker := time.NewTicker(restart); ; {
				select {
				case <-ctx.Done():
					ticker.Stop()
					return
				case <-ticker.C:
				}
				next := start()
				end(*current.Swap(&next))
			}
		})
	}
	s.t.Cleanup(func() {
		stop()
		restarting.Wait()
		_ = listener.Close()
		end(*current.Load())
		serving.Wait()
	})
	return listener.Addr().String()
}

func (s *site) newCodec(protocol int, handler exchange.Handler) (codecServer, error) {
	if protocol == 0 {
		return http1.NewServer(codec.ServerOptions{Handler: handler, Engine: s.engine})
	}
	return http2.NewServer(codec.ServerOptions{Handler: handler, Engine: s.engine})
}

func (s *site) serve(conn net.Conn, protocol int, id uint64, current *atomic.Pointer[codecServer]) {
	info := exchange.Conn{ID: id}
	if s.secure != nil {
		config := s.secure.Clone()
		config.NextProtos = []string{[]string{"http/1.1", "h2"}[protocol]}
		secure := tls.Server(conn, config)
		if secure.Handshake() != nil {
			_ = conn.Close() // the client has left
			return
		}
		state := secure.ConnectionState()
		info.TLS, conn = &state, secure
	}
	(*current.Load()).ServeConn(conn, info) // after the handshake, during which the server may have ended
}

// connect returns a transport to a port. Nothing is left of it once the test has
// settled.
func (s *site) connect(protocol int, address string) exchange.Transport {
	var config *tls.Config
	if s.secure != nil {
		config = &tls.Config{InsecureSkipVerify: true} //nolint:gosec // who it is does not matter here
	}
	if protocol == 0 {
		transport, err := http1.NewTransport(codec.TransportOptions{Address: address, Engine: s.engine, TLS: config})
		if err != nil {
			s.t.Fatal(err)
		}
		s.t.Cleanup(func() { _ = transport.Close() })
		return transport
	}
	transport, err := http2.NewTransport(codec.TransportOptions{Address: address, Engine: s.engine, TLS: config})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = transport.Close() })
	return transport
}

func (s *site) fail(err error) {
	s.failed.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.why[err.Error()]++
}

// settle waits until nothing is in flight any more.
func (s *site) settle() {
	s.t.Helper()
	inFlight := func() (n int64) {
		n = s.open.Load()
		for _, transport := range append(s.fronts[:], s.backs[:]...) {
			switch transport := transport.(type) {
			case *http1.Transport:
				n += int64(transport.Stats().InFlight)
			case *http2.Transport:
				n += int64(transport.Stats().InFlight)
			}
		}
		return n
	}
	for until := time.Now().Add(30 * time.Second); inFlight() > 0; time.Sleep(time.Millisecond) {
		if time.Now().After(until) {
			s.t.Fatalf("%d requests are left over", inFlight())
		}
	}
}

// gate is the least that a gateway does. It notes what the handler is promised:
// that the request's strings are good until Done returns.
type gate struct{ *site }

type seen struct {
	path string
	own  exchange.BytesBody
}

func (g gate) Serve(x *exchange.Exchange) {
	g.open.Add(1)
	s, ok := x.State.(*seen)
	if !ok {
		s = new(seen)
		x.State = s
	}
	s.path = strings.Clone(x.Request.Path)
	x.Timeouts = exchange.Timeouts{Connect: 10 * time.Second, Head: 15 * time.Second, Idle: 15 * time.Second}
	err := g.backs[parseJob(s.path).up-1].RoundTrip(x)
	if err == nil {
		return
	}
	x.Response.Reset()
	s.own.Set([]byte(err.Error()))
	x.Response.Status, x.Response.Body, x.Response.ContentLength = 502, &s.own, int64(len(err.Error()))
}

func (g gate) Done(x *exchange.Exchange, _ error) {
	g.open.Add(-1)
	if path := x.State.(*seen).path; x.Request.Path != path {
		g.t.Errorf("the path of a request was %q, and %q in the end", path, x.Request.Path)
	}
}

// endpoint answers as the path says.
type endpoint struct{ *site }

func (e endpoint) Serve(x *exchange.Exchange) {
	e.open.Add(1)
	j := parseJob(x.Request.Path)
	id, _ := x.Request.Header.GetName("X-Id")
	if id != strconv.FormatUint(j.id, 10) {
		e.t.Errorf("%+v came with the id %q", j, id)
	}
	if !j.early && x.Request.Body != nil && !e.read(x, &j) {
		x.Response.Status, x.Response.CloseConnection = 502, true // nobody is there to read it
		return
	}
	body := newText(j.id, j.size)
	x.Response.Status, x.Response.Body, x.Response.ContentLength = 200, body, -1
	x.Response.Header.Add("X-Id", strconv.FormatUint(j.id, 10))
	if j.announced {
		x.Response.ContentLength = int64(j.size)
	}
	if j.tails {
		body.trailer.Add("x-id", strconv.FormatUint(j.id, 10))
	}
}

// read checks a request's body. It reports false when that was broken off.
func (e endpoint) read(x *exchange.Exchange, j *job) bool {
	size := 0
	for {
		piece, err := x.Request.Body.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return false
		}
		if string(piece) != string(textOf(j.id, size, len(piece))) {
			e.t.Errorf("%+v came with other bytes at %d", *j, size)
		}
		size += len(piece)
	}
	if want, _ := x.Request.Header.GetName("X-Size"); strconv.Itoa(size) != want {
		e.t.Errorf("%+v came with %d of %s bytes", *j, size, want)
	}
	if want := x.Request.Trailer; want != "" && x.Request.Body.Trailer() == nil {
		e.t.Errorf("%+v came without its trailers", *j)
	}
	return true
}

func (e endpoint) Done(*exchange.Exchange, error) { e.open.Add(-1) }

func newCertificate(t *testing.T) *tls.Config {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
}
