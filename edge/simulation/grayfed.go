package simulation

import (
	"context"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/gateway"
	"github.com/grayfed/grayfed/edge/health"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// Documents are the routes, services and releases of [Grayfed.Config].
const Documents = `
apiVersion: grayfed/v1
kind: Service
metadata: { name: shop }
spec: { baseline: { version: v1 } }
---
apiVersion: grayfed/v1
kind: Service
metadata: { name: cart }
spec: { baseline: { version: v1 }, balance: consistent-hash, hash: [{ cookie: session }] }
---
apiVersion: grayfed/v1
kind: Release
metadata: { name: v2-beta }
spec: { services: { shop: { version: v2 }, cart: { version: v2 } }, fallback: permissive }
---
apiVersion: grayfed/v1
kind: Route
metadata: { name: shop }
spec: { path: "/shop/**", upstream: shop }
---
apiVersion: grayfed/v1
kind: Route
metadata: { name: cart }
spec: { path: "/cart/**", upstream: cart }
`

// Grayfed is the settings of edges, one in each zone.
type Grayfed struct {
	Config gateway.Config
	// Health applies to every edge. The simulation sets the identity, the dialer and the sink.
	Health         health.Options
	PanicThreshold int
	DrainTimeout   time.Duration
	ConnectTimeout time.Duration
	MaxConnections int           // to one instance
	RecordTTL      time.Duration // of health records
}

const (
	region = "east"
	// gossipDelay is how long a health record takes to the other edges.
	gossipDelay = 100 * time.Millisecond
)

// grayfed is a [Router] with one edge per zone. Gateway, health monitor and catalog are
// real, and assembled as in package edge. Registry and gossip are simulated.
type grayfed struct {
	world   *World
	edges   map[string]*edge // by zone
	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup
}

// New starts an edge in each zone.
func (g Grayfed) New(w *World) (Router, error) {
	f := &grayfed{world: w, edges: make(map[string]*edge)}
	f.ctx, f.stop = context.WithCancel(context.Background())
	for n, zone := range zones {
		e, err := newEdge(f, zone, &g, uint64(n))
		if err != nil {
			return nil, err
		}
		f.edges[zone] = e
	}
	for n, zone := range zones {
		e := f.edges[zone]
		for _, other := range zones {
			e.catalog.PutEdge(federation.Edge{
				ID: other, Locality: federation.Locality{Zone: other, Region: region}, Incarnation: 1, Status: federation.EdgeAlive,
			})
		}
		f.running.Go(func() { _ = e.monitor.Run(f.ctx) }) // it never fails
		f.running.Go(func() { e.follow(time.Duration(n+1) * 111111 * time.Microsecond) })
	}
	return f, nil
}

// Register implements [Router].
func (f *grayfed) Register(list []Registration) {
	for _, zone := range zones {
		f.edges[zone].register(list)
	}
}

// Close implements [Router].
func (f *grayfed) Close() {
	f.stop()
	f.running.Wait()
	for _, e := range f.edges {
		_ = e.forwarder.Close() // its transports close without an error
	}
}

// edge is the edge of a zone, whose name is its id as well.
type edge struct {
	grayfed   *grayfed
	zone      string
	settings  *Grayfed
	gateway   *gateway.Gateway
	forwarder *forward.Forwarder
	monitor   *health.Monitor
	catalog   *federation.Catalog

	mu       sync.Mutex
	revision int64                                      // mu
	known    map[string]Registration                    // mu; by instance id
	pools    map[string]*pool                           // mu; by address
	statuses map[federation.Key]federation.HealthStatus // mu; by the monitor
	idle     []*codec                                   // mu
}

func newEdge(f *grayfed, zone string, settings *Grayfed, seed uint64) (*edge, error) {
	e := &edge{
		grayfed: f, zone: zone, settings: settings,
		known: make(map[string]Registration), pools: make(map[string]*pool), statuses: make(map[federation.Key]federation.HealthStatus),
	}
	h := settings.Health
	h.Self, h.Zone, h.Incarnation = zone, zone, 1
	h.Sink, h.Rand = e.observed, rand.New(rand.NewPCG(seed, 1)).Float64
	h.Probing.ConnectOnly, h.Probing.Dial = true, e.probe
	var err error
	if e.monitor, err = health.NewMonitor(h); err != nil {
		return nil, err
	}
	random := (&lockedRand{rnd: rand.New(rand.NewPCG(seed, 2))}).Uint64
	e.forwarder, err = forward.New(forward.Options{
		Topology: route.Topology{Zone: zone, Region: region}, Edge: zone, Monitor: e.monitor,
		PanicThreshold: settings.PanicThreshold, DrainTimeout: settings.DrainTimeout,
		NewTransport: func(i *federation.Instance) (forward.Upstream, error) {
			return &transport{pool: e.pool(i.Address), settings: settings}, nil
		},
		Rand: random,
	})
	if err != nil {
		return nil, err
	}
	if e.gateway, err = gateway.New(gateway.Options{Forwarder: e.forwarder, Rand: random}); err != nil {
		return nil, err
	}
	e.catalog = federation.NewCatalog(federation.CatalogOptions{
		Self: zone, NewRuntime: e.forwarder.NewRuntime, RecordTTL: settings.RecordTTL,
	})
	e.monitor.SetLanes(settings.Config.Services, settings.Config.Releases)
	return e, e.gateway.SetConfig(settings.Config)
}

// lockedRand is a random source that is safe for concurrent use.
type lockedRand struct {
	mu  sync.Mutex
	rnd *rand.Rand // mu
}

func (r *lockedRand) Uint64() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.rnd.Uint64()
}

// follow does what package edge does when the catalog changes, and once a second.
func (e *edge) follow(phase time.Duration) {
	subscription := e.catalog.Subscribe()
	defer subscription.Close()
	time.Sleep(phase)
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-e.grayfed.ctx.Done():
			return
		case <-subscription.C():
			snap, changed, all := subscription.Take()
			e.forwarder.SetSnapshot(snap, changed, all)
			e.monitor.Update(snap, changed, all)
		case now := <-ticker.C:
			e.catalog.Expire(now)
			e.forwarder.Refresh(now)
		}
	}
}

// register brings the catalog up to date.
func (e *edge) register(list []Registration) {
	e.mu.Lock()
	e.revision++
	revision, known := e.revision, make(map[string]Registration, len(list))
	var changes []federation.Change
	for _, r := range list {
		known[r.ID] = r
		if address := r.address(); e.pools[address] == nil {
			e.pools[address] = &pool{instance: r.Instance, zone: e.zone}
		}
		if e.known[r.ID] == r {
			continue
		}
		changes = append(changes, federation.Change{Revision: revision, Put: &federation.Instance{
			Key:      federation.Key{Service: r.Service, ID: r.ID},
			Locality: federation.Locality{Zone: r.Zone, Region: region},
			Address:  r.address(), Version: r.Version, Weight: 100, Owner: r.Zone, Draining: r.Draining, Revision: revision,
		}})
	}
	for id, r := range e.known {
		if _, still := known[id]; !still {
			changes = append(changes, federation.Change{Revision: revision, Key: federation.Key{Service: r.Service, ID: id}})
		}
	}
	e.known = known
	e.mu.Unlock()
	e.catalog.Apply(changes, revision)
}

// observed receives the monitor's records. Like gossip, it sends the other edges only the
// records of endpoints that are not healthy, and their withdrawals.
func (e *edge) observed(records []federation.HealthRecord) {
	e.catalog.ObserveHealth(time.Now(), records...)
	var news []federation.HealthRecord
	e.mu.Lock()
	for _, r := range records {
		before := e.statuses[r.Subject]
		e.statuses[r.Subject] = r.Status
		if known, ok := e.known[r.Subject.ID]; ok && r.Status == federation.Unhealthy && before != federation.Unhealthy {
			e.grayfed.world.reportEjected(known.Instance)
		}
		if !isGossiped(r.Status) {
			r.Status, r.Percent = federation.HealthUnknown, 0
		}
		if isGossiped(r.Status) || isGossiped(before) {
			news = append(news, r)
		}
	}
	e.mu.Unlock()
	if len(news) == 0 {
		return
	}
	e.grayfed.running.Go(func() {
		time.Sleep(gossipDelay)
		for _, zone := range zones {
			if zone != e.zone {
				e.grayfed.edges[zone].catalog.ObserveHealth(time.Now(), news...)
			}
		}
	})
}

func isGossiped(status federation.HealthStatus) bool {
	return status == federation.Unhealthy || status == federation.Recovering
}

// pool returns the connections to an instance.
func (e *edge) pool(address string) *pool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.pools[address]
}

// probe simulates the connection that a health check opens.
func (e *edge) probe(ctx context.Context, _, address string) (net.Conn, error) {
	deadline, _ := ctx.Deadline() // each check has one
	switch {
	case e.pool(address).instance.probe(e.zone, time.Until(deadline)):
		return probed{}, nil
	case time.Now().Before(deadline):
		return nil, syscall.ECONNREFUSED
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

// probed is a connection that can only be closed.
type probed struct{ net.Conn }

func (probed) Close() error { return nil }
