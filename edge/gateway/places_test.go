package gateway

import (
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

func limited(p Policy) Config {
	config := usersConfig(federation.Strict)
	config.Policies = map[string]Policy{"users": p}
	return config
}

func TestServiceLimit(t *testing.T) {
	r := newRig(t, patient(t))
	r.configure(limited(Policy{MaxServiceRequests: 2}))
	waits, open := gate("slow")
	r.stage(place{"a", "az1", "v1", waits}, place{"b", "az1", "v1", waits})
	got := make(chan answer, 2)
	for range 2 {
		go func() { got <- r.send(request{method: "GET"}) }()
	}
	eventually(t, "both are upstream", func() bool { return r.gateway.inFlight() == 2 })
	a := r.send(request{method: "GET"})
	a.expect(t, 503, "service-limit")
	if a.Header.Get("Retry-After") != "1" {
		t.Errorf("Retry-After %q", a.Header.Get("Retry-After"))
	}
	close(open)
	for range 2 {
		(<-got).expect(t, 200, "slow")
	}
	free := func() {
		t.Helper()
		eventually(t, "no place is taken", func() bool {
			return r.gateway.routing.Load().services["users"].inFlight.Int64.Load() == 0
		})
	}
	for range 5 { // their places are free again, and none is lost
		free()
		r.send(request{method: "GET"}).expect(t, 200, "slow")
	}
	// A request that found no endpoint holds no place.
	free()
	r.register()
	for range 5 {
		r.send(request{method: "GET"}).expect(t, 503, "no-")
	}
	free()
}

func TestQueue(t *testing.T) {
	for name, policy := range map[string]Policy{
		"endpoint": {MaxRequests: 1}, "service": {MaxServiceRequests: 1},
	} {
		t.Run(name, func(t *testing.T) {
			reg := prometheus.NewRegistry()
			r := newRig(t, func(o *Options) {
				patient(t)(o)
				o.Registerer = reg
			})
			policy.Queue = admission.Options{Size: 2, Wait: time.Minute}
			r.configure(limited(policy))
			waits, open := gate("served")
			r.stage(place{"a", "az1", "v1", waits})
			queue := func() *admission.Queue {
				return r.gateway.routing.Load().services["users"].currentQueues().of("baseline").byKind[kindPlain]
			}
			got := make(chan answer, 3)
			for n := range 3 {
				go func() { got <- r.send(request{method: "GET"}) }()
				eventually(t, "it is where it belongs", func() bool {
					return r.gateway.inFlight() == 1 && queue().Waiting() == int64(n)
				})
			}
			r.send(request{method: "GET"}).expect(t, 503, "queue-full")
			close(open)
			for range 3 {
				(<-got).expect(t, 200, "served")
			}
			r.settled()
			counted := counters(t, reg)
			for _, want := range []string{
				"grayfed_requests_queued_total{outcome=full,service=users} 1",
				"grayfed_requests_queued_total{outcome=served,service=users} 2",
			} {
				if !slices.Contains(counted, want) {
					t.Errorf("counted %v, want %s", counted, want)
				}
			}
		})
	}
}

func TestQueueTimeout(t *testing.T) {
	r := newRig(t, patient(t))
	r.configure(limited(Policy{MaxRequests: 1, Queue: admission.Options{Size: 2, Wait: 50 * time.Millisecond}}))
	waits, open := gate("slow")
	r.stage(place{"a", "az1", "v1", waits})
	got := make(chan answer, 1)
	go func() { got <- r.send(request{method: "GET"}) }()
	eventually(t, "it is upstream", func() bool { return r.gateway.inFlight() == 1 })
	r.send(request{method: "GET"}).expect(t, 503, "no endpoint had room in time (limits.queue.timeout of 50ms)")
	// The request's own time is shorter.
	config := limited(Policy{MaxRequests: 1, Queue: admission.Options{Size: 2, Wait: time.Minute}})
	config.Routes[0].RequestTimeout = 50 * time.Millisecond
	r.configure(config)
	r.send(request{method: "GET"}).expect(t, 503, "no endpoint had room in time (timeouts.request of 50ms)")
	close(open)
	(<-got).expect(t, 200, "slow")
}

// A client that goes while it waits leaves the queue, and an endpoint that comes
// is a place.
func TestQueueEnds(t *testing.T) {
	r := newRig(t, patient(t))
	r.configure(limited(Policy{MaxRequests: 1, Queue: admission.Options{Size: 5, Wait: time.Minute}}))
	waits, open := gate("slow")
	origins := r.stage(place{"a", "az1", "v1", waits})
	queue := r.gateway.routing.Load().services["users"].currentQueues().of("baseline").byKind[kindPlain]
	got := make(chan answer, 2)
	go func() { got <- r.send(request{method: "GET"}) }()
	eventually(t, "it is upstream", func() bool { return r.gateway.inFlight() == 1 })
	c := r.dial()
	c.send("GET / HTTP/1.1\r\nHost: users.test\r\n\r\n")
	eventually(t, "it waits", func() bool { return queue.Waiting() == 1 })
	_ = c.Close()
	eventually(t, "it does not wait any more", func() bool { return queue.Waiting() == 0 })

	go func() { got <- r.send(request{method: "GET"}) }()
	eventually(t, "it waits", func() bool { return queue.Waiting() == 1 })
	r.register(instance("a", "az1", "v1", origins["a"].address), instance("b", "az1", "v1", newOrigin(t, answering("new")).address))
	(<-got).expect(t, 200, "new")
	// A queue is no use where nothing could come free: all endpoints are gone.
	close(open)
	(<-got).expect(t, 200, "slow")
	r.settled()
	r.register()
	r.send(request{method: "GET"}).expect(t, 503, "no-")
}

// A release whose only endpoint is full keeps nobody else waiting.
func TestQueuesOfSubsets(t *testing.T) {
	r := newRig(t, patient(t))
	r.configure(limited(Policy{MaxRequests: 1, Queue: admission.Options{Size: 5, Wait: time.Minute}}))
	waits, open := gate("canary")
	r.stage(place{"a", "az1", "v2", waits}, place{"b", "az1", "v1", answering("baseline")})
	got := make(chan answer, 2)
	for range 2 {
		go func() { got <- r.send(request{method: "GET", tag: "v2-beta"}) }()
	}
	service := r.gateway.routing.Load().services["users"]
	eventually(t, "one canary waits", func() bool { return service.currentQueues().of("v2-beta").byKind[kindPlain].Waiting() == 1 })
	r.send(request{method: "GET"}).expect(t, 200, "baseline")
	close(open)
	for range 2 {
		(<-got).expect(t, 200, "canary")
	}
}

// Who comes while others wait does not take the place that they wait for.
func TestQueueIsFair(t *testing.T) {
	r := newRig(t, patient(t))
	r.configure(limited(Policy{MaxRequests: 1, Queue: admission.Options{Size: 2, Wait: 50 * time.Millisecond}}))
	r.stage(place{"a", "az1", "v1", answering("ok")})
	service := r.gateway.routing.Load().services["users"]
	service.waiting.Add(1)
	waiter, err := service.currentQueues().of("baseline").byKind[kindPlain].Join()
	if err != nil {
		t.Fatal(err)
	}
	r.send(request{method: "GET"}).expect(t, 503, "queue-timeout")
	waiter.Leave()
	service.waiting.Add(-1)
	r.send(request{method: "GET"}).expect(t, 200, "ok")
}

// A request that the service has room for and no endpoint waits without asking
// again and again, and holds no place of the service meanwhile.
func TestQueueBehindBothLimits(t *testing.T) {
	r := newRig(t, patient(t))
	r.configure(limited(Policy{MaxRequests: 1, MaxServiceRequests: 5, Queue: admission.Options{Size: 2, Wait: time.Minute}}))
	waits, open := gate("slow")
	r.stage(place{"a", "az1", "v1", waits})
	service := r.gateway.routing.Load().services["users"]
	got := make(chan answer, 2)
	for n := range 2 {
		go func() { got <- r.send(request{method: "GET"}) }()
		eventually(t, "it is where it belongs", func() bool {
			return service.currentQueues().of("baseline").byKind[kindPlain].Waiting() == int64(n) && service.inFlight.Int64.Load() == 1
		})
	}
	close(open)
	for range 2 {
		(<-got).expect(t, 200, "slow")
	}
}

// A service may be balanced another way by the time that a request has its
// turn: what it is hashed by counts no more then.
func TestQueueOutlastsTheBalance(t *testing.T) {
	policy := Policy{
		Balance: ConsistentHash, Hash: []HashKey{{Source: HashClientIP}},
		MaxRequests: 1, Queue: admission.Options{Size: 2, Wait: time.Minute},
	}
	r := newRig(t, patient(t))
	r.configure(limited(policy))
	waits, open := gate("served")
	r.stage(place{"a", "az1", "v1", waits})
	queue := r.gateway.routing.Load().services["users"].currentQueues().of("baseline").byKind[kindPlain]
	got := make(chan answer, 2)
	for n := range 2 {
		go func() { got <- r.send(request{method: "GET"}) }()
		eventually(t, "it is where it belongs", func() bool {
			return r.gateway.inFlight() == 1 && queue.Waiting() == int64(n)
		})
	}
	policy.Balance, policy.Hash = P2C, nil
	r.configure(limited(policy))
	close(open)
	for range 2 {
		(<-got).expect(t, 200, "served")
	}
}

// A canary at its limit is healthy: tagged requests wait for it, whatever the fallback,
// and get no other version when the wait is in vain.
func TestBusyCanary(t *testing.T) {
	for _, fallback := range []federation.Fallback{federation.Permissive, federation.Strict} {
		r := newRig(t, patient(t))
		config := limited(Policy{MaxRequests: 1, Queue: admission.Options{Size: 2, Wait: time.Minute}})
		config.Releases = usersConfig(fallback).Releases
		r.configure(config)
		waits, open := gate("canary")
		r.stage(place{"canary", "az1", "v2", waits}, place{"stable", "az1", "v1", answering("stable")})
		service := r.gateway.routing.Load().services["users"]
		got := make(chan answer, 3)
		for n := range cap(got) {
			go func() { got <- r.send(request{method: "GET", tag: "v2-beta"}) }()
			eventually(t, "it is where it belongs", func() bool {
				return r.endpoint("canary").InFlight() == 1 && service.currentQueues().of("v2-beta").byKind[kindPlain].Waiting() == int64(n)
			})
		}
		r.send(request{method: "GET", tag: "v2-beta"}).expect(t, 503, "queue-full")
		r.send(request{method: "GET"}).expect(t, 200, "stable")
		close(open)
		for range cap(got) {
			(<-got).expect(t, 200, "canary")
		}
		// Without a queue, too.
		r.settled()
		config.Policies = map[string]Policy{"users": {MaxRequests: 1}}
		r.configure(config)
		r.endpoint("canary").inFlight.Add(1)
		r.send(request{method: "GET", tag: "v2-beta"}).expect(t, 503, "endpoint-limit")
		r.endpoint("canary").inFlight.Add(-1)
	}
}

// The twin: a canary that is dead is no canary to wait for. A baseline that is busy is
// waited for then.
func TestDeadCanaryIsNotAwaited(t *testing.T) {
	r := newRig(t, patient(t))
	config := usersConfig(federation.Permissive)
	config.Policies = map[string]Policy{"users": {MaxRequests: 1, Queue: admission.Options{Size: 2, Wait: time.Minute}}}
	r.configure(config)
	waits, open := gate("stable")
	r.stage(place{"canary", "az1", "v2", nil}, place{"stable", "az1", "v1", waits})
	service := r.gateway.routing.Load().services["users"]
	got := make(chan answer, 2)
	for n := range cap(got) {
		go func() { got <- r.send(request{method: "POST", tag: "v2-beta"}) }()
		eventually(t, "it is where it belongs", func() bool {
			return r.endpoint("stable").InFlight() == 1 && service.currentQueues().of("baseline").byKind[kindRetry].Waiting() == int64(n)
		})
	}
	close(open)
	for range cap(got) {
		(<-got).expect(t, 200, "stable")
	}
}

// A free endpoint of another zone is not left idle while requests wait here.
func TestBusyZoneSpills(t *testing.T) {
	r := newRig(t, patient(t))
	r.configure(limited(Policy{MaxRequests: 1, Queue: admission.Options{Size: 2, Wait: time.Minute}}))
	waits, open := gate("here")
	r.stage(place{"a", "az1", "v2", waits}, place{"b", "az2", "v2", answering("there")}, place{"c", "az1", "v1", answering("stable")})
	got := make(chan answer, 1)
	go func() { got <- r.send(request{method: "GET", tag: "v2-beta"}) }()
	eventually(t, "it is upstream", func() bool { return r.endpoint("a").InFlight() == 1 })
	r.send(request{method: "GET", tag: "v2-beta"}).expect(t, 200, "there")
	close(open)
	(<-got).expect(t, 200, "here")
}

// Requests whose queue a new configuration removes do not wait on.
func TestQueueIsRemoved(t *testing.T) {
	with := limited(Policy{MaxRequests: 1, Queue: admission.Options{Size: 5, Wait: time.Minute}})
	for name, test := range map[string]struct {
		change func(*Config)
		status int
		text   string
	}{
		"the queue":   {func(c *Config) { c.Policies = map[string]Policy{"users": {MaxRequests: 1}} }, 503, "endpoint-limit"},
		"the limit":   {func(c *Config) { c.Policies = nil }, 200, "canary"},
		"the release": {func(c *Config) { c.Releases = nil }, 200, "stable"},
		"the service": {func(c *Config) { c.Routes[0].Service = "orders" }, 503, "endpoint-limit"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, patient(t))
			r.configure(with)
			waits, open := gate("canary")
			r.stage(place{"canary", "az1", "v2", waits}, place{"stable", "az1", "v1", answering("stable")})
			queue := r.gateway.routing.Load().services["users"].currentQueues().of("v2-beta").byKind[kindPlain]
			got := make(chan answer, 3)
			for n := range cap(got) {
				go func() { got <- r.send(request{method: "GET", tag: "v2-beta"}) }()
				eventually(t, "it is where it belongs", func() bool { return r.endpoint("canary").InFlight() == 1 && queue.Waiting() == int64(n) })
			}
			next := with
			next.Routes = []Route{usersRoute()}
			test.change(&next)
			r.configure(next)
			eventually(t, "nobody waits", func() bool { return queue.Waiting() == 0 })
			if test.text == "canary" {
				close(open) // they are at the canary, too
			}
			for range cap(got) - 1 {
				(<-got).expect(t, test.status, test.text)
			}
			if test.text != "canary" {
				close(open)
			}
			(<-got).expect(t, 200, "canary")
		})
	}
}

// A request that another edge sent here waits for a place only if no other zone has one.
func TestHopsWait(t *testing.T) {
	r := newRig(t, func(o *Options) { patient(t)(o); receiving(o) })
	r.configure(limited(Policy{MaxRequests: 1, Queue: admission.Options{Size: 2, Wait: time.Minute}}))
	waits, open := gate("here")
	r.stage(place{"canary", "az1", "v2", waits}, place{"far", "az3", "v2", answering("there")})
	queue := r.gateway.routing.Load().services["users"].currentQueues().of("v2-beta").byKind[kindPeer]
	got := make(chan hopped, 2)
	for n := range cap(got) {
		go func() { got <- r.hop("GET", r.from("v2-beta", func(h *hop) { h.waits = true })) }()
		eventually(t, "it is where it belongs", func() bool { return r.endpoint("canary").InFlight() == 1 && queue.Waiting() == int64(n) })
	}
	if got := r.hop("GET", r.from("v2-beta")); got.verdict != "not-processed;reason=endpoint-limit;full=1" {
		t.Errorf("%+v", got)
	}
	close(open)
	for range cap(got) {
		if got := <-got; got != (hopped{200, "served;instance=canary", "here"}) {
			t.Errorf("%+v", got)
		}
	}
}

// Canaries that another edge calls busy are healthy: the request gets no other version.
func TestBusyCanaryBehindAnEdge(t *testing.T) {
	for verdict, status := range map[string]int{"not-processed;reason=queue-timeout;full=1": 503, "not-processed;reason=no-endpoint": 200} {
		var waits atomic.Int32
		answer := func(x *exchange.Exchange) error {
			if hop, _ := x.Request.Header.Get(exchange.FieldXGrayHop); strings.Contains(hop, ";waits=1") {
				waits.Add(1)
			}
			return says(503, verdict)(x)
		}
		near, far := &fakeEdge{id: "az2", answer: answer}, &fakeEdge{id: "az3", answer: answer}
		r, stable := throughZones(t, federation.Permissive, near, far)
		if a := r.ask("GET", "/", tagged); a.StatusCode != status || (stable.heads.Load() == 1) != (status == 200) {
			t.Errorf("%s: %d %s, the baseline was asked %d times", verdict, a.StatusCode, a.body, stable.heads.Load())
		}
		if near.asked.Load() != 1 || far.asked.Load() != 1 || waits.Load() != 1 {
			t.Errorf("%s: asked %d and %d times, %d of them to wait", verdict, near.asked.Load(), far.asked.Load(), waits.Load())
		}
	}
}

// Many tagged requests at once and few places: none gets another version, whoever was
// quicker at the last place.
func TestBusyCanaryUnderLoad(t *testing.T) {
	g, prepare, _ := pipeline(t, func(c *Config, o *Options) {
		o.NewTransport = func(*federation.Instance) (Upstream, error) { return upstreamFunc(runtime.Gosched), nil }
		c.Policies = map[string]Policy{"users": {MaxRequests: 2, Queue: admission.Options{Size: 100, Wait: time.Minute}}}
	})
	var all sync.WaitGroup
	for range 16 { // two canaries take two each
		all.Go(func() {
			x := newExchange()
			for range 500 {
				prepare(x)
				g.Serve(x)
				if rung := x.State.(*activeRequest).at.rung; x.Response.Status != 200 || rung != route.RungCanaryLocal && rung != route.RungCanaryCrossZone {
					t.Errorf("status %d on %s", x.Response.Status, rung)
				}
				g.Done(x, nil)
			}
		})
	}
	all.Wait()
}

// TestWaitersBlockNobody: a request that waits for one endpoint, since another has failed it,
// or since another edge has sent it, leaves that other endpoint, or those places, to others.
func TestWaitersBlockNobody(t *testing.T) {
	long := admission.Options{Size: 100, Wait: time.Minute}
	waiting := func(r *rig, k kind) {
		queue := r.gateway.routing.Load().services["users"].currentQueues().of("baseline").byKind[k]
		eventually(t, "it waits", func() bool { return queue.Waiting() == 1 })
	}
	t.Run("a retry", func(t *testing.T) {
		r := newRig(t, patient(t))
		r.configure(limited(Policy{MaxRequests: 1, Queue: long}))
		waits, open := gate("slow")
		var asked atomic.Int32
		r.stage(place{"1", "az1", "v1", waits}, place{"2", "az1", "v1", func(o *origin, nc net.Conn, head string) bool {
			return asked.Add(1) > 1 && answering("ok")(o, nc, head)
		}})
		got := make(chan answer, 2)
		go func() { got <- r.send(request{method: "GET"}) }()
		eventually(t, "the first is full", func() bool { return r.endpoint("1").InFlight() == 1 })
		go func() { got <- r.send(request{method: "GET"}) }()
		waiting(r, kindRetry)
		r.ask("GET", "/").expect(t, 200, "ok")
		close(open)
		for range cap(got) {
			(<-got).expect(t, 200, "slow")
		}
	})
	t.Run("another edge's request", func(t *testing.T) {
		r := newRig(t, func(o *Options) { patient(t)(o); receiving(o) })
		r.configure(limited(Policy{MaxRequests: 10, Queue: long}))
		waits, open := gate("slow")
		a := instance("a", "az1", "v1", newOrigin(t, func(o *origin, nc net.Conn, head string) bool {
			if strings.HasPrefix(head, "POST") {
				return waits(o, nc, head)
			}
			return answering("ok")(o, nc, head)
		}).address)
		a.Capacity = 1 // for other zones
		r.register(a)
		first, second := make(chan answer, 1), make(chan hopped, 1)
		go func() { first <- r.send(request{method: "POST"}) }()
		eventually(t, "it has its capacity", func() bool { return r.endpoint("a").InFlight() == 1 })
		go func() { second <- r.hop("GET", r.from("", func(h *hop) { h.waits = true })) }()
		waiting(r, kindPeer)
		r.ask("GET", "/").expect(t, 200, "ok")
		close(open)
		(<-first).expect(t, 200, "slow")
		if got := <-second; got.status != 200 {
			t.Errorf("%+v", got)
		}
	})
}

// TestReloadWhileABodyComes: a release is paused after the head of a request has come, and
// before its small body.
func TestReloadWhileABodyComes(t *testing.T) {
	r := newRig(t, patient(t))
	r.configure(usersConfig(federation.Permissive))
	r.stage(place{"a", "az1", "v1", answering("stable")}, place{"b", "az1", "v2", answering("canary")})
	c := r.dial()
	c.send("POST / HTTP/1.1\r\nHost: users.test\r\n" + tagged + "\r\nContent-Length: 10\r\n\r\nhello")
	eventually(t, "its body is waited for", func() bool { return r.gateway.receiving.Load() == 1 })
	config := usersConfig(federation.Permissive)
	config.Releases[0].Paused = true
	r.configure(config)
	c.send("world")
	c.receive("POST").expect(t, 200, "stable")
}
