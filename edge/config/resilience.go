package config

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/balance"
	"github.com/grayfed/grayfed/edge/breaker"
	"github.com/grayfed/grayfed/federation"
)

// Timeouts bound the requests of a route. A route that does not say takes what
// its Service document says, and the default where that says nothing. Zero
// stands for no bound of its own, and with Connect for
// [Upstream.ConnectTimeout].
//
// They bound waits, not bodies: an upload or a download that moves is never cut. What a
// gRPC client says in grpc-timeout bounds the whole.
type Timeouts struct {
	Connect        time.Duration
	TLS            time.Duration // 0: Connect includes it
	ResponseHeader time.Duration
	Idle           time.Duration
	PerTry         time.Duration
	// Request is 15 s by default, as Envoy's route timeout. It begins when the request
	// has been received, or, for larger uploads and gRPC, sent. With the response's
	// head, Idle takes its place.
	Request time.Duration
}

// unset marks a timeout that a document does not say.
const unset time.Duration = -1

func defaultTimeouts() Timeouts {
	return Timeouts{TLS: DefaultTLSTimeout, Idle: DefaultIdleTimeout, Request: DefaultRequestTimeout}
}

func unsetTimeouts() Timeouts {
	return Timeouts{Connect: unset, TLS: unset, ResponseHeader: unset, Idle: unset, PerTry: unset, Request: unset}
}

// or fills in what t does not say.
func (t Timeouts) or(base Timeouts) Timeouts {
	fill := func(d *time.Duration, base time.Duration) {
		if *d == unset {
			*d = base
		}
	}
	fill(&t.Connect, base.Connect)
	fill(&t.TLS, base.TLS)
	fill(&t.ResponseHeader, base.ResponseHeader)
	fill(&t.Idle, base.Idle)
	fill(&t.PerTry, base.PerTry)
	fill(&t.Request, base.Request)
	return t
}

// decodeTimeouts reads timeouts; base is what counts for those that are absent.
func decodeTimeouts(o *object, t *Timeouts, base Timeouts) {
	*t = base
	o.below("timeouts", "How long the edge waits while it forwards a request; 0 is no limit of its own.", func(o *object) {
		duration := func(name string, into *time.Duration, most time.Duration, meaning string) {
			if *into == unset {
				o.absent(name, "timeouts."+name+" of the service")
			}
			o.duration(name, into, 0, most, meaning)
		}
		duration("connect", &t.Connect, time.Minute, "For connecting to an endpoint; 0 is upstream.connect_timeout.")
		duration("tls", &t.TLS, time.Minute, "For the TLS handshake with an endpoint; 0 makes it a part of connect.")
		duration("response_header", &t.ResponseHeader, time.Hour, "From the end of the request to the head of the response.")
		duration("idle", &t.Idle, day, "How long a body or tunnel may go without a byte in either direction.")
		duration("per_try", &t.PerTry, day, "For one attempt, up to the head of the response.")
		duration("request", &t.Request, day,
			"From the received request to the head of the response, retries included; after that, idle counts.")
		o.end()
	})
}

// The reasons for which a failed attempt is followed by another.
const (
	// RetryReset: the connection broke off before an answer.
	RetryReset = "reset"
	// RetryTimeout: the answer did not begin in time.
	RetryTimeout = "timeout"
	// RetryGatewayError: the answer is 502, 503 or 504.
	RetryGatewayError = "gateway-error"
	// RetryUnavailable: the answer to a gRPC request is the status UNAVAILABLE
	// and nothing else.
	RetryUnavailable = "grpc-unavailable"
)

// retryReasons are all of them, sorted.
func retryReasons() []string {
	return []string{RetryGatewayError, RetryUnavailable, RetryReset, RetryTimeout}
}

// defaultRetryReasons are those that no service's owner has to agree to, sorted.
func defaultRetryReasons() []string { return []string{RetryGatewayError, RetryReset, RetryTimeout} }

// Retries says how often and for which reasons a failed attempt is repeated,
// beyond those that wrote no byte.
type Retries struct {
	Attempts int // 0 to 5; default 1
	// RetryOn are the reasons, sorted; default all but grpc-unavailable: such a call may
	// have run.
	RetryOn []string
}

func decodeRetries(o *object, r *Retries) {
	*r = Retries{Attempts: DefaultRetries, RetryOn: defaultRetryReasons()}
	o.below("retries", "When a failed request is sent again; what was never sent is always tried elsewhere.", func(o *object) {
		o.integer("attempts", &r.Attempts, 0, MaxRetries, "How often a request is sent again.")
		plainList(o, "retry_on", &r.RetryOn, len(retryReasons()), func(n *yaml.Node, field string) (reason string, ok bool) {
			o.d.choice(n, field, &reason, retryReasons())
			return reason, reason != ""
		})
		o.visit("retry_on", "Failures after which a request is sent again.", form{is: aWord, words: retryReasons(), list: len(retryReasons())}, &r.RetryOn)
		if n := o.get("retry_on"); n != nil && n.Kind == yaml.SequenceNode && len(n.Content) == 0 {
			o.d.problem(n, o.path("retry_on"), "an empty list", "at least one reason, or attempts: 0")
		}
		slices.Sort(r.RetryOn)
		r.RetryOn = slices.Compact(r.RetryOn)
		o.end("budget", "backoff")
	})
}

// HashKey is what requests are kept at one endpoint by: exactly one of its
// fields is set.
type HashKey struct {
	Header   string `json:"header,omitempty"`    // name of a field
	Cookie   string `json:"cookie,omitempty"`    // name of a cookie
	Query    string `json:"query,omitempty"`     // name of a parameter
	ClientIP bool   `json:"client_ip,omitempty"` // whom the request is attributed to
}

// Bounds of a list of hash keys.
const (
	maxHashKeys = 8
	maxHashName = 128
)

// decodeHash reads a list of keys, the first of which a request has decides.
func decodeHash(o *object, keys *[]HashKey, meaning string) {
	const allowed = "one of header, cookie, query (with a name) and client_ip (true)"
	o.list("hash", maxHashKeys, meaning, func(o *object) {
		var key HashKey
		o.text("header", &key.Header, "Name of a header field.")
		o.text("cookie", &key.Cookie, "Name of a cookie.")
		o.text("query", &key.Query, "Name of a query parameter.")
		o.flag("client_ip", &key.ClientIP, "The client's IP address.")
		o.end("claim")
		set := 0
		for _, name := range []string{key.Header, key.Cookie, key.Query} {
			if name != "" {
				set++
			}
			if len(name) > maxHashName || !printableASCII(name) {
				o.d.problem(o.node, o.field, "name "+federation.Quote(name), fmt.Sprintf("a name of at most %d printable ASCII bytes", maxHashName))
			}
		}
		if key.ClientIP {
			set++
		}
		if set != 1 || len(o.order) != 1 {
			o.d.problem(o.node, o.field, strconv.Itoa(set)+" keys", allowed)
		}
		*keys = append(*keys, key)
	})
	if n := o.get("hash"); n != nil && n.Kind == yaml.SequenceNode && len(n.Content) == 0 {
		o.d.problem(n, o.path("hash"), "an empty list", "at least one key")
	}
}

// Queue is where requests wait while all endpoints that may answer them are at a limit.
// Each subset has one, first come, first served; requests whose bodies are still on their
// way have another. The defaults let a burst pass that is several times as large as the
// endpoints' limits, and keep nobody waiting for long when it does not end. (Envoy: 1024
// requests for a whole cluster, up to the route's timeout. HAProxy: any number, up to
// "timeout connect", 5 s in Debian's settings. nginx has neither limit nor queue.)
type Queue struct {
	Size    int
	Timeout time.Duration
}

func defaultQueue() Queue { return Queue{Size: 10_000, Timeout: 3 * time.Second} }

func decodeLimits(o *object, p *ServicePolicy) {
	o.below("limits", "How many requests this edge sends to the service at a time.", func(o *object) {
		o.absent("max_requests_per_endpoint", "what upstream.max_connections can carry")
		o.integer("max_requests_per_endpoint", &p.MaxRequestsPerEndpoint, 1, federation.MaxCapacity, "Most requests in progress at one endpoint.")
		o.integer("max_requests_per_service", &p.MaxRequestsPerService, 1, math.MaxInt32, "Most requests in progress at all endpoints together.")
		o.below("queue", "Where requests wait while every endpoint that could take them is at a limit.", func(o *object) {
			o.integer("size", &p.Queue.Size, 0, admission.MaxSize, "Most requests that wait; with 0, further requests get 503 at once.")
			o.duration("timeout", &p.Queue.Timeout, admission.MinWait, admission.MaxWait, "How long a request waits before it gets 503.")
			o.end()
		})
		o.end("max_connections", "max_pending")
	})
}

// decodeBreaker reads a profile's name, or options of one's own.
func decodeBreaker(o *object, p *ServicePolicy) {
	const meaning = "Stops sending to an endpoint that fails most requests: a profile for its rate of requests, or values of your own."
	if n := o.get("breaker"); n == nil || n.Kind != yaml.MappingNode {
		var name string
		o.choice("breaker", &name, breaker.Profiles(), meaning)
		if options, ok := breaker.Profile(name); ok {
			p.Breaker = &options
		}
		if !o.d.describing {
			return
		}
	}
	o.optional("breaker", meaning, func(o *object) {
		options := new(breaker.Options)
		o.require("failure_ratio", "a number, 0.01 to 1")
		o.number("failure_ratio", &options.FailureRatio, 0.01, 1, "Share of failed requests that opens the breaker.")
		o.require("min_requests", "a whole number")
		o.integer("min_requests", &options.MinRequests, 1, breaker.MaxMinRequests, "Requests from which failure_ratio counts.")
		o.require("open_for", "a time with a unit")
		o.duration("open_for", &options.OpenFor, breaker.MinDuration, breaker.MaxDuration, "How long the endpoint gets no requests.")
		o.absent("window", "open_for")
		o.duration("window", &options.Window, breaker.MinDuration, breaker.MaxDuration, "How long requests are counted before counting starts again.")
		o.absent("half_open_requests", strconv.Itoa(breaker.DefaultHalfOpenRequests))
		o.integer("half_open_requests", &options.HalfOpenRequests, 1, breaker.MaxHalfOpenRequests, "Requests that must succeed after open_for to close the breaker.")
		o.end()
		p.Breaker = options
	})
}

// decodeBalance reads how an endpoint is picked.
func decodeBalance(o *object, p *ServicePolicy) {
	text := string(p.Balance)
	o.choice("balance", &text, []string{string(BalanceP2C), string(BalanceWeighted), string(BalanceHash)},
		"How an endpoint is chosen: the less loaded of two (p2c), in turn by weight, or always the same one for the same key.")
	p.Balance = Balance(text)
	decodeHash(o, &p.Hash, "What requests with the same endpoint have in common, with balance: consistent-hash; the first key that a request has counts.")
	o.integer("hash_balance_factor", &p.HashBalanceFactor, 100*balance.MinBound, 100*balance.MaxBound,
		"Percentage of its fair share of the load that an endpoint takes before its keys go to others, with balance: consistent-hash.")
	if p.Balance == BalanceHash {
		if o.get("hash") == nil && !o.d.refused[o.path("balance")] {
			o.d.problem(o.get("balance"), o.path("balance"), "consistent-hash without hash", "a list of keys in hash")
		}
		return
	}
	for _, name := range []string{"hash", "hash_balance_factor"} {
		if n := o.get(name); n != nil {
			o.d.problem(n, o.path(name), name+" with balance "+text, "balance consistent-hash")
		}
	}
}

// bindPolicies gives each route what its service says where it says nothing.
func (s *draft) bindPolicies(services map[string]*declared[service]) {
	for i := range s.routes {
		x := &s.routes[i]
		policy := DefaultServicePolicy()
		if holder := services[x.value.Service]; holder != nil {
			policy = holder.value.policy
		}
		x.value.Timeouts = x.value.Timeouts.or(policy.Timeouts)
		if x.value.Hash != nil && policy.Balance != BalanceHash {
			x.problemAt("hash", fmt.Sprintf("hash on service %s, whose balance is %s", federation.Quote(x.value.Service), policy.Balance),
				"a Service document with balance consistent-hash")
		}
	}
}
