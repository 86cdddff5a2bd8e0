package gateway_test

import (
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/ratelimit"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

func TestRefusals(t *testing.T) {
	r := NewRig(t, nil)
	o := NewOrigin(t, Answering("stable"))
	config := UsersConfig(federation.Strict)
	config.Routes[0].Path = "/users/**"
	config.Routes[0].Methods = []string{"GET", "POST"}
	r.Configure(config)
	r.Register(Instance("v1-a", "az1", "v1", o.Address))

	for _, test := range []struct {
		name, method, path string
		fields             []string
		status             int
		reason             string
	}{
		{"no route", "GET", "/orders", nil, 404, "no-route"},
		{"method", "DELETE", "/users/1", nil, 405, "method-not-allowed"},
		{"path above root", "GET", "/users/../../x", nil, 400, "malformed-path"},
		{"encoded NUL", "GET", "/users/%00", nil, 400, "malformed-path"},
		{"two tags", "GET", "/users/1", []string{Tagged, Tagged}, 400, "malformed-tag"},
		{"tag with a space", "GET", "/users/1", []string{"x-release-tag: a b"}, 400, "malformed-tag"},
		{"long tag", "GET", "/users/1", []string{"x-release-tag: " + strings.Repeat("a", 129)}, 400, "malformed-tag"},
		{"no canary", "GET", "/users/1", []string{Tagged}, 503, "no-canary-usable"},
	} {
		t.Run(test.name, func(t *testing.T) {
			a := r.Ask(test.method, test.path, test.fields...)
			if reason := a.Problem(t); a.StatusCode != test.status || reason != test.reason {
				t.Errorf("got %d %s, want %d %s", a.StatusCode, reason, test.status, test.reason)
			}
			if a.Header.Get("X-Request-ID") == "" {
				t.Error("no request id")
			}
			if want := map[int]string{405: "GET, POST"}[test.status]; a.Header.Get("Allow") != want {
				t.Errorf("Allow %q, want %q", a.Header.Get("Allow"), want)
			}
			if has := a.Header.Get("Retry-After") == "1"; has != (test.status == 503) {
				t.Errorf("Retry-After %q with %d", a.Header.Get("Retry-After"), test.status)
			}
		})
	}
	if o.Heads.Load() != 0 {
		t.Errorf("%d requests reached the origin: %q", o.Heads.Load(), o.Last())
	}

	// The negative twin: what is well formed gets through, in normal form.
	r.Ask("GET", "/users/./%7e1//x", "x-release-tag: unheard-of.Tag_1").Expect(t, 200, "stable")
	if head := o.Last(); !strings.HasPrefix(head, "GET /users/~1/x HTTP/1.1\r\n") || !strings.Contains(head, "unheard-of.Tag_1") {
		t.Errorf("forwarded %q", head)
	}
	// A refusal ends neither connection nor pipeline.
	c := r.Dial()
	c.Ask("GET", "/orders").Expect(t, 404, "no-route")
	if a := c.Ask("HEAD", "/orders"); a.StatusCode != http.StatusNotFound || a.Text != "" || a.ContentLength <= 0 {
		t.Errorf("HEAD: %d, length %d, body %q", a.StatusCode, a.ContentLength, a.Text)
	}
	c.Ask("GET", "/users/1").Expect(t, 200, "stable")
}

func TestNothingConfigured(t *testing.T) {
	r := NewRig(t, nil)
	r.Ask("GET", "/users/1").Expect(t, 404, "no-route")
	r.Configure(UsersConfig(federation.Strict))
	r.Ask("GET", "/users/1").Expect(t, 503, "no-instance")
	r.Register(Instance("v1-a", "az1", "v9", RefusingAddress(t)))
	r.Ask("GET", "/users/1").Expect(t, 503, "no-instance")
}

func TestConfigIsRefusedAsAWhole(t *testing.T) {
	r := NewRig(t, nil)
	o := NewOrigin(t, Answering("stable"))
	r.Configure(UsersConfig(federation.Strict))
	r.Register(Instance("v1-a", "az1", "v1", o.Address))
	for name, spoil := range map[string]func(*gateway.Config){
		"path":       func(c *gateway.Config) { c.Routes[0].Path = "nonsense" },
		"twice":      func(c *gateway.Config) { c.Routes = append(c.Routes, c.Routes[0]) },
		"retries":    func(c *gateway.Config) { c.Routes[0].Retries = policy.MaxRetries + 1 },
		"rate limit": func(c *gateway.Config) { c.Routes[0].Filters = []filter.Config{ratelimit.Options{}} },
	} {
		config := UsersConfig(federation.Strict)
		spoil(&config)
		if err := r.Gateway.SetConfig(config); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	r.Ask("GET", "/users/1").Expect(t, 200, "stable")
}

func TestRateLimit(t *testing.T) {
	r := NewRig(t, nil)
	o := NewOrigin(t, Answering("stable"))
	config := UsersConfig(federation.Strict)
	config.Routes[0].Filters = []filter.Config{ratelimit.Options{RPM: 1, Burst: 3}}
	config.Routes = append(config.Routes, gateway.Route{Route: route.Route{ID: "free", Path: "/free", Service: "users"}})
	r.Configure(config)
	r.Register(Instance("v1-a", "az1", "v1", o.Address))

	for remaining := 2; remaining >= 0; remaining-- {
		// Its own refusals bear it too, and count.
		if remaining == 1 {
			a := r.Ask("GET", "/users/1", Tagged)
			a.Expect(t, 503, "no-canary-usable")
			if got := a.Header.Get("X-RateLimit-Remaining"); got != "1" {
				t.Errorf("remaining %q on a refusal", got)
			}
			continue
		}
		a := r.Ask("GET", "/users/1")
		a.Expect(t, 200, "stable")
		if got := a.Header.Get("X-RateLimit-Remaining"); got != strconv.Itoa(remaining) {
			t.Errorf("remaining %q, want %d", got, remaining)
		}
	}
	a := r.Ask("GET", "/users/1")
	a.Expect(t, 429, "rate-limited")
	if a.Problem(t); a.Header.Get("X-RateLimit-Remaining") != "0" {
		t.Errorf("remaining %q", a.Header.Get("X-RateLimit-Remaining"))
	}
	if seconds, err := strconv.Atoi(a.Header.Get("Retry-After")); err != nil || seconds < 1 || seconds > 60 {
		t.Errorf("Retry-After %q", a.Header.Get("Retry-After"))
	}
	if got := r.Ask("POST", "/users/1", "Content-Type: application/grpc").Header.Get("Grpc-Status"); got != "8" {
		t.Errorf("grpc-status %q, want RESOURCE_EXHAUSTED", got)
	}
	// The twins: another route has no limit, and an unchanged limit goes on
	// over a new configuration, while a changed one begins again.
	if a := r.Ask("GET", "/free"); a.StatusCode != http.StatusOK || a.Header.Get("X-RateLimit-Remaining") != "" {
		t.Errorf("%d, remaining %q", a.StatusCode, a.Header.Get("X-RateLimit-Remaining"))
	}
	r.Configure(config)
	r.Ask("GET", "/users/1").Expect(t, 429, "")
	config.Routes[0].Filters = []filter.Config{ratelimit.Options{RPM: 1, Burst: 1}}
	r.Configure(config)
	r.Ask("GET", "/users/1").Expect(t, 200, "")
}

func TestTagModes(t *testing.T) {
	r := NewRig(t, func(o *Options) { o.Gateway.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")} })
	stable, canary := NewOrigin(t, Answering("stable")), NewOrigin(t, Answering("canary"))
	config := UsersConfig(federation.Strict)
	config.Routes[0].Tags = route.TagsTrusted
	r.Configure(config)
	r.Register(Instance("v1-a", "az1", "v1", stable.Address), Instance("v2-a", "az1", "v2", canary.Address))

	r.As("10.1.2.3")
	r.Ask("GET", "/", Tagged).Expect(t, 200, "canary")
	if !strings.Contains(canary.Last(), Tagged) {
		t.Errorf("the tag of a trusted peer did not go on: %q", canary.Last())
	}
	r.As("192.0.2.1")
	a := r.Ask("GET", "/", Tagged, Explain)
	a.Expect(t, 200, "stable")
	if got := a.Header.Get("x-gray-decision"); !strings.HasPrefix(got, "rung=baseline-local; reason=tag-not-trusted") {
		t.Errorf("decision %q", got)
	}
	if strings.Contains(stable.Last(), "x-release-tag") {
		t.Errorf("a tag that does not count went on: %q", stable.Last())
	}
	// The header is for routes that allow it and requests that ask for it.
	if a := r.Ask("GET", "/"); a.Header.Get("x-gray-decision") != "" {
		t.Error("explained unasked")
	}
	if a := r.Ask("GET", "/", "x-gray-explain: 2"); a.Header.Get("x-gray-decision") != "" {
		t.Error("explained on another word")
	}
	config.Routes[0].Explain = false
	r.Configure(config)
	if a := r.Ask("GET", "/", Explain); a.Header.Get("x-gray-decision") != "" {
		t.Error("explained where the route forbids it")
	}
	// A peer that cannot be told is not trusted.
	r.Remote.Store(&exchange.Conn{})
	r.Ask("GET", "/", Tagged).Expect(t, 200, "stable")
}

func TestForwardedFields(t *testing.T) {
	r := NewRig(t, func(o *Options) {
		o.Gateway.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("2001:db8::/32")}
	})
	o := NewOrigin(t, Answering("stable"))
	r.Configure(UsersConfig(federation.Strict))
	r.Register(Instance("v1-a", "az1", "v1", o.Address))

	const generated = "(generated)"
	all := []string{
		"X-Forwarded-For: 198.51.100.7", "X-Forwarded-Proto: https", "X-Forwarded-Host: evil.test",
		"X-Real-IP: 198.51.100.7", "X-Request-ID: id-1", "X-Forwarded-Port: 443", "Forwarded: for=198.51.100.7",
	}
	for n, test := range []struct {
		name, peer string
		fields     []string
		want       string // For, Proto, Host, Real-IP, Request-ID, Port, Forwarded
		client     string // in the access log
	}{
		{"nothing, untrusted", "192.0.2.1", nil, "192.0.2.1;http;users.test;192.0.2.1;(generated);80;", "192.0.2.1"},
		{"nothing, trusted", "10.0.0.1", nil, "10.0.0.1;http;users.test;10.0.0.1;(generated);80;", "10.0.0.1"},
		{"all, untrusted", "192.0.2.1", all, "192.0.2.1;http;users.test;192.0.2.1;(generated);80;", "192.0.2.1"},
		{"all, trusted", "10.0.0.1", all, "198.51.100.7, 10.0.0.1;https;evil.test;198.51.100.7;id-1;443;for=198.51.100.7", "198.51.100.7"},
		{"all twice, untrusted", "192.0.2.1", append(all[:len(all):len(all)], all...), "192.0.2.1;http;users.test;192.0.2.1;(generated);80;", "192.0.2.1"},
		{"letter case", "192.0.2.1", []string{"x-FORWARDED-for: 1.1.1.1", "X-REAL-ip: 1.1.1.1"}, "192.0.2.1;http;users.test;192.0.2.1;(generated);80;", "192.0.2.1"},
		{"mapped peer", "::ffff:10.0.0.1", all[:1], "198.51.100.7, 10.0.0.1;http;users.test;198.51.100.7;(generated);80;", "198.51.100.7"},
		{"v6 peer", "2001:db8::1", all[:1], "198.51.100.7, 2001:db8::1;http;users.test;198.51.100.7;(generated);80;", "198.51.100.7"},
		{"chain", "10.0.0.1", []string{"X-Forwarded-For: 1.1.1.1, 198.51.100.7, 10.0.0.2"},
			"1.1.1.1, 198.51.100.7, 10.0.0.2, 10.0.0.1;http;users.test;198.51.100.7;(generated);80;", "198.51.100.7"},
		{"chain in two fields", "10.0.0.1", []string{"X-Forwarded-For: 198.51.100.7", "X-Forwarded-For: 10.0.0.2"},
			"198.51.100.7, 10.0.0.2, 10.0.0.1;http;users.test;198.51.100.7;(generated);80;", "198.51.100.7"},
		{"all trusted", "10.0.0.1", []string{"X-Forwarded-For: 10.0.0.3, 10.0.0.2"},
			"10.0.0.3, 10.0.0.2, 10.0.0.1;http;users.test;10.0.0.3;(generated);80;", "10.0.0.3"},
		{"rubbish in the chain", "10.0.0.1", []string{"X-Forwarded-For: 1.1.1.1, rubbish, 10.0.0.2"},
			"1.1.1.1, rubbish, 10.0.0.2, 10.0.0.1;http;users.test;10.0.0.2;(generated);80;", "10.0.0.2"},
		{"commas alone", "10.0.0.1", []string{"X-Forwarded-For: ,, ,"}, ",, ,, 10.0.0.1;http;users.test;10.0.0.1;(generated);80;", "10.0.0.1"},
		{"only real ip", "10.0.0.1", []string{"X-Real-IP: 198.51.100.7"}, "10.0.0.1;http;users.test;198.51.100.7;(generated);80;", "198.51.100.7"},
		{"rubbish from a trusted peer", "10.0.0.1", []string{"X-Real-IP: rubbish", "X-Forwarded-Proto: gopher", "X-Request-ID: a b"},
			"10.0.0.1;http;users.test;10.0.0.1;(generated);80;", "10.0.0.1"},
		{"two ids from a trusted peer", "10.0.0.1", []string{"X-Request-ID: a", "X-Request-ID: b"}, "10.0.0.1;http;users.test;10.0.0.1;a;80;", "10.0.0.1"},
		{"long id", "10.0.0.1", []string{"X-Request-ID: " + strings.Repeat("a", 129)}, "10.0.0.1;http;users.test;10.0.0.1;(generated);80;", "10.0.0.1"},
		{"two protos from a trusted peer", "10.0.0.1", []string{"X-Forwarded-Proto: https", "X-Forwarded-Proto: https"},
			"10.0.0.1;http;users.test;10.0.0.1;(generated);80;", "10.0.0.1"},
	} {
		t.Run(test.name, func(t *testing.T) {
			r.As(test.peer)
			r.Ask("GET", "/", test.fields...).Expect(t, 200, "stable")
			head := o.Last()
			id := Field(head, "X-Request-ID")
			if len(id) == 32 && strings.Trim(id, "0123456789abcdef") == "" {
				id = generated
			}
			got := strings.Join([]string{
				Field(head, "X-Forwarded-For"), Field(head, "X-Forwarded-Proto"), Field(head, "X-Forwarded-Host"),
				Field(head, "X-Real-IP"), id, Field(head, "X-Forwarded-Port"), Field(head, "Forwarded"),
			}, ";")
			if got != test.want {
				t.Errorf("got  %s\nwant %s", got, test.want)
			}
			id = Field(head, "X-Request-ID")
			Eventually(t, "its line in the access log", func() bool {
				return strings.Count(r.Log.String(), "\n") == n+1 && strings.Contains(r.Log.String(), `"id":"`+id+`"`)
			})
			lines := strings.Split(strings.TrimSpace(r.Log.String()), "\n")
			if last := lines[len(lines)-1]; !strings.Contains(last, `"client_address":"`+test.client+`"`) {
				t.Errorf("client is not %s: %s", test.client, last)
			}
		})
	}
}

func TestRequestIDsDiffer(t *testing.T) {
	r := NewRig(t, nil)
	o := NewOrigin(t, Answering("stable"))
	r.Configure(UsersConfig(federation.Strict))
	r.Register(Instance("v1-a", "az1", "v1", o.Address))
	c := r.Dial()
	seen := make(map[string]bool)
	for range 50 {
		c.Ask("GET", "/")
		seen[Field(o.Last(), "X-Request-ID")] = true
	}
	if len(seen) != 50 {
		t.Errorf("%d different ids of 50", len(seen))
	}
}

// TestEmptyTag: services that pass the field on, though the request has none, send an
// empty one. It is no tag, also beside one.
func TestEmptyTag(t *testing.T) {
	r := NewRig(t, nil)
	r.Configure(UsersConfig(federation.Strict))
	r.Stage(Backend{"stable", "az1", "v1", Answering("stable")}, Backend{"canary", "az1", "v2", Answering("canary")})
	r.Ask("GET", "/", "x-release-tag:").Expect(t, 200, "stable")
	r.Ask("GET", "/", "x-release-tag:", Tagged).Expect(t, 200, "canary")
}
