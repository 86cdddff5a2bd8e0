package balance

import (
	"sync/atomic"

	"github.com/grayfed/grayfed/federation"
)

// WeightedRoundRobin gives each endpoint its turns in exact proportion to its
// effective weight, evenly spread.
//
// It is the static stride scheduler of gRPC's weighted_round_robin, with the highest weight
// instead of 65535 so that nothing is rounded. It cycles through the list. In each round, an
// endpoint has a turn if its running sum of weights passes a multiple of the highest weight.
// With weights reduced by their common divisor, an endpoint of weight w has w turns in as many
// rounds as the highest weight. Turns of unusable endpoints are skipped without shifting the
// others, which therefore keep their ratio. Turns are claimed atomically, without a lock.
type WeightedRoundRobin struct {
	endpoints []*federation.Endpoint
	turns     []turns
	rounds    uint64 // after which turns repeat: the highest weight
	// position counts the list entries visited so far. It is 0 before the first pick.
	position atomic.Uint64
}

type turns struct{ weight, offset uint64 }

var _ Picker = (*WeightedRoundRobin)(nil)

// NewWeightedRoundRobin returns a picker for the list, which must not change.
func NewWeightedRoundRobin(endpoints []*federation.Endpoint) *WeightedRoundRobin {
	w := &WeightedRoundRobin{endpoints: endpoints, turns: make([]turns, len(endpoints))}
	for i, e := range endpoints {
		w.turns[i].weight = weight(e)
		w.rounds = max(w.rounds, w.turns[i].weight)
	}
	for i := range w.turns {
		// Multiples of the golden ratio spread endpoints of equal weight over
		// the rounds, however many they are.
		w.turns[i].offset = below(uint64(i)*0x9e3779b97f4a7c15, w.rounds)
	}
	return w
}

// maxSteps limits the positions that one pick visits. With very different weights, most
// positions have no turn.
const maxSteps = 1024

// Pick implements [Picker]. rnd chooses the very first turn. If maxSteps positions yield no
// candidate, rnd also chooses among all candidates by weight.
func (w *WeightedRoundRobin) Pick(rnd uint64, tried []*federation.Endpoint) *federation.Endpoint {
	if len(w.endpoints) == 0 {
		return nil
	}
	if w.position.Load() == 0 {
		w.begin(rnd)
	}
	for range maxSteps {
		position := w.position.Add(1)
		if e := w.turn(position); e != nil && candidate(e, tried) {
			return e
		}
	}
	return sample(w.endpoints, rnd, tried)
}

// turn returns the endpoint whose turn it is at a position, or nil.
func (w *WeightedRoundRobin) turn(position uint64) *federation.Endpoint {
	n := uint64(len(w.endpoints))
	i, round := position%n, position/n%w.rounds
	if t := w.turns[i]; (t.weight*round+t.offset)%w.rounds < w.rounds-t.weight {
		return nil
	}
	return w.endpoints[i]
}

// begin starts at a random turn, as Envoy and gRPC do. Otherwise every new list and every edge
// would favour the first endpoints. After maxSteps draws it accepts any position.
func (w *WeightedRoundRobin) begin(rnd uint64) {
	positions := uint64(len(w.endpoints)) * w.rounds
	position := below(rnd, positions)
	for range maxSteps {
		if w.turn(position) != nil {
			break
		}
		rnd = next(rnd)
		position = below(rnd, positions)
	}
	// Some rounds later, so that the position before it is not 0.
	w.position.CompareAndSwap(0, position+2*positions-1)
}
