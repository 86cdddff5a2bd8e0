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
	// overloadPause is the number of rises for which the weight stays below the one that was
	// too much.
	overloadPause = 8
)

// overload finds the part of its full weight that an edge can carry. Edges that are all
// overloaded lower their weights alike, so that their shares of the answers stay as they
// are. The zero value is that of an edge that has not been overloaded.
type overload struct {
	row   int           // consecutive observations in which the edge was overloaded
	lasts time.Duration // from the first of them to the last
	limit int           // percentage of the full weight that was too much last; 0: none
	since time.Duration // since the weight was lowered from there
}

// observe takes the percentage of the full weight that the entry has, 0 while it is out of
// service.
func (l *overload) observe(o *Options, overloaded bool, percent int) {
	if count(&l.row, overloaded); l.row <= 1 {
		l.lasts = 0
	}
	if percent > 0 && l.isNow(o) && (l.limit == 0 || l.since >= o.StepInterval) {
		l.limit, l.since = percent, 0
	}
}

// isNow reports whether the edge has been overloaded for longer than a machine that stood
// still for a moment needs to catch up.
func (l *overload) isNow(o *Options) bool { return l.row >= o.ConsecutiveChecks && l.lasts >= o.lost() }

// part is the part of the full weight that the edge can carry, as far as is known.
func (l *overload) part(o *Options) float64 {
	if l.limit == 0 {
		return 1
	}
	rises := int(l.since / (overloadRiseSteps * o.StepInterval))
	lowered := max(overloadFloor, l.limit*2/3)
	below := min(lowered+overloadRise*rises, max(lowered, l.limit-overloadRise))
	return float64(min(100, max(below, l.limit+overloadRise*(rises-overloadPause)))) / 100
}
