package main

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation/rollout"
)

func TestCountSides(t *testing.T) {
	nobody, all := rollout.NewCohort("r", 0), rollout.NewCohort("r", 100)
	for _, c := range []struct {
		known, now side
		cohort     rollout.Cohort
		grown      bool
		want       tally
	}{
		{noAnswer, canarySide, all, true, tally{canaries: 1}},
		{baselineSide, baselineSide, nobody, false, tally{}},
		{baselineSide, canarySide, all, true, tally{canaries: 1, added: 1}},
		{baselineSide, canarySide, all, false, tally{canaries: 1, moved: 1}},
		{baselineSide, canarySide, nobody, true, tally{canaries: 1, added: 1, wrong: 1}},
		{canarySide, baselineSide, all, true, tally{moved: 1, wrong: 1}},
		{canarySide, noAnswer, all, false, tally{failed: 1}},
	} {
		known, want := []side{c.known}, c.now
		if c.now == noAnswer {
			want = c.known
		}
		if got := countSides(known, []side{c.now}, c.cohort, c.grown); got != c.want || known[0] != want {
			t.Errorf("%+v: got %+v and side %d", c, got, known[0])
		}
	}
}

func TestEndingFindsTheLastAndTheWrongAnswers(t *testing.T) {
	e := new(ending)
	for edge := range e.edges {
		wantError(t, e.begin(time.Hour), "no canary has answered at "+threeZones[edge].Zone)
		e.count(edge, true, true, time.Now(), time.Now())
	}
	e.count(0, true, false, time.Now(), time.Now()) // too early
	must(t, e.begin(time.Hour))
	e.began = e.began.Add(time.Second)
	count := func(edge int, member, canary bool, sent, done time.Duration) {
		e.count(edge, member, canary, e.began.Add(sent), e.began.Add(done))
	}
	count(0, true, false, 1, 2)
	count(0, true, true, 1, 9) // was in flight
	count(0, true, true, 3, 4) // came back
	count(1, false, true, 3, 4)
	count(1, false, false, 4, 5)
	wantError(t, e.quiet(-time.Hour), "az2 has not stopped")
	count(1, true, false, 5, 6)
	count(2, true, false, 5, 6)
	must(t, e.quiet(-time.Hour))
	wantError(t, e.quiet(time.Hour), "az1 has not stopped")

	r := new(report)
	if last := r.addEndings(r.table(spreadColumns...), []*ending{e}, 0); !slices.Equal(last, []time.Duration{9}) {
		t.Errorf("the last answer of a canary came after %v, want 9ns", last)
	}
	wantError(t, r.incorrect(), "a canary: found 2")
	wantError(t, r.incorrect(), "too early: found 1")
}

func TestAskAcceptsOnlyTheRequestedFailures(t *testing.T) {
	c := newClient(serveFunc(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Origin", canaryRelease)
		w.WriteHeader(http.StatusInternalServerError)
	}))
	defer c.close()
	if canary, err := c.ask(t.Context(), "s0", 1, canaryRelease); err != nil || !canary {
		t.Errorf("got %v and %v, want an answer of the canary", canary, err)
	}
	_, err := c.ask(t.Context(), "s0", 1, stableRelease)
	wantError(t, err, "status 500")
}
