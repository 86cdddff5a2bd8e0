package failover

import "time"

// An overloaded edge lowers its weight to two thirds, once every StepInterval, as DNS clients
// need time to move. Some keep their connections for minutes, so the weight rises
// far slower: otherwise it would swing between all and nothing.
const (
	// overloadFloor is the least percentage of its full weight that an overloaded edge keeps.
	overloadFloor = 10
	// overloadRise is the percentage of its full weight by which the weight rises at a time.
	overloadRise = 5
	// overloadRiseSteps is how many times StepInterval pass between two rises.
	overloadRiseSteps = 3
	// overloadPause is the number of rises for which the weight stays below the one that overloaded
	// the edge.
	overloadPause = 8
)

// overload finds the fraction of its full weight that an edge can carry. If all edges are
// overloaded, they lower their weights equally and keep their shares. The zero value is ready to
// use.
type overload struct {
	streak   int           // consecutive observations in which the edge was overloaded
	duration time.Duration // from the first of them to the last
	limit    int           // percentage of the full weight at the last overload, or 0
	since    time.Duration // since the weight was lowered from there
}

// observe records one check. percent is the result of State.percent.
func (l *overload) observe(o *Options, overloaded bool, percent int) {
	if countStreak(&l.streak, overloaded); l.streak <= 1 {
		l.duration = 0
	}
	if percent > 0 && l.isSustained(o) && (l.limit == 0 || l.since >= o.StepInterval) {
		l.limit, l.since = percent, 0
	}
}

// isSustained reports whether the overload has lasted longer than catching up after a brief stall.
func (l *overload) isSustained(o *Options) bool {
	return l.streak >= o.ConsecutiveChecks && l.duration >= o.deadAfter()
}

// fraction returns the fraction of its full weight that the edge is known to carry.
func (l *overload) fraction(o *Options) float64 {
	if l.limit == 0 {
		return 1
	}
	rises := int(l.since / (overloadRiseSteps * o.StepInterval))
	lowered := max(overloadFloor, l.limit*2/3)
	below := min(lowered+overloadRise*rises, max(lowered, l.limit-overloadRise))
	return float64(min(100, max(below, l.limit+overloadRise*(rises-overloadPause)))) / 100
}
