package gateway_test

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/breaker"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/cors"
	"github.com/grayfed/grayfed/edge/filter/ratelimit"
	"github.com/grayfed/grayfed/edge/filter/rewrite"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/route"
)

func TestServeAllocatesNothing(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(*gateway.Config, *Options)
		spoil  func(*exchange.Exchange)
	}{
		{name: "untrusted"},
		{name: "round robin", change: func(c *gateway.Config, _ *Options) {
			c.Policies = map[string]policy.Service{"users": {Balance: policy.WeightedRoundRobin, MaxRequestsPerEndpoint: 10}}
		}},
		{name: "limits, queue, breaker and hash", change: func(c *gateway.Config, _ *Options) {
			steady, _ := breaker.Profile("steady")
			c.Policies = map[string]policy.Service{"users": {
				Balance: policy.ConsistentHash, Hash: []policy.HashKey{{Cookie: "c"}, {Query: "q"}, {ClientIP: true}},
				MaxRequestsPerEndpoint: 10, MaxRequestsPerService: 10, Queue: admission.Options{Size: 10, Wait: time.Second}, Breaker: &steady,
			}}
			c.Routes[0].PerTry = time.Second
		}},
		{name: "rate limit", change: func(c *gateway.Config, _ *Options) {
			c.Routes[0].Filters = []filter.Config{ratelimit.Options{RPM: ratelimit.MaxRPM, Burst: ratelimit.MaxBurst}}
		}},
		{name: "CORS", change: func(c *gateway.Config, _ *Options) {
			c.Routes[0].Filters = []filter.Config{cors.Options{AllowOrigins: []string{"https://*.test"}, ExposeHeaders: []string{"a"}}}
		}, spoil: func(x *exchange.Exchange) { x.Request.Header.Add("Origin", "https://app.test") }},
		{name: "spoofed fields", spoil: func(x *exchange.Exchange) {
			for _, name := range []string{"X-Forwarded-For", "X-Real-IP", "Forwarded", "X-Request-ID", "X-Forwarded-For"} {
				x.Request.Header.Add(name, "10.0.0.9")
			}
		}},
		{name: "trusted proxy", change: func(_ *gateway.Config, o *Options) {
			o.Gateway.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
		}, spoil: func(x *exchange.Exchange) { x.Request.Header.Add("X-Forwarded-For", "198.51.100.1, 192.0.2.9") }},
		{name: "forwarded before", spoil: func(x *exchange.Exchange) {
			x.Request.Header.Add("CDN-Loop", "there")
			x.Request.Header.Add("CDN-Loop", "grayfed, grayfed;a=b")
		}},
		{name: "lookalikes", spoil: func(x *exchange.Exchange) {
			x.Request.Header.Add("x_real_ip", "10.0.0.9")
			x.Request.Header.Add("X.Forwarded.For", "10.0.0.9")
		}},
		{name: "forwarded", change: func(_ *gateway.Config, o *Options) {
			o.Gateway.Forwarded, o.Edge = true, "edge-1"
			o.Gateway.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
		}, spoil: func(x *exchange.Exchange) {
			x.Request.Header.Add("X-Forwarded-For", "198.51.100.1, 2001:db8::9")
			x.Request.Header.Add("X-Forwarded-Port", "443")
		}},
		{name: "rewrites", change: func(c *gateway.Config, o *Options) {
			o.Edge = "edge-1"
			*ruleOf(&c.Routes[0]) = rewrite.Rule{
				Path: rewrite.Path{ReplacePrefix: &rewrite.Replacement{From: "/api", To: "/internal"}}, Host: rewrite.HostUpstream,
				Request: rewrite.Headers{
					Set: []rewrite.Header{{Name: "X-Seen-By", Value: "${edge} for ${client_ip}"}}, Remove: []string{"User-Agent"},
				},
				Response: rewrite.Headers{Add: []rewrite.Header{{Name: "X-Served-By", Value: "${instance}"}}},
			}
		}},
		{name: "header matcher", change: func(c *gateway.Config, _ *Options) {
			c.Routes[0].Headers = []route.Match{{Name: "Accept", Exact: "*/*"}}
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			g, prepare, x := Pipeline(t, test.change)
			once := func() {
				prepare(x)
				if test.spoil != nil {
					test.spoil(x)
				}
				g.Serve(x)
				if x.Response.Status != 200 {
					t.Fatalf("status %d", x.Response.Status)
				}
				g.Done(x, nil)
			}
			once() // the state is made with the first request
			if n := testing.AllocsPerRun(1000, once); n != 0 {
				t.Errorf("%v allocations per request", n)
			}
		})
	}
}

func BenchmarkServe(b *testing.B) {
	g, prepare, x := Pipeline(b, nil)
	b.ReportAllocs()
	for b.Loop() {
		prepare(x)
		g.Serve(x)
		g.Done(x, nil)
	}
}

// BenchmarkServeRoutes is the whole pipeline by number of routes, each of which
// is asked as often as the others.
func BenchmarkServeRoutes(b *testing.B) {
	for _, n := range []int{10, 10_000} {
		b.Run(fmt.Sprintf("routes=%d", n), func(b *testing.B) {
			g, prepare, x := Pipeline(b, func(c *gateway.Config, _ *Options) {
				c.Routes = make([]gateway.Route, n)
				for i := range c.Routes {
					c.Routes[i] = UsersRoute()
					c.Routes[i].ID = fmt.Sprintf("r%d", i)
					c.Routes[i].Path = fmt.Sprintf("/api/b%04d/{id:[0-9]+}/r%05d", i/100, i)
				}
			})
			path := []byte("/api/b0000/17/r00000")
			random := uint32(1)
			for b.Loop() {
				random = random*1664525 + 1013904223
				i := int(uint64(random) * uint64(n) >> 32)
				for d, bucket := 0, i/100; d < 4; d, bucket = d+1, bucket/10 {
					path[len("/api/b000")-d] = byte('0' + bucket%10)
				}
				for d, number := 0, i; d < 5; d, number = d+1, number/10 {
					path[len(path)-1-d] = byte('0' + number%10)
				}
				prepare(x)
				x.Request.Path = exchange.View(path)
				g.Serve(x)
				g.Done(x, nil)
				if x.Response.Status != 200 {
					b.Fatal(x.Response.Status, string(path))
				}
			}
		})
	}
}

// BenchmarkPrepare is what BenchmarkServe spends on making the request.
func BenchmarkPrepare(b *testing.B) {
	_, prepare, x := Pipeline(b, nil)
	for b.Loop() {
		prepare(x)
	}
}
