package rollout

import (
	"cmp"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"
)

const (
	simEdges      = 3 // each in its own zone
	simFlushEvery = 500 * time.Millisecond
	simMaxUsers   = 100_000
	// The baseline has ten instances and the canaries have two, whatever their share is.
	simBaselines, simCanaries = 10, 2
)

// scenario describes the traffic of one simulated release.
type scenario struct {
	rate  float64 // requests per second
	users int
	// With heavyTail, the nth user sends about 1/n as many requests as the first.
	heavyTail bool
	// Requests go to any edge, unless each user stays at one, or all use the first.
	sticky, oneEdge bool
	percents        []float64 // steps of equal length
	errors          [simEdges]float64
	slow            float64

	// These are mean numbers in 30 minutes. Pauses are per instance.
	bursts, outages, pauses float64
	// brokenEvery is the time between failing requests of one user among the canaries, or 0. If
	// partlyBroken, that user also sends as many good ones.
	brokenEvery  time.Duration
	partlyBroken bool

	// From harmAt, the canaries have these rates, unless they are 0.
	harmAt, length time.Duration
	harmErrors     [simEdges]float64
	harmSlow       float64
}

func everywhere(rate float64) [simEdges]float64 { return [simEdges]float64{rate, rate, rate} }

// simRequest is a request that ends at an edge.
type simRequest struct {
	Request
	edge int
	at   time.Duration
}

// traffic produces the requests of a scenario.
type traffic struct {
	scenario
	random  *rand.Rand
	release string
	cohort  Cohort
	broken  uint64
	next    time.Duration
	later   []simRequest // retries and delayed answers, sorted by time

	outageEnd  time.Duration
	outageRate float64
	pauseEnd   [simBaselines + simCanaries]time.Duration
	anyPause   time.Duration // the latest of pauseEnd
}

func newTraffic(s scenario, random *rand.Rand) *traffic {
	t := &traffic{scenario: s, random: random, release: strconv.FormatUint(random.Uint64(), 36)}
	for first := NewCohort(t.release, s.percents[0]); s.brokenEvery > 0 && (t.broken == 0 || !first.Contains(t.broken)); {
		t.broken = random.Uint64()
	}
	return t
}

func (t *traffic) between(low, high time.Duration) time.Duration {
	return low + time.Duration(t.random.Int64N(int64(high-low)))
}

// user returns the hash of the next request's user.
func (t *traffic) user() uint64 {
	if t.heavyTail { // users 1, 2 to 3, 4 to 7 and so on send equally much
		first := uint64(1) << t.random.IntN(bits.Len(uint(t.users))-1)
		return mix(first + t.random.Uint64N(first))
	}
	return mix(1 + t.random.Uint64N(uint64(t.users)))
}

func (t *traffic) request(user uint64, at time.Duration) simRequest {
	r := simRequest{Request: Request{User: user, Canary: t.cohort.Contains(user)}, at: at}
	if t.sticky {
		r.edge = int(user % simEdges)
	} else if !t.oneEdge {
		r.edge = t.random.IntN(simEdges)
	}
	return r
}

func (t *traffic) postpone(r simRequest) {
	i, _ := slices.BinarySearchFunc(t.later, r.at, func(r simRequest, at time.Duration) int { return cmp.Compare(r.at, at) })
	t.later = slices.Insert(t.later, i, r)
}

// beginTroubles starts the bursts, outages and pauses of one interval. They hit both sides alike.
func (t *traffic) beginTroubles(now time.Duration) {
	happens := func(times float64) bool {
		return t.random.Float64() < times*float64(simFlushEvery)/float64(30*time.Minute)
	}
	fail := func(user uint64, at time.Duration) {
		r := t.request(user, at)
		r.Failed = true
		t.postpone(r)
	}
	if happens(t.bursts) { // the user's other requests go on and succeed
		user, length := t.user(), t.between(100*time.Millisecond, 10*time.Second)
		if t.random.IntN(2) == 0 { // half of the bursts come from any user, however quiet
			user = mix(1 + t.random.Uint64N(uint64(t.users)))
		}
		for range 2 + t.random.IntN(49) {
			fail(user, now+t.between(0, length))
		}
	}
	if happens(t.outages) {
		t.outageEnd, t.outageRate = now+t.between(time.Second, time.Minute), []float64{0.05, 0.3, 1}[t.random.IntN(3)]
	}
	if happens(t.pauses * float64(len(t.pauseEnd))) {
		end := now + t.between(time.Second, 3*time.Second)
		t.pauseEnd[t.random.IntN(len(t.pauseEnd))], t.anyPause = end, max(end, t.anyPause)
	}
	if t.brokenEvery > 0 && now%t.brokenEvery == 0 {
		fail(t.broken, now)
		if t.partlyBroken {
			t.postpone(t.request(t.broken, now+t.between(0, t.brokenEvery)))
		}
	}
}

// interval appends the requests that end in the interval from now, in their order.
func (t *traffic) interval(list []simRequest, now time.Duration, percent float64) []simRequest {
	t.cohort = NewCohort(t.release, percent)
	t.beginTroubles(now)
	due := func(until time.Duration) {
		for ; len(t.later) > 0 && t.later[0].at < until; t.later = t.later[1:] {
			list = append(list, t.later[0])
		}
	}
	for gap := float64(time.Second) / t.rate; t.next < now+simFlushEvery; t.next += time.Duration(t.random.ExpFloat64() * gap) {
		due(t.next)
		r := t.request(t.user(), t.next)
		errors, slow := t.errors[r.edge], t.slow
		if r.Canary && r.at >= t.harmAt {
			errors, slow = max(errors, t.harmErrors[r.edge]), max(slow, t.harmSlow)
		}
		if r.at < t.outageEnd {
			errors = max(errors, t.outageRate)
		}
		luck := t.random.Float64()
		r.Failed, r.Slow = luck < errors, 1-luck < slow
		if r.at < t.anyPause {
			instance := t.random.IntN(simBaselines)
			if r.Canary {
				instance = simBaselines + t.random.IntN(simCanaries)
			}
			if end := t.pauseEnd[instance]; end-r.at > time.Second { // it works off its queue in 100 ms
				r.Slow, r.at = true, end+t.between(0, 100*time.Millisecond)
				t.postpone(r)
				continue
			}
		}
		list = append(list, r)
	}
	due(now + simFlushEvery)
	return list
}
