package rollout

import (
	"math"
	"math/bits"
)

// AbortOdds are the odds from which a release counts as harmful. If the canaries are no worse than
// tolerated, the odds ever reach them with a probability of at most 1 in 1,000, however often they
// are looked at (Ville's inequality).
const AbortOdds = 1000

// Evidence counts bad requests, which are errors or slow answers. Evidence of several edges or
// times adds up.
type Evidence struct {
	Canary, All uint64
	// Expected is how many of All the canaries' share of the requests predicts, in thousandths.
	Expected uint64
	// Each bad request of the canaries sets one bit for its user, and a slow one also for its time.
	// They show a burst that several edges have counted. With 0, they are unknown.
	users, moments uint32
}

// NewEvidence returns the evidence of bad requests while the canaries had a share, from 0 to 1, of
// all requests.
func NewEvidence(canary, baseline uint64, share float64) Evidence {
	return Evidence{Canary: canary, All: canary + baseline, Expected: uint64(math.Ceil(1000 * share * float64(canary+baseline)))}
}

func (e Evidence) add(other Evidence) Evidence {
	return Evidence{e.Canary + other.Canary, e.All + other.All, e.Expected + other.Expected, e.users | other.users, e.moments | other.moments}
}

// share returns the canaries' mean share of the requests.
func (e Evidence) share() float64 { return min(1, float64(e.Expected)/1000/float64(max(e.All, 1))) }

// credible returns how many of the canaries' bad requests the test believes. A few users can have
// trouble of their own, and an instance can pause a few times. So 4 users count 4 times at most, and
// 8 users 16 times. Slow answers need twice as many moments.
func (e Evidence) credible() uint64 {
	limit := func(set uint32, divisor uint64) uint64 {
		if n := uint64(bits.OnesCount32(set)); n > 0 && n < 16 {
			return (n*n + divisor - 1) / divisor
		}
		return e.Canary
	}
	return min(e.Canary, limit(e.users, 4), limit(e.moments, 16))
}

// alternatives are how many times worse than tolerated a harmful release may be, with their weights.
// Great harm shows quickly even with a small weight.
var alternatives = [...]struct{ factor, weight float64 }{{1.4, 0.1}, {2.3, 0.75}, {5, 0.1}, {20, 0.05}}

// Odds returns how much more likely the evidence is if the canaries are worse than tolerated, than
// if their rate is exactly tolerate times the baseline's.
//
// If the canaries have the share q of the requests and r times the baseline's rate, a bad request is
// theirs with the probability rq/(1+q(r-1)). That does not depend on the rate itself, so an outage
// of both sides proves nothing. The result is the likelihood ratio, averaged over the alternatives.
// Where q has varied, using its mean can only lower the result.
func (e Evidence) Odds(tolerate float64) (odds float64) {
	if e.All == 0 {
		return 1
	}
	q, canary := e.share(), float64(e.credible())
	for _, a := range alternatives {
		rate := a.factor * tolerate
		odds += a.weight * math.Exp(canary*math.Log(a.factor)-float64(e.All)*math.Log((1+q*(rate-1))/(1+q*(tolerate-1))))
	}
	return min(odds, maxOdds)
}

// maxOdds keeps odds finite. It exceeds [AbortOdds] divided by the weight of any window in a year.
const maxOdds = 1e30
