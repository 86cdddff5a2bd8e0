package workspace

import (
	"fmt"
	"math"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/bundle"
)

// Analysis judges a trial.
type Analysis interface {
	// Judge compares the traffic of the zone that runs a change with that of the other zones. It
	// is called about once a second with growing counts, and must be a pure function of them.
	// summary is one line for people.
	Judge(zone, others bundle.Window) (harmful bool, summary string)
}

// ShareComparison is an [Analysis] of the shares of 5xx, 4xx and slow responses. It expects the
// zone to stay as it was before, except for what has got worse in the other zones too.
type ShareComparison struct{}

var _ Analysis = ShareComparison{}

const (
	// A share is harmful if it exceeds tolerance times the expected one plus its margin, by
	// sigmas standard errors. With 4, chance does that once in 30,000 looks.
	tolerance = 1.25
	sigmas    = 4
	minBad    = 5 // requests; with fewer, the normal approximation does not hold
	// With fewer requests before the trial, the other zones are the reference if they have more.
	// A small reference has a standard error that hides any harm.
	minReference = 100
	// maxErrorsAlone is the share of 5xx that is harmful if there is no reference at all.
	maxErrorsAlone = 0.1
	// minSlow keeps a change of a millisecond from counting as slow.
	minSlow = 25 * time.Millisecond
)

// Judge implements [Analysis].
func (ShareComparison) Judge(zone, others bundle.Window) (harmful bool, summary string) {
	reference := zone.Before
	useOthers := reference.Requests < min(minReference, others.During.Requests)
	if useOthers {
		reference = others.During
	}
	if during := zone.During; during.Requests == 0 || reference.Requests == 0 {
		harmful = during.ServerErrors >= minBad && float64(during.ServerErrors) > maxErrorsAlone*float64(during.Requests)
		return harmful, fmt.Sprintf("%d of %d requests were 5xx, and there was no traffic to compare with", during.ServerErrors, during.Requests)
	}
	slow := slowBound(reference)
	summary = fmt.Sprintf("%d requests", zone.During.Requests)
	for _, signal := range []struct {
		name   string
		margin float64
		count  func(federation.Traffic) uint64
	}{
		{"5xx", 0.005, func(t federation.Traffic) uint64 { return t.ServerErrors }},
		{"4xx", 0.02, func(t federation.Traffic) uint64 { return t.ClientErrors }},
		{"slower than " + federation.LatencyBounds[slow].String(), 0.05, func(t federation.Traffic) uint64 { return t.Slower[slow] }},
	} {
		share := func(t federation.Traffic) float64 {
			return min(1, float64(signal.count(t))/float64(max(t.Requests, 1)))
		}
		percent := func(t federation.Traffic) string {
			if t.Requests == 0 {
				return "no requests"
			}
			return fmt.Sprintf("%.1f%%", 100*share(t))
		}
		expected := share(reference)
		if !useOthers {
			expected += max(0, share(others.During)-share(others.Before))
		}
		pooled := share(zone.During.Add(reference))
		standardError := math.Sqrt(pooled * (1 - pooled) * (1/float64(zone.During.Requests) + 1/float64(reference.Requests)))
		if signal.count(zone.During) >= minBad && share(zone.During) > tolerance*expected+signal.margin+sigmas*standardError {
			return true, fmt.Sprintf("%s of %d requests were %s (before: %s, other zones: %s)",
				percent(zone.During), zone.During.Requests, signal.name, percent(zone.Before), percent(others.During))
		}
		summary += fmt.Sprintf(", %s %s (before: %s, other zones: %s)", signal.name, percent(zone.During), percent(zone.Before), percent(others.During))
	}
	return false, summary
}

// slowBound returns the index of the latency bound from which a request is slow: the one after
// the reference's 90th percentile, which is about twice that.
func slowBound(reference federation.Traffic) int {
	n := 1
	for n < len(federation.LatencyBounds)-1 && (federation.LatencyBounds[n] < minSlow || 10*reference.Slower[n-1] > reference.Requests) {
		n++
	}
	return n
}
