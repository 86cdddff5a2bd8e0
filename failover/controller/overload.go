package controller

import (
	runtimemetrics "runtime/metrics"
	"time"
)

const (
	// overloadWait is the mean scheduling latency above which an edge is overloaded. A request is
	// scheduled several times. Measurements showed less than 1 ms under normal load, up to 10 ms at
	// an edge's limit, and 50 ms or more at twice the limit.
	overloadWait = 20 * time.Millisecond
	// overloadQueue is the least number of runnable goroutines per processor in an overloaded edge.
	// An edge with little traffic stays below it, even on a busy machine.
	overloadQueue = 8
	// waitsPerSample is how many waits there are for each one that the Go runtime measures.
	waitsPerSample = 8
)

// overloadSensor detects that requests wait for processors, also because of a CPU quota, or that
// listeners reject connections. It ignores overloaded instances, whose requests spill to other
// zones. It is not safe for concurrent use.
type overloadSensor struct {
	rejections func() uint64 // see Options.RejectedConnections
	samples    [2]runtimemetrics.Sample

	// The previous measurement.
	at       time.Time
	rejected uint64
	waits    []uint64 // by length, as in the histogram of the Go runtime
}

func newOverloadSensor(rejections func() uint64) *overloadSensor {
	s := &overloadSensor{rejections: rejections}
	s.samples[0].Name, s.samples[1].Name = "/sched/latencies:seconds", "/sched/gomaxprocs:threads"
	s.measure(time.Now())
	return s
}

// measure reports whether the edge was overloaded since the previous call.
func (s *overloadSensor) measure(now time.Time) bool {
	runtimemetrics.Read(s.samples[:])
	waits, processors := s.samples[0].Value.Float64Histogram(), s.samples[1].Value.Uint64()
	rejected := s.rejections()
	measured, waited := waitsSince(s.waits, waits)
	overloaded := rejected > s.rejected || isStarved(measured, waited, now.Sub(s.at), processors)
	s.at, s.rejected, s.waits = now, rejected, append(s.waits[:0], waits.Counts...)
	return overloaded
}

// isStarved reports whether the number and the sum of the waits sampled during span mean overload.
func isStarved(measured uint64, waited, span time.Duration, processors uint64) bool {
	return waited > overloadWait*time.Duration(measured) &&
		waitsPerSample*waited > overloadQueue*time.Duration(processors)*span
}

// waitsSince returns the number and the sum of the waits that were added to a histogram.
func waitsSince(before []uint64, now *runtimemetrics.Float64Histogram) (measured uint64, waited time.Duration) {
	seconds := 0.0
	for n, count := range now.Counts {
		if n < len(before) {
			count -= before[n]
		}
		if count > 0 {
			measured += count
			seconds += float64(count) * max(0, now.Buckets[n]) // the bucket's lower bound; the first is minus infinity
		}
	}
	return measured, time.Duration(seconds * float64(time.Second))
}
