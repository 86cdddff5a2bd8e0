package ratelimit_test

import (
	"context"
	"flag"
	"math/big"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth/methodtest"
	"github.com/grayfed/grayfed/edge/filter/concurrency"
	"github.com/grayfed/grayfed/edge/filter/ratelimit"
	"github.com/grayfed/grayfed/edge/gateway"
	"github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/identity"
	"github.com/grayfed/grayfed/edge/quota"
	"github.com/grayfed/grayfed/edge/quota/redis"
	"github.com/grayfed/grayfed/edge/quota/redis/redistest"
)

var figures = flag.Bool("quotabench", false, "measure the cost of a request") //nolint:gochecknoglobals // a flag

func newRoute() filter.Route {
	return filter.Route{ID: "a", Host: filter.NewHost(filter.HostOptions{})}
}

func compile(t testing.TB, route filter.Route, configs ...filter.Config) *filter.Chain {
	t.Helper()
	chain, err := filter.Compile(configs, route, nil)
	if err != nil {
		t.Fatal(err)
	}
	return chain
}

// run returns the reason of the reply to a request, or "ok". The request stays in flight.
func run(chain *filter.Chain, r *filter.Request) string {
	reply := chain.Request(r)
	if chain.Response(r); reply != nil {
		return reply.Reason
	}
	return "ok"
}

func from(client string, fields ...string) *filter.Request {
	return methodtest.Request(client, fields...)
}

func with(fields ...string) *filter.Request { return from("192.0.2.1", fields...) }

func expect(t *testing.T, chain *filter.Chain, r *filter.Request, reason, remaining string) {
	t.Helper()
	got := run(chain, r)
	if left, _ := r.Response.Header.GetName("X-RateLimit-Remaining"); got != reason || left != remaining {
		t.Errorf("%v: got %s with %q remaining, want %s with %q", r.Request.Header.All(), got, left, reason, remaining)
	}
}

func TestHeaders(t *testing.T) {
	rig := methodtest.NewRig(t, ratelimit.Limits{{Name: "address", RPM: 2, Burst: 9, Key: []string{"client_ip"}}}, ratelimit.Options{RPM: 1, Burst: 1})
	for _, want := range []struct {
		status int
		state  string
	}{{200, `"address";r=8;t=30, "default";r=0;t=60`}, {429, `"address";r=8;t=`}} {
		a := rig.Ask("GET", "/")
		if a.Expect(t, want.status, ""); !strings.HasPrefix(a.Header.Get("RateLimit"), want.state) ||
			!slices.Equal(a.Header.Values("RateLimit-Policy"), []string{`"address";q=2;w=60, "default";q=1;w=60`}) ||
			a.Header.Get("X-RateLimit-Remaining") != "0" {
			t.Errorf("%d: %v", want.status, a.Header)
		}
		if retry := a.Header.Get("Retry-After"); (want.status == 429) != strings.HasSuffix(a.Header.Get("RateLimit"), `"default";r=0;t=`+retry) {
			t.Errorf("%d: %v", want.status, a.Header)
		}
	}
	methodtest.Logged(rig, "rate_limit default")
}

func TestKeys(t *testing.T) {
	path := func(p string) *filter.Request { r := with(); r.Path = p; return r }
	host := func(h string) *filter.Request { r := with(); r.Authority = h; return r }
	claim := func(client, name string, value any) *filter.Request {
		r := from(client)
		r.Identity, _ = identity.New(map[string]any{name: value})
		return r
	}
	long := strings.Repeat("x", 30_000)
	for name, c := range map[string]struct {
		key                []string
		first, same, other *filter.Request
	}{
		"IPv4":          {[]string{"client_ip"}, from("192.0.2.1"), from("::ffff:192.0.2.1"), from("192.0.2.2")},
		"IPv6":          {[]string{"client_ip"}, from("2001:db8::1"), from("2001:db8::ffff:0:0:2"), from("2001:db8:0:1::1")},
		"no address":    {[]string{"client_ip"}, from("unknown"), from(""), from("::")},
		"header":        {[]string{"header X-Key"}, with("x-key: a"), from("::1", "X-KEY: a"), with("x-key: b")},
		"long header":   {[]string{"header x-key"}, with("x-key: " + long + "a"), with("x-key: " + long + "a"), with("x-key: " + long + "b")},
		"no header":     {[]string{"header x-key"}, with(), with("x-key: "), from("192.0.2.2")},
		"forged as one": {[]string{"header x-key"}, with(), with(), with("x-key: \x01\xc0\x00\x02\x01")},
		"host":          {[]string{"header host"}, host("a.test"), host("A.test.:80"), host("b.test")},
		"path":          {[]string{"path"}, path("/a"), path("/a"), path("/b")},
		"claim":         {[]string{"claim org"}, claim("::1", "org", 7), claim("10.0.0.1", "org", 7), claim("::1", "org", 8)},
		"API key":       {[]string{"api_key"}, claim("::1", "api_key", "a"), claim("10.0.0.1", "api_key", "a"), claim("::1", "sub", "a")},
		"several":       {[]string{"header a", "header b"}, with("a: xy", "b: z"), with("b: z", "a: xy"), with("a: x", "b: yz")},
	} {
		t.Run(name, func(t *testing.T) {
			chain := compile(t, newRoute(), ratelimit.Options{RPM: 1, Key: c.key})
			expect(t, chain, c.first, "ok", "0")
			expect(t, chain, c.same, "rate-limited", "0")
			expect(t, chain, c.other, "ok", "0")
		})
	}
}

func TestRepeatedKeyIsRefused(t *testing.T) {
	chain := compile(t, newRoute(), ratelimit.Options{RPM: 1, Key: []string{"header x-key"}})
	expect(t, chain, with("x-key: a", "X-Key: b"), "ambiguous-header", "")
	expect(t, chain, with("x-key: a", "x_key: b"), "ambiguous-header", "")
	expect(t, chain, with("x-key: a", "x-keys: b"), "ok", "0")
}

func TestOnlyRoutesOfAWorkspaceShareALimit(t *testing.T) {
	route := newRoute()
	ask := func(workspace, id string, shared bool, reason string) {
		t.Helper()
		route.Workspace, route.ID = workspace, id
		expect(t, compile(t, route, ratelimit.Options{Name: "plan", RPM: 1, Shared: shared}), with(), reason, "0")
	}
	ask("team", "a", true, "ok")
	ask("team", "b", true, "rate-limited")
	ask("other", "c", true, "ok")
	ask("team", "d", false, "ok")
	ask("team", "e", false, "ok")
	ask("team", "e", false, "rate-limited")
}

func TestRefusedRequestCostsNothing(t *testing.T) {
	for reason, second := range map[string]filter.Config{
		"rate-limited":        ratelimit.Options{Name: "key", RPM: 1, Key: []string{"header x-key"}},
		"concurrency-limited": concurrency.Limits{{Max: 1, Key: []string{"header x-key"}}},
	} {
		chain := compile(t, newRoute(), ratelimit.Options{RPM: 1, Burst: 2}, second)
		var got []string
		for _, key := range []string{"a", "a", "a", "b", "c"} {
			got = append(got, run(chain, with("x-key: "+key)))
		}
		if want := []string{"ok", reason, reason, "ok", "rate-limited"}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

func TestCost(t *testing.T) {
	chain := compile(t, newRoute(), ratelimit.Options{RPM: 1, Burst: 100, Cost: ratelimit.Cost{Tokens: 2, Header: "x-cost", ResponseHeader: "x-used"}})
	expect(t, chain, with(), "ok", "98")
	expect(t, chain, with("x-cost: 0"), "ok", "96")
	expect(t, chain, with("x-cost: 16"), "ok", "80")
	for _, garbage := range []string{"-5", "+5", "1e3", "1.5", "0x10", "1, 50", "٥"} {
		expect(t, chain, with("x-cost: "+garbage), "invalid-cost", "")
	}
	expect(t, chain, with("x-cost: 1", "x-cost: 50"), "invalid-cost", "")
	expect(t, chain, with("x_cost: 50"), "invalid-cost", "")
	expect(t, chain, with("x-cost: 18446744073709551617"), "cost-above-burst", "")
	expect(t, chain, with("x-cost: 81"), "rate-limited", "80")
	used := func(value string) *filter.Request { r := with(); r.Response.Header.Add("X-Used", value); return r }
	expect(t, chain, used("30"), "ok", "50")
	expect(t, chain, used("-30"), "ok", "48")
	expect(t, chain, used("99999999999999999999"), "ok", "0")
	expect(t, chain, with(), "rate-limited", "0")
}

func TestDryRunTakesNothing(t *testing.T) {
	chain, r := compile(t, newRoute(), ratelimit.Options{RPM: 1}), with()
	r.DryRun = true
	expect(t, chain, r, "ok", "")
	expect(t, chain, with(), "ok", "0")
}

// FuzzCost checks that no request passes for less than its header says.
func FuzzCost(f *testing.F) {
	for _, seed := range []string{"", "0", "7", "-1", " 5", "1001", "18446744073709551617"} {
		f.Add(seed, seed)
	}
	f.Fuzz(func(t *testing.T, cost, key string) {
		chain := compile(t, newRoute(), ratelimit.Options{RPM: 1, Burst: 1000, Key: []string{"header x-key"}, Cost: ratelimit.Cost{Header: "x-cost"}})
		r := with("x-cost: "+cost, "x-key: "+key)
		if run(chain, r) != "ok" {
			return
		}
		left, _ := r.Response.Header.GetName("X-RateLimit-Remaining")
		remaining, _ := new(big.Int).SetString(left, 10)
		claimed, ok := new(big.Int).SetString("0"+strings.TrimSpace(cost), 10)
		if !ok || remaining.Int64() > 999 || claimed.Add(claimed, remaining).Cmp(big.NewInt(1000)) > 0 {
			t.Errorf("cost %q left %s", cost, left)
		}
	})
}

// pipeline returns a function that passes one request through a gateway with these filters.
func pipeline(t *testing.T, host *filter.Host, filters ...filter.Config) func() {
	g, prepare, x := gatewaytest.Pipeline(t, func(c *gateway.Config, o *gatewaytest.Options) { c.Routes[0].Filters, o.Gateway.Host = filters, host })
	return func() {
		prepare(x)
		g.Serve(x)
		if g.Done(x, nil); x.Response.Status != 200 {
			t.Fatalf("status %d", x.Response.Status)
		}
	}
}

// TestQuotaFigures measures what a limit adds to a request. The short form checks only allocations.
func TestQuotaFigures(t *testing.T) {
	client := redis.New(redis.Options{Addresses: []string{redistest.Start(t).Address}, Timeout: time.Minute})
	store := quota.NewStore(quota.Options{Redis: client, Timeout: time.Minute})
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = store.Run(ctx) })
	defer func() { cancel(); running.Wait(); _ = client.Close() }()

	floor := pipeline(t, nil)
	for scope, goal := range map[string]time.Duration{"local": 300, "global": 500} {
		host := filter.NewHost(filter.HostOptions{})
		filter.Singleton(host, func() *quota.Store { return store })
		serve := pipeline(t, host, ratelimit.Options{RPS: ratelimit.MaxRPS, Burst: ratelimit.MaxBurst, Scope: scope, Key: []string{"client_ip"}})
		// The average is rounded down, which leaves out the few calls to Redis.
		allocations := testing.AllocsPerRun(20_000, serve)
		if allocations > 0 {
			t.Errorf("%s: %v allocations", scope, allocations)
		}
		if !*figures {
			continue
		}
		const rounds, requests = 5000, 100 // short rounds, so that the median has no interruption
		var times [2][]time.Duration
		for range rounds {
			for i, serve := range []func(){floor, serve} {
				began := time.Now()
				for range requests {
					serve()
				}
				times[i] = append(times[i], time.Since(began)/requests)
			}
		}
		slices.Sort(times[0])
		slices.Sort(times[1])
		without, with := times[0][rounds/2], times[1][rounds/2]
		t.Logf("%s quota: %v and %v allocations per request (goal: %v, 0); the pipeline takes %.2f times its floor of %v",
			scope, with-without, allocations, goal, float64(with)/float64(without), without)
		if with-without > goal {
			t.Fail()
		}
	}
}

func BenchmarkLocalLimit(b *testing.B) {
	chain, r := compile(b, newRoute(), ratelimit.Options{RPS: ratelimit.MaxRPS, Burst: ratelimit.MaxBurst, Key: []string{"client_ip"}}), with()
	b.ReportAllocs()
	for b.Loop() {
		r.Reset()
		r.Response.Reset()
		r.Client = "192.0.2.1"
		run(chain, r)
	}
}
