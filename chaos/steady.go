package chaos

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/chaos/report"
)

const (
	// settleFirst and settleAgain limit the wait for the steady state before the first run
	// and after each run.
	settleFirst = 30 * time.Second
	settleAgain = 3 * time.Minute
	// callTimeout limits one API call.
	callTimeout = 5 * time.Second
)

// preflight checks that every edge is ready and every DNS server answers.
func preflight(ctx context.Context, t *Target) error {
	var errs []error
	for _, e := range t.Edges {
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		if err := e.Client.Ready(limited); err != nil {
			errs = append(errs, fmt.Errorf("the edge of %s is not ready: %w", e.Zone, err))
		}
		cancel()
	}
	if t.hasDNS() {
		all, err := newResolvers(t)
		if err != nil {
			return errors.Join(append(errs, err)...)
		}
		for _, server := range t.DNS.Servers {
			if _, _, err := all.all[0].ask(ctx, server); err != nil {
				errs = append(errs, fmt.Errorf("DNS server %s does not resolve %s: %w", server, t.DNS.Name, err))
			}
		}
	}
	return errors.Join(errs...)
}

// awaitSteady sends load until the steady state holds. It returns since when it has held, and
// whether it held at the first attempt. At the timeout, the error lists the violations.
// Callers must check ctx first.
func (r *runner) awaitSteady(ctx context.Context, timeout time.Duration) (since time.Time, atOnce bool, err error) {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for first := true; ; first = false {
		since = time.Now()
		err := r.steady(limited)
		if err != nil && first && ctx.Err() == nil {
			r.options.Progress.Print("not yet: " + err.Error())
		}
		if err == nil || !sleep(limited, time.Second) {
			return since, first, err
		}
	}
}

// lateError means that the load generator's machine was too slow for a valid measurement.
type lateError struct{ reason string }

func (e *lateError) Error() string { return e.reason }

// begin waits for the steady state before the first run.
func (r *runner) begin(ctx context.Context) error {
	r.options.Progress.Print(fmt.Sprintf("waiting for the steady state to hold for %s", r.drill.Steady.For))
	_, _, err := r.awaitSteady(ctx, settleFirst)
	if ctx.Err() != nil {
		return fmt.Errorf("interrupted before any fault was injected: %w", context.Cause(ctx))
	}
	if err != nil {
		return fmt.Errorf("the target is not in its steady state, so no fault was injected: %w", err)
	}
	return nil
}

// settle waits for the steady state after a run and adds the result to the checks.
// reverted is when the last revert began. It reports whether the steady state holds.
func (r *runner) settle(ctx context.Context, run *report.Run, reverted time.Time) (ok bool) {
	r.options.Progress.Print(fmt.Sprintf("waiting for the steady state to hold again for %s", r.drill.Steady.For))
	since, atOnce, err := r.awaitSteady(ctx, r.settleTimeout)
	if ctx.Err() != nil {
		run.Verdict, run.Reason = stopped(ctx)
		return false
	}
	took := round(since.Sub(reverted)) + " after the last revert began"
	if atOnce {
		took = "at the end of the load, " + took
	}
	return r.judgeSettled(run, took, err)
}

// judgeSettled adds the check of settle. missing lists the violations of the steady
// state. If the load generator was late, the run counts as broken instead of failed.
func (r *runner) judgeSettled(run *report.Run, took string, missing error) (ok bool) {
	check := report.Check{Name: steadyAgain, Goal: "within " + r.settleTimeout.String(), Measured: took, OK: missing == nil}
	if missing != nil {
		check.Measured = "not yet: " + strings.ReplaceAll(missing.Error(), "\n", "; ")
	}
	run.Checks = append(run.Checks, check)
	if late := new(lateError); errors.As(missing, &late) {
		run.Verdict, run.Reason = report.Broken, late.reason
	} else if missing != nil && run.Verdict == report.Passed {
		run.Verdict = report.Failed
	}
	return missing == nil
}

// steadyAgain is the name of settle's check.
const steadyAgain = "steady state again"

// steady sends load for the duration of the steady state and returns the violations.
func (r *runner) steady(ctx context.Context) error {
	// Ignore the end of ctx: cancelled requests would count as violations.
	g := r.generator(r.drill.Steady.For, func(*outcome) {})
	outcomes := g.run(context.WithoutCancel(ctx), time.Now())
	m := measurement{target: r.target, slow: r.drill.Steady.Slow, outcomes: outcomes, end: r.drill.Steady.For}
	m.judgeUsers(new(releaseLog)) // no release runs, so every canary answer is wrong
	s := m.sum()
	var errs []error
	if late := s.tooLate(); late != "" {
		errs = append(errs, &lateError{late})
	}
	for _, reason := range slices.Sorted(maps.Keys(s.Reasons)) {
		errs = append(errs, fmt.Errorf("%d of %d requests: %s", s.Reasons[reason], s.Requests, reason))
	}
	for _, edge := range r.target.primaries() {
		if !m.inDNS(edge) {
			errs = append(errs, fmt.Errorf("DNS does not return the edge of %s", r.target.Edges[edge].Zone))
		}
	}
	if s.Premature > 0 {
		errs = append(errs, fmt.Errorf("DNS sent %d requests to a standby", s.Premature))
	}
	if s.tooSlow*100 > s.Surviving {
		errs = append(errs, fmt.Errorf("%d of %d requests took longer than %s", s.tooSlow, s.Surviving, r.drill.Steady.Slow))
	}
	if r.drill.SLO.Fallbacks != nil && s.fallbacks > 0 {
		errs = append(errs, fmt.Errorf("the baseline answers permissive requests (%d of them)", s.fallbacks))
	}
	answers := m.answers()
	for zone, n := range r.answers {
		if n*100 >= minZonePercent*total(r.answers) && answers[zone] == 0 {
			errs = append(errs, fmt.Errorf("no instance of %s answers any more", r.target.Edges[zone].Zone))
		}
	}
	if len(errs) == 0 && r.answers == nil {
		r.answers = answers
	}
	return errors.Join(errs...)
}

// minZonePercent is the share of responses in the first steady state from which a zone is
// expected to answer in later ones. A smaller share may have been chance.
const minZonePercent = 5

// answers counts the responses by the instance's zone.
func (m *measurement) answers() []int {
	counts := make([]int, len(m.target.Edges))
	for i := range m.outcomes {
		if zone := m.outcomes[i].zone; zone >= 0 {
			counts[zone]++
		}
	}
	return counts
}

func total(counts []int) int {
	sum := 0
	for _, n := range counts {
		sum += n
	}
	return sum
}

// inDNS reports whether DNS sent any request to the edge, or no request used DNS.
func (m *measurement) inDNS(edge int) bool {
	resolved := slices.ContainsFunc(m.outcomes, func(o outcome) bool { return o.byDNS() && o.entry == edge })
	return resolved || !slices.ContainsFunc(m.outcomes, func(o outcome) bool { return o.byDNS() })
}
