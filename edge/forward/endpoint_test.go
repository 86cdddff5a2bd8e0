package forward_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/http1"
	"github.com/grayfed/grayfed/federation"
)

// gate answers each request once it is let through.
func gate(name string) (func(*Origin, net.Conn, string) bool, chan struct{}) {
	open := make(chan struct{})
	return func(_ *Origin, nc net.Conn, _ string) bool {
		select {
		case <-open:
		case <-time.After(10 * time.Second): // the test has failed
			return false
		}
		_, err := fmt.Fprintf(nc, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(name), name)
		return err == nil
	}, open
}

func TestMaxRequests(t *testing.T) {
	r := NewRig(t, FirstByID)
	config := UsersConfig(federation.Strict)
	config.Policies = map[string]policy.Service{"users": {MaxRequestsPerEndpoint: 1}}
	r.Configure(config)
	waits, open := gate("first")
	r.Stage(Backend{"a", "az1", "v1", waits}, Backend{"b", "az2", "v1", Answering("second")})
	got := make(chan Response, 1)
	go func() { got <- r.Send(Request{Method: "GET"}) }()
	Eventually(t, "the first is full", func() bool { return endpoint(r, "a").InFlight() == 1 })
	r.Send(Request{Method: "GET"}).Expect(t, 200, "second") // another zone takes it
	r.Catalog.Apply([]federation.Change{{Key: federation.Key{Service: "users", ID: "b"}, Revision: 100}}, 100)
	r.Follow()
	r.Send(Request{Method: "GET"}).Expect(t, 503, "endpoint-limit")
	close(open)
	(<-got).Expect(t, 200, "first")
	r.Settled()
	r.Send(Request{Method: "GET"}).Expect(t, 200, "first") // its slot is free again
	// The twin: without a limit nobody is turned away.
	r.Configure(UsersConfig(federation.Strict))
	if b := endpoint(r, "a").Limits(); b != nil && b.MaxRequests() < 1_000_000 {
		t.Error("a limit that was taken back still holds")
	}
}

// Many requests at once and few slots: never more in flight than the limit,
// and none is turned away while another endpoint has room.
func TestMaxRequestsHoldsUnderLoad(t *testing.T) {
	var inFlight, most atomic.Int64
	upstream := upstreamFunc(func() {
		n := inFlight.Add(1)
		for {
			old := most.Load()
			if n <= old || most.CompareAndSwap(old, n) {
				break
			}
		}
		runtime.Gosched()
		inFlight.Add(-1)
	})
	g, prepare, _ := Pipeline(t, func(c *gateway.Config, o *Options) {
		o.NewTransport = func(*federation.Instance) (forward.Upstream, error) { return upstream, nil }
		c.Policies = map[string]policy.Service{"users": {MaxRequestsPerEndpoint: 2}}
	})
	var all sync.WaitGroup
	for range 4 { // two canaries take two each
		all.Go(func() {
			x := NewExchange()
			for range 500 {
				prepare(x)
				g.Serve(x)
				if x.Response.Status != 200 {
					t.Errorf("status %d", x.Response.Status)
				}
				if rung := g.Forwarder.RequestOf(x).Rung().String(); !strings.HasPrefix(rung, "canary") {
					t.Errorf("rung %s", rung)
				}
				g.Done(x, nil)
			}
		})
	}
	all.Wait()
	if most.Load() > 4 {
		t.Errorf("%d in flight at once, allowed 4", most.Load())
	}
}

func TestDeclaredCapacity(t *testing.T) {
	var published atomic.Int64
	r := NewRig(t, func(o *Options) {
		FirstByID(o)
		o.PublishLoad = func(key federation.Key, n int64) {
			if key.ID == "b" {
				published.Store(n)
			} else {
				t.Errorf("load of %s is of no use to anybody", key)
			}
		}
	})
	r.Configure(UsersConfig(federation.Strict))
	waits, open := gate("far")
	far := NewOrigin(t, waits)
	declared := Instance("b", "az2", "v1", far.Address)
	declared.Capacity = 3
	r.Register(Instance("c", "az3", "v1", NewOrigin(t, Answering("farther")).Address), declared)

	// Two elsewhere and one of ours: full.
	r.Forwarder.SetLoad("edge-2", declared.Key, 1)
	r.Forwarder.SetLoad("edge-3", declared.Key, 1)
	got := make(chan Response, 2)
	go func() { got <- r.Send(Request{Method: "GET"}) }()
	Eventually(t, "it is full", func() bool { return endpoint(r, "b").InFlight() == 1 })
	r.Forwarder.Refresh(r.Now())
	if n := published.Load(); n != 1 {
		t.Errorf("published %d", n)
	}
	r.Send(Request{Method: "GET"}).Expect(t, 200, "farther")
	// The twin: another edge has one less.
	r.Forwarder.SetLoad("edge-3", declared.Key, 0)
	go func() { got <- r.Send(Request{Method: "GET"}) }()
	Eventually(t, "there was room for one", func() bool { return endpoint(r, "b").InFlight() == 2 })
	close(open)
	(<-got).Expect(t, 200, "far")
	(<-got).Expect(t, 200, "far")
	r.Settled()
	// The edge of the instance's own zone is not bound by it.
	moved := *declared
	moved.Zone = "az1"
	r.Put(&moved)
	r.Follow()
	r.Forwarder.SetLoad("edge-2", declared.Key, 100)
	r.Send(Request{Method: "GET"}).Expect(t, 200, "far")
	// Loads outlive a new address of the instance.
	again := *declared
	again.Address = RefusingAddress(t)
	r.Put(&again)
	r.Follow()
	if endpoint(r, "b").Admits() {
		t.Error("the load that others told is forgotten")
	}
}

func TestNotUsable(t *testing.T) {
	r := NewRig(t, FirstByID)
	r.Configure(UsersConfig(federation.Permissive))
	origins := r.Stage(Backend{"a", "az1", "v2", Answering("canary")}, Backend{"b", "az2", "v2", Answering("far canary")}, Backend{"c", "az1", "v1", Answering("baseline")})
	get := Request{Method: "GET", Tag: "v2-beta"}
	r.Send(get).Expect(t, 200, "canary")
	// Draining: gets nothing new.
	drained := Instance("a", "az1", "v2", origins["a"].Address)
	drained.Draining = true
	r.Put(drained)
	r.Follow()
	r.Send(get).Expect(t, 200, "far canary")
	// Unhealthy by gossip.
	r.Catalog.ObserveHealth(r.Now(), federation.HealthRecord{
		Subject: federation.Key{Service: "users", ID: "b"}, Observer: "edge-2", Incarnation: 1, Seq: 1, Status: federation.Unhealthy,
	})
	r.Follow()
	a := r.Send(get)
	a.Expect(t, 200, "baseline")
	if got := a.Header.Get("x-gray-decision"); !strings.HasPrefix(got, "rung=baseline-local; reason=no-canary-usable") {
		t.Errorf("decision %q", got)
	}
	// Strict ends there.
	r.Configure(UsersConfig(federation.Strict))
	a = r.Send(get)
	a.Expect(t, 503, "no-canary-usable")
	if a.Header.Get("Retry-After") != "1" {
		t.Errorf("Retry-After %q", a.Header.Get("Retry-After"))
	}
}

// What requests experience counts at once: nobody tells the catalog here.
func TestEjectedAtOnce(t *testing.T) {
	r := NewRig(t, FirstByID)
	r.Configure(UsersConfig(federation.Strict))
	r.Stage(Backend{"a", "az1", "v1", nil}, Backend{"b", "az2", "v1", Answering("ok")})
	for range 3 {
		r.Send(Request{Method: "GET"}).Expect(t, 200, "ok")
	}
	a := r.Send(Request{Method: "POST"})
	a.Expect(t, 200, "ok")
	Eventually(t, "four lines", func() bool { return strings.Count(r.Log.String(), "\n") == 4 })
	if log := r.Log.String(); strings.Count(log, `"retries":1`) != 3 || strings.Count(log, `"retries":0`) != 1 {
		t.Errorf("access log: %s", log)
	}
}

func TestPanic(t *testing.T) {
	r := NewRig(t, func(o *Options) { FirstByID(o); o.PanicThreshold = 50 })
	r.Configure(UsersConfig(federation.Permissive))
	r.Stage(Backend{"a", "az1", "v1", Answering("stable")}, Backend{"b", "az1", "v2", Answering("canary")}, Backend{"c", "az2", "v2", Answering("far")})
	get, canary := Request{Method: "GET"}, Request{Method: "GET", Tag: "v2-beta"}
	// One of three is not panic: the rung that is empty stays closed.
	r.Sick("a")
	r.Send(get).Expect(t, 503, "no-baseline-usable")
	// Two of three are, but a rung that is not empty comes first.
	r.Sick("b", "c")
	r.Send(canary).Expect(t, 200, "stable")
	// All: each within its tag.
	r.Sick("a", "b", "c")
	a := r.Send(canary)
	a.Expect(t, 200, "canary")
	if got := a.Header.Get("x-gray-decision"); got != "rung=panic; reason=panic; release=v2-beta; zone=az1; instance=b" {
		t.Errorf("decision %q", got)
	}
	r.Send(get).Expect(t, 200, "stable")
	r.Configure(UsersConfig(federation.Strict))
	r.Send(canary).Expect(t, 200, "canary")
	// And nothing is opened to a tag whose canaries are not registered.
	r.Register(Instance("a", "az1", "v1", "127.0.0.1:1"))
	r.Sick("a")
	r.Send(canary).Expect(t, 503, "no-canary-usable")
}

func heap() uint64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// An endpoint that changes its address finishes what it has on the old one, and
// no request is lost on the way, not even between the catalog's knowing and
// the gateway's.
func TestNewAddress(t *testing.T) {
	r := NewRig(t, nil)
	r.Configure(UsersConfig(federation.Strict))
	waits, open := gate("old")
	old, next := NewOrigin(t, waits), NewOrigin(t, Answering("new"))
	r.Register(Instance("a", "az1", "v1", old.Address))
	got := make(chan Response, 2)
	for range 2 {
		go func() { got <- r.Send(Request{Method: "POST"}) }()
	}
	Eventually(t, "two wait", func() bool { return old.Heads.Load() == 2 })
	was := endpoint(r, "a")
	before := r.Catalog.Snapshot()
	r.Replace(Instance("a", "az1", "v1", next.Address))
	r.Forwarder.SetSnapshot(before, nil, true) // one that was on its way
	go func() { got <- r.Send(Request{Method: "POST"}) }()
	Eventually(t, "the gateway has not heard yet", func() bool { return old.Heads.Load() == 3 })
	r.Follow()
	r.Send(Request{Method: "POST"}).Expect(t, 200, "new")
	close(open)
	for range 3 {
		(<-got).Expect(t, 200, "old")
	}
	Eventually(t, "it is let go", func() bool { return was.InFlight() == 0 })
	stats := was.Transport().(*http1.Transport).Stats()
	if stats.Open != 0 {
		t.Errorf("connections of the old address: %+v", stats)
	}
}

// A transport that is closed at the very moment sends nothing: the newest plan
// has the successor.
func TestClosedUnderway(t *testing.T) {
	r := NewRig(t, nil)
	r.Configure(UsersConfig(federation.Strict))
	r.Stage(Backend{"a", "az1", "v1", Answering("old")}, Backend{"b", "az2", "v1", Answering("far")})
	r.Send(Request{Method: "POST"}).Expect(t, 200, "old")
	if err := endpoint(r, "a").CloseTransport(); err != nil {
		t.Fatal(err)
	}
	r.Send(Request{Method: "POST"}).Expect(t, 200, "far")
	if err := r.Forwarder.Close(); err != nil {
		t.Fatal(err)
	}
	r.Send(Request{Method: "POST"}).Expect(t, 503, "interrupted")
}

// closingUpstream is closed by the very plan that names its successor.
type closingUpstream struct {
	FixedUpstream
	close func()
}

func (u *closingUpstream) RoundTrip(*exchange.Exchange) error {
	u.close()
	return &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultGateway, Err: exchange.ErrClosed}
}

func TestSuccessorUnderway(t *testing.T) {
	successor := NewOrigin(t, Answering("successor"))
	var r *Rig
	r = NewRig(t, func(o *Options) {
		usual := o.NewTransport
		o.NewTransport = func(i *federation.Instance) (forward.Upstream, error) {
			if i.Address != "10.0.0.1:80" {
				return usual(i)
			}
			return &closingUpstream{close: func() { r.Register(Instance("a", "az1", "v1", successor.Address)) }}, nil
		}
	})
	r.Configure(UsersConfig(federation.Strict))
	r.Register(Instance("a", "az1", "v1", "10.0.0.1:80"))
	r.Send(Request{Method: "POST"}).Expect(t, 200, "successor")
}

func TestNoTransport(t *testing.T) {
	broken := errors.New("no such protocol")
	r := NewRig(t, func(o *Options) {
		FirstByID(o)
		usual := o.NewTransport
		o.NewTransport = func(i *federation.Instance) (forward.Upstream, error) {
			if i.ID == "a" {
				return nil, broken
			}
			return usual(i)
		}
	})
	r.Configure(UsersConfig(federation.Strict))
	r.Stage(Backend{"a", "az1", "v1", nil}, Backend{"b", "az2", "v1", Answering("ok")})
	for range 5 {
		r.Send(Request{Method: "POST"}).Expect(t, 200, "ok")
	}
	if endpoint(r, "a").Admits() || endpoint(r, "a").Tracker().Ejected() {
		t.Error("an endpoint without a transport is not usable, which is not its fault")
	}
}

// upstreamFunc answers 200 after the function.
type upstreamFunc func()

func (f upstreamFunc) RoundTrip(x *exchange.Exchange) error {
	f()
	x.Response.Status = 200
	return nil
}

func (f upstreamFunc) Close() error { return nil }

// endpoint is what the gateway keeps of an instance of users.
func endpoint(r *Rig, id string) *forward.Endpoint {
	r.T.Helper()
	e := r.Catalog.Snapshot().Endpoint(federation.Key{Service: "users", ID: id})
	if e == nil {
		r.T.Fatalf("no instance %s", id)
	}
	return e.Runtime.(*forward.Endpoint)
}

// An endpoint is made for every instance there is: it must be small, and its
// transport is made when the first request is sent there.
func TestEndpointsAreSmall(t *testing.T) {
	var made atomic.Int64
	g, prepare, x := Pipeline(t, func(_ *gateway.Config, o *Options) {
		o.NewTransport = func(*federation.Instance) (forward.Upstream, error) { made.Add(1); return &FixedUpstream{}, nil }
	})
	prepare(x)
	g.Serve(x)
	g.Done(x, nil)
	if made.Load() != 1 {
		t.Errorf("%d transports for one request", made.Load())
	}
	const count = 20_000
	instances := make([]*federation.Instance, count)
	for i := range instances {
		address := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, byte(i >> 8), byte(i)}), 80)
		instances[i] = Instance(fmt.Sprintf("i-%d", i), "az2", "v1", address.String())
	}
	before := heap()
	runtimes := make([]federation.Runtime, count)
	for i := range runtimes {
		runtimes[i] = g.Forwarder.NewRuntime(instances[i])
	}
	bytes := (heap() - before) / count
	t.Logf("%d bytes of heap an endpoint, its health tracker included", bytes)
	if bytes > 600 {
		t.Errorf("%d bytes of heap an endpoint, of 1024 for all that is kept of an instance", bytes)
	}
	for _, e := range runtimes {
		e.Close()
	}
	runtime.KeepAlive(runtimes)
}

func TestOptions(t *testing.T) {
	for name, spoil := range map[string]func(*forward.Options){
		"zone":      func(o *forward.Options) { o.Topology.Zone = "" },
		"transport": func(o *forward.Options) { o.NewTransport = nil },
		"monitor":   func(o *forward.Options) { o.Monitor = nil },
		"panic":     func(o *forward.Options) { o.PanicThreshold = 101 },
		"connect":   func(o *forward.Options) { o.ConnectTimeout = -1 },
	} {
		options := forward.Options{Monitor: NewMonitor(t), NewTransport: func(*federation.Instance) (forward.Upstream, error) { return nil, nil }}
		options.Topology.Zone = "az1"
		if _, err := forward.New(options); err != nil {
			t.Fatal(err)
		}
		spoil(&options)
		if _, err := forward.New(options); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
