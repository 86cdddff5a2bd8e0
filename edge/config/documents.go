package config

import (
	"github.com/grayfed/grayfed/edge/breaker"
	"github.com/grayfed/grayfed/edge/filter/ratelimit"
	"github.com/grayfed/grayfed/edge/filter/rewrite"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// APIVersion is the schema of the documents.
const APIVersion = "grayfed/v1"

// Kind is what a document is about.
type Kind string

// The kinds.
const (
	KindRoute   Kind = "Route"
	KindService Kind = "Service"
	KindRelease Kind = "Release"
)

// Documents is one valid set, as a whole. It is immutable.
type Documents struct {
	Routes   []Route               // sorted by id
	Services []*federation.Service // sorted by name
	Releases []*federation.Release // sorted by name
	// Policies is what else a Service document says, by service name; an
	// upstream that is a URL has [DefaultServicePolicy].
	Policies map[string]ServicePolicy
	// Hash identifies the content, 32 hexadecimal digits: the same content in
	// other files, another order, or with other comments has the same hash.
	Hash string
	// Files are what was read, sorted by name.
	Files []File
	// Warnings are legal but probably not meant. Problem.Found says what was
	// found, Problem.Allowed what would be better.
	Warnings []Problem
}

// Route is a route and what happens on it.
type Route struct {
	// Route.Service is what answers: a service of the registry, or the name
	// of Upstream.DNS.
	route.Route
	Upstream UpstreamRef
	// RateLimit is nil for none.
	RateLimit *ratelimit.Options
	// Timeouts are complete: what the route does not say, its service does.
	Timeouts Timeouts
	Retries  Retries
	// Hash is what [BalanceHash] goes by on this route; nil: what the service
	// says.
	Hash []HashKey
	// Rewrite is what is changed of requests and responses; keys: rewrite,
	// request_headers, response_headers.
	Rewrite rewrite.Rule
	// File and Line are where it was read; they are not part of the hash.
	File string
	Line int
}

// UpstreamKind is where a route's endpoints come from.
type UpstreamKind uint8

// The kinds of upstreams. The zero value is unknown.
const (
	UpstreamUnknown UpstreamKind = iota
	// UpstreamService is a service of the registry.
	UpstreamService
	// UpstreamDNS is a URL whose host is resolved by DNS, or an IP address.
	UpstreamDNS
)

// UpstreamRef is a route's upstream.
type UpstreamRef struct {
	Kind UpstreamKind
	// Text is what the document says.
	Text string
	// Host (lower case, without brackets), Port and Protocol are set with
	// UpstreamDNS; the service's name is then host:port, which no registered
	// service can have.
	Host     string
	Port     uint16
	Protocol federation.Protocol
}

// Balance is how one endpoint is picked.
type Balance string

// The balance policies.
const (
	// BalanceP2C is power of two choices by least load; the default.
	BalanceP2C Balance = "p2c"
	// BalanceWeighted is weighted round robin.
	BalanceWeighted Balance = "weighted-round-robin"
	// BalanceHash is consistent hashing.
	BalanceHash Balance = "consistent-hash"
)

// ServicePolicy is how this edge treats a service's endpoints.
type ServicePolicy struct {
	Balance Balance
	// Hash is what BalanceHash goes by: the first key that a request has. Requests
	// without any go round in proportion to the weights.
	Hash []HashKey
	// HashBalanceFactor is the percentage of its share of the requests in flight an endpoint may
	// have, plus 16, before its keys go to others; 0: no bound.
	HashBalanceFactor int
	// MaxRequestsPerEndpoint bounds what this edge has in flight to one endpoint; 0: only
	// [Upstream.MaxConnections] does. Requests whose bodies are still on their way get
	// half of it at most, except for gRPC.
	MaxRequestsPerEndpoint int
	// MaxRequestsPerService bounds what this edge has in flight to the whole service; 0:
	// no bound. Requests whose bodies are still on their way get half of it at most.
	MaxRequestsPerService int
	Queue                 Queue
	Breaker               *breaker.Options // nil: none
	Timeouts              Timeouts         // of the service's routes that set none
}

// DefaultServicePolicy is what upstreams by URL get, and services whose document
// says nothing else.
func DefaultServicePolicy() ServicePolicy {
	return ServicePolicy{Balance: BalanceP2C, Queue: defaultQueue(), Timeouts: defaultTimeouts()}
}

// Policy returns the policy of a service, or of an upstream that is a URL.
func (d *Documents) Policy(service string) ServicePolicy {
	if p, ok := d.Policies[service]; ok {
		return p
	}
	return DefaultServicePolicy()
}

// RouteTable are the routes as the matcher takes them; a match's index is an
// index into Routes.
func (d *Documents) RouteTable() []route.Route {
	routes := make([]route.Route, len(d.Routes))
	for i := range d.Routes {
		routes[i] = d.Routes[i].Route
	}
	return routes
}
