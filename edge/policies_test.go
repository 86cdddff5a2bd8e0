package edge

import (
	"reflect"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/breaker"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward/policy"
)

// What documents say of timeouts, retries and policies the gateway gets.
func TestPoliciesReachTheGateway(t *testing.T) {
	docs, err := config.ReadDocuments("config/testdata/accepted/everything.yaml")
	if err != nil {
		t.Fatal(err)
	}
	c := gatewayConfig(docs, new(routeBuffer))
	steady, _ := breaker.Profile("steady")
	for name, want := range map[string]policy.Service{
		"users": {
			Balance: policy.ConsistentHash, Hash: []policy.HashKey{{Header: "x-user"}, {Query: "user"}},
			HashBalanceFactor: 150, MaxRequestsPerEndpoint: 500, MaxRequestsPerService: 2000, Queue: admission.Options{Size: 100, Wait: 250 * time.Millisecond},
			Breaker: &breaker.Options{FailureRatio: 0.5, MinRequests: 8, OpenFor: 5 * time.Second, Window: 20 * time.Second, HalfOpenRequests: 2},
		},
		"orders": {
			Balance: policy.WeightedRoundRobin, MaxRequestsPerEndpoint: 10, Queue: admission.Options{Size: 1, Wait: 3 * time.Second}, Breaker: &steady,
		},
	} {
		if got := c.Policies[name]; !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, want %+v", name, got, want)
		}
	}
	for _, r := range c.Routes {
		switch r.ID {
		case "users":
			timeouts := exchange.Timeouts{Connect: 100 * time.Millisecond, TLS: 300 * time.Millisecond, Head: time.Second}
			keys := []policy.HashKey{{Cookie: "session"}, {ClientIP: true}}
			if r.Timeouts != timeouts || r.PerTry != 2*time.Second || r.RequestTimeout != 10*time.Second || r.Retries != 2 ||
				r.RetryOn != policy.RetryReset|policy.RetryGatewayError || !reflect.DeepEqual(r.Hash, keys) {
				t.Errorf("%+v", r)
			}
		case "external":
			if (r.Timeouts != exchange.Timeouts{TLS: 5 * time.Second, Idle: time.Minute}) || r.RequestTimeout != 15*time.Second || r.RetryOn != policy.RetryDefault || r.Hash != nil {
				t.Errorf("%+v", r)
			}
		}
	}
}
