package workspace

import (
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/bundle"
)

const (
	inTrial  = federation.GenerationTrial
	pending  = federation.GenerationPending
	applied  = federation.GenerationApplied
	reverted = federation.GenerationReverted
)

// changing returns a workspace whose generation "g2" replaces the bundle "old" with "new". A trial
// is in zone az1. e1 and e2 are the reports of the edges with these ids.
func changing(state federation.GenerationState, e1, e2 bundle.Report) *bundle.Workspace {
	w := &bundle.Workspace{Reports: map[string]bundle.Report{"e1": e1, "e2": e2}}
	w.Pointer.Generation = federation.Generation{
		Number: 2, ID: "g2", State: state, Bundle: "new", Previous: 1, PreviousBundle: "old",
		Rollout: federation.Rollout{Zone: "az1", For: federation.Duration(time.Minute), Timeout: federation.Duration(10 * time.Second), MinRequests: 100},
	}
	return w
}

var (
	unaware = bundle.Report{Seen: "g1", Bundle: "old"}
	runsOld = bundle.Report{Seen: "g2", Bundle: "old"}
	runsNew = bundle.Report{Seen: "g2", Bundle: "new"}
	rejects = bundle.Report{Seen: "g2", Bundle: "old", Error: "no such secret"}
	holds   = bundle.Report{Seen: "g2", Bundle: "later", Error: "backwards", Held: true}
)

func TestEdgeProgress(t *testing.T) {
	t.Parallel()
	inZone, elsewhere := Edge{ID: "e1", Zone: "az1", Follows: true}, Edge{ID: "e1", Zone: "az2", Follows: true}
	for name, test := range map[string]struct {
		state  federation.GenerationState
		edge   Edge
		report bundle.Report
		want   string
	}{
		"runs it":                      {pending, inZone, runsNew, api.EdgeCurrent},
		"has not seen it":              {pending, inZone, unaware, api.EdgeWaiting},
		"has never reported":           {pending, Edge{ID: "e3", Follows: true}, runsNew, api.EdgeWaiting},
		"ran the same bundle earlier":  {pending, inZone, bundle.Report{Seen: "g0", Bundle: "new"}, api.EdgeWaiting},
		"rejects it":                   {pending, inZone, rejects, api.EdgeRejected},
		"rejected an earlier one":      {pending, inZone, bundle.Report{Seen: "g1", Error: "old"}, api.EdgeWaiting},
		"holds":                        {applied, inZone, holds, api.EdgeHeld},
		"is down":                      {pending, Edge{ID: "e1", Follows: true, Down: true}, rejects, api.EdgeDown},
		"reads files":                  {pending, Edge{ID: "e1"}, rejects, api.EdgeFolder},
		"is outside the trial":         {inTrial, elsewhere, runsOld, api.EdgeCurrent},
		"has not seen the trial's end": {pending, elsewhere, runsOld, api.EdgeWaiting},
		"still runs a reverted one":    {reverted, inZone, runsNew, api.EdgeWaiting},
		"rejected a reverted one":      {reverted, inZone, rejects, api.EdgeCurrent},
		"missed a reverted one":        {reverted, inZone, unaware, api.EdgeCurrent},
	} {
		if got := edgeProgress(changing(test.state, test.report, unaware), []Edge{test.edge})[0].Status; got != test.want {
			t.Errorf("an edge that %s is %s, want %s", name, got, test.want)
		}
	}
}

func TestDecide(t *testing.T) {
	t.Parallel()
	measured := func(requests, failed uint64, complete bool) bundle.Report {
		window := bundle.Window{Before: federation.Traffic{Requests: 1000}, During: federation.Traffic{Requests: requests, ServerErrors: failed}}
		return bundle.Report{Seen: "g2", Bundle: "new", Trial: &bundle.Measurement{Workspace: window, Complete: complete}}
	}
	onRoutes := measured(100_000, 50, false)
	onRoutes.Trial.Routes = measured(50, 50, false).Trial.Workspace
	for name, test := range map[string]struct {
		state   federation.GenerationState
		e1, e2  bundle.Report
		seconds int
		down    string
		keep    bool
		want    federation.GenerationState // empty if it stays
		reason  string                     // or the silent edges
	}{
		"all run it":                  {state: pending, e1: runsNew, e2: runsNew, want: applied},
		"one is late":                 {state: pending, e1: runsNew, e2: unaware, seconds: 9},
		"one is too late":             {state: pending, e1: runsNew, e2: unaware, seconds: 10, want: reverted, reason: "e2 did not confirm"},
		"one holds":                   {state: pending, e1: runsNew, e2: holds, seconds: 10, want: reverted, reason: "e2 did not confirm"},
		"one is too late to matter":   {state: pending, e1: runsNew, e2: unaware, seconds: 10, keep: true, want: applied, reason: "e2"},
		"one is down":                 {state: pending, e1: runsNew, e2: rejects, down: "e2", want: applied},
		"one rejects it":              {state: pending, e1: unaware, e2: rejects, keep: true, want: reverted, reason: "e2 rejected it: no such secret"},
		"the trial goes on":           {state: inTrial, e1: measured(500, 0, false), e2: unaware, seconds: 30},
		"the trial passes":            {state: inTrial, e1: measured(500, 0, true), e2: runsOld, seconds: 60, want: pending, reason: "500 requests"},
		"the last report is late":     {state: inTrial, e1: measured(500, 0, false), e2: runsOld, seconds: 69},
		"the zone stops reporting":    {state: inTrial, e1: measured(500, 0, false), e2: measured(500, 0, true), seconds: 70, want: reverted, reason: "no edge of zone az1 reported"},
		"the zone gets worse":         {state: inTrial, e1: measured(500, 100, false), e2: runsOld, want: reverted, reason: "az1 got worse"},
		"a changed route gets worse":  {state: inTrial, e1: onRoutes, e2: runsOld, want: reverted, reason: "on the changed routes"},
		"another zone gets worse":     {state: inTrial, e1: measured(500, 0, false), e2: measured(500, 100, false)},
		"the zone has little traffic": {state: inTrial, e1: measured(99, 0, true), e2: runsOld, seconds: 60, want: reverted, reason: "got 99 requests"},
		"the zone is late":            {state: inTrial, e1: unaware, e2: runsOld, seconds: 9},
		"the zone is too late":        {state: inTrial, e1: unaware, e2: runsOld, seconds: 10, want: reverted, reason: "e1 did not confirm"},
		"the zone dies":               {state: inTrial, e1: measured(500, 0, true), e2: runsOld, down: "e1", want: reverted, reason: "no edge of zone az1 is left"},
	} {
		w := changing(test.state, test.e1, test.e2)
		w.Pointer.KeepOnTimeout = test.keep
		edges := []Edge{{"e1", "az1", true, test.down == "e1"}, {"e2", "az2", true, test.down == "e2"}}
		var got federation.Generation
		if next := decide(w, edges, time.Duration(test.seconds)*time.Second); next != nil {
			got = *next
		}
		if got.State != test.want || !strings.Contains(got.Reason+strings.Join(got.Silent, " "), test.reason) {
			t.Errorf("%s: got %q (%s %v), want %q (%s)", name, got.State, got.Reason, got.Silent, test.want, test.reason)
		}
	}
}
