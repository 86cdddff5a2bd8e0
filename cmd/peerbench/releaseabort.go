package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/grayfed/grayfed/federation/rollout"
)

const (
	abortGoal    = 500 * time.Millisecond // p99
	abortPercent = 50
	// abortBatch is the number of releases in one federation. Each start reads the states of all
	// releases, so larger batches take much longer to prepare.
	abortBatch = 25
	// abortQuiet is how long no canary must have answered before the next run begins.
	abortQuiet = 100 * time.Millisecond

	harmGoal    = 30 * time.Second // p95
	harmPercent = 5
	// The error rates of a healthy instance and of a harmful canary.
	usualErrors, harmfulErrors = 0.01, 0.03
	// harmAfter is the mean time from the start of a release until its canaries become harmful.
	harmAfter   = 10 * time.Second
	harmTimeout = 2 * time.Minute
)

// abortSeries holds the measurements of all aborts.
type abortSeries struct {
	outage          bool // etcd is down during the aborts
	runs            []*ending
	returned, floor []time.Duration
	loads           []traffic
	unconfirmed     int
}

func (b *bench) abortWithEtcd(ctx context.Context, r *report) error {
	return b.measureAborts(ctx, r, &abortSeries{})
}

func (b *bench) abortWithoutEtcd(ctx context.Context, r *report) error {
	return b.measureAborts(ctx, r, &abortSeries{outage: true})
}

// measureAborts measures the time from an abort until the last answer of a canary at any edge.
func (b *bench) measureAborts(ctx context.Context, r *report, a *abortSeries) error {
	for len(a.runs) < b.Runs {
		count := min(abortBatch, b.Runs-len(a.runs))
		b.logf("aborts %d to %d of %d", len(a.runs)+1, len(a.runs)+count, b.Runs)
		if err := b.inGroup(func(g *group) error {
			s, err := b.startReleaseSite(ctx, g, count, threeZones, abortPercent)
			if err != nil {
				return err
			}
			return a.abortAll(ctx, s, newEndings(count, abortPercent))
		}); err != nil {
			return err
		}
	}
	r.addTraffic(a.loads...)
	t := r.table(spreadColumns...)
	last := r.addEndings(t, a.runs, a.unconfirmed)
	t.addSpread("abort has returned", a.returned)
	t.addSpread("floor", a.floor)
	r.require("abort until the last answer of a canary, p99", ms(percentile(last, 99)), ms(abortGoal), "ms")
	r.figure("  ratio to the floor, p99", ms(percentile(last, 99))/ms(percentile(a.floor, 99)), "")
	r.note("load: %d requests/s in all from %d users, %d%% of them in the cohort; a quarter goes to releases that are already aborted", b.Rate, loadUsers, abortPercent)
	r.note("the edges take turns in receiving the abort; floor: reading the release at that edge, then one request to its data port")
	return nil
}

// abortAll aborts the releases of a site one by one. It starts all first, because a start needs etcd.
func (a *abortSeries) abortAll(ctx context.Context, s *releaseSite, runs []*ending) error {
	for _, run := range runs {
		if _, err := s.edges[0].command(ctx, run.release, rollout.CommandStart); err != nil {
			return err
		}
	}
	for _, run := range runs {
		if err := awaitPercent(ctx, s.edges, run.release, abortPercent); err != nil {
			return err
		}
	}
	if a.outage {
		if _, _, err := killAll([]*process{s.members[0].process}); err != nil {
			return err
		}
	}
	var current atomic.Int64
	stop := s.startLoad(ctx, func(ctx context.Context, c *client, edge int) error {
		n := current.Load()
		if n == int64(len(runs)) || n > 0 && rand.N(4) == 0 {
			n = rand.N(n) // shows whether an aborted release comes back
		}
		return runs[n].request(ctx, c, edge, rand.N(loadUsers))
	})
	defer stop()
	for _, run := range runs {
		if err := a.abortOnce(ctx, s.edges[len(a.runs)%len(s.edges)], run); err != nil {
			return err
		}
		current.Add(1)
	}
	if a.outage {
		if err := s.restartEtcd(ctx); err != nil {
			return err
		}
	}
	unconfirmed, err := s.countUnconfirmed(ctx, len(runs))
	sleep(ctx, time.Second) // the load now goes to all aborted releases
	a.loads, a.unconfirmed = append(a.loads, stop()), a.unconfirmed+unconfirmed
	return err
}

// abortOnce aborts a release at an edge, and waits until no edge routes to it.
func (a *abortSeries) abortOnce(ctx context.Context, e *edge, run *ending) error {
	c := newClient(e.Address)
	defer c.close()
	began := time.Now()
	_, err := e.api.Release(ctx, run.release)
	if err := errors.Join(err, c.expectBody(ctx, "/"+run.release+"/x", "")); err != nil {
		return fmt.Errorf("measure the floor: %w", err)
	}
	a.floor = append(a.floor, time.Since(began))
	sleep(ctx, rand.N(2*abortQuiet)) // so that aborts do not keep step with the rounds of gossip
	if err := e.await(ctx, func() error { return run.begin(abortQuiet) }); err != nil {
		return err
	}
	result, err := e.command(ctx, run.release, rollout.CommandAbort)
	if err != nil {
		return err
	}
	a.runs, a.returned = append(a.runs, run), append(a.returned, time.Since(run.began))
	if a.outage && result.Status.Confirmed {
		return fmt.Errorf("the abort of %s is confirmed, although etcd is down", run.release)
	}
	return e.await(ctx, func() error { return run.quiet(abortQuiet) })
}

// harm measures the time from a rise of the canaries' errors until the last answer of a canary.
func (b *bench) harm(ctx context.Context, r *report) error {
	return b.inGroup(func(g *group) error {
		s, err := b.startReleaseSite(ctx, g, b.Runs, threeZones, harmPercent)
		if err != nil {
			return err
		}
		runs, loads := newEndings(b.Runs, harmPercent), make([]traffic, b.Runs)
		running, runCtx := errgroup.WithContext(ctx)
		running.SetLimit(b.Parallel)
		for n, run := range runs {
			running.Go(func() (err error) {
				loads[n], err = s.harmOnce(runCtx, run)
				return err
			})
		}
		if err := running.Wait(); err != nil {
			return err
		}
		unconfirmed, err := s.countUnconfirmed(ctx, len(runs))
		r.addTraffic(loads...)
		last := r.addEndings(r.table(spreadColumns...), runs, unconfirmed)
		r.figure("errors rise until the last answer of a canary, p50", percentile(last, 50).Seconds(), "s")
		r.require("errors rise until the last answer of a canary, p95", percentile(last, 95).Seconds(), harmGoal.Seconds(), "s")
		r.note("%d releases at once, each with %d requests/s from %d users, %d%% of them in the cohort", b.Parallel, b.Rate, loadUsers, harmPercent)
		r.note("both sides answer %v%% of the requests with status 500; after about %v the canaries answer %v%% so; these do not count as failed", 100*usualErrors, harmAfter, 100*harmfulErrors)
		return err
	})
}

// harmOnce starts a release, makes its canaries harmful, and waits until the edges have stopped it.
func (s *releaseSite) harmOnce(ctx context.Context, run *ending) (traffic, error) {
	if err := advance(ctx, s.edges, run.release, rollout.CommandStart, harmPercent); err != nil {
		return traffic{}, err
	}
	var harmful atomic.Bool
	stop := s.startLoad(ctx, func(ctx context.Context, c *client, edge int) error {
		var failing []string
		if draw := rand.Float64(); draw < usualErrors {
			failing = releases[:]
		} else if draw < harmfulErrors && harmful.Load() {
			failing = []string{canaryRelease}
		}
		return run.request(ctx, c, edge, rand.N(loadUsers), failing...)
	})
	defer stop()
	// The moment varies, because the analysis begins new tests at regular times.
	sleep(ctx, harmAfter*4/5+rand.N(harmAfter*2/5))
	if err := run.begin(time.Second); err != nil {
		return traffic{}, fmt.Errorf("before the errors rose: %w", err)
	}
	harmful.Store(true)
	err := s.edges[0].poll(ctx, 50*time.Millisecond, harmTimeout, func() error { return run.quiet(time.Second) })
	if err == nil {
		s.logf("release %s is stopped", run.release)
	}
	return stop(), err
}
