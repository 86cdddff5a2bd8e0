// Package policy holds the settings for forwarding, per route and per service.
package policy

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/balance"
	"github.com/grayfed/grayfed/edge/breaker"
	"github.com/grayfed/grayfed/edge/exchange"
)

// Forwarding is how a route's requests are timed, retried and hashed. The fields that every
// request reads come first.
type Forwarding struct {
	// Timeouts bound each attempt. Timeouts.Body is set per request.
	Timeouts exchange.Timeouts
	// PerTry bounds one attempt up to the response header, and RequestTimeout all attempts
	// together. 0 means no limit.
	PerTry, RequestTimeout time.Duration
	// RetryOn lists the failures that are retried. Defaults to RetryDefault.
	RetryOn RetryOn
	// Retries is how often a request that was sent may be retried, 0 to MaxRetries.
	Retries int
	// Hash replaces [Service.Hash] on this route, unless it is nil.
	Hash []HashKey
}

// MaxRetries is the largest value of [Forwarding.Retries].
const MaxRetries = 5

// RetryOn is a set of failures after which a request that was sent may be retried.
type RetryOn uint8

const (
	// RetryReset is a connection that broke before the response.
	RetryReset RetryOn = 1 << iota
	// RetryTimeout is a response that did not begin in time.
	RetryTimeout
	// RetryGatewayError is a response with status 502, 503 or 504.
	RetryGatewayError
	// RetryUnavailable is the gRPC status UNAVAILABLE without any message. The call may
	// have run, so the service's owner must ask for this (gRPC proposal A6).
	RetryUnavailable
	// RetryDefault is everything except RetryUnavailable.
	RetryDefault = RetryReset | RetryTimeout | RetryGatewayError
)

// Service is how a service's endpoints are balanced and limited.
type Service struct {
	Balance Balance
	// Hash lists the keys for ConsistentHash. The first one that a request has is used.
	Hash []HashKey
	// HashBalanceFactor is the factor of a [balance.Bound] in percent. 0 means no bound.
	HashBalanceFactor int
	// These limit this edge's requests in flight; 0 means no limit. Requests whose bodies are
	// still arriving get at most half, except for gRPC calls.
	MaxRequestsPerEndpoint, MaxRequestsPerService int
	// Queue holds requests while a limit is reached. The zero value means no queue.
	Queue admission.Options
	// Breaker, if set, stops requests to an endpoint that fails most of them.
	Breaker *breaker.Options
}

// Balance is a load balancing algorithm, as documents name it. The empty value means P2C.
type Balance string

const (
	// P2C picks the less loaded of two random endpoints.
	P2C Balance = "p2c"
	// WeightedRoundRobin picks endpoints in turn, in proportion to their weights.
	WeightedRoundRobin Balance = "weighted-round-robin"
	// ConsistentHash sends requests with the same key to the same endpoint; see
	// [balance.Ring]. Requests without a key get WeightedRoundRobin.
	ConsistentHash Balance = "consistent-hash"
)

// Validate returns an error for a value that is out of range.
func (r *Forwarding) Validate() error {
	if r.Retries < 0 || r.Retries > MaxRetries {
		return fmt.Errorf("found %d retries, allowed 0 to %d", r.Retries, MaxRetries)
	}
	if d := min(r.Timeouts.Connect, r.Timeouts.TLS, r.Timeouts.Head, r.Timeouts.Idle, r.PerTry, r.RequestTimeout); d < 0 {
		return fmt.Errorf("timeout %s is negative", d)
	}
	return validateKeys(r.Hash)
}

// Validate returns an error for a value that is out of range.
func (p *Service) Validate() error {
	switch {
	case !slices.Contains([]Balance{"", P2C, WeightedRoundRobin, ConsistentHash}, p.Balance):
		return fmt.Errorf("balance %q is unknown", p.Balance)
	case p.HashBalanceFactor != 0 && (p.HashBalanceFactor < 100*balance.MinBound || p.HashBalanceFactor > 100*balance.MaxBound):
		return fmt.Errorf("hash balance factor is %d, allowed %g to %g", p.HashBalanceFactor, 100*balance.MinBound, 100*balance.MaxBound)
	case p.MaxRequestsPerEndpoint < 0 || p.MaxRequestsPerService < 0:
		return errors.New("a request limit is negative")
	case p.Breaker != nil:
		if err := p.Breaker.Validate(); err != nil {
			return fmt.Errorf("breaker: %w", err)
		}
	}
	if err := p.Queue.Validate(); err != nil {
		return fmt.Errorf("queue: %w", err)
	}
	return validateKeys(p.Hash)
}
