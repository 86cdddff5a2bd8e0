// Package preview lets a program on a laptop serve one service for those who have a signed link.
//
// The laptop opens a tunnel to one edge, the owner. The owner announces the preview by gossip, and
// other edges reach it through the owner. A preview is no instance: it is in no catalog and not in
// etcd, so only a tag that names it can select it. Begin reading at [Manager.Open].
package preview

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/http1"
	"github.com/grayfed/grayfed/edge/http2"
	"github.com/grayfed/grayfed/edge/preview/wire"
	"github.com/grayfed/grayfed/edge/releasetag"
	"github.com/grayfed/grayfed/federation"
)

// Options configure a [Manager]. All but Registerer are required.
type Options struct {
	Bootstrap *config.Bootstrap
	Engine    *codec.Engine
	Keys      *releasetag.Keys
	Routes    func() []*config.Route
	Address   func() string // host:port of the main listener
	Ready     func() error  // why the edge should get no requests
	// SetReleases gets a release for each preview, whose rule requests must pass before Find is asked.
	SetReleases func([]*federation.Release)
	// Peers returns the other edges that are alive. Send gossips to all of them, or to one.
	Peers func() []federation.Edge
	Send  func(edge string, data []byte)

	Publish    func(api.Event)
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

// Manager holds the previews of all edges. It is safe for concurrent use.
type Manager struct {
	opts    Options
	metrics *metrics
	silence time.Duration // see wire.DefaultSilence
	running sync.WaitGroup

	routed atomic.Pointer[map[string]*preview] // a copy of all, for requests; never nil

	mu       sync.Mutex
	all      map[string]*preview      // by name
	starts   map[string]*rate.Limiter // by token
	stopping bool
	gossip   gossipState
}

// preview is one preview, of this edge or another.
type preview struct {
	announced
	ctx       context.Context // its cause is why the preview has ended
	end       context.CancelCauseFunc
	dial      func(context.Context) (net.Conn, error) // connects to the program
	transport transport
	metrics   *metrics
}

type transport interface {
	exchange.Transport
	Close() error
}

// New returns a manager without previews. It starts nothing.
func New(o Options) *Manager {
	m := &Manager{opts: o, metrics: newMetrics(o.Registerer), silence: wire.DefaultSilence, all: make(map[string]*preview), gossip: newGossipState()}
	m.starts = make(map[string]*rate.Limiter)
	m.routed.Store(new(map[string]*preview))
	return m
}

// Run announces this edge's previews and forgets those of silent edges. When ctx ends, it ends all.
func (m *Manager) Run(ctx context.Context) error {
	for ticks := time.Tick(announceInterval); ctx.Err() == nil; {
		select {
		case <-ctx.Done():
		case now := <-ticks:
			m.tick(now)
		}
	}
	m.mu.Lock()
	m.stopping = true
	all := slices.Collect(maps.Values(m.all))
	m.mu.Unlock()
	for _, p := range all {
		p.end(errStopping)
	}
	m.running.Wait()
	return nil
}

// Find looks for previews among the releases that have admitted a request. name and to are those of the
// first preview of the service, if there is one. until is the latest expiry of any, or else zero.
func (m *Manager) Find(admitted, service string) (name string, to exchange.Transport, until time.Time) {
	routed := *m.routed.Load()
	for candidate := range strings.SplitSeq(admitted, ",") {
		p := routed[candidate]
		if p == nil {
			continue
		}
		if p.Expires.After(until) {
			until = p.Expires
		}
		if to == nil && p.Service == service {
			name, to = p.Name, p
		}
	}
	return name, to, until
}

// List returns the previews of all edges, the oldest first.
func (m *Manager) List() []api.Preview {
	m.mu.Lock()
	defer m.mu.Unlock()
	list := make([]api.Preview, 0, len(m.all))
	for _, p := range m.all {
		list = append(list, p.Preview)
	}
	slices.SortFunc(list, func(a, b api.Preview) int { return cmp.Or(a.Started.Compare(b.Started), cmp.Compare(a.Name, b.Name)) })
	return list
}

// forever stands for no timeout: a program on a breakpoint neither reads nor answers pings.
const forever = 30 * 24 * time.Hour

// add makes a preview known to requests. The caller holds mu, and must start a goroutine that
// calls remove when the preview has ended.
func (m *Manager) add(a announced, dial func(context.Context, *preview) (net.Conn, error)) (p *preview, err error) {
	p = &preview{announced: a, metrics: m.metrics}
	p.dial = func(ctx context.Context) (net.Conn, error) { return dial(ctx, p) }
	options := codec.TransportOptions{
		Address: "localhost:80", Engine: m.opts.Engine, MaxConns: wire.MaxStreams,
		Dial:           func(ctx context.Context, _, _ string) (net.Conn, error) { return p.dial(ctx) },
		ConnectTimeout: forever, WriteTimeout: forever, PingInterval: forever, PingTimeout: forever,
	}
	if a.Protocol == federation.H2C {
		options.MaxConns = 8
		p.transport, err = http2.NewTransport(options)
	} else {
		options.IdleTimeout = time.Nanosecond // see RoundTrip
		p.transport, err = http1.NewTransport(options)
	}
	if err != nil {
		return nil, err
	}
	p.ctx, p.end = context.WithCancelCause(context.Background())
	m.all[a.Name] = p
	m.changed(p)
	return p, nil
}

// remove makes a preview unknown, and reports its end.
func (m *Manager) remove(p *preview, reason string) {
	m.mu.Lock()
	delete(m.all, p.Name)
	m.changed(p)
	m.mu.Unlock()
	_ = p.transport.Close() // it never fails
	m.publish(api.EventPreviewEnded, p, reason)
}

// changed follows the addition or removal of a preview. The caller holds mu.
func (m *Manager) changed(p *preview) {
	if p.Edge == m.opts.Bootstrap.ID {
		m.gossip.advance()
	}
	var releases []*federation.Release
	for name := range m.all {
		releases = append(releases, releaseOf(name))
	}
	// A preview is never routed without its rule. Otherwise a document of the same name could admit requests.
	if m.all[p.Name] != nil {
		m.opts.SetReleases(releases)
	} else {
		defer m.opts.SetReleases(releases)
	}
	m.routed.Store(new(maps.Clone(m.all)))
}

func (m *Manager) publish(kind api.EventType, p *preview, detail string) {
	m.opts.Publish(api.Event{Type: kind, Release: p.Name, Service: p.Service, Edge: p.Edge, Author: p.Owner, Detail: detail})
}

// RoundTrip implements [exchange.Transport].
//
// Each HTTP/1 request gets a new connection, which costs no round trip in a tunnel. On an idle one
// the request could be lost when the program restarts, and it must never be sent twice.
func (p *preview) RoundTrip(x *exchange.Exchange) error {
	x.NewConn, x.Timeouts.Connect = true, 0
	err := p.transport.RoundTrip(x)
	if err != nil {
		p.metrics.requests.WithLabelValues("failed").Inc()
	} else {
		p.metrics.requests.WithLabelValues("answered").Inc()
	}
	return err
}
