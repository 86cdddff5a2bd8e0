package gateway_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/observe"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// What a request leaves behind: a line in the access log and counts.
func TestEvidence(t *testing.T) {
	reg := prometheus.NewRegistry()
	r := NewRig(t, func(o *Options) {
		Patient(t)(o)
		o.Registerer = reg
		var names []string
		for rung := range route.Rung(route.RungCount) {
			names = append(names, rung.String())
		}
		requests, err := observe.NewRequests(reg, names)
		if err != nil {
			t.Fatal(err)
		}
		o.Gateway.Requests = requests
	})
	r.Configure(UsersConfig(federation.Strict))
	r.Stage(Backend{"a", "az1", "v2", nil}, Backend{"b", "az2", "v2", Answering("canary")}, Backend{"c", "az1", "v1", RespondWith(Unavailable)})
	r.As("192.0.2.1")
	// A line is written after its answer: wait for each, or the next request's may come first.
	logged := func(lines int) {
		Eventually(t, fmt.Sprintf("%d lines", lines), func() bool { return strings.Count(r.Log.String(), "\n") == lines })
	}
	r.Ask("GET", "/users/1?q=1", Tagged, "traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01").Expect(t, 200, "canary")
	logged(1)
	r.Ask("POST", "/users/1", "x-release-tag: unknown").Expect(t, 503, "busy")
	logged(2)
	r.Ask("GET", "/users/..%2f..", "x-release-tag: a b").Expect(t, 400, "malformed-tag")
	logged(3)

	want := []map[string]any{
		{"route": "users", "service": "users", "release": "v2-beta", "subset": "v2-beta", "zone": "az2", "rung": "canary-cross-zone",
			"reason": "in-release", "instance": "b", "status": 200.0, "retries": 1.0, "client_address": "192.0.2.1", "method": "GET",
			"trace_id": "0af7651916cd43dd8448eb211c80319c", "response_bytes": 6.0, "path": "/users/1", "error": nil},
		{"route": "users", "release": "", "subset": "baseline", "zone": "az1", "rung": "baseline-local", "reason": "unknown-tag",
			"instance": "c", "status": 503.0, "retries": 0.0, "error": nil},
		{"route": "users", "subset": "none", "rung": "none", "reason": "malformed-tag", "instance": "", "status": 400.0},
	}
	for n, line := range strings.Split(strings.TrimSpace(r.Log.String()), "\n") {
		var got map[string]any
		if err := json.Unmarshal([]byte(line), &got); err != nil {
			t.Fatal(err)
		}
		for name, value := range want[n] {
			if got[name] != value {
				t.Errorf("line %d: %s is %v, want %v", n, name, got[name], value)
			}
		}
	}
	got := Counters(t, reg)
	for _, counted := range []string{
		"grayfed_requests_total{code=2xx,route=users,rung=canary-cross-zone,subset=v2-beta} 1",
		"grayfed_requests_total{code=5xx,route=users,rung=baseline-local,subset=baseline} 1",
		"grayfed_requests_total{code=4xx,route=users,rung=none,subset=none} 1",
		"grayfed_request_retries_total{route=users,subset=v2-beta} 1",
		"grayfed_retry_reasons_total{reason=unsent} 1",
	} {
		if !slices.Contains(got, counted) {
			t.Errorf("%s is not among %q", counted, got)
		}
	}
	// A route that is gone takes its series along.
	r.Configure(gateway.Config{})
	for _, counted := range Counters(t, reg) {
		if strings.Contains(counted, "route=users") {
			t.Errorf("still there: %s", counted)
		}
	}
}

// Instances that failed and were removed count as lost capacity for ten minutes, and
// no longer: only the clock brings that about.
func TestRefreshForgetsLostCapacity(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	r := NewRig(t, func(o *Options) { o.Now = func() time.Time { return now } })
	r.Configure(UsersConfig(federation.Strict))
	full := func() int { return r.Gateway.Explain(gateway.Query{Path: "/"}).Steps[0].Full }
	r.Register(Instance("a", "az1", "v1", "10.0.0.1:80"), Instance("b", "az1", "v1", "10.0.0.2:80"))
	r.Sick("b")
	r.Register(Instance("a", "az1", "v1", "10.0.0.1:80"))
	now = now.Add(9 * time.Minute)
	r.Forwarder.Refresh(now)
	if got := full(); got != 200 {
		t.Errorf("full capacity %d after nine minutes, want 200", got)
	}
	now = now.Add(2 * time.Minute)
	r.Forwarder.Refresh(now)
	if got := full(); got != 100 {
		t.Errorf("full capacity %d after eleven minutes, want 100", got)
	}
}
