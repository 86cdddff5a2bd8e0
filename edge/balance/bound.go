package balance

import (
	"sync/atomic"

	"github.com/grayfed/grayfed/federation"
)

// Limits of the factor of a [Bound].
const (
	MinBound = 1.05
	MaxBound = 100.0
)

// boundSlack is how many requests an endpoint may have in flight beyond its bounded share. It
// lets an idle endpoint keep its sessions. With a factor of 1.25, an endpoint with average
// load exceeds the bound by chance only at four standard deviations.
const boundSlack = 16

// Bound keeps busy hashes from overloading an endpoint of a [Ring]: above its bound,
// the endpoint with the next score gets the request. An endpoint may have its share of
// all requests in flight, by weight, times the factor, plus 16. (HAProxy's
// hash-balance-factor and Envoy's hash_balance_factor, which do not add the 16.)
type Bound struct {
	factor    float64
	endpoints []*federation.Endpoint
	weight    float64 // of all
	calls     atomic.Int64
	inFlight  atomic.Int64 // to all, when they were last counted
}

// NewBound returns a bound shared by the endpoints, which may be in several rings. The factor
// is MinBound to MaxBound. For a factor of 0 it returns nil, which means no bound.
func NewBound(factor float64, endpoints []*federation.Endpoint) *Bound {
	if factor == 0 {
		return nil
	}
	b := &Bound{factor: factor, endpoints: endpoints}
	for _, e := range endpoints {
		b.weight += float64(weight(e))
	}
	return b
}

// exceeded reports whether one more request would bring an endpoint above the bound.
// A nil Bound is never exceeded.
func (b *Bound) exceeded(e *federation.Endpoint) bool {
	if b == nil {
		return false
	}
	load := float64(e.Runtime.InFlight() + 1 - boundSlack)
	return load > 0 && load > b.factor*float64(b.allInFlight()+1)*float64(weight(e))/b.weight
}

// allInFlight returns the requests in flight to all endpoints. With n endpoints it recounts
// every n/8 calls, which keeps an endpoint's share accurate to one request.
func (b *Bound) allInFlight() int64 {
	if every := int64(len(b.endpoints)/8 + 1); b.calls.Add(1)%every != 1%every {
		return b.inFlight.Load()
	}
	sum := int64(0)
	for _, e := range b.endpoints {
		sum += e.Runtime.InFlight()
	}
	b.inFlight.Store(sum)
	return sum
}
