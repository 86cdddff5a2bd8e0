package config

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/balance"
	"github.com/grayfed/grayfed/edge/breaker"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/federation"
)

// service is a Service document, as the routes and releases that refer to it need it.
type service struct {
	*federation.Service
	policy      ServicePolicy
	workspace   string
	sharedWith  workspaces
	name        place
	ownTimeouts []string // the keys of timeouts that the document sets
	// contract encodes all that decoding a route or release reads of the service. While it stays
	// the same, as when only the baseline's version changes, they need not be decoded again.
	contract string
}

func (doc *draft) readService() {
	o := doc.spec
	s := &service{Service: &federation.Service{Name: doc.Name}, policy: DefaultServicePolicy(), workspace: doc.workspace, name: doc.name}
	o.optional("baseline", "Instances that get untagged requests; required once a release covers the service.", intoNew(&s.Baseline, decodeSelector))
	o.optional("zone_capacity", "Total weight of instances that counts as a zone's full capacity; with less, other zones take some of its requests.", func(o *object) {
		s.ZoneCapacity = make(map[string]int)
		for _, zone := range o.validNames("zone") {
			var capacity int
			o.integer(zone, &capacity, 1, math.MaxInt32).doc("The weight for this zone.")
			s.ZoneCapacity[zone] = capacity
		}
	}).otherwise("the highest healthy weight of the last ten minutes")
	s.decodeProbe(o)
	s.policy.decodeBalance(o)
	o.section("limits", "How many concurrent requests this edge sends to the service.", s.policy.decodeLimits)
	s.policy.decodeBreaker(o)
	for _, k := range o.timeouts(&s.policy.Timeouts).children {
		if k.node != nil {
			s.ownTimeouts = append(s.ownTimeouts, k.name)
		}
	}
	o.sharedWith(&s.sharedWith).doc("Other workspaces whose routes and releases may name this service; * means all.")
	o.planned("health", "tls", "outlier_detection", "auth", "slow_start")
	s.contract = encode([]any{s.workspace, s.sharedWith, s.Baseline != nil, s.HealthPath, s.policy.Balance, s.policy.Timeouts, s.ownTimeouts})
	doc.service = s
}

func (s *service) decodeProbe(o *object) {
	validPath := func(path string) bool { return path[0] == '/' && printableASCII(path, federation.MaxPathLength) }
	o.text("health_path", &s.HealthPath).check(validPath, "a path beginning with /, at most 512 printable ASCII bytes").
		otherwise("/healthz").doc("Path that HTTP health checks request, unless an instance has registered another.")
	if s.HealthPath != "" {
		s.Probe = "http"
	}
	read(o, "probe", &s.Probe, form{is: aWord, words: []string{"http", "grpc", "tcp"}}, parseProbe).
		otherwise("http for http/1 and https instances, grpc for h2c and h2 ones").
		doc("Type of health check: an HTTP request, a call of grpc.health.v1.Health, or a TCP connection.")
}

func printableASCII(text string, maxLength int) bool {
	return len(text) <= maxLength && !strings.ContainsFunc(text, func(c rune) bool { return c <= ' ' || c > '~' })
}

// ServicePolicy says how this edge treats a service's endpoints.
type ServicePolicy struct {
	policy.Service
	Timeouts Timeouts // defaults for the service's routes
}

// DefaultServicePolicy returns the defaults of a Service document, which URL upstreams use too.
func DefaultServicePolicy() ServicePolicy {
	return ServicePolicy{
		// The queue absorbs a burst of several times the endpoints' limits, and keeps waits short
		// under lasting overload. (Envoy: 1024 requests per cluster, up to the route's timeout.
		// HAProxy: any number, up to "timeout connect". nginx has no limit and no queue.)
		Service:  policy.Service{Balance: policy.P2C, Queue: admission.Options{Size: 10_000, Wait: 3 * time.Second}},
		Timeouts: Timeouts{TLS: 5 * time.Second, Idle: time.Minute, Request: 15 * time.Second},
	}
}

// Policy returns the policy of a service or of a URL upstream.
func (d *Documents) Policy(service string) ServicePolicy {
	if p, ok := d.Policies[service]; ok {
		return p
	}
	return DefaultServicePolicy()
}

func (p *ServicePolicy) decodeBalance(o *object) {
	algorithm := o.choice("balance", (*string)(&p.Balance), string(policy.P2C), string(policy.WeightedRoundRobin), string(policy.ConsistentHash)).
		doc("How an endpoint is chosen: the less loaded of two (p2c), in turn by weight, or always the same one for the same key.")
	hash := o.hashKeys(&p.Hash).doc("What to hash with balance: consistent-hash; the first key that a request has is used.")
	factor := o.integer("hash_balance_factor", &p.HashBalanceFactor, 100*balance.MinBound, 100*balance.MaxBound).
		doc("Percentage of its fair share of the load that an endpoint takes before its keys go to others, with balance: consistent-hash.")
	if p.Balance == policy.ConsistentHash && hash.node == nil {
		algorithm.reject("consistent-hash without hash", "a list of keys in hash")
	}
	for _, k := range []*key{hash, factor} {
		if p.Balance != policy.ConsistentHash && k.node != nil {
			k.reject(k.name+" with balance "+string(p.Balance), "balance consistent-hash")
		}
	}
}

func (o *object) hashKeys(into *[]policy.HashKey) *key {
	return mappings(o, "hash", into, 8, decodeHashKey).notEmpty("an empty list", "at least one key")
}

func decodeHashKey(h *policy.HashKey, o *object) {
	o.text("header", &h.Header).doc("Name of a header.")
	o.text("cookie", &h.Cookie).doc("Name of a cookie.")
	o.text("query", &h.Query).doc("Name of a query parameter.")
	o.flag("client_ip", &h.ClientIP).doc("The client's IP address.")
	o.text("claim", &h.Claim).doc("Name of a claim, such as sub; only routes with auth have claims.")
	for _, name := range []string{h.Header, h.Cookie, h.Query, h.Claim} {
		if !printableASCII(name, 128) {
			o.reject("name "+federation.Quote(name), "a name of at most 128 printable ASCII bytes")
		}
	}
	set := slices.DeleteFunc([]bool{h.Header != "", h.Cookie != "", h.Query != "", h.Claim != "", h.ClientIP}, func(set bool) bool { return !set })
	if len(set) != 1 || len(o.order) != 1 {
		o.reject(fmt.Sprint(len(set), " keys"), "one of header, cookie, query, claim (with a name) and client_ip (true)")
	}
}

func (p *ServicePolicy) decodeLimits(o *object) {
	o.integer("max_requests_per_endpoint", &p.MaxRequestsPerEndpoint, 1, federation.MaxCapacity).
		otherwise("what upstream.max_connections can carry").doc("Maximum requests in flight to one endpoint.")
	o.integer("max_requests_per_service", &p.MaxRequestsPerService, 1, math.MaxInt32).doc("Maximum requests in flight to all endpoints together.")
	o.section("queue", "Where requests wait while every endpoint that could take them is at a limit.", func(o *object) {
		o.integer("size", &p.Queue.Size, 0, admission.MaxSize).doc("Maximum number of waiting requests; with 0, excess requests get 503 at once.")
		o.duration("timeout", &p.Queue.Wait, admission.MinWait, admission.MaxWait).doc("How long a request waits before it gets 503.")
	})
	o.planned("max_connections", "max_pending")
}

// decodeBreaker reads the name of a profile, or a mapping with options.
func (p *ServicePolicy) decodeBreaker(o *object) {
	if o.hasForm("breaker", false) {
		var profile string
		o.choice("breaker", &profile, breaker.Profiles()...)
		if options, ok := breaker.Profile(profile); ok {
			p.Breaker = &options
		}
	}
	if o.hasForm("breaker", true) {
		o.optional("breaker", "Stops sending to an endpoint that fails most requests: a profile for its request rate, or your own values.", func(o *object) {
			b := new(breaker.Options)
			o.number("failure_ratio", &b.FailureRatio, 0.01, 1).required("a number, 0.01 to 1").doc("Share of failed requests that opens the breaker.")
			o.integer("min_requests", &b.MinRequests, 1, breaker.MaxMinRequests).required("a whole number").doc("Requests needed before failure_ratio applies.")
			o.duration("open_for", &b.OpenFor, breaker.MinDuration, breaker.MaxDuration).required("a duration with a unit").doc("How long the endpoint gets no requests.")
			o.duration("window", &b.Window, breaker.MinDuration, breaker.MaxDuration).otherwise("open_for").doc("Time after which the counts are reset.")
			o.integer("half_open_requests", &b.HalfOpenRequests, 1, breaker.MaxHalfOpenRequests).otherwise(strconv.Itoa(breaker.DefaultHalfOpenRequests)).
				doc("Requests that must succeed after open_for to close the breaker.")
			p.Breaker = b
		})
	}
}

// Timeouts limit waits, not bodies: an upload or download that makes progress is never cut.
// Zero means no limit. A gRPC client's grpc-timeout limits the whole request.
type Timeouts struct {
	Connect        time.Duration // 0 means [Upstream.ConnectTimeout]
	TLS            time.Duration // 0 makes it part of Connect
	ResponseHeader time.Duration
	Idle           time.Duration
	PerTry         time.Duration
	// Request defaults to 15 s, like Envoy's route timeout. It starts when the request has
	// been received or, for larger uploads and gRPC, sent. After the response headers, Idle applies.
	Request time.Duration
}

func (o *object) timeouts(t *Timeouts) *key {
	return o.section("timeouts", "How long the edge waits while it forwards a request; 0 sets no separate limit.", func(o *object) {
		o.duration("connect", &t.Connect, 0, time.Minute).doc("For connecting to an endpoint; 0 means upstream.connect_timeout.")
		o.duration("tls", &t.TLS, 0, time.Minute).doc("For the TLS handshake with an endpoint; 0 makes it part of connect.")
		o.duration("response_header", &t.ResponseHeader, 0, time.Hour).doc("From the end of the request to the response headers.")
		o.duration("idle", &t.Idle, 0, day).doc("How long a body or tunnel may go without a byte in either direction.")
		o.duration("per_try", &t.PerTry, 0, day).doc("For one attempt, up to the response headers.")
		o.duration("request", &t.Request, 0, day).doc("From the received request to the response headers, including retries; after that, idle applies.")
	})
}
