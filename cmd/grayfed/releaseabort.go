package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/grayfed/grayfed/cmd/grayfed/releaseview"
	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation/rollout"
	"github.com/grayfed/grayfed/federation/wait"
)

const (
	// abortWait is how long an abort waits for the other edges and etcd, after the first edge has it.
	abortWait = 2 * time.Second
	// stragglerWait is how long it waits for the other responses after the first.
	stragglerWait = 500 * time.Millisecond
)

// abort sends the abort to all edges at once. So a frozen edge cannot delay it, and it reaches both
// sides of a partition.
func (c *releaseCall) abort(ctx context.Context, edges []*api.Client) error {
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answers, failures := askAll(ctx, &calls, edges, c.send)
	if len(answers) == 0 {
		return c.abortFailure(edges, failures)
	}
	defer time.AfterFunc(abortWait, cancel).Stop()
	release, accepted := combine(answers), slices.Collect(maps.Keys(answers))
	if c.as.String() == string(asTable) {
		c.command.Printf("release %s is aborted\n", c.name)
	}
	for (!release.Status.Confirmed || releaseview.Behind(&release.Status) != nil) && wait.Sleep(ctx, 50*time.Millisecond) {
		latest, _ := askAll(ctx, &calls, accepted, c.read) // an edge that fails now has answered before
		for edge, r := range latest {
			if r.Status.Phase == rollout.Aborted { // else somebody has started it again
				answers[edge] = r
			}
		}
		release = combine(answers)
	}
	text := releaseview.Spread(&release.Status) + "\n"
	if !release.Status.Confirmed {
		text += "the abort holds without etcd, and the edges store it there when etcd answers\n"
	}
	if err := c.as.print(c.command, release, text); err != nil {
		return err
	}
	for _, edge := range edges {
		if err := failures[edge]; err != nil {
			c.command.PrintErrln("warning:", releaseview.Printable(edgeFailure(edge, err).Error()))
		}
	}
	for _, warning := range release.Status.Warnings {
		c.command.PrintErrln("warning:", releaseview.Printable(warning))
	}
	if behind := releaseview.Behind(&release.Status); behind != nil {
		return exitError{exitUnavailable, fmt.Errorf("%s did not confirm the abort within %s and may still serve the release; gossip keeps trying, and --edge sends the abort directly",
			strings.Join(behind, ", "), abortWait)}
	}
	if release.Status.StillBaseline {
		return exitError{exitConflict, fmt.Errorf("users still get release %s as the baseline", c.name)}
	}
	return nil
}

// askAll calls all edges at once. It returns when all have responded, or shortly after the first
// success. The remaining calls continue until ctx ends, and count as failed.
func askAll(ctx context.Context, calls *sync.WaitGroup, edges []*api.Client, call func(context.Context, *api.Client) (*api.Release, error)) (
	answers map[*api.Client]*api.Release, failures map[*api.Client]error,
) {
	type response struct {
		edge    *api.Client
		release *api.Release
		err     error
	}
	responses := make(chan response, len(edges))
	answers, failures = make(map[*api.Client]*api.Release), make(map[*api.Client]error)
	for _, edge := range edges {
		failures[edge] = &api.UnreachableError{URL: edge.URL(), Timeout: stragglerWait, Err: context.DeadlineExceeded}
		calls.Go(func() {
			release, err := call(ctx, edge)
			responses <- response{edge, release, err}
		})
	}
	var enough <-chan time.Time
	for range edges {
		select {
		case <-enough:
			return answers, failures
		case r := <-responses:
			if failures[r.edge] = r.err; r.err == nil {
				if answers[r.edge] = r.release; enough == nil {
					enough = time.After(stragglerWait)
				}
			}
		}
	}
	return answers, failures
}

// combine returns one of the answers, with all that any of them knows about the edges and etcd.
func combine(answers map[*api.Client]*api.Release) *api.Release {
	var release api.Release
	edges, confirmed := make(map[string]api.ReleaseEdge), false
	for _, r := range answers {
		if r.Status.Generation >= release.Status.Generation {
			release = *r
		}
		confirmed = confirmed || r.Status.Confirmed
		for _, e := range r.Status.Edges {
			e.Current = e.Current || edges[e.Edge].Current
			edges[e.Edge] = e
		}
	}
	release.Status.Confirmed = confirmed
	release.Status.Edges = collect(slices.Sorted(maps.Keys(edges)), func(id string) api.ReleaseEdge { return edges[id] })
	return &release
}

// abortFailure explains why no edge has accepted an abort. A refusal says more than a dead edge.
func (c *releaseCall) abortFailure(edges []*api.Client, failures map[*api.Client]error) error {
	var all []error
	outcome := ""
	for _, edge := range edges {
		err := failures[edge]
		if _, answered := errors.AsType[*api.Problem](err); answered && exitCodeOf(err) != exitUnavailable {
			return c.failure(err)
		}
		if all = append(all, edgeFailure(edge, err)); isInDoubt(err) {
			outcome = "may not be"
		}
	}
	return exitError{exitUnavailable, c.advise(fmt.Errorf("release %s %s aborted, because no edge answered; repeat the command\n%w", c.name, cmp.Or(outcome, "is NOT"), errors.Join(all...)))}
}

// edgeFailure returns an error that names the edge once.
func edgeFailure(edge *api.Client, err error) error {
	if problem, ok := errors.AsType[*api.Problem](err); ok {
		return fmt.Errorf("edge %s: %w", edge.URL(), problem)
	}
	return err
}
