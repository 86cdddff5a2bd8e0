package balance

import (
	"math"
	"slices"

	"github.com/grayfed/grayfed/federation"
)

// Ring keeps requests with the same hash at one endpoint, by weighted rendezvous
// hashing (Thaler and Ravishankar 1998): every endpoint has a score for the hash,
// and the usable one with the lowest score gets the request. The score depends only
// on the hash and on the endpoint's id and weight, so:
//
//   - An endpoint that comes, goes or changes its weight moves its own share of the
//     hashes and no others.
//   - The hashes of an endpoint that is not usable go where they will go when it is
//     removed, and come back with it.
//   - All edges with the same endpoints agree, whatever happened before.
//
// Hashes fall into 16,384 slots, whose lowest scores are computed in advance. With a few
// thousand endpoints, each still gets several slots.
type Ring struct {
	endpoints []*federation.Endpoint
	*ranking
	bound *Bound // nil: none
}

const (
	slotBits = 14
	slots    = 1 << slotBits
	// aboveBound is added to the score of an endpoint above the bound. It is more than
	// any score, so that such endpoints get requests only when all are above it.
	aboveBound = 100
)

// NewRing returns a ring for the list, which must not change. It uses the current effective
// weights. The bound may be nil.
//
// It takes a millisecond or two, unless the previous ring, if any, has the same ids
// and weights.
func NewRing(endpoints []*federation.Endpoint, bound *Bound, previous *Ring) *Ring {
	r := &ranking{entries: make([]ranked, len(endpoints))}
	for i, e := range endpoints {
		r.entries[i] = ranked{seed: HashKey(e.ID), weight: float64(weight(e))}
		r.weight += r.entries[i].weight
	}
	if previous != nil && slices.Equal(previous.entries, r.entries) {
		r = previous.ranking
	} else {
		r.rank()
	}
	return &Ring{endpoints: endpoints, ranking: r, bound: bound}
}

// Pick returns a usable endpoint that is not in tried, nil when there is none, and
// its score: of several rings, the one with the lowest score has the hash.
func (r *Ring) Pick(hash uint64, tried []*federation.Endpoint) (*federation.Endpoint, float64) {
	if len(r.endpoints) == 0 {
		return nil, 0
	}
	slot := hash >> (64 - slotBits)
	if i := int(r.first[slot]); candidate(r.endpoints[i], tried) && !r.bound.exceeded(r.endpoints[i]) {
		return r.endpoints[i], r.lowest[slot]
	}
	return r.next(slot, tried)
}

// next scans all endpoints for the candidate with the lowest score.
func (r *Ring) next(slot uint64, tried []*federation.Endpoint) (picked *federation.Endpoint, lowest float64) {
	lowest = math.Inf(1)
	for i, e := range r.endpoints {
		score, lower := r.entries[i].below(lowest, slot)
		if !lower || !candidate(e, tried) {
			continue
		}
		if r.bound.exceeded(e) {
			score += aboveBound
		}
		if score < lowest {
			picked, lowest = e, score
		}
	}
	return picked, lowest
}

// ranking holds the endpoints' scores.
type ranking struct {
	entries []ranked // by endpoint
	weight  float64  // of all
	// By slot: the endpoint with the lowest score, and that score.
	first  []uint32
	lowest []float64
}

// ranked holds the inputs of an endpoint's scores.
type ranked struct {
	seed   uint64 // hash of its id
	weight float64
}

// position returns where a slot is in the endpoint's own order of slots, by rising
// score. It is its own inverse, so it also returns which slot is at a position: three
// rounds of a Feistel network, the last like the first.
func (r ranked) position(slot uint64) uint64 {
	const bits, mask = slotBits / 2, 1<<(slotBits/2) - 1
	high, low := slot>>bits, slot&mask
	high ^= mix(r.seed^low) >> (64 - bits)
	low ^= mix(r.seed^(high|1<<bits)) >> (64 - bits)
	high ^= mix(r.seed^low) >> (64 - bits)
	return high<<bits | low
}

func mix(x uint64) uint64 {
	x *= 0xbf58476d1ce4e5b9
	return (x ^ x>>32) * 0x94d049bb133111eb
}

// exponential returns the quantile of the exponential distribution for a position.
func exponential(position uint64) float64 { return -math.Log(1 - (float64(position)+0.5)/slots) }

// score scales a quantile by the endpoint's weight, so that its chance of having the lowest
// score is proportional to its weight. The seed breaks ties, by less than the difference
// between two positions.
func (r ranked) score(quantile float64) float64 {
	return (quantile + float64(r.seed>>32)/(1<<32)/slots) / r.weight
}

// below returns the endpoint's score for a slot if it is lower than the given one.
func (r ranked) below(than float64, slot uint64) (score float64, lower bool) {
	position := r.position(slot)
	if float64(position)/slots >= than*r.weight {
		return 0, false // no quantile is lower than that, and logarithms take time
	}
	score = r.score(exponential(position))
	return score, score < than
}

// Score returns an endpoint's score for a hash when it has its full weight.
func Score(hash uint64, e *federation.Endpoint) float64 {
	r := ranked{seed: HashKey(e.ID), weight: float64(max(1, 100*e.Weight))}
	return r.score(exponential(r.position(hash >> (64 - slotBits))))
}

// rank finds the lowest score of each slot. Scores up to a limit are found in the
// order of each endpoint's slots. The few slots without any are looked up in all
// endpoints.
func (r *ranking) rank() {
	r.first, r.lowest = make([]uint32, slots), slices.Repeat([]float64{math.Inf(1)}, slots)
	// One slot in as many as there are endpoints has no score below this.
	limit := math.Log(float64(len(r.entries))) / r.weight
	var quantiles []float64
	for i, entry := range r.entries {
		for position := range slots {
			if position == len(quantiles) {
				quantiles = append(quantiles, exponential(uint64(position)))
			}
			score := entry.score(quantiles[position])
			if score > limit {
				break
			}
			if slot := entry.position(uint64(position)); score < r.lowest[slot] {
				r.first[slot], r.lowest[slot] = uint32(i), score
			}
		}
	}
	for slot, lowest := range r.lowest {
		if !math.IsInf(lowest, 1) {
			continue
		}
		for i, entry := range r.entries {
			if score, lower := entry.below(r.lowest[slot], uint64(slot)); lower {
				r.first[slot], r.lowest[slot] = uint32(i), score
			}
		}
	}
}
