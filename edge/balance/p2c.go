package balance

import (
	"sort"

	"github.com/grayfed/grayfed/federation"
)

// P2C picks the less loaded of two endpoints, drawn at random in proportion to their effective
// weights. Load is requests in flight divided by effective weight. A tie goes to the first
// draw, so an idle service is shared by weight. (Mitzenmacher, "The Power of Two Choices in
// Randomized Load Balancing", 2001; Envoy's LEAST_REQUEST with choice_count 2. It draws by
// weight like linkerd2-proxy, because with uniform draws weights would matter only under
// load.)
type P2C struct {
	endpoints []*federation.Endpoint
	// ends[i] is the sum of the weights of endpoints 0 to i. It is nil if all weights are equal.
	ends []uint64
}

var _ Picker = (*P2C)(nil)

// NewP2C returns a picker for the list, which must not change.
func NewP2C(endpoints []*federation.Endpoint) *P2C {
	p := &P2C{endpoints: endpoints}
	for _, e := range endpoints {
		if weight(e) != weight(endpoints[0]) {
			p.ends = make([]uint64, len(endpoints))
			break
		}
	}
	total := uint64(0)
	for i := range p.ends {
		total += weight(endpoints[i])
		p.ends[i] = total
	}
	return p
}

// draws is how many pairs are tried before all endpoints are scanned.
const draws = 4

// Pick implements [Picker]. It takes constant time, plus a binary search if weights differ. It
// scans the whole list only if several pairs have no usable endpoint.
func (p *P2C) Pick(rnd uint64, tried []*federation.Endpoint) *federation.Endpoint {
	if len(p.endpoints) < 2 {
		return sample(p.endpoints, rnd, tried)
	}
	for range draws {
		a, b := p.pair(rnd, next(rnd))
		first, second := candidate(a, tried), candidate(b, tried)
		switch {
		case first && second:
			if a.Runtime.InFlight()*int64(weight(b)) <= b.Runtime.InFlight()*int64(weight(a)) {
				return a
			}
			return b
		case first:
			return a
		case second:
			return b
		}
		rnd = next(next(rnd))
	}
	return sample(p.endpoints, rnd, tried)
}

// pair draws two different endpoints.
func (p *P2C) pair(rnd1, rnd2 uint64) (a, b *federation.Endpoint) {
	if p.ends == nil {
		n := uint64(len(p.endpoints))
		i, j := below(rnd1, n), below(rnd2, n-1)
		if j >= i {
			j++
		}
		return p.endpoints[i], p.endpoints[j]
	}
	total := p.ends[len(p.ends)-1]
	i := p.at(below(rnd1, total))
	// The second is drawn as if the first were not there.
	w := weight(p.endpoints[i])
	point := below(rnd2, total-w)
	if point >= p.ends[i]-w {
		point += w
	}
	return p.endpoints[i], p.endpoints[p.at(point)]
}

// at returns the index of the endpoint at a point below the sum of all weights.
func (p *P2C) at(point uint64) int {
	return sort.Search(len(p.ends), func(i int) bool { return point < p.ends[i] })
}
