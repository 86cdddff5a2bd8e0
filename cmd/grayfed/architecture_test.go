package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"path"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/grayfed/grayfed"

// mayImport is the architecture: what each package may import of this module
// (by path below it; "x/*" is x's children) and of others (by module or package
// prefix), besides the standard library. A package that is not listed fails,
// so that a new one is placed on purpose. Tests are exempt.
var mayImport = map[string][]string{
	"federation":               {},
	"federation/clients":       {},
	"federation/wait":          {},
	"federation/guard":         {},
	"federation/rollout":       {"federation", "github.com/cespare/xxhash/v2"},
	"federation/gossip":        {"federation", "federation/consistency", "federation/wait", "federation/guard", "github.com/hashicorp/memberlist", "github.com/hashicorp/go-msgpack"},
	"registry":                 {"federation", "federation/wait", "registry/disk", "registry/etcd", "go.etcd.io/etcd/client/v3", "go.etcd.io/etcd/api/v3"},
	"registry/bundle":          {"federation", "federation/wait", "registry/etcd", "go.etcd.io/etcd/client/v3", "go.etcd.io/etcd/api/v3"},
	"registry/disk":            {"federation", "go.etcd.io/etcd/api/v3"},
	"registry/etcd":            {"federation/wait", "go.etcd.io/etcd/client/v3", "go.etcd.io/etcd/api/v3", "go.uber.org/zap", "google.golang.org/grpc"},
	"registry/dns":             {"federation", "federation/guard", "federation/wait", "github.com/miekg/dns"},
	"edge/exchange":            {},
	"edge/socket":              {"golang.org/x/sys/unix"},
	"edge/socket/sockettest":   {"golang.org/x/sys/unix"},
	"edge/tunnel":              {"federation/guard", "edge/exchange"},
	"edge/codec":               {"federation/guard", "edge/exchange"},
	"edge/http1":               {"edge/codec", "edge/exchange", "edge/socket", "edge/tunnel"},
	"edge/http2":               {"edge/codec", "edge/exchange", "edge/socket", "edge/tunnel", "golang.org/x/net/http2"},
	"edge/certs":               {"edge/exchange", "federation"},
	"edge/listen":              {"federation/clients", "federation/guard", "edge/exchange", "edge/socket"},
	"edge/gateway":             {"federation", "federation/guard", "edge/exchange", "edge/route", "edge/filter", "edge/filter/forwarded", "edge/forward", "edge/forward/policy", "edge/grpcwire", "edge/lane", "edge/observe", "edge/releasetag"},
	"edge/lane":                {"federation", "federation/rollout", "edge/codec", "edge/exchange", "edge/filter", "edge/forward/policy", "edge/route", "edge/releasetag"},
	"edge/release":             {"edge/api", "edge/config", "edge/lane", "edge/route", "federation", "federation/rollout", "federation/wait", "registry/releasestate", "edge/releasetag"},
	"edge/releasetag":          {"federation", "federation/wait"},
	"registry/releasestate":    {"federation/rollout", "federation/wait", "registry/etcd", "go.etcd.io/etcd/client/v3", "go.etcd.io/etcd/api/v3"},
	"edge/gateway/gatewaytest": {"federation", "edge/*", "edge/forward/policy", "chaos/lab/freeport"},
	"edge/forward":             {"federation", "edge/exchange", "edge/route", "edge/forward/*", "edge/grpcwire", "edge/balance", "edge/health", "edge/breaker", "edge/admission", "edge/identity"},
	"edge/forward/hop":         {"federation", "edge/exchange"},
	"edge/forward/policy":      {"edge/codec", "edge/exchange", "edge/balance", "edge/breaker", "edge/admission", "edge/identity"},
	"edge/grpcwire":            {"edge/exchange"},
	"edge/identity":            {},
	"edge/filter":              {"federation", "federation/guard", "edge/codec", "edge/exchange", "edge/identity", "edge/route"},
	// For every filter without a line of its own. Filters never import each other.
	"edge/filter/*":      {"federation", "edge/exchange", "edge/codec", "edge/identity", "edge/route", "edge/filter"},
	"edge/filter/auth":   {"federation", "edge/exchange", "edge/identity", "edge/route", "edge/filter", "github.com/google/cel-go"},
	"edge/filter/auth/*": {"federation", "federation/wait", "edge/exchange", "edge/codec", "edge/identity", "edge/filter", "edge/filter/auth"},
	"edge/route":         {"federation"},
	"edge/balance":       {"federation"},
	"edge/health":        {"federation", "federation/wait", "federation/guard"},
	"edge/breaker":       {"edge/exchange", "federation", "github.com/sony/gobreaker/v2"},
	"edge/admission":     {"federation", "federation/wait"},
	"edge/observe":       {"edge/exchange", "federation", "federation/wait"},
	"edge/config":        {"federation", "federation/rollout", "edge/route", "edge/exchange", "edge/filter", "edge/filter/*", "edge/filter/auth/*", "edge/forward/policy", "edge/balance", "edge/breaker", "edge/admission", "edge/quota", "go.yaml.in/yaml/v3"},
	"edge/api":           {"federation", "federation/rollout"},
	// What a program does beside serving: it speaks the API alone.
	"edge/api/registrar":  {"edge/api", "federation"},
	"edge/admin":          {"federation/rollout", "edge/api", "edge/certs", "edge/config", "edge/workspace", "edge/exchange", "edge/codec", "edge/http1", "edge/listen", "edge/socket", "federation", "federation/guard", "registry", "github.com/gorilla/mux", "golang.org/x/time/rate"},
	"edge":                {"federation", "federation/*", "registry", "registry/*", "edge/*", "edge/filter/*", "edge/forward/policy", "edge/quota/redis", "failover", "failover/*"},
	"failover":            {"federation"},
	"failover/consul":     {"failover", "federation", "federation/wait", "github.com/hashicorp/consul/api"},
	"failover/dnsserver":  {"failover", "federation", "federation/wait", "federation/clients", "federation/guard", "github.com/miekg/dns", "golang.org/x/net/ipv4", "golang.org/x/net/ipv6"},
	"chaos":               {"federation/guard", "federation/rollout", "edge/api", "edge/socket", "chaos/*", "chaos/lab/freeport", "go.yaml.in/yaml/v3", "golang.org/x/net/dns/dnsmessage"},
	"chaos/fault":         {"federation/guard", "federation/rollout", "edge/api", "federation"},
	"chaos/report":        {},
	"chaos/lab":           {"chaos/lab/freeport", "federation/guard", "edge/api", "edge/config", "go.etcd.io/etcd/client/v3", "go.uber.org/zap", "google.golang.org/grpc", "golang.org/x/sys/unix"},
	"chaos/lab/freeport":  {},
	"chaos/lab/etcd":      {"go.etcd.io/etcd/server/v3/embed", "go.uber.org/zap"},
	"chaos/lab/sample":    {"edge/api", "edge/api/registrar", "federation"},
	"cmd/peerbench":       {"chaos/lab/freeport", "edge/api", "federation", "federation/rollout", "github.com/prometheus/procfs", "go.etcd.io/etcd/client/v3", "go.uber.org/zap", "golang.org/x/sync/errgroup", "golang.org/x/sys/unix"},
	"cmd/grayfed":         {"cmd/grayfed/releaseview", "edge/preview/client", "edge/releasetag", "edge/filter/auth/apikey", "federation/rollout", "edge", "edge/api", "edge/api/registrar", "federation", "federation/wait", "edge/config", "chaos", "chaos/*", "chaos/lab/*", "github.com/coreos/go-systemd/v22/daemon", "github.com/spf13/cobra", "go.yaml.in/yaml/v3", "golang.org/x/sys/unix"},
	"deploy/container":    {"github.com/google/go-containerregistry/pkg", "golang.org/x/crypto/x509roots/fallback/bundle"},
	"deploy/systemd":      {}, // a test of the unit
	"deploy/loadbalancer": {}, // a test of the files there
	"deploy/prometheus":   {}, // a test of the files there
	"deploy/policy":       {}, // a test of the files there
	"deploy/consul":       {}, // a test of edges with Consul
	// Everyday troubles, for a test of edge.
	"edge/simulation": {"edge/exchange", "edge/gateway", "edge/forward", "edge/health", "edge/route", "federation"},
	// What package edge assembles, in addition to the request path.
	"edge/addressguard":   {"edge/config", "federation", "federation/members", "federation/wait"},
	"edge/logging":        {"federation/guard"},
	"edge/workspace":      {"federation/rollout", "edge/api", "edge/config", "edge/exchange", "edge/route", "federation", "federation/consistency", "federation/wait", "registry/bundle"},
	"edge/reload":         {"edge/api", "edge/config", "federation", "federation/wait"},
	"failover/controller": {"edge/api", "edge/route", "failover", "failover/*", "federation", "federation/gossip", "federation/members", "federation/wait"},
	"federation/members":  {"federation"},
	// The check of an edge's views against those of its siblings.
	"federation/consistency": {"federation", "federation/wait"},
	// The login verifies ID tokens as the method jwt does.
	"edge/filter/auth/oidc": {"federation", "federation/wait", "edge/exchange", "edge/identity", "edge/route", "edge/filter", "edge/filter/auth", "edge/filter/auth/jwt", "golang.org/x/crypto/chacha20poly1305"},
	// Tokens are verified by jwx.
	"edge/filter/auth/jwt": {"federation", "federation/wait", "edge/exchange", "edge/codec", "edge/identity", "edge/filter", "edge/filter/auth", "github.com/lestrrat-go/jwx/v3"},
	// Previews, on edges and on laptops.
	"edge/preview":        {"edge/api", "edge/codec", "edge/config", "edge/exchange", "edge/http1", "edge/http2", "edge/preview/wire", "edge/releasetag", "federation", "github.com/coder/websocket", "golang.org/x/time/rate"},
	"edge/preview/wire":   {"github.com/coder/websocket"},
	"edge/preview/client": {"edge/api", "edge/preview/wire", "github.com/coder/websocket", "golang.org/x/time/rate"},
	// The status of a release, for people.
	"cmd/grayfed/releaseview": {"edge/api", "federation/rollout"},
	// Methods of authentication that need a library.
	"edge/filter/auth/basic":    {"federation", "edge/exchange", "edge/identity", "edge/filter", "edge/filter/auth", "golang.org/x/crypto/bcrypt"},
	"edge/filter/auth/external": {"federation", "edge/codec", "edge/exchange", "edge/grpcwire", "edge/identity", "edge/filter", "edge/filter/auth", "google.golang.org/protobuf"},
	// Protected routes, for the tests of methods.
	"edge/filter/auth/methodtest": {"federation", "edge/*", "edge/filter/auth", "edge/gateway/gatewaytest"},
	// Quotas: the buckets of an edge, and the filters that use them.
	"edge/quota":              {"federation", "federation/wait", "edge/codec", "edge/exchange", "edge/filter"},
	"edge/quota/redis":        {"edge/quota", "github.com/redis/go-redis/v9"},
	"edge/filter/ratelimit":   {"federation", "edge/codec", "edge/exchange", "edge/filter", "edge/quota"},
	"edge/filter/concurrency": {"federation", "edge/exchange", "edge/filter", "edge/quota"},
	// Real agents for the tests of others.
	"edge/quota/redis/redistest": {"chaos/lab/freeport"},
	"registry/etcdtest":          {"go.etcd.io/etcd/server/v3/embed", "go.uber.org/zap"},
	"failover/consul/consultest": {"github.com/hashicorp/consul/api"},
	"edge/filter/auth/authtest":  {"github.com/zitadel/oidc/v3", "github.com/go-jose/go-jose/v4", "golang.org/x/oauth2"},
	// Edges as processes, for the tests of deploy.
	"deploy/sitetest": {"edge/api", "edge/api/registrar", "federation"},
}

// pure packages decide; they measure and trace nothing.
var pure = []string{"federation", "federation/rollout", "federation/clients", "federation/guard", "edge/exchange", "edge/socket", "edge/tunnel", "edge/codec", "edge/http1", "edge/http2", "edge/route", "edge/filter/rewrite", "edge/balance", "failover"}

// everywhere else, evidence is free.
var evidence = []string{"github.com/prometheus/client_golang", "go.opentelemetry.io/otel"}

type listed struct {
	ImportPath string
	Standard   bool
	Imports    []string
}

func TestArchitecture(t *testing.T) {
	packages, standard := list(t)
	for _, p := range packages {
		name := strings.TrimPrefix(strings.TrimPrefix(p.ImportPath, module), "/")
		allowed, known := mayImport[name]
		if !known {
			allowed, known = mayImport[path.Dir(name)+"/*"]
		}
		if !known {
			t.Errorf("package %s has no place in the architecture: give it one in mayImport", name)
			continue
		}
		for _, imported := range p.Imports {
			if standard[imported] || permitted(name, allowed, imported) {
				continue
			}
			t.Errorf("%s imports %s, which is not its to import", name, imported)
		}
	}
	for name := range mayImport {
		if path.Base(name) != "*" && !slices.ContainsFunc(packages, func(p listed) bool { return p.ImportPath == module+"/"+name }) {
			t.Errorf("the architecture lists %s, which does not exist", name)
		}
	}
}

func permitted(name string, allowed []string, imported string) bool {
	if own, ours := strings.CutPrefix(imported, module+"/"); ours {
		if strings.HasSuffix(own, "test") && !strings.HasSuffix(name, "test") {
			return false // what tests run on is no part of the program
		}
		return slices.Contains(allowed, own) || slices.Contains(allowed, path.Dir(own)+"/*")
	}
	below := func(prefix string) bool { return imported == prefix || strings.HasPrefix(imported, prefix+"/") }
	return slices.ContainsFunc(allowed, below) ||
		!slices.Contains(pure, name) && slices.ContainsFunc(evidence, below)
}

// list asks the go command for this module's packages and for which of their
// imports are the standard library's.
func list(t *testing.T) (packages []listed, standard map[string]bool) {
	t.Helper()
	command := exec.Command("go", "list", "-deps", "-json=ImportPath,Standard,Imports", module+"/...")
	var stderr bytes.Buffer
	command.Stderr = &stderr
	out, err := command.Output()
	if err != nil {
		t.Fatalf("go list: %v: %s", err, stderr.Bytes())
	}
	standard = make(map[string]bool)
	for decoder := json.NewDecoder(bytes.NewReader(out)); ; {
		var p listed
		if err := decoder.Decode(&p); errors.Is(err, io.EOF) {
			return packages, standard
		} else if err != nil {
			t.Fatal(err)
		}
		if p.Standard {
			standard[p.ImportPath] = true
		} else if strings.HasPrefix(p.ImportPath, module+"/") {
			packages = append(packages, p)
		}
	}
}
