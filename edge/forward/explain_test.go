package forward_test

import (
	"flag"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

var update = flag.Bool("update", false, "write the golden files again")

// write puts an explanation down for people to review.
func write(e *gateway.Explanation, out *strings.Builder) {
	fmt.Fprintf(out, "status %d, reason %s, path %s, route %q, service %q, tag %q counts %v, release %q, subset %q\n",
		e.Status, e.Reason, e.Path, e.Route, e.Service, e.Tag.Value, e.Tag.Accepted, e.Release, e.Subset)
	if e.Detail != "" {
		fmt.Fprintf(out, "  detail: %s\n", e.Detail)
	}
	if e.Allow != "" {
		fmt.Fprintf(out, "  allow: %s\n", e.Allow)
	}
	for _, s := range e.Steps {
		mark := " "
		if s.Chosen {
			mark = ">"
		}
		fmt.Fprintf(out, "%s %-19s %-9s %-4s %5.1f%% weight %d of %d: %s\n", mark, s.Rung, s.Subset, s.Zone, s.SharePercent, s.Weight, s.Full, s.Why)
	}
	if e.Chosen != nil {
		fmt.Fprintf(out, "  chosen %s on %s\n", e.Chosen.Instance.ID, e.Chosen.Rung)
	}
	for _, next := range e.Next {
		fmt.Fprintf(out, "  then %s on %s\n", next.Instance.ID, next.Rung)
	}
	for _, near := range e.NearMisses {
		fmt.Fprintf(out, "  near %s: %s\n", near.Route.ID, strings.Join(near.Needs, " and "))
	}
	if e.Panicking {
		out.WriteString("  panicking\n")
	}
}

// explainStage is the federation that the golden file is about.
func explainStage(t *testing.T) *Rig {
	t.Helper()
	r := NewRig(t, func(o *Options) {
		FirstByID(o)
		o.PanicThreshold = 10
		o.Gateway.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}
	})
	config := UsersConfig(federation.Permissive)
	config.Routes[0].Path = "/users/**"
	config.Routes[0].Methods = []string{"GET", "POST"}
	trusted := UsersRoute()
	trusted.ID, trusted.Path, trusted.Tags = "trusted", "/internal", route.TagsTrusted
	config.Routes = append(config.Routes, trusted)
	config.Releases = append(config.Releases,
		&federation.Release{Name: "paused", Paused: true, Services: map[string]federation.Selector{"users": {Version: "v3"}}, Fallback: federation.Strict},
		&federation.Release{Name: "empty", Services: map[string]federation.Selector{"users": {Version: "v4"}}, Fallback: federation.Strict},
	)
	r.Configure(config)
	r.Register(
		Instance("v1-a", "az1", "v1", "127.0.0.1:1"), Instance("v1-b", "az2", "v1", "127.0.0.1:1"),
		Instance("v1-c", "az3", "v1", "127.0.0.1:1"),
		Instance("v2-a", "az1", "v2", "127.0.0.1:1"), Instance("v2-b", "az1", "v2", "127.0.0.1:1"),
		Instance("v2-c", "az2", "v2", "127.0.0.1:1"),
	)
	return r
}

func TestExplainGolden(t *testing.T) {
	r := explainStage(t)
	var out strings.Builder
	ask := func(name string, q gateway.Query, tags ...string) {
		for _, tag := range tags {
			q.Header = append(q.Header, exchange.Field{Name: "x-release-tag", Value: tag})
		}
		e := r.Gateway.Explain(q)
		fmt.Fprintf(&out, "# %s\n", name)
		write(&e, &out)
		out.WriteByte('\n')
	}
	users := gateway.Query{Host: "users.test:8080", Path: "/users/1"}
	ask("untagged", users)
	ask("in a release", users, "v2-beta")
	ask("a release that does not cover the service", users, "elsewhere")
	ask("unknown tag", users, "who-knows")
	ask("paused", users, "paused")
	ask("strict, no canary registered", users, "empty")
	ask("tag of a stranger", gateway.Query{Path: "/internal"}, "v2-beta")
	ask("tag of a trusted peer", gateway.Query{Path: "/internal", Peer: netip.MustParseAddr("10.0.0.1")}, "v2-beta")
	ask("no route", gateway.Query{Path: "/orders"})
	ask("method", gateway.Query{Method: "DELETE", Path: "/users/1"})
	ask("path", gateway.Query{Path: "/users/../../x"})
	ask("normal form", gateway.Query{Path: "/users/./%7e1"})
	ask("ill-formed tag", users, "a b")
	ask("two tags", users, "a", "b")

	drained := Instance("v2-a", "az1", "v2", "127.0.0.1:1")
	drained.Draining = true
	r.Put(drained)
	r.Follow()
	for range 3 {
		endpoint(r, "v2-b").Tracker().ConnectFailure(1)
	}
	ask("canaries here draining and ejected", users, "v2-beta")
	r.Forwarder.SetZoneDead("az2", true)
	r.Forwarder.ZoneFailed("az2", r.Now())
	ask("and the other zone lost", users, "v2-beta")
	r.Sick("v2-b", "v2-c")
	ask("no canary anywhere", users, "v2-beta")
	r.Put(Instance("v2-a", "az1", "v2", "127.0.0.1:1"))
	r.Sick("v1-a", "v1-b", "v1-c", "v2-a", "v2-b", "v2-c")
	ask("panic", users, "v2-beta")
	muted := Instance("v1-a", "az1", "v1", "127.0.0.1:1")
	muted.Weight = 0
	r.Put(muted)
	r.Sick()
	ask("weight 0", users)

	golden(t, "explain.txt", out.String())
}

func golden(t *testing.T, name, got string) {
	t.Helper()
	file := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if string(want) != got {
		t.Errorf("%s differs; got:\n%s", file, got)
	}
}

// What Explain says is what happens: the same queries, asked for real.
func TestExplainIsWhatHappens(t *testing.T) {
	r := NewRig(t, FirstByID)
	r.Configure(UsersConfig(federation.Permissive))
	r.Stage(
		Backend{"v1-a", "az1", "v1", Answering("v1-a")}, Backend{"v1-b", "az2", "v1", Answering("v1-b")},
		Backend{"v2-a", "az1", "v2", Answering("v2-a")}, Backend{"v2-b", "az2", "v2", Answering("v2-b")},
	)
	ids := []string{"v1-a", "v1-b", "v2-a", "v2-b"}
	for mask := range 1 << len(ids) {
		var sick []string
		for n, id := range ids {
			if mask&(1<<n) != 0 {
				sick = append(sick, id)
			}
		}
		r.Sick(sick...)
		for _, tag := range []string{"", "v2-beta", "elsewhere", "who-knows"} {
			q := gateway.Query{Path: "/"}
			var fields []string
			if tag != "" {
				q.Header = []exchange.Field{{Name: "x-release-tag", Value: tag}}
				fields = []string{"x-release-tag: " + tag}
			}
			e := r.Gateway.Explain(q)
			a := r.Ask("GET", "/", append(fields, Explain)...)
			want := "rung=none; reason=" + e.Reason
			if e.Release != "" {
				want += "; release=" + e.Release
			}
			status := e.Status
			if e.Chosen != nil {
				status = 200
				want = "rung=" + e.Chosen.Rung + want[len("rung=none"):] + "; zone=" + e.Chosen.Instance.Zone + "; instance=" + e.Chosen.Instance.ID
			}
			if got := a.Header.Get("x-gray-decision"); got != want || a.StatusCode != status {
				t.Errorf("without %v, tag %q: explained %d %q, got %d %q", sick, tag, status, want, a.StatusCode, got)
			}
		}
	}
}

// What would wait its turn and be served is not refused.
func TestExplainKnowsTheQueue(t *testing.T) {
	queue := admission.Options{Size: 10, Wait: time.Minute}
	for name, test := range map[string]struct {
		policy policy.Service
		waits  bool
		reason string
	}{
		"endpoint":                  {policy.Service{MaxRequestsPerEndpoint: 1, Queue: queue}, true, "in-release"},
		"endpoint, without a queue": {policy.Service{MaxRequestsPerEndpoint: 1}, false, "endpoint-limit"},
		"service":                   {policy.Service{MaxRequestsPerService: 1, Queue: queue}, true, "in-release"},
		"service, without a queue":  {policy.Service{MaxRequestsPerService: 1}, false, "service-limit"},
	} {
		t.Run(name, func(t *testing.T) {
			r := NewRig(t, nil)
			config := UsersConfig(federation.Permissive)
			config.Policies = map[string]policy.Service{"users": test.policy}
			r.Configure(config)
			waits, open := gate("served")
			r.Stage(Backend{"canary", "az1", "v2", waits}, Backend{"stable", "az1", "v1", Answering("stable")})
			got := make(chan Response, 1)
			go func() { got <- r.Send(Request{Method: "GET", Tag: "v2-beta"}) }()
			Eventually(t, "it is upstream", func() bool { return endpoint(r, "canary").InFlight() == 1 })
			e := r.Gateway.Explain(gateway.Query{Path: "/", Header: []exchange.Field{{Name: "x-release-tag", Value: "v2-beta"}}})
			if e.Waits != test.waits || (e.Status == 0) != test.waits || e.Reason != test.reason || e.Chosen != nil || e.Subset != "v2-beta" {
				t.Errorf("%+v", e)
			}
			if step := e.Steps[0]; strings.HasPrefix(step.Why, "queued") != test.waits {
				t.Errorf("%+v", step)
			}
			close(open)
			(<-got).Expect(t, 200, "served")
		})
	}
}
