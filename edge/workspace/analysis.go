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
	// minSlow keeps a change of a millisecond from counting as slow.
	minSlow = 25 * time.Millisecond
)

// share is a number of bad requests among a total.
type share struct{ bad, total uint64 }

func (s share) value() float64 { return min(1, float64(s.bad)/float64(max(s.total, 1))) }

func (s share) String() string {
	if s.total == 0 {
		return "no requests"
	}
	return fmt.Sprintf("%.1f%%", 100*s.value())
}

// Judge implements [Analysis].
func (ShareComparison) Judge(zone, others bundle.Window) (harmful bool, summary string) {
	usual := zone.Before
	if usual.Requests < min(minReference, others.During.Requests) {
		usual = others.During
	}
	slow := slowBound(usual)
	summary = fmt.Sprintf("%d requests", zone.During.Requests)
	for _, signal := range []struct {
		name          string
		margin, alone float64 // alone is the limit if there is no reference at all
		of            func(federation.Traffic) share
	}{
		{"5xx", 0.005, 0.1, func(t federation.Traffic) share { return share{t.ServerErrors, t.Requests} }},
		{"4xx", 0.02, 1, func(t federation.Traffic) share { return share{t.ClientErrors + t.Unrouted, t.Requests + t.Unrouted} }},
		{"slower than " + federation.LatencyBounds[slow].String(), 0.05, 1, func(t federation.Traffic) share { return share{t.Slower[slow], t.Requests} }},
	} {
		before, during, elsewhere := signal.of(zone.Before), signal.of(zone.During), signal.of(others.During)
		if during.total == 0 {
			continue
		}
		reference, expected := before, before.value()+max(0, elsewhere.value()-signal.of(others.Before).value())
		if before.total < min(minReference, elsewhere.total) {
			reference, expected = elsewhere, elsewhere.value()
		}
		limit := signal.alone
		if reference.total > 0 {
			pooled := share{during.bad + reference.bad, during.total + reference.total}.value()
			limit = tolerance*expected + signal.margin + sigmas*math.Sqrt(pooled*(1-pooled)*(1/float64(during.total)+1/float64(reference.total)))
		}
		if during.bad >= minBad && during.value() > limit {
			return true, fmt.Sprintf("%s of %d requests were %s (before: %s, other zones: %s)", during, during.total, signal.name, before, elsewhere)
		}
		summary += fmt.Sprintf(", %s %s (before: %s, other zones: %s)", signal.name, during, before, elsewhere)
	}
	if zone.During.Requests == 0 {
		summary += ", so nothing was tested"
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
