package http1

import (
	"bufio"
	"crypto/tls"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

var (
	sequences = flag.Int("sequences", 8000, "number of sequences of requests that TestModel sends; over TLS a twentieth of it")
	firstSeed = flag.Uint64("seed", 0, "seed of TestModel's first sequence; 0: any")
)

// model is a gateway between raw clients and a raw endpoint, which both know what
// has to happen.
type model struct {
	t            *testing.T
	secure       *tls.Config // the endpoint's; nil: cleartext
	transport    *Transport
	steps        sync.Map // of *step by id, as long as their client is there
	served, done atomic.Int64
}

// TestModel sends random but legal sequences of requests, each on a connection of
// its own, over the endpoint's connections, which they share. The client must see
// what the script says: see [modelClient.check].
func TestModel(t *testing.T) {
	m := &model{t: t}
	options := codec.ServerOptions{Engine: newTestEngine(t), Handler: m}
	endpoint := newOrigin(t, m.endpoint)
	m.transport = newTestTransport(t, options.Engine, endpoint.address, nil)
	listener, err := net.Listen("unix", "@"+t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	tcp, unix := newRig(t, options), newRigOn(t, listener, exchange.Conn{ID: 1}, options)
	m.run(*sequences, func(q *sequence) (net.Conn, error) {
		// Unix sockets cost half as much, but know no reset, which HTTP/1.0 needs.
		if q.http10 || q.seed%8 == 0 {
			return dialTCP(tcp.address)
		}
		return net.Dial("unix", unix.address)
	}, endpoint, tcp, unix)
}

// TestModelOverTLS is TestModel with TLS on both sides.
func TestModelOverTLS(t *testing.T) {
	m := &model{t: t}
	r := newTLSRig(t, nil, func(o *codec.ServerOptions, _ *codec.TransportOptions, _ *proxy) { o.Handler = m })
	m.secure = r.origin.TLS
	trusts := &tls.Config{RootCAs: r.roots, ServerName: tlsName, ClientSessionCache: tls.NewLRUClientSessionCache(0)}
	endpoint := newOrigin(t, m.endpoint)
	m.transport = newTestTransport(t, r.engine, endpoint.address, func(o *codec.TransportOptions) { o.TLS = trusts })
	m.run(max(*sequences/20, 1), func(*sequence) (net.Conn, error) {
		nc, err := dialTCP(r.address)
		if err != nil {
			return nil, err
		}
		return tls.Client(nc, trusts), nil
	}, endpoint, r.rig)
}

// dialTCP opens a connection whose port is free as soon as it is closed.
func dialTCP(address string) (net.Conn, error) {
	nc, err := net.Dial("tcp", address)
	if err != nil {
		return nil, err
	}
	return nc, nc.(*net.TCPConn).SetLinger(0)
}

// run sends count sequences and sees that nothing is left over.
func (m *model) run(count int, dial func(*sequence) (net.Conn, error), endpoint *origin, rigs ...*rig) {
	first := *firstSeed
	if first == 0 {
		first = uint64(rand.Uint32()) << 16
	}
	m.t.Logf("-seed %d", first)
	var begun atomic.Int64
	var running sync.WaitGroup
	for range 16 {
		running.Go(func() {
			c := &modelClient{dial: dial, r: bufio.NewReader(nil)}
			for n := begun.Add(1); n <= int64(count) && !m.t.Failed(); n = begun.Add(1) {
				m.runSequence(c, draw(first+uint64(n)-1))
			}
		})
	}
	running.Wait()
	for _, r := range rigs {
		eventually(m.t, "no client's connection is left", func() bool {
			stats := r.server.Stats()
			return stats.Idle+stats.Active+stats.Tunnels == 0
		})
	}
	if served, done := m.served.Load(), m.done.Load(); served != done {
		m.t.Errorf("%d requests were served, %d are done", served, done)
	}
	if stats := m.transport.Stats(); stats.InFlight != 0 {
		m.t.Errorf("connections to the endpoint are left: %+v", stats)
	}
	_ = m.transport.Close()
	eventually(m.t, "no connection to the endpoint is left", func() bool {
		endpoint.mu.Lock()
		defer endpoint.mu.Unlock()
		return len(endpoint.open) == 0
	})
}

func (m *model) runSequence(c *modelClient, q *sequence) {
	for _, s := range q.steps {
		m.steps.Store(s.id, s)
	}
	if err := c.run(q); err != nil {
		m.t.Errorf("-seed %d -sequences 1: %v", q.seed, err)
	}
	for _, s := range q.steps {
		m.steps.Delete(s.id)
	}
}

// Serve implements [exchange.Handler]. It forwards the request, again where that is
// allowed.
func (m *model) Serve(x *exchange.Exchange) {
	m.served.Add(1)
	x.State = strings.Clone(x.Request.Path)
	if found, ok := m.steps.Load(x.Request.Path[1:]); ok && found.(*step).own {
		s := found.(*step)
		respondWith(x, s.status, string(s.answered.data))
		x.Response.Header.Add("X-Id", s.id)
		x.Response.Header.Add("X-Pad", string(s.answered.pad))
		return
	}
	for attempt := 1; ; attempt++ {
		failure := exchange.AsError(m.transport.RoundTrip(x))
		if failure == nil {
			return
		}
		x.Response.Reset()
		if attempt < 4 && failure.Fault == exchange.FaultUpstream && (!failure.Wrote || failure.Reused && replayable(&x.Request)) {
			continue
		}
		respondWith(x, http.StatusBadGateway, fmt.Sprintf("%+v at attempt %d", *failure, attempt))
		x.Response.Header.Add("X-Failed", "1")
		if failure.Reused {
			x.Response.Header.Add("X-Reused", "1")
		}
		return
	}
}

// replayable reports whether a request may be sent twice.
func replayable(req *exchange.Request) bool {
	if req.Method == http.MethodPost {
		return false
	}
	if req.Body == nil {
		return true
	}
	_, all := req.Body.Buffered()
	return all
}

// Done implements [exchange.Handler].
func (m *model) Done(x *exchange.Exchange, _ error) {
	m.done.Add(1)
	if x.Request.Path != x.State {
		m.t.Errorf("the request for %s became one for %s", x.State, x.Request.Path)
	}
}
