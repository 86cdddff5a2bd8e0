package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
)

func testJob() job {
	return job{Dir: "/tmp/run", target: target{Address: "127.0.0.1:20001", certificate: certificate{PairFile: "/pair.pem"}},
		Stable: "127.0.0.1:20002", Canary: "127.0.0.1:20003", Tag: canaryRelease, Workers: 2, OpenFiles: 65536}
}

func testRender(t *testing.T, name string, data any) string {
	t.Helper()
	g := testGroup(t)
	must(t, g.render(name, name, data))
	text, err := os.ReadFile(g.path(name))
	must(t, err)
	return string(text)
}

func TestProxyTemplates(t *testing.T) {
	logging, secure, h2c := testJob(), testJob(), testJob()
	logging.AccessLog, logging.Root = true, true
	secure.protocol, h2c.protocol = protocol{TLS: true, HTTP2: true}, protocol{HTTP2: true}
	edge := edge{target: testJob().target, location: threeZones[0]}
	edgeLogging, edgeSecure := edge, edge
	edgeLogging.AccessLog, edgeLogging.Peers = true, []string{testJob().Stable, testJob().Canary}
	edgeSecure.TLS = true
	for _, c := range []struct {
		name    string
		data    any
		with    []string
		without []string
	}{
		{"nginx.conf", testJob(), []string{"worker_processes 2;", "access_log off;", "listen 127.0.0.1:20001 ", `"v2-beta" canary;`}, []string{"log_format", "user root"}},
		{"nginx.conf", logging, []string{"log_format", "access_log /tmp/run/access.log", "user root root;"}, []string{"access_log off"}},
		{"nginx.conf", secure, []string{"listen 127.0.0.1:20001 ssl http2 ", "ssl_certificate /pair.pem;", "ssl_protocols TLSv1.3;", "Ciphersuites TLS_AES_128_GCM_SHA256;"}, nil},
		{"nginx.conf", h2c, []string{"listen 127.0.0.1:20001 http2 "}, []string{"ssl"}},
		{"haproxy.cfg", secure, []string{"ssl crt /pair.pem alpn h2,http/1.1\n", "ssl-min-ver TLSv1.3", "bind-ciphersuites TLS_AES_128_GCM_SHA256", "X-Forwarded-Proto https\n"}, nil},
		{"haproxy.cfg", h2c, []string{"backlog 4096 proto h2\n", "X-Forwarded-Proto http\n"}, []string{"ssl"}},
		{"Caddyfile", secure, []string{"https://:20001 {", "tls /pair.pem /pair.pem {", "protocols h1 h2\n", "protocols tls1.3"}, nil},
		{"Caddyfile", h2c, []string{"http://:20001 {", "protocols h1 h2c\n"}, []string{"tls"}},
		{"grayfed-edge.yaml", edgeSecure, []string{"  tls:\n", `cert_file: "/pair.pem"`, `key_file: "/pair.pem"`}, nil},
		{"haproxy.cfg", testJob(), []string{"nbthread 2\n", "bind 127.0.0.1:20001 ", "-m str v2-beta", "server canary 127.0.0.1:20003 "}, nil},
		{"Caddyfile", testJob(), []string{"http://:20001 {", "protocols h1\n", "x-release-tag v2-beta", "@canary 127.0.0.1:20003"}, nil},
		{"grayfed-edge.yaml", edge, []string{"address: 127.0.0.1:20001\n", "access: false\n", "id: az1-edge\n", "region: east\n", "peers: []\n"}, []string{"access: true", "tls"}},
		{"grayfed-edge.yaml", edgeLogging, []string{"access: true\n", `peers: ["127.0.0.1:20002", "127.0.0.1:20003"]`}, []string{"access: false"}},
	} {
		text := testRender(t, c.name, c.data)
		for _, want := range c.with {
			if !strings.Contains(text, want) {
				t.Errorf("%s lacks %q:\n%s", c.name, want, text)
			}
		}
		for _, not := range c.without {
			if strings.Contains(text, not) {
				t.Errorf("%s has %q:\n%s", c.name, not, text)
			}
		}
		for _, header := range []string{"X-Request-ID", "X-Real-IP"} {
			if !strings.HasPrefix(c.name, "grayfed") && !strings.Contains(text, header) {
				t.Errorf("%s does not set %s", c.name, header)
			}
		}
	}
}

// The fake grayfed accepts anything, so the real decoder checks the generated files.
func TestGrayfedConfigurationIsValid(t *testing.T) {
	b := testBench(t, "")
	for want, s := range map[[3]int]setup{
		{250, 1, 1}: manyRoutes(250, 100),
		{7, 7, 0}:   {routes: serviceRoutes(7), protocol: protocol{TLS: true}, accessLog: true},
	} {
		g := testGroup(t)
		_, _, err := b.startFederation(t.Context(), g, threeZones, s)
		must(t, err)
		report, err := config.Validate([]string{g.path("az1.yaml"), g.path("documents.yaml")})
		must(t, err)
		d := report.Documents
		if got := [3]int{len(d.Routes), len(d.Services), len(d.Releases)}; got != want {
			t.Errorf("routes, services and releases: %v, want %v", got, want)
		}
	}
}

func TestMissingTemplateKeyIsAnError(t *testing.T) {
	wantError(t, testGroup(t).render("x", "wrk.lua", map[string]any{"Host": loadHost}), "Paths")
	wantError(t, testGroup(t).render("x", "absent", nil), "absent")
}

func TestManyRoutes(t *testing.T) {
	for _, c := range []struct{ n, bucket, buckets int }{{10, 100, 1}, {100, 100, 1}, {1000, 100, 10}, {10000, 100, 100}, {10000, 10000, 1}} {
		buckets := make(map[string]int)
		names := make(map[string]bool)
		s, hits := manyRoutes(c.n, c.bucket), make(map[string]int)
		id := regexp.MustCompile(`/\d+/`)
		for _, path := range s.paths {
			hits[id.ReplaceAllString(path, "/{id:[0-9]+}/")]++
		}
		for _, route := range s.routes {
			prefix, _, _ := strings.Cut(route.Path, "{")
			buckets[prefix]++
			names[route.Name] = true
			if hits[route.Path] != 10000/c.n {
				t.Fatalf("route %s is hit %d times", route.Path, hits[route.Path])
			}
		}
		if len(buckets) != c.buckets || len(names) != c.n {
			t.Errorf("%d routes: %d buckets, %d names; want %d buckets", c.n, len(buckets), len(names), c.buckets)
		}
		for prefix, n := range buckets {
			if n > c.bucket {
				t.Errorf("%d routes share %s, at most %d may", n, prefix, c.bucket)
			}
		}
	}
}
