// Package gatewaytest runs a gateway and its forwarder between real codecs, for their tests.
package gatewaytest

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/gateway"
	"github.com/grayfed/grayfed/edge/health"
	"github.com/grayfed/grayfed/edge/http1"
	"github.com/grayfed/grayfed/edge/observe"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// Rig is one edge's request path with a real listener, codecs and catalog. The health monitor
// does not run, so an ejected endpoint never returns unexpectedly.
type Rig struct {
	T                testing.TB
	Gateway          *gateway.Gateway
	Forwarder        *forward.Forwarder
	Now              func() time.Time
	Catalog          *federation.Catalog
	Subscription     *federation.Subscription
	Server           *http1.Server
	Engine           *codec.Engine
	Address          string
	Log              *LogBuffer
	Conns            atomic.Uint64
	Seq              atomic.Int64                  // of health records
	Remote           atomic.Pointer[exchange.Conn] // whom clients are taken for; nil: who they are
	PeerCertificates []*x509.Certificate           // by edges that send requests here; nil: az2-edge's
	Network          *Network
}

// Options are those of forwarder and gateway. What both have is taken from the forwarder's.
type Options struct {
	forward.Options
	Gateway gateway.Options
}

func (o Options) build(t testing.TB) (*gateway.Gateway, *forward.Forwarder) {
	t.Helper()
	f, err := forward.New(o.Options)
	if err != nil {
		t.Fatal(err)
	}
	o.Gateway.Forwarder, o.Gateway.Edge, o.Gateway.Zone, o.Gateway.Log, o.Gateway.Rand = f, o.Edge, o.Topology.Zone, o.Log, o.Rand
	if o.Gateway.Host == nil {
		o.Gateway.Host = filter.NewHost(filter.HostOptions{Log: o.Log})
	}
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = o.Gateway.Host.Run(ctx) })
	t.Cleanup(func() { stop(); running.Wait() })
	g, err := gateway.New(o.Gateway)
	if err != nil {
		t.Fatal(err)
	}
	return g, f
}

// LogBuffer keeps the access log.
type LogBuffer struct {
	mu    sync.Mutex
	lines []byte // mu
}

func (l *LogBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, p...)
	return len(p), nil
}

func (l *LogBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.lines)
}

// NewMonitor returns a health monitor with default settings.
func NewMonitor(t testing.TB) *health.Monitor {
	t.Helper()
	return MonitorWith(t, health.OutlierDetection{})
}

// MonitorWith returns a health monitor with this outlier detection.
func MonitorWith(t testing.TB, ejection health.OutlierDetection) *health.Monitor {
	t.Helper()
	monitor, err := health.NewMonitor(health.Options{Self: "edge-1", Zone: "az1", Incarnation: 1, OutlierDetection: ejection})
	if err != nil {
		t.Fatal(err)
	}
	return monitor
}

// NewRequests returns request metrics that are not registered.
func NewRequests(t testing.TB) *observe.Requests {
	t.Helper()
	names := make([]string, 0, route.RungCount)
	for rung := range route.Rung(route.RungCount) {
		names = append(names, rung.String())
	}
	requests, err := observe.NewRequests(nil, names)
	if err != nil {
		t.Fatal(err)
	}
	return requests
}

// NewRig starts an edge in zone az1 of region east.
func NewRig(t testing.TB, change func(*Options)) *Rig {
	t.Helper()
	return NewRigOn(t, nil, change)
}

// NewRigOn is NewRig on a network.
func NewRigOn(t testing.TB, network *Network, change func(*Options)) *Rig {
	t.Helper()
	r := &Rig{T: t, Engine: codec.NewEngine(), Log: &LogBuffer{}, Network: network}
	r.Run(r.Engine.Run)

	accessLog, err := observe.NewAccessLog(observe.AccessLogOptions{Output: r.Log})
	if err != nil {
		t.Fatal(err)
	}
	r.Run(accessLog.Run)

	options := Options{Options: forward.Options{
		Topology: route.Topology{Zone: "az1", Region: "east"},
		NewTransport: func(i *federation.Instance) (forward.Upstream, error) {
			return http1.NewTransport(codec.TransportOptions{Address: i.Address, Engine: r.Engine, Dial: network.Dial, ConnectTimeout: 5 * time.Second})
		},
		Monitor: NewMonitor(t), TimeAttempts: true, Now: time.Now,
	}}
	options.Gateway.Requests, options.Gateway.AccessLog = NewRequests(t), accessLog
	if change != nil {
		change(&options)
	}
	r.Now = options.Now
	r.Gateway, r.Forwarder = options.build(t)
	t.Cleanup(func() { _ = r.Forwarder.Close() })
	r.Catalog = federation.NewCatalog(federation.CatalogOptions{
		Self: "edge-1", NewRuntime: r.Forwarder.NewRuntime, RecordTTL: time.Minute,
	})
	r.Subscription = r.Catalog.Subscribe()
	r.serve()
	return r
}

// Run keeps something running as long as the test.
func (r *Rig) Run(run func(context.Context) error) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = run(ctx) })
	r.T.Cleanup(func() { cancel(); running.Wait() })
}

func (r *Rig) serve() {
	server, err := http1.NewServer(codec.ServerOptions{Handler: r.Gateway, Engine: r.Engine})
	if err != nil {
		r.T.Fatal(err)
	}
	listener := r.Network.Listen(r.T)
	r.Server, r.Address = server, listener.Addr().String()
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			nc, err := listener.Accept()
			if err != nil {
				return
			}
			info := exchange.Conn{ID: r.Conns.Add(1), Remote: nc.RemoteAddr().(*net.TCPAddr).AddrPort()}
			if as := r.Remote.Load(); as != nil {
				info.Remote = as.Remote
			}
			serving.Go(func() { server.ServeConn(nc, info) })
		}
	})
	r.T.Cleanup(func() {
		_ = listener.Close()
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_ = server.Drain(ctx)
		serving.Wait()
	})
}

// Configure sets the configuration.
func (r *Rig) Configure(c gateway.Config) {
	r.T.Helper()
	if err := r.Gateway.SetConfig(c); err != nil {
		r.T.Fatal(err)
	}
}

// Instance returns an instance of the service "users".
func Instance(id, zone, version, address string) *federation.Instance {
	return &federation.Instance{
		Key:      federation.Key{Service: "users", ID: id},
		Locality: federation.Locality{Zone: zone, Region: RegionOf(zone)},
		Address:  address, Version: version, Weight: 100, Owner: "edge-1",
	}
}

// RegionOf returns a zone's region.
func RegionOf(zone string) string {
	if zone == "az3" {
		return "south"
	}
	return "east"
}

// Register replaces all instances.
func (r *Rig) Register(instances ...*federation.Instance) {
	r.Replace(instances...)
	r.Follow()
}

// Replace is Register without notifying the forwarder.
func (r *Rig) Replace(instances ...*federation.Instance) {
	revision := r.Catalog.Snapshot().Revision + 1
	for _, i := range instances {
		i.Revision = revision
	}
	r.Catalog.Replace(instances, revision)
}

// Put changes one instance in the catalog.
func (r *Rig) Put(i *federation.Instance) {
	i.Revision = r.Catalog.Snapshot().Revision + 1
	r.Catalog.Apply([]federation.Change{{Put: i, Revision: i.Revision}}, i.Revision)
}

// Follow passes the catalog's changes to the forwarder.
func (r *Rig) Follow() {
	select {
	case <-r.Subscription.C():
	default:
	}
	r.Forwarder.SetSnapshot(r.Subscription.Take())
}

// Settled waits until nothing is in flight any more: a client has its answer
// before the gateway is done with the request.
func (r *Rig) Settled() {
	r.T.Helper()
	Eventually(r.T, "nothing in flight", func() bool {
		for _, e := range r.Catalog.Snapshot().Service("users").Endpoints {
			if e.Runtime.InFlight() != 0 {
				return false
			}
		}
		return true
	})
}

// FirstByID makes every choice fall on the first zone of the lane and the
// endpoint with the lowest id.
func FirstByID(o *Options) { o.Rand = func() uint64 { return 0 } }

// PatientFailures is the number of consecutive failures that eject an endpoint with Patient.
const PatientFailures = 1000

// Patient turns ejection off, for tests of retries.
func Patient(t testing.TB) func(*Options) {
	return func(o *Options) {
		FirstByID(o)
		o.Monitor = MonitorWith(t, health.OutlierDetection{ConsecutiveConnectFailures: PatientFailures, ConsecutiveGatewayFailures: PatientFailures, FailurePercentageRequestVolume: 100_000})
	}
}

// UsersRoute returns a route for all paths to the service "users".
func UsersRoute() gateway.Route {
	return gateway.Route{
		Route:      route.Route{ID: "users", Path: "/**", Service: "users", Explain: true},
		Forwarding: policy.Forwarding{RequestTimeout: 10 * time.Second, Retries: 1},
	}
}

// UsersConfig has baseline v1 and the release v2-beta.
func UsersConfig(fallback federation.Fallback) gateway.Config {
	return gateway.Config{
		Routes:   []gateway.Route{UsersRoute()},
		Services: []*federation.Service{{Name: "users", Baseline: &federation.Selector{Version: "v1"}}},
		Releases: []*federation.Release{
			{Name: "v2-beta", Fallback: fallback, Services: map[string]federation.Selector{"users": {Version: "v2"}}},
			{Name: "elsewhere", Fallback: federation.Strict, Services: map[string]federation.Selector{"orders": {Version: "v2"}}},
		},
	}
}

// Backend is one instance of a test: its id decides the order of FirstByID.
type Backend = struct {
	ID, Zone, Version string
	Script            func(*Origin, net.Conn, string) bool // nil: refuses connections
}

// Stage starts and registers the backends, and returns their origins by id.
func (r *Rig) Stage(backends ...Backend) map[string]*Origin {
	r.T.Helper()
	origins := make(map[string]*Origin)
	var instances []*federation.Instance
	for _, p := range backends {
		var address string
		if p.Script == nil {
			address = RefusingAddress(r.T)
		} else {
			origins[p.ID] = NewOriginOn(r.T, r.Network, p.Script)
			address = origins[p.ID].Address
		}
		instances = append(instances, Instance(p.ID, p.Zone, p.Version, address))
	}
	r.Register(instances...)
	return origins
}

// InFlight returns the number of requests at all endpoints.
func (r *Rig) InFlight() (n int64) {
	for _, name := range r.Catalog.Snapshot().Services() {
		for _, e := range r.Catalog.Snapshot().Service(name).Endpoints {
			n += e.Runtime.InFlight()
		}
	}
	return n
}

// Sick marks exactly these instances unhealthy.
func (r *Rig) Sick(ids ...string) {
	var records []federation.HealthRecord
	for _, e := range r.Catalog.Snapshot().Service("users").Endpoints {
		status := federation.Healthy
		for _, id := range ids {
			if id == e.ID {
				status = federation.Unhealthy
			}
		}
		records = append(records, federation.HealthRecord{
			Subject: e.Key, Observer: "edge-1", Incarnation: 1, Seq: uint64(r.Seq.Add(1)), Status: status, Percent: 100,
		})
	}
	r.Catalog.ObserveHealth(r.Now(), records...)
	r.Follow()
}

// As makes new connections appear to come from a peer.
func (r *Rig) As(peer string) {
	r.Remote.Store(&exchange.Conn{Remote: netip.AddrPortFrom(netip.MustParseAddr(peer), 4711)})
}

// Counters gathers the counters of a registry, as text formats write them.
func Counters(t *testing.T, reg *prometheus.Registry) []string {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, family := range families {
		for _, metric := range family.GetMetric() {
			if metric.GetCounter().GetValue() == 0 {
				continue
			}
			var labels []string
			for _, label := range metric.GetLabel() {
				labels = append(labels, label.GetName()+"="+label.GetValue())
			}
			out = append(out, fmt.Sprintf("%s{%s} %v", family.GetName(), strings.Join(labels, ","), metric.GetCounter().GetValue()))
		}
	}
	slices.Sort(out)
	return out
}
