package edge

import (
	"bufio"
	"crypto/sha256"
	"flag"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/quota/redis/redistest"
)

var quotaBench = flag.Bool("quotabench", false, "measure the accuracy of quotas under load") //nolint:gochecknoglobals // a flag

// startQuotaEdges starts edges with routes that each are "id: NAME, MORE KEYS" and have the path /NAME.
// The API keys "one" and "two" are valid. redis may be nil.
func startQuotaEdges(t *testing.T, n int, redis *config.Redis, routes ...string) (edges []*running) {
	t.Helper()
	etcd, _ := startEtcd(t)
	origin := gatewaytest.NewOrigin(t, gatewaytest.Answering("ok"))
	documents := fmt.Sprintf(`- { apiVersion: grayfed/v1, kind: Authenticator, metadata: { name: keys },
    spec: { api_keys: { keys: [{ name: one, hash: "sha256:%x" }, { name: two, hash: "sha256:%x" }] } } }
`, sha256.Sum256([]byte(quotaKey+"one")), sha256.Sum256([]byte(quotaKey+"two")))
	for _, route := range routes {
		name, _, _ := strings.Cut(strings.TrimPrefix(route, "id: "), ",")
		documents += fmt.Sprintf("- { %s, path: /%s, upstream: 'http://%s', timeouts: { request: 20s } }\n", route, name, origin.Address)
	}
	secrets := t.TempDir()
	writeFile(t, filepath.Join(secrets, "denied"), "192.0.2.1\n")
	for i := range n {
		p := settings(t, fmt.Sprint("az", i+1), etcd)
		p.Redis, p.Secrets.Folder = redis, secrets
		p.Gossip.SuspicionMultiplier = 10 // an edge on a busy machine is not dead
		writeFile(t, p.Documents, documents)
		edges = append(edges, start(t, p))
	}
	for _, e := range edges {
		e.ready()
		e.awaitQuotaMetric("edges", float64(n))
	}
	return edges
}

const quotaKey = "0123456789abcdef0123456789abcdef"

func (r *running) quotaMetric(name string) float64 {
	families, _ := r.edge.metrics.Gather()
	for _, f := range families {
		if f.GetName() == "grayfed_quota_"+name {
			return f.GetMetric()[0].GetGauge().GetValue() + f.GetMetric()[0].GetCounter().GetValue()
		}
	}
	return 0
}

func (r *running) awaitQuotaMetric(name string, want float64) {
	r.t.Helper()
	gatewaytest.Eventually(r.t, fmt.Sprint(name, " is ", want), func() bool { return r.quotaMetric(name) == want })
}

// quotaClient is one connection to an edge.
type quotaClient struct {
	net.Conn
	reader *bufio.Reader
}

func (r *running) quotaClient() quotaClient {
	conn, err := net.Dial("tcp", r.edge.data.mainListener().Address().String())
	if err != nil {
		r.t.Fatal(err)
	}
	return quotaClient{conn, bufio.NewReader(conn)}
}

// status returns the status of a request, or 0 if it failed.
func (c quotaClient) status(path, key string) int {
	_, _ = io.WriteString(c, "GET "+path+" HTTP/1.1\r\nHost: a.test\r\nX-API-Key: "+quotaKey+key+"\r\n\r\n")
	response, err := http.ReadResponse(c.reader, nil)
	if err != nil {
		return 0
	}
	_ = response.Body.Close()
	return response.StatusCode
}

func (r *running) expectStatuses(path, key string, want ...int) {
	r.t.Helper()
	c := r.quotaClient()
	defer c.Close()
	for i := range want {
		if got := c.status(path, key); got != want[i] {
			r.t.Errorf("%s with key %q, request %d: got %d, want %v", path, key, i+1, got, want)
		}
	}
}

func TestQuotasAcrossEdges(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t)
	const plan = "auth: keys, rate_limit: { name: plan, shared: true, rpm: 1, burst: 4, key: api_key, scope: global }"
	edges := startQuotaEdges(t, 2, &config.Redis{Addresses: []string{server.Address}, Timeout: patience}, "id: a, "+plan, "id: b, "+plan)
	edges[0].expectStatuses("/a", "one", 200, 200, 200)
	edges[1].expectStatuses("/b", "one", 200, 429)
	edges[0].expectStatuses("/a", "one", 429)

	server.Kill()
	edges[0].expectStatuses("/a", "two", 200, 200, 429)
	edges[0].awaitQuotaMetric("redis_up", 0)
	edges[1].stop()
	edges[0].awaitQuotaMetric("edges", 1)
}

func TestOrderOfAddressesAuthAndLimits(t *testing.T) {
	t.Parallel()
	e := startQuotaEdges(t, 1, nil,
		"id: a, auth: keys, rate_limit: [{ name: all, rpm: 1, burst: 2, scope: global }, { rpm: 1, burst: 6, key: client_ip }]",
		"id: b, auth: keys, addresses: { deny_file: denied }")[0]
	routes, err := e.api.Routes(t.Context())
	if must(t, err); fmt.Sprint(routes.Routes[0].RateLimits) != "[{1 6 [client_ip] false} {1 2 [] true}]" {
		t.Errorf("the API lists the limits %+v", routes.Routes[0].RateLimits)
	}
	e.expectStatuses("/a", "wrong", 401, 401, 401) // strangers do not drain the limit of all
	e.expectStatuses("/a", "one", 200, 200, 429, 429)
	e.expectStatuses("/a", "wrong", 401, 429) // guessing ends
	gatewaytest.Eventually(t, "a warning", func() bool { return strings.Contains(e.log.String(), "redis is not configured") })

	e.expectStatuses("/b", "wrong", 401)
	writeFile(t, filepath.Join(e.edge.bootstrap.Secrets.Folder, "denied"), "127.0.0.0/8\n")
	gatewaytest.Eventually(t, "the file is read again", func() bool {
		status, _, _ := e.get("/b", "")
		return status == http.StatusForbidden
	})
}

// TestQuotaFigures sends requests on 64 connections and counts those that pass. The short form
// only checks that none fails.
func TestQuotaFigures(t *testing.T) {
	const rps, keys = 1000, 200
	length := 50 * time.Millisecond
	if *quotaBench {
		length = 10 * time.Second
	}
	server := redistest.Start(t)
	redis := &config.Redis{Addresses: []string{server.Address}, Timeout: 100 * time.Millisecond, DialTimeout: time.Second}
	global := fmt.Sprintf("rate_limit: { rps: %d, scope: global }", rps)
	edges := startQuotaEdges(t, 3, redis, fmt.Sprintf("id: local, rate_limit: { rps: %d }", rps), "id: even, "+global, "id: uneven, "+global,
		"id: below, "+global, "id: killed, "+global, "id: gone, "+global, "id: keys, rate_limit: { rps: 100, scope: global, key: header x-api-key }")
	sum := func(metric string) (n float64) {
		for _, e := range edges {
			n += e.quotaMetric(metric)
		}
		return n
	}
	// With a pace, each connection sends that many requests a second, and all should pass.
	measure := func(what, path string, edges []*running, pace int, goal float64) {
		var sent, passed atomic.Int64
		var clients sync.WaitGroup
		waits, calls, began := sum("redis_waits_total"), sum("redis_calls_total"), time.Now()
		for i := range 64 {
			c := edges[i%len(edges)].quotaClient()
			clients.Go(func() {
				defer c.Close()
				for n := 0; time.Since(began) < length; n++ {
					if pace > 0 {
						time.Sleep(time.Until(began.Add(time.Duration(64*n+i) * time.Second / time.Duration(64*pace))))
					}
					if status := c.status(path, fmt.Sprint(sent.Add(1)%keys)); status == http.StatusOK {
						passed.Add(1)
					} else if status != http.StatusTooManyRequests {
						t.Errorf("%s: status %d", what, status)
						return
					}
				}
			})
		}
		clients.Wait()
		limit := rps + rps*time.Since(began).Seconds()
		if pace > 0 {
			limit = float64(sent.Load())
		}
		off, waited := 100*(float64(passed.Load())/limit-1), 100*(sum("redis_waits_total")-waits)/float64(sent.Load())
		t.Logf("%s: %d of %d passed, %+.2f%% from %.0f (goal: %v%%); %.2f%% waited for Redis (goal: 1%%), %.0f calls",
			what, passed.Load(), sent.Load(), off, limit, goal, waited, sum("redis_calls_total")-calls)
		if *quotaBench && (math.Abs(off) > goal || waited >= 1 && what != "warming up") {
			t.Fail()
		}
	}
	measure("one edge", "/local", edges[:1], 0, 1)
	measure("three edges with Redis", "/even", edges, 0, 3)
	measure("three edges with Redis, 8 to 1 to 1", "/uneven", append(slices.Repeat(edges[:1], 7), edges...), 0, 3)
	measure("three edges with Redis, at 90% of the limit", "/below", edges, 14, 3)
	measure("warming up", "/keys", edges, 30, 3)
	measure("three edges with Redis, 200 keys below their limits", "/keys", edges, 30, 3)
	var killer sync.WaitGroup
	defer killer.Wait()
	killer.Go(func() { time.Sleep(length / 2); server.Kill() })
	measure("three edges, Redis killed half-way", "/killed", edges, 0, 10)
	measure("three edges, Redis gone", "/gone", edges, 0, 10)
}
