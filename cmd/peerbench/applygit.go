package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"
)

const (
	commitGoal   = 15 * time.Second
	commitMetric = "grayfed_config_commit_to_effective_seconds"
)

// applyGit measures the time from a Git commit until each edge runs it, as the edges report it.
func (b *bench) applyGit(ctx context.Context, r *report) error {
	return b.inGroup(func(g *group) error {
		s, err := b.startSite(ctx, g, 1, b.Routes)
		if err != nil {
			return err
		}
		if err := s.git(ctx, "init"); err != nil {
			return err
		}
		b.logf("%d commits with %d routes", b.Changes, len(s.paths))
		var reported, served []time.Duration
		sums := make([]float64, len(s.edges))
		for commit := 1; commit <= b.Changes; commit++ {
			took, err := s.runPipeline(ctx)
			if err != nil {
				return fmt.Errorf("commit %d: %w", commit, err)
			}
			var worst float64
			for n, e := range s.edges {
				sum, err := e.commitSeconds(ctx, commit)
				if err != nil {
					return err
				}
				worst, sums[n] = max(worst, sum-sums[n]), sum
			}
			reported, served = append(reported, time.Duration(worst*float64(time.Second))), append(served, took)
		}
		t := r.table(spreadColumns...)
		t.addSpread("the metric, at the last edge", reported)
		t.addSpread("from git commit until served by all edges", served)
		r.goal("from a Git commit until effective, worst", percentile(reported, 100).Seconds(), commitGoal.Seconds(), "s")
		r.note("the pipeline is git commit, grayfed validate and grayfed apply of %d routes; the first commit imports all of them", len(s.paths))
		r.note("Git stores whole seconds, so %s is up to 1 s too high; a real pipeline adds its queue and its checkout", commitMetric)
		return nil
	})
}

func (s *site) git(ctx context.Context, args ...string) error {
	return s.run(ctx, "git", append([]string{"-C", documentsFolder, "-c", "user.name=peerbench", "-c", "user.email=peerbench@example.com"}, args...)...)
}

// runPipeline commits, validates and applies a change. It returns the time from the start of the
// commit until all edges served the change.
func (s *site) runPipeline(ctx context.Context) (time.Duration, error) {
	if err := errors.Join(s.changeProbe(), s.git(ctx, "add", ".")); err != nil {
		return 0, err
	}
	began := time.Now()
	if err := s.git(ctx, "commit", "-m", fmt.Sprint("change ", s.change)); err != nil {
		return 0, err
	}
	if err := s.run(ctx, peerGrayfed, "validate", documentsFolder); err != nil {
		return 0, err
	}
	validated := time.Since(began)
	a, err := s.apply(ctx, wholeFolder.args...)
	return validated + a.served, err
}

// commitSeconds returns the sum of an edge's commitMetric. It is an error unless the edge has
// observed the given number of commits.
func (e *edge) commitSeconds(ctx context.Context, commits int) (sum float64, err error) {
	c := &http.Client{Timeout: requestTimeout}
	defer c.CloseIdleConnections()
	var count float64
	err = scrape(ctx, c, "http://"+e.Admin+"/metrics", map[string]*float64{commitMetric + "_sum": &sum, commitMetric + "_count": &count})
	if err == nil && int(count) != commits {
		err = fmt.Errorf("%s has %v observations in %s, want %d", e.name, count, commitMetric, commits)
	}
	return sum, err
}
