package forward_test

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
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/forward/hop"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

func limited(p policy.Service) gateway.Config {
	config := UsersConfig(federation.Strict)
	config.Policies = map[string]policy.Service{"users": p}
	return config
}

func TestServiceLimit(t *testing.T) {
	r := NewRig(t, Patient(t))
	r.Configure(limited(policy.Service{MaxRequestsPerService: 2}))
	waits, open := gate("slow")
	r.Stage(Backend{"a", "az1", "v1", waits}, Backend{"b", "az1", "v1", waits})
	got := make(chan Response, 2)
	for range 2 {
		go func() { got <- r.Send(Request{Method: "GET"}) }()
	}
	Eventually(t, "both are upstream", func() bool { return r.InFlight() == 2 })
	a := r.Send(Request{Method: "GET"})
	a.Expect(t, 503, "service-limit")
	if a.Header.Get("Retry-After") != "1" {
		t.Errorf("Retry-After %q", a.Header.Get("Retry-After"))
	}
	close(open)
	for range 2 {
		(<-got).Expect(t, 200, "slow")
	}
	free := func() {
		t.Helper()
		Eventually(t, "no slot is taken", func() bool {
			return r.Forwarder.Service("users").Slots().Int64.Load() == 0
		})
	}
	for range 5 { // their slots are free again, and none is lost
		free()
		r.Send(Request{Method: "GET"}).Expect(t, 200, "slow")
	}
	// A request that found no endpoint holds no slot.
	free()
	r.Register()
	for range 5 {
		r.Send(Request{Method: "GET"}).Expect(t, 503, "no-")
	}
	free()
}

func TestQueue(t *testing.T) {
	for name, policy := range map[string]policy.Service{
		"endpoint": {MaxRequestsPerEndpoint: 1}, "service": {MaxRequestsPerService: 1},
	} {
		t.Run(name, func(t *testing.T) {
			reg := prometheus.NewRegistry()
			r := NewRig(t, func(o *Options) {
				Patient(t)(o)
				o.Registerer = reg
			})
			policy.Queue = admission.Options{Size: 2, Wait: time.Minute}
			r.Configure(limited(policy))
			waits, open := gate("served")
			r.Stage(Backend{"a", "az1", "v1", waits})
			queue := func() *admission.Queue {
				return r.Forwarder.Service("users").Queue("baseline", forward.KindPlain)
			}
			got := make(chan Response, 3)
			for n := range 3 {
				go func() { got <- r.Send(Request{Method: "GET"}) }()
				Eventually(t, "it is where it belongs", func() bool {
					return r.InFlight() == 1 && queue().Waiting() == int64(n)
				})
			}
			r.Send(Request{Method: "GET"}).Expect(t, 503, "queue-full")
			close(open)
			for range 3 {
				(<-got).Expect(t, 200, "served")
			}
			r.Settled()
			counted := Counters(t, reg)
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
	r := NewRig(t, Patient(t))
	r.Configure(limited(policy.Service{MaxRequestsPerEndpoint: 1, Queue: admission.Options{Size: 2, Wait: 50 * time.Millisecond}}))
	waits, open := gate("slow")
	r.Stage(Backend{"a", "az1", "v1", waits})
	got := make(chan Response, 1)
	go func() { got <- r.Send(Request{Method: "GET"}) }()
	Eventually(t, "it is upstream", func() bool { return r.InFlight() == 1 })
	r.Send(Request{Method: "GET"}).Expect(t, 503, "the request timed out in the queue (limits.queue.timeout of 50ms)")
	// The request's own time is shorter.
	config := limited(policy.Service{MaxRequestsPerEndpoint: 1, Queue: admission.Options{Size: 2, Wait: time.Minute}})
	config.Routes[0].RequestTimeout = 50 * time.Millisecond
	r.Configure(config)
	r.Send(Request{Method: "GET"}).Expect(t, 503, "the request timed out in the queue (timeouts.request of 50ms)")
	close(open)
	(<-got).Expect(t, 200, "slow")
}

// A client that goes while it waits leaves the queue, and an endpoint that comes
// is a slot.
func TestQueueEnds(t *testing.T) {
	r := NewRig(t, Patient(t))
	r.Configure(limited(policy.Service{MaxRequestsPerEndpoint: 1, Queue: admission.Options{Size: 5, Wait: time.Minute}}))
	waits, open := gate("slow")
	origins := r.Stage(Backend{"a", "az1", "v1", waits})
	queue := r.Forwarder.Service("users").Queue("baseline", forward.KindPlain)
	got := make(chan Response, 2)
	go func() { got <- r.Send(Request{Method: "GET"}) }()
	Eventually(t, "it is upstream", func() bool { return r.InFlight() == 1 })
	c := r.Dial()
	c.Send("GET / HTTP/1.1\r\nHost: users.test\r\n\r\n")
	Eventually(t, "it waits", func() bool { return queue.Waiting() == 1 })
	_ = c.Close()
	Eventually(t, "it does not wait any more", func() bool { return queue.Waiting() == 0 })

	go func() { got <- r.Send(Request{Method: "GET"}) }()
	Eventually(t, "it waits", func() bool { return queue.Waiting() == 1 })
	r.Register(Instance("a", "az1", "v1", origins["a"].Address), Instance("b", "az1", "v1", NewOrigin(t, Answering("new")).Address))
	(<-got).Expect(t, 200, "new")
	// A queue is no use where nothing could come free: all endpoints are gone.
	close(open)
	(<-got).Expect(t, 200, "slow")
	r.Settled()
	r.Register()
	r.Send(Request{Method: "GET"}).Expect(t, 503, "no-")
}

// A release whose only endpoint is full keeps nobody else waiting.
func TestQueuesOfSubsets(t *testing.T) {
	r := NewRig(t, Patient(t))
	r.Configure(limited(policy.Service{MaxRequestsPerEndpoint: 1, Queue: admission.Options{Size: 5, Wait: time.Minute}}))
	waits, open := gate("canary")
	r.Stage(Backend{"a", "az1", "v2", waits}, Backend{"b", "az1", "v1", Answering("baseline")})
	got := make(chan Response, 2)
	for range 2 {
		go func() { got <- r.Send(Request{Method: "GET", Tag: "v2-beta"}) }()
	}
	service := r.Forwarder.Service("users")
	Eventually(t, "one canary waits", func() bool { return service.Queue("v2-beta", forward.KindPlain).Waiting() == 1 })
	r.Send(Request{Method: "GET"}).Expect(t, 200, "baseline")
	close(open)
	for range 2 {
		(<-got).Expect(t, 200, "canary")
	}
}

// Who comes while others wait does not take the place that they wait for.
func TestQueueIsFair(t *testing.T) {
	r := NewRig(t, Patient(t))
	r.Configure(limited(policy.Service{MaxRequestsPerEndpoint: 1, Queue: admission.Options{Size: 2, Wait: 50 * time.Millisecond}}))
	r.Stage(Backend{"a", "az1", "v1", Answering("ok")})
	service := r.Forwarder.Service("users")
	service.Waiting().Add(1)
	waiter, err := service.Queue("baseline", forward.KindPlain).Join()
	if err != nil {
		t.Fatal(err)
	}
	r.Send(Request{Method: "GET"}).Expect(t, 503, "queue-timeout")
	waiter.Leave()
	service.Waiting().Add(-1)
	r.Send(Request{Method: "GET"}).Expect(t, 200, "ok")
}

// A request that the service has room for and no endpoint waits without asking
// again and again, and holds no slot of the service meanwhile.
func TestQueueBehindBothLimits(t *testing.T) {
	r := NewRig(t, Patient(t))
	r.Configure(limited(policy.Service{MaxRequestsPerEndpoint: 1, MaxRequestsPerService: 5, Queue: admission.Options{Size: 2, Wait: time.Minute}}))
	waits, open := gate("slow")
	r.Stage(Backend{"a", "az1", "v1", waits})
	service := r.Forwarder.Service("users")
	got := make(chan Response, 2)
	for n := range 2 {
		go func() { got <- r.Send(Request{Method: "GET"}) }()
		Eventually(t, "it is where it belongs", func() bool {
			return service.Queue("baseline", forward.KindPlain).Waiting() == int64(n) && service.Slots().Int64.Load() == 1
		})
	}
	close(open)
	for range 2 {
		(<-got).Expect(t, 200, "slow")
	}
}

// A service may be balanced another way by the time that a request has its
// turn: what it is hashed by counts no more then.
func TestQueueOutlastsTheBalance(t *testing.T) {
	policy := policy.Service{
		Balance: policy.ConsistentHash, Hash: []policy.HashKey{{ClientIP: true}},
		MaxRequestsPerEndpoint: 1, Queue: admission.Options{Size: 2, Wait: time.Minute},
	}
	r := NewRig(t, Patient(t))
	r.Configure(limited(policy))
	waits, open := gate("served")
	r.Stage(Backend{"a", "az1", "v1", waits})
	queue := r.Forwarder.Service("users").Queue("baseline", forward.KindPlain)
	got := make(chan Response, 2)
	for n := range 2 {
		go func() { got <- r.Send(Request{Method: "GET"}) }()
		Eventually(t, "it is where it belongs", func() bool {
			return r.InFlight() == 1 && queue.Waiting() == int64(n)
		})
	}
	policy.Balance, policy.Hash = "p2c", nil
	r.Configure(limited(policy))
	close(open)
	for range 2 {
		(<-got).Expect(t, 200, "served")
	}
}

// A canary at its limit is healthy: tagged requests wait for it, whatever the fallback,
// and get no other version when the wait is in vain.
func TestBusyCanary(t *testing.T) {
	for _, fallback := range []federation.Fallback{federation.Permissive, federation.Strict} {
		r := NewRig(t, Patient(t))
		config := limited(policy.Service{MaxRequestsPerEndpoint: 1, Queue: admission.Options{Size: 2, Wait: time.Minute}})
		config.Releases = UsersConfig(fallback).Releases
		r.Configure(config)
		waits, open := gate("canary")
		r.Stage(Backend{"canary", "az1", "v2", waits}, Backend{"stable", "az1", "v1", Answering("stable")})
		service := r.Forwarder.Service("users")
		got := make(chan Response, 3)
		for n := range cap(got) {
			go func() { got <- r.Send(Request{Method: "GET", Tag: "v2-beta"}) }()
			Eventually(t, "it is where it belongs", func() bool {
				return endpoint(r, "canary").InFlight() == 1 && service.Queue("v2-beta", forward.KindPlain).Waiting() == int64(n)
			})
		}
		r.Send(Request{Method: "GET", Tag: "v2-beta"}).Expect(t, 503, "queue-full")
		r.Send(Request{Method: "GET"}).Expect(t, 200, "stable")
		close(open)
		for range cap(got) {
			(<-got).Expect(t, 200, "canary")
		}
		// Without a queue, too.
		r.Settled()
		config.Policies = map[string]policy.Service{"users": {MaxRequestsPerEndpoint: 1}}
		r.Configure(config)
		endpoint(r, "canary").Slots().Add(1)
		r.Send(Request{Method: "GET", Tag: "v2-beta"}).Expect(t, 503, "endpoint-limit")
		endpoint(r, "canary").Slots().Add(-1)
	}
}

// The twin: a canary that is dead is no canary to wait for. A baseline that is busy is
// waited for then.
func TestDeadCanaryIsNotAwaited(t *testing.T) {
	r := NewRig(t, Patient(t))
	config := UsersConfig(federation.Permissive)
	config.Policies = map[string]policy.Service{"users": {MaxRequestsPerEndpoint: 1, Queue: admission.Options{Size: 2, Wait: time.Minute}}}
	r.Configure(config)
	waits, open := gate("stable")
	r.Stage(Backend{"canary", "az1", "v2", nil}, Backend{"stable", "az1", "v1", waits})
	service := r.Forwarder.Service("users")
	got := make(chan Response, 2)
	for n := range cap(got) {
		go func() { got <- r.Send(Request{Method: "POST", Tag: "v2-beta"}) }()
		Eventually(t, "it is where it belongs", func() bool {
			return endpoint(r, "stable").InFlight() == 1 && service.Queue("baseline", forward.KindRetry).Waiting() == int64(n)
		})
	}
	close(open)
	for range cap(got) {
		(<-got).Expect(t, 200, "stable")
	}
}

// A free endpoint of another zone is not left idle while requests wait here.
func TestBusyZoneSpills(t *testing.T) {
	r := NewRig(t, Patient(t))
	r.Configure(limited(policy.Service{MaxRequestsPerEndpoint: 1, Queue: admission.Options{Size: 2, Wait: time.Minute}}))
	waits, open := gate("here")
	r.Stage(Backend{"a", "az1", "v2", waits}, Backend{"b", "az2", "v2", Answering("there")}, Backend{"c", "az1", "v1", Answering("stable")})
	got := make(chan Response, 1)
	go func() { got <- r.Send(Request{Method: "GET", Tag: "v2-beta"}) }()
	Eventually(t, "it is upstream", func() bool { return endpoint(r, "a").InFlight() == 1 })
	r.Send(Request{Method: "GET", Tag: "v2-beta"}).Expect(t, 200, "there")
	close(open)
	(<-got).Expect(t, 200, "here")
}

// Requests whose queue a new configuration removes do not wait on.
func TestQueueIsRemoved(t *testing.T) {
	with := limited(policy.Service{MaxRequestsPerEndpoint: 1, Queue: admission.Options{Size: 5, Wait: time.Minute}})
	for name, test := range map[string]struct {
		change func(*gateway.Config)
		status int
		text   string
	}{
		"the queue":   {func(c *gateway.Config) { c.Policies = map[string]policy.Service{"users": {MaxRequestsPerEndpoint: 1}} }, 503, "endpoint-limit"},
		"the limit":   {func(c *gateway.Config) { c.Policies = nil }, 200, "canary"},
		"the release": {func(c *gateway.Config) { c.Releases = nil }, 200, "stable"},
		"the service": {func(c *gateway.Config) { c.Routes[0].Service = "orders" }, 503, "endpoint-limit"},
	} {
		t.Run(name, func(t *testing.T) {
			r := NewRig(t, Patient(t))
			r.Configure(with)
			waits, open := gate("canary")
			r.Stage(Backend{"canary", "az1", "v2", waits}, Backend{"stable", "az1", "v1", Answering("stable")})
			queue := r.Forwarder.Service("users").Queue("v2-beta", forward.KindPlain)
			got := make(chan Response, 3)
			for n := range cap(got) {
				go func() { got <- r.Send(Request{Method: "GET", Tag: "v2-beta"}) }()
				Eventually(t, "it is where it belongs", func() bool { return endpoint(r, "canary").InFlight() == 1 && queue.Waiting() == int64(n) })
			}
			next := with
			next.Routes = []gateway.Route{UsersRoute()}
			test.change(&next)
			r.Configure(next)
			Eventually(t, "nobody waits", func() bool { return queue.Waiting() == 0 })
			if test.text == "canary" {
				close(open) // they are at the canary, too
			}
			for range cap(got) - 1 {
				(<-got).Expect(t, test.status, test.text)
			}
			if test.text != "canary" {
				close(open)
			}
			(<-got).Expect(t, 200, "canary")
		})
	}
}

// A request that another edge sent here waits for a slot only if no other zone has one.
func TestHopsWait(t *testing.T) {
	r := NewRig(t, func(o *Options) { Patient(t)(o); receiving(o) })
	r.Configure(limited(policy.Service{MaxRequestsPerEndpoint: 1, Queue: admission.Options{Size: 2, Wait: time.Minute}}))
	waits, open := gate("here")
	r.Stage(Backend{"canary", "az1", "v2", waits}, Backend{"far", "az3", "v2", Answering("there")})
	queue := r.Forwarder.Service("users").Queue("v2-beta", forward.KindPeer)
	got := make(chan hopped, 2)
	for n := range cap(got) {
		go func() { got <- sendHop(r, "GET", from(r, "v2-beta", func(h *hop.Request) { h.MayQueue = true })) }()
		Eventually(t, "it is where it belongs", func() bool { return endpoint(r, "canary").InFlight() == 1 && queue.Waiting() == int64(n) })
	}
	if got := sendHop(r, "GET", from(r, "v2-beta")); got.verdict != "not-processed;reason=endpoint-limit;full=1" {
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
			if text, _ := x.Request.Header.Get(exchange.FieldXGrayHop); strings.Contains(text, ";waits=1") {
				waits.Add(1)
			}
			return says(503, verdict)(x)
		}
		near, far := &fakeEdge{id: "az2", answer: answer}, &fakeEdge{id: "az3", answer: answer}
		r, stable := throughZones(t, federation.Permissive, near, far)
		if a := r.Ask("GET", "/", Tagged); a.StatusCode != status || (stable.Heads.Load() == 1) != (status == 200) {
			t.Errorf("%s: %d %s, the baseline was asked %d times", verdict, a.StatusCode, a.Text, stable.Heads.Load())
		}
		if near.asked.Load() != 1 || far.asked.Load() != 1 || waits.Load() != 1 {
			t.Errorf("%s: asked %d and %d times, %d of them to wait", verdict, near.asked.Load(), far.asked.Load(), waits.Load())
		}
	}
}

// Many tagged requests at once and few slots: none gets another version, whoever was
// quicker at the last slot.
func TestBusyCanaryUnderLoad(t *testing.T) {
	g, prepare, _ := Pipeline(t, func(c *gateway.Config, o *Options) {
		o.NewTransport = func(*federation.Instance) (forward.Upstream, error) { return upstreamFunc(runtime.Gosched), nil }
		c.Policies = map[string]policy.Service{"users": {MaxRequestsPerEndpoint: 2, Queue: admission.Options{Size: 100, Wait: time.Minute}}}
	})
	var all sync.WaitGroup
	for range 16 { // two canaries take two each
		all.Go(func() {
			x := NewExchange()
			for range 500 {
				prepare(x)
				g.Serve(x)
				if rung := g.Forwarder.RequestOf(x).Rung(); x.Response.Status != 200 || rung != route.RungCanaryLocal && rung != route.RungCanaryCrossZone {
					t.Errorf("status %d on %s", x.Response.Status, rung)
				}
				g.Done(x, nil)
			}
		})
	}
	all.Wait()
}

// TestWaitersBlockNobody: a request that waits for one endpoint, since another has failed it,
// or since another edge has sent it, leaves that other endpoint, or those slots, to others.
func TestWaitersBlockNobody(t *testing.T) {
	long := admission.Options{Size: 100, Wait: time.Minute}
	waiting := func(r *Rig, k forward.Kind) {
		queue := r.Forwarder.Service("users").Queue("baseline", k)
		Eventually(t, "it waits", func() bool { return queue.Waiting() == 1 })
	}
	t.Run("a retry", func(t *testing.T) {
		r := NewRig(t, Patient(t))
		r.Configure(limited(policy.Service{MaxRequestsPerEndpoint: 1, Queue: long}))
		waits, open := gate("slow")
		var asked atomic.Int32
		r.Stage(Backend{"1", "az1", "v1", waits}, Backend{"2", "az1", "v1", func(o *Origin, nc net.Conn, head string) bool {
			return asked.Add(1) > 1 && Answering("ok")(o, nc, head)
		}})
		got := make(chan Response, 2)
		go func() { got <- r.Send(Request{Method: "GET"}) }()
		Eventually(t, "the first is full", func() bool { return endpoint(r, "1").InFlight() == 1 })
		go func() { got <- r.Send(Request{Method: "GET"}) }()
		waiting(r, forward.KindRetry)
		r.Ask("GET", "/").Expect(t, 200, "ok")
		close(open)
		for range cap(got) {
			(<-got).Expect(t, 200, "slow")
		}
	})
	t.Run("another edge's request", func(t *testing.T) {
		r := NewRig(t, func(o *Options) { Patient(t)(o); receiving(o) })
		r.Configure(limited(policy.Service{MaxRequestsPerEndpoint: 10, Queue: long}))
		waits, open := gate("slow")
		a := Instance("a", "az1", "v1", NewOrigin(t, func(o *Origin, nc net.Conn, head string) bool {
			if strings.HasPrefix(head, "POST") {
				return waits(o, nc, head)
			}
			return Answering("ok")(o, nc, head)
		}).Address)
		a.Capacity = 1 // for other zones
		r.Register(a)
		first, second := make(chan Response, 1), make(chan hopped, 1)
		go func() { first <- r.Send(Request{Method: "POST"}) }()
		Eventually(t, "it has its capacity", func() bool { return endpoint(r, "a").InFlight() == 1 })
		go func() { second <- sendHop(r, "GET", from(r, "", func(h *hop.Request) { h.MayQueue = true })) }()
		waiting(r, forward.KindPeer)
		r.Ask("GET", "/").Expect(t, 200, "ok")
		close(open)
		(<-first).Expect(t, 200, "slow")
		if got := <-second; got.status != 200 {
			t.Errorf("%+v", got)
		}
	})
}

// TestReloadWhileABodyComes: a release is paused after the head of a request has come, and
// before its small body.
func TestReloadWhileABodyComes(t *testing.T) {
	r := NewRig(t, Patient(t))
	r.Configure(UsersConfig(federation.Permissive))
	r.Stage(Backend{"a", "az1", "v1", Answering("stable")}, Backend{"b", "az1", "v2", Answering("canary")})
	c := r.Dial()
	c.Send("POST / HTTP/1.1\r\nHost: users.test\r\n" + Tagged + "\r\nContent-Length: 10\r\n\r\nhello")
	Eventually(t, "its body is waited for", func() bool { return r.Forwarder.Receiving() == 1 })
	config := UsersConfig(federation.Permissive)
	config.Releases[0].Paused = true
	r.Configure(config)
	c.Send("world")
	c.Receive("POST").Expect(t, 200, "stable")
}
