package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/grayfed/grayfed/chaos/report"
	"github.com/grayfed/grayfed/federation/guard"
)

// Options configures [Run].
type Options struct {
	Drill  *Drill
	Target *Target
	// Runs is the number of runs, 1 to 1,000. Defaults to 1.
	Runs int
	// Rate overrides the drill's requests/s unless it is zero.
	Rate int
	// Seed overrides the drill's seed unless it is zero. It grows by one with each run.
	Seed int64
	// Binary is the program that upgrade drills upgrade to.
	Binary string
	// Version is this program's version, for the report.
	Version string
	// Progress receives the live output.
	Progress *report.Progress
	// Done is called after each run. It may be nil.
	Done func(*report.Run) error
}

// maxRequests limits a run's requests, which are all kept in memory: about 1.5 GB at the
// limit. A drill that is killed for lack of memory cannot revert its faults.
const maxRequests = 10_000_000

func (o *Options) validate() error {
	switch {
	case o.Drill == nil || o.Target == nil || o.Progress == nil:
		return errors.New("chaos: Options.Drill, Target and Progress are required")
	case o.Runs < 0 || o.Runs > 1000:
		return fmt.Errorf("found %d runs, allowed 1 to 1000", o.Runs)
	case o.Rate < 0 || o.Rate > 20_000:
		return fmt.Errorf("found a rate of %d requests/s, allowed 1 to 20000", o.Rate)
	case o.Seed < 0:
		return fmt.Errorf("found seed %d, allowed from 1", o.Seed)
	case requests(o.rate(), o.Drill.Load.Duration) > maxRequests:
		return fmt.Errorf("found %d requests/s for %s, allowed %d requests in total", o.rate(), o.Drill.Load.Duration, maxRequests)
	}
	return o.Target.check(o.Drill)
}

func (o *Options) rate() int { return cmp.Or(o.Rate, o.Drill.Load.Rate) }

// Run runs a drill. It validates everything before the first request. It always reverts
// the faults: also if ctx ends, the error budget is exhausted, a fault fails or
// something panics. An error means that a run could not start. If a run is aborted, or a
// fault cannot be injected or reverted, its verdict says so and no further run follows.
func Run(ctx context.Context, o Options) ([]*report.Run, error) {
	r, err := newRunner(&o)
	if err != nil {
		return nil, err
	}
	defer r.client.close()
	if !o.Target.hasDNS() {
		o.Progress.Print(o.Target.Name + noDNSNote)
	}
	if err := preflight(ctx, o.Target); err != nil {
		return nil, err
	}
	if err := r.begin(ctx); err != nil {
		return nil, err
	}
	var runs []*report.Run
	for n := range max(1, o.Runs) {
		if r.zones, err = newZoneIndex(ctx, o.Target); err != nil {
			return runs, fmt.Errorf("before any fault was injected: %w", err)
		}
		o.Progress.Begin()
		o.Progress.Print(fmt.Sprintf("run %d of %d", n+1, max(1, o.Runs)))
		run, ok := r.runOnce(ctx, n)
		o.Progress.End()
		runs = append(runs, run)
		if o.Done != nil {
			if err := o.Done(run); err != nil {
				return runs, err
			}
		}
		if !ok {
			break
		}
	}
	return runs, nil
}

// runner holds the state that the runs of a drill share.
type runner struct {
	options *Options
	drill   *Drill
	target  *Target
	rate    int
	client  sender
	zones   *zoneIndex
	// answers counts the responses of each zone's instances in the first steady state.
	answers []int
	// settleTimeout limits the wait for the steady state after a run.
	settleTimeout time.Duration
}

func newRunner(o *Options) (*runner, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	if _, err := o.build(0); err != nil {
		return nil, err
	}
	r := &runner{options: o, drill: o.Drill, target: o.Target, rate: o.rate(), client: o.Target.sender, settleTimeout: settleAgain}
	var err error
	if r.client == nil {
		r.client, err = newClient(&o.Drill.Load, o.Target)
	}
	return r, err
}

// requests returns how many requests a rate yields in a duration, at least one.
func requests(rate int, during time.Duration) int {
	return max(1, int(int64(rate)*during.Milliseconds()/1000))
}

func (r *runner) generator(during time.Duration, onDone func(*outcome)) *generator {
	return &generator{rate: r.rate, count: requests(r.rate, during), plan: newPlanner(&r.drill.Load, r.target), sender: r.client, onDone: onDone}
}

// runOnce performs run n, counted from 0, and reports whether another may follow.
func (r *runner) runOnce(ctx context.Context, n int) (run *report.Run, ok bool) {
	d := r.drill
	run = &report.Run{
		Schema: report.Schema, Drill: d.Name, About: d.About, Target: r.target.Name, Version: r.options.Version,
		Load: report.Load{Rate: float64(r.rate), Duration: d.Load.Duration, Mix: d.Load.describe(r.target)},
	}
	// Each run gets new faults, so that no state carries over.
	faults, err := r.options.build(n)
	if err != nil {
		run.Verdict, run.Reason = report.Broken, err.Error()
		return run, false
	}
	loading, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	start := time.Now()
	run.Started = start.UTC()
	out := &progressWriter{queue: make(chan func(), maxQueuedLines)}
	line := newTimeline(d, r.target, faults, start, func(event string) {
		text := fmt.Sprintf("%5.1f s  %s", time.Since(start).Seconds(), event)
		out.enqueue(func() { r.options.Progress.Print(text) })
	})
	var background, steps, printing sync.WaitGroup
	reverted := false
	defer func() {
		if !reverted { // this goroutine is panicking, which matters more than an error of revert
			stop(nil)
			steps.Wait()
			_ = line.revert()
		}
	}()

	// An error or a panic in any goroutine ends the load, not the program.
	guarded := func(do func() error) {
		if err := guard.Do(do); err != nil {
			stop(err)
		}
	}
	spawn := func(group *sync.WaitGroup, do func() error) { group.Go(func() { guarded(do) }) }
	var counts liveCounts
	g := r.generator(d.Load.Duration, func(o *outcome) {
		guarded(func() error { counts.add(o, *line.lost.Load()); return nil })
	})
	watch := &watcher{start: start, zones: r.zones}
	watching, unwatch := context.WithCancel(ctx)
	defer unwatch()
	for _, e := range r.target.Edges {
		spawn(&background, func() error { watch.follow(watching, e); return nil })
	}
	spawn(&background, func() error { return counts.follow(loading, r, line, out, g.count) })
	spawn(&printing, func() error { out.run(r.options.Progress); return nil })
	var outcomes []outcome
	loaded := make(chan struct{})
	go func() {
		defer close(loaded) // only after a panic has become the cause
		guarded(func() error { outcomes = g.run(loading, start); return nil })
	}()
	for _, s := range line.steps {
		spawn(&steps, func() error { return line.play(loading, s) })
	}

	select {
	case <-loaded:
	case <-loading.Done():
	}
	cause := cmp.Or(context.Cause(loading), counts.checkBudget(d.Budget, g.count))
	stop(nil)
	steps.Wait()
	var release *releaseLog // stays nil if the run was stopped: then nothing may delay the revert
	if cause == nil {
		line.verify(ctx, line.faults)
		if d.SLO.Release != nil {
			release = r.readRelease(ctx, line)
		}
	}
	revertErr := line.revert()
	reverted = true
	<-loaded // requests in flight end within the client's timeout
	unwatch()
	background.Wait()
	close(out.queue)
	printing.Wait()
	r.judge(run, line, watch.seen, outcomes, release)
	return run, r.judgeEnd(ctx, run, line, cause, revertErr) && r.settle(ctx, run, start.Add(line.lastRevert()))
}

// judge fills in the run's measurements, checks and verdict.
func (r *runner) judge(run *report.Run, line *timeline, seen []report.Detection, outcomes []outcome, release *releaseLog) {
	m := measurement{target: r.target, slow: r.drill.Steady.Slow, outcomes: outcomes, steps: line.begunSteps(), end: r.drill.Load.Duration}
	var users *userSums
	if release != nil {
		users = m.judgeUsers(release)
		run.Release = users.String()
	}
	s := m.sum()
	run.Buckets, run.Faults, run.Totals, run.Recoveries = m.buckets(), line.marks(), s.Totals, m.recoveries()
	begun := time.Duration(0)
	if len(m.steps) > 0 {
		begun = slices.MinFunc(m.steps, func(a, b stepTimes) int { return cmp.Compare(a.begun, b.begun) }).begun
		run.Detections = slices.DeleteFunc(append(seen, m.firstAffected(begun)...), func(d report.Detection) bool { return d.At < begun })
		slices.SortStableFunc(run.Detections, func(a, b report.Detection) int { return cmp.Compare(a.At, b.At) })
	}
	dns := r.target.hasDNS()
	run.Checks = r.drill.checks(&findings{sums: s, users: users, recoveries: run.Recoveries, detections: run.Detections, begun: begun, dns: dns})
	run.NotJudged = r.drill.notJudged(dns)
	run.Verdict = report.Passed
	if slices.ContainsFunc(run.Checks, func(c report.Check) bool { return !c.OK }) {
		run.Verdict = report.Failed
	}
	if late := s.tooLate(); late != "" {
		run.Verdict, run.Reason = report.Broken, late
	}
}

// judgeEnd overrides the verdict of a run that did not go as planned; the worst problem comes
// last and wins. It reports whether another run may follow.
func (r *runner) judgeEnd(ctx context.Context, run *report.Run, line *timeline, cause, revertErr error) (ok bool) {
	ended := func(as report.Outcome, reason string) { run.Verdict, run.Reason, ok = as, reason, false }
	ok = true
	var noEffect error
	for _, f := range line.faults {
		noEffect = errors.Join(noEffect, f.noEffect)
		if f.begun && f.mark.Injected == 0 {
			ended(report.Broken, "not injected before the load ended: "+f.mark.Fault+" "+f.mark.Error)
		}
	}
	if cause == nil && len(run.Faults) < len(line.faults) {
		ended(report.Broken, fmt.Sprintf("only %d of %d faults had started when the load ended", len(run.Faults), len(line.faults)))
	}
	if noEffect != nil {
		ended(report.Broken, noEffect.Error())
	}
	var firstTry *NotRevertedError
	switch {
	case cause == nil:
	case errors.Is(cause, errBudget):
		ended(report.Aborted, cause.Error())
	case ctx.Err() != nil:
		ended(stopped(ctx))
	case errors.As(cause, &firstTry) && revertErr == nil:
		ended(report.Broken, fmt.Sprintf("reverted only on the second attempt: %s: %v", firstTry.Fault, firstTry.Err))
	default:
		ended(report.Broken, cause.Error())
	}
	if revertErr != nil {
		ended(report.Broken, r.unreverted(ctx, revertErr).Error())
	}
	return ok
}

// stopped returns the verdict and the reason for a run whose context has ended.
func stopped(ctx context.Context) (report.Outcome, string) {
	cause := context.Cause(ctx)
	switch {
	case errors.Is(cause, errTargetEnded):
		return report.Broken, cause.Error()
	case errors.Is(cause, context.Canceled):
		return report.Aborted, "interrupted"
	default:
		return report.Aborted, cause.Error()
	}
}

// endTimeout is how long a lab may take to report that it has ended. Its processes stop
// one by one, and reverting already fails during that time.
const endTimeout = 30 * time.Second

// unreverted returns the error to report for a failed revert. If the target has ended,
// nothing is left to revert, and it returns why the target ended.
func (r *runner) unreverted(ctx context.Context, err error) error {
	if r.target.mayEnd {
		sleep(ctx, endTimeout)
	}
	if cause := context.Cause(ctx); errors.Is(cause, errTargetEnded) {
		return cause
	}
	return err
}
