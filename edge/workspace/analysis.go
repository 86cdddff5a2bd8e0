package workspace

import (
	"fmt"
	"math"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
	"github.com/grayfed/grayfed/registry/bundle"
)

const (
	// A share is harmful if the analysis of releases finds it above tolerance times the expected one
	// plus its margin.
	tolerance = 1.25
	minBad    = 5 // requests; fewer can be the retries of one client
	// With fewer requests before the trial, the other zones are the reference if they have more.
	// A small reference is so uncertain that it hides most harm, and a tiny one hides all.
	minReference, tinyReference = 100, 20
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

// exceeds reports whether the share is above a limit that was derived from so many other requests.
func (s share) exceeds(limit float64, requests uint64) bool {
	bad := uint64(math.Round(limit / tolerance * float64(requests))) // at which limit is just tolerated
	evidence := rollout.NewEvidence(s.bad, bad, float64(s.total)/float64(s.total+requests))
	return s.bad >= minBad && evidence.Odds(tolerance) >= rollout.AbortOdds
}

// compareTraffic compares the shares of 5xx, 4xx and slow responses in the zone that runs a change
// with those before it. It expects the zone to stay as it was, except for what has got worse in the
// other zones too. summary is one line for people.
func compareTraffic(zone, others bundle.Window) (harmful bool, summary string) {
	usual := zone.Before
	if usual.Requests < min(minReference, others.During.Requests) {
		usual = others.During
	}
	slow := slowBound(usual)
	summary = fmt.Sprintf("%d requests", zone.During.Requests)
	for _, signal := range []struct {
		name          string
		margin, alone float64 // alone is the limit if the reference is tiny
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
		limit := tolerance*expected + signal.margin
		if reference.total < tinyReference {
			limit, reference.total = max(limit, signal.alone), 1_000_000 // a fixed limit is certain
		}
		if during.exceeds(limit, reference.total) {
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
