package redis_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/grayfed/grayfed/edge/filter/auth/methodtest"
	"github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/quota"
	"github.com/grayfed/grayfed/edge/quota/redis"
	"github.com/grayfed/grayfed/edge/quota/redis/redistest"
	"github.com/grayfed/grayfed/failover/consul/consultest"
	"github.com/grayfed/grayfed/federation"
)

var long = flag.Bool("quotabench", false, "also let the masters of Sentinel and Cluster fail") //nolint:gochecknoglobals // a flag

func TestMain(m *testing.M) { goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction(redistest.Redialer)) }

// patience is longer than a busy machine stands still.
const patience = 20 * time.Second

// edge is one of three edges.
type edge struct {
	*quota.Store
	t       *testing.T
	metrics *prometheus.Registry
	log     gatewaytest.LogBuffer
}

func newEdge(t *testing.T, opts redis.Options) *edge {
	if opts.Timeout == 0 {
		opts.Timeout = patience
	}
	client, e := redis.New(opts), &edge{t: t, metrics: prometheus.NewRegistry()}
	e.Store = quota.NewStore(quota.Options{Redis: client, Timeout: opts.Timeout, Secret: []byte("secret"), Registerer: e.metrics, Log: slog.New(slog.NewTextHandler(&e.log, nil))})
	e.SetEdges(3)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = e.Run(ctx) })
	t.Cleanup(func() { cancel(); _ = client.Close(); running.Wait() })
	return e
}

func at(address string) redis.Options { return redis.Options{Addresses: []string{address}} }

// slow returns a limit that gains nothing during a test.
func (e *edge) slow(burst int) *quota.Limit {
	return e.Limit("team", "plan", quota.Rate{Tokens: 1, Period: time.Hour, Burst: burst}, true)
}

func (e *edge) metric(name string) float64 {
	families, _ := e.metrics.Gather()
	for _, f := range families {
		if f.GetName() == "grayfed_quota_"+name {
			return f.GetMetric()[0].GetGauge().GetValue() + f.GetMetric()[0].GetCounter().GetValue()
		}
	}
	e.t.Fatalf("no metric %s", name)
	return 0
}

func (e *edge) logged(text string) {
	e.t.Helper()
	gatewaytest.Eventually(e.t, "logged "+text, func() bool { return strings.Contains(e.log.String(), text) })
}

func key(value string) *quota.Key {
	k := new(quota.Key)
	quota.ParseKeyRule([]string{"header x-key"}, new(federation.FieldErrors)).Read(methodtest.Request("192.0.2.1", "x-key: "+value), k)
	return k
}

func take(l *quota.Limit, k *quota.Key, cost int64) quota.Decision {
	d := l.Take(k, cost)
	if w := d.Pending; w != nil {
		ctx, cancel := context.WithTimeout(context.Background(), w.Timeout())
		defer cancel()
		w.Wait(ctx)
		return w.End(false)
	}
	return d
}

func drain(l *quota.Limit, k *quota.Key) (n int) {
	for take(l, k, 1).Allowed {
		n++
	}
	return n
}

func expect[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func TestSlowLimitIsExactOnAnyEdge(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t)
	a, b := newEdge(t, at(server.Address)), newEdge(t, at(server.Address))
	for remaining := int64(9); remaining >= 6; remaining-- {
		expect(t, "remaining", take(a.slow(10), key("password"), 1).Remaining, remaining)
	}
	expect(t, "a cost above the rest passes", take(b.slow(10), key("password"), 7).Allowed, false)
	server.CLI("script", "flush")
	expect(t, "the other edge", drain(b.slow(10), key("password")), 6)
	if d := take(a.slow(10), key("password"), 1); d.Allowed || d.Reset < 59*time.Minute || d.Reset > time.Hour {
		t.Errorf("the first edge again: %+v", d)
	}
	expect(t, "another key", drain(a.slow(10), key("other")), 10)
	expect(t, "another workspace", drain(a.Limit("other", "plan", quota.Rate{Tokens: 1, Period: time.Hour, Burst: 10}, true), key("password")), 10)

	calls := a.metric("redis_calls_total")
	for range 10_000 {
		take(a.slow(10), key("password"), 1)
	}
	expect(t, "calls for a refused flood", a.metric("redis_calls_total"), calls)
	for name := range strings.FieldsSeq(server.CLI("keys", "*")) {
		if ttl, _ := strconv.Atoi(server.CLI("ttl", name)); len(name) != 32 || ttl == -1 || ttl > 10*3600+1 {
			t.Errorf("Redis has %q for %d s", name, ttl)
		}
	}
}

func TestBatchesNeitherExceedTheLimitNorStayAtAnEdge(t *testing.T) {
	t.Parallel()
	const burst = 30_000
	server := redistest.Start(t)
	edges := []*edge{newEdge(t, at(server.Address)), newEdge(t, at(server.Address)), newEdge(t, at(server.Address))}
	var passed atomic.Int64
	var running sync.WaitGroup
	for i := range 64 {
		running.Go(func() { passed.Add(int64(drain(edges[i%3].slow(burst), key("a")))) })
	}
	running.Wait()
	expect(t, "64 clients", passed.Load(), burst)
	if calls := edges[0].metric("redis_calls_total"); calls > burst/10 {
		t.Errorf("%v calls of one edge", calls)
	}

	for range 1000 {
		take(edges[0].slow(burst), key("b"), 1)
	}
	// An edge that has seen the bucket empty would not ask again, so each try is a new edge.
	rest := 0
	gatewaytest.Eventually(t, "an idle edge gives its tokens back", func() bool {
		time.Sleep(300 * time.Millisecond)
		e := newEdge(t, at(server.Address))
		e.SetEdges(burst) // takes no batches
		l := e.slow(burst)
		for cost := int64(1 << 14); cost > 0; cost /= 2 {
			if take(l, key("b"), cost).Allowed {
				rest += int(cost)
			}
		}
		return rest >= burst-1000
	})
	expect(t, "tokens for others", rest, burst-1000)
}

func TestCostOfAResponseReachesOtherEdges(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t)
	a, b := newEdge(t, at(server.Address)), newEdge(t, at(server.Address))
	take(a.slow(100), key("a"), 1)
	a.slow(100).Charge(key("a"), 89)
	expect(t, "remaining", take(a.slow(100), key("a"), 1).Remaining, 9)
	expect(t, "the other edge", drain(b.slow(100), key("a")), 9)
}

func TestRedisFails(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(s *redistest.Server, l *redistest.Link, on bool){
		"killed": func(s *redistest.Server, _ *redistest.Link, on bool) {
			if on {
				s.Kill()
			} else {
				s.Restart()
			}
		},
		"frozen":      func(s *redistest.Server, _ *redistest.Link, on bool) { s.Freeze(on) },
		"partitioned": func(_ *redistest.Server, l *redistest.Link, on bool) { l.Cut.Store(on) },
		"full": func(s *redistest.Server, _ *redistest.Link, on bool) {
			s.CLI("config", "set", "maxmemory", map[bool]string{true: "1", false: "0"}[on])
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redistest.Start(t)
			link := server.Link()
			e := newEdge(t, redis.Options{Addresses: []string{link.Address}, Timeout: 500 * time.Millisecond})
			// A busy machine may make Redis look slow, so each try has a new key.
			tries := 0
			useRedis := func(cost int64) (k *quota.Key) {
				gatewaytest.Eventually(t, "Redis decides", func() bool {
					tries++
					k = key(strconv.Itoa(tries))
					return e.metric("redis_up") == 1 && take(e.slow(90), k, cost).Remaining == 90-cost
				})
				return k
			}
			k := useRedis(30)
			fault(server, link, true)
			waits, failures := e.metric("redis_waits_total"), e.metric("redis_failures_total")
			expect(t, "a third of the rest", drain(e.slow(90), k), 20)
			expect(t, "a third for a new key", drain(e.slow(90), key("new")), 30)
			if waits = e.metric("redis_waits_total") - waits; waits > 1 {
				t.Errorf("%v requests waited", waits)
			}
			expect(t, "redis_up", e.metric("redis_up"), 0)
			e.logged(`level=WARN msg="redis failed`)
			// By then the call that failed has ended too. A late answer to it would refill the bucket.
			gatewaytest.Eventually(t, "a probe has failed", func() bool { return e.metric("redis_failures_total") >= failures+2 })
			fault(server, link, false)
			useRedis(1)
			e.logged("redis answers again")
			expect(t, "the empty bucket afterwards", drain(e.slow(90), k), 0)
		})
	}
}

func TestTLSAndPassword(t *testing.T) {
	t.Parallel()
	files := consultest.Issue(t, "127.0.0.1")
	server := redistest.Start(t, "port 0", "tls-port $PORT", "tls-auth-clients no", "tls-cert-file "+files.ServerCert, "tls-key-file "+files.ServerKey,
		"user default off", "user edge on >right ~grayfed:* +evalsha +eval +time +get +set")
	pem, _ := os.ReadFile(files.CA)
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(pem)
	for _, c := range []struct {
		roots          *x509.CertPool
		password, want string
	}{{trusted, "right", "<nil>"}, {trusted, "wrong", "WRONGPASS"}, {x509.NewCertPool(), "right", "unknown authority"}} {
		client := redis.New(redis.Options{
			Addresses: []string{server.Address}, Prefix: "grayfed:", Timeout: patience,
			Username: "edge", Password: func() (string, error) { return c.password, nil },
			TLS: func(host string) *tls.Config { return &tls.Config{ServerName: host, RootCAs: c.roots} },
		})
		err := client.Do(t.Context(), []quota.Call{{Interval: 1, Window: 1}})
		if _ = client.Close(); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("got %v, want %s", err, c.want)
		}
	}
}

// expectOneLimit waits until two edges use the same buckets, for keys in all slots of a cluster.
func expectOneLimit(t *testing.T, a, b *edge, round string) {
	t.Helper()
	tries := 0
	gatewaytest.Eventually(t, round+": two edges share their buckets", func() bool {
		time.Sleep(20 * time.Millisecond)
		for range 30 {
			tries++
			k := key(round + strconv.Itoa(tries))
			if take(a.slow(9), k, 2).Remaining != 7 || take(b.slow(9), k, 2).Remaining != 5 {
				return false
			}
		}
		return true
	})
}

func TestSentinel(t *testing.T) {
	t.Parallel()
	master := redistest.Start(t, "repl-diskless-sync-delay 0")
	if *long {
		replica := redistest.Start(t, "replicaof 127.0.0.1 "+master.Port)
		gatewaytest.Eventually(t, "replication", func() bool { return strings.Contains(replica.CLI("info"), "master_link_status:up") })
	}
	sentinel := redistest.Start(t, "sentinel monitor quotas 127.0.0.1 "+master.Port+" 1", "sentinel down-after-milliseconds quotas 1000", "requirepass watch")
	opts := redis.Options{Addresses: []string{sentinel.Address}, Master: "quotas", SentinelPassword: "watch", Timeout: time.Second}
	a, b := newEdge(t, opts), newEdge(t, opts)
	expectOneLimit(t, a, b, "before")
	if *long {
		gatewaytest.Eventually(t, "Sentinel knows the replica", func() bool {
			return strings.Contains(sentinel.CLI("-a", "watch", "sentinel", "replicas", "quotas"), "master-link-status\nok")
		})
		master.Kill()
		expectOneLimit(t, a, b, "after")
	}
}

func TestCluster(t *testing.T) {
	t.Parallel()
	nodes, replicas := make([]*redistest.Server, 1), "0"
	if *long {
		nodes, replicas = make([]*redistest.Server, 6), "1"
	}
	create := []string{"--cluster", "create"}
	for i := range nodes {
		nodes[i] = redistest.Start(t, "cluster-enabled yes", "cluster-node-timeout 1000", "repl-diskless-sync-delay 0")
		create = append(create, nodes[i].Address)
	}
	if *long {
		nodes[0].CLI(append(create, "--cluster-replicas", replicas, "--cluster-yes")...)
	} else {
		nodes[0].CLI("cluster", "addslotsrange", "0", "16383")
	}
	for _, node := range nodes {
		gatewaytest.Eventually(t, "the cluster is ready", func() bool {
			return strings.Contains(node.CLI("cluster", "info"), "cluster_state:ok") && !strings.Contains(node.CLI("info"), "master_link_status:down")
		})
	}
	opts := redis.Options{Addresses: []string{nodes[0].Address}, Cluster: true, Timeout: time.Second}
	a, b := newEdge(t, opts), newEdge(t, opts)
	expectOneLimit(t, a, b, "before")
	if *long {
		nodes[0].Kill()
		expectOneLimit(t, a, b, "after")
	}
}

func TestCallWithoutAnAnswerIsNotRepeated(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, "cluster-enabled yes", "cluster-announce-ip 127.0.0.1")
	link := server.Link()
	server.CLI("config", "set", "cluster-announce-port", strings.TrimPrefix(link.Address, "127.0.0.1:"))
	server.CLI("cluster", "addslotsrange", "0", "16383")
	gatewaytest.Eventually(t, "the cluster is ready", func() bool { return strings.Contains(server.CLI("cluster", "info"), "cluster_state:ok") })
	for _, cluster := range []bool{false, true} {
		client := redis.New(redis.Options{Addresses: []string{link.Address}, Cluster: cluster, Prefix: fmt.Sprint(cluster), Timeout: patience})
		defer client.Close()
		ask := func(most int64, lose bool) (granted int64) {
			link.LoseAnswers.Store(lose)
			calls := []quota.Call{{Interval: time.Hour, Window: 10 * time.Hour, MaxDebt: 10 * time.Hour, Most: most}}
			if err := client.Do(t.Context(), calls); (err != nil) != lose {
				t.Fatalf("cluster: %v, answer lost: %v, but got %v", cluster, lose, err)
			}
			return calls[0].Granted
		}
		ask(1, false)
		ask(1, true)
		expect(t, fmt.Sprint("tokens left, cluster: ", cluster), ask(10, false), 8)
	}
}
