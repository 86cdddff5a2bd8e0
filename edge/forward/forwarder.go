// Package forward gets a response for a request: it picks an endpoint, queues, attempts,
// retries, and goes through the edges of other zones.
//
// A [Forwarder] owns the endpoints, zones, peers and service policies. It knows no route
// table: each [Request] brings the forwarding part of its route. The result is a response
// in the request's exchange, or a [Reason] why there is none.
//
// Begin reading at [Request.Send].
package forward

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/health"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// Upstream is a transport to one endpoint or peer. After Close, requests in flight
// continue, and new ones fail with [exchange.ErrClosed].
type Upstream interface {
	exchange.Transport
	Close() error
}

// Multiplexer is an [Upstream] whose endpoint announces how many concurrent requests it accepts.
type Multiplexer interface {
	// MaxRequests returns that number, as far as it is known.
	MaxRequests() int
}

// Options configure a [Forwarder]. The callbacks must not block.
type Options struct {
	// Topology is the location of this edge. Its zone is required.
	Topology route.Topology
	// Edge is this edge's id. It is required with Through.
	Edge string
	// Monitor receives the outcomes of attempts. It is required.
	Monitor *health.Monitor
	// NewTransport creates an endpoint's transport for its first request. It is required.
	NewTransport func(*federation.Instance) (Upstream, error)
	// MaxRequests returns how many concurrent requests an endpoint's transport carries.
	// Further requests are queued. Nil, or a result of 0, means no limit.
	MaxRequests func(*federation.Instance) int
	// Through reports whether a zone's endpoints are reached through its edges; see
	// [Forwarder.SetPeer]. Nil means that all are reached directly.
	Through func(zone string) bool
	// NewPeer creates the transport to another edge's peer listener. The transport must hold
	// a body back until that edge asks for it. It is required with Through.
	NewPeer func(*federation.Edge) (Upstream, error)
	// PanicThreshold is a percentage from 0 to 100. If fewer of a service's instances are
	// healthy and every rung is empty, unhealthy ones are used. 0 means never.
	PanicThreshold int
	// ConnectTimeout applies to routes that set none. 0 leaves it to the transport.
	ConnectTimeout time.Duration
	// DrainTimeout is how long tunnels and streams may continue after their endpoint drains
	// or is removed, or their route is removed or changes its service. 0 means no limit.
	DrainTimeout time.Duration
	// TimeAttempts fills [Result.UpstreamDuration], which costs two clock readings.
	TimeAttempts bool
	// PublishLoad, if set, sends other edges the number of requests in flight to an
	// endpoint that declares a capacity.
	PublishLoad func(key federation.Key, inFlight int64)
	// OnZone, if set, is called without locks when a zone is demoted or restored.
	OnZone func(zone string, demoted bool)
	// Registerer and Log are optional.
	Registerer prometheus.Registerer
	Log        *slog.Logger
	// Rand returns 64 random bits, and is called concurrently. Defaults to math/rand/v2.
	Rand func() uint64
	// Now is the clock for plans and drains. Defaults to time.Now.
	Now func() time.Time
}

func (o *Options) validate() error {
	switch {
	case !federation.ValidName(o.Topology.Zone):
		return fmt.Errorf("forward: zone %s is not a valid name", federation.Quote(o.Topology.Zone))
	case o.Edge != "" && !federation.ValidName(o.Edge):
		return fmt.Errorf("forward: edge id %s is not a valid name", federation.Quote(o.Edge))
	case o.NewTransport == nil || o.Monitor == nil:
		return errors.New("forward: Options.NewTransport and Monitor are required")
	case o.Through != nil && (o.NewPeer == nil || o.Edge == ""):
		return errors.New("forward: Options.Through is set, so NewPeer and Edge are required")
	case o.PanicThreshold < 0 || o.PanicThreshold > 100:
		return fmt.Errorf("forward: panic threshold is %d, allowed 0 to 100 percent", o.PanicThreshold)
	case o.ConnectTimeout < 0 || o.DrainTimeout < 0:
		return fmt.Errorf("forward: connect timeout %s and drain timeout %s must not be negative", o.ConnectTimeout, o.DrainTimeout)
	}
	return nil
}

// Forwarder holds what all requests share. It is safe for concurrent use.
type Forwarder struct {
	opts      Options
	metrics   *metrics
	active    activeRequests
	loads     loads
	receiving atomic.Int64 // requests that wait for their small bodies

	services atomic.Pointer[map[string]*service] // immutable
	snapshot atomic.Pointer[federation.Snapshot] // nil before the first

	zonesMu sync.Mutex
	zones   map[string]*zone // zonesMu

	peersMu sync.Mutex                       // orders changes of peers
	peers   atomic.Pointer[map[string]*peer] // by edge id; immutable

	upstreamsMu sync.Mutex
	opened      map[*endpoint]bool // upstreamsMu; endpoints with a transport
	closing     map[*endpoint]bool // upstreamsMu; endpoints that the catalog has removed

	mu           sync.Mutex                     // orders changes of plans; requests do not take it
	config       Config                         // mu
	declared     map[string]*federation.Service // mu; config.Services by name
	states       federation.ReleaseStates       // mu
	draining     draining                       // mu
	sharedLimits map[int64]*limits              // mu; see limits
}

// New returns a forwarder without services and endpoints. It starts nothing.
func New(o Options) (*Forwarder, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	if o.Rand == nil {
		o.Rand = rand.Uint64
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	f := &Forwarder{
		opts:         o,
		metrics:      newMetrics(o.Registerer),
		loads:        loads{byEdge: make(map[federation.Key]map[string]int64)},
		zones:        make(map[string]*zone),
		opened:       make(map[*endpoint]bool),
		closing:      make(map[*endpoint]bool),
		sharedLimits: make(map[int64]*limits),
		draining:     newDraining(),
	}
	f.services.Store(&map[string]*service{})
	f.peers.Store(&map[string]*peer{})
	return f, nil
}

// Refresh does the work that depends on time alone. Call it once a second.
func (f *Forwarder) Refresh(now time.Time) {
	f.mu.Lock()
	services := *f.services.Load()
	for _, s := range services {
		s.budget.Tick()
		if s.highWater.Expired(now) {
			f.plan(s)
		} else {
			s.wakeQueues() // ejections expire, and requests of other edges end
		}
	}
	expired := f.expiredDrains(now)
	f.mu.Unlock()
	f.endStreams(expired)
	if f.opts.PublishLoad == nil {
		return
	}
	for _, s := range services {
		for _, e := range s.current.Load().withCapacity {
			f.opts.PublishLoad(e.Key, e.Runtime.InFlight())
		}
	}
}

// Close closes all transports. It does not wait for requests in flight, which continue.
func (f *Forwarder) Close() error {
	f.upstreamsMu.Lock()
	opened := f.opened
	f.opened = make(map[*endpoint]bool)
	clear(f.closing)
	f.upstreamsMu.Unlock()
	errs := f.closePeers()
	for e := range opened {
		errs = append(errs, e.closeTransport())
	}
	return errors.Join(errs...)
}
