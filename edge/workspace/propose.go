package workspace

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
	"github.com/grayfed/grayfed/registry/bundle"
)

const (
	// reachTimeout is how long a change waits for etcd's first answer.
	reachTimeout = 1500 * time.Millisecond
	// maxTries bounds how often a change is planned again because another workspace changed.
	maxTries = 30
	// maxWorkspaces bounds what each change reads and each edge reports.
	maxWorkspaces = 1000
	// maxTrialRoutes bounds Generation.Routes. With more, only the whole workspace is measured.
	maxTrialRoutes = 200
)

// Propose plans a change and, unless the action is [api.ActionDiff], writes it. It does not wait
// for the edges. client is the caller's address and token. Errors for the caller are an
// [*api.Problem] or [federation.FieldErrors].
func (m *Manager) Propose(ctx context.Context, workspace string, action api.Action, proposal *api.Proposal, client string) (*api.Outcome, error) {
	p := &planner{Manager: m, workspace: workspace, action: action, Proposal: proposal, client: client}
	if err := p.validate(); err != nil {
		return nil, err
	}
	retry := wait.Backoff{First: 5 * time.Millisecond, Max: 200 * time.Millisecond}
	for range maxTries {
		outcome, err := p.try(ctx)
		if !errors.Is(err, bundle.ErrConflict) {
			return outcome, problemOf(err)
		}
		if !retry.Sleep(ctx) {
			return nil, ctx.Err()
		}
	}
	return nil, problem(http.StatusConflict, api.ProblemConflict, "Too Many Concurrent Writes", "other workspaces kept changing, and nothing was changed: try again")
}

func (p *planner) validate() error {
	var wrong federation.FieldErrors
	expect := func(ok bool, field string, found any, allowed string) {
		if !ok {
			wrong.Add(field, federation.Quote(fmt.Sprint(found)), allowed)
		}
	}
	p.Rollback = p.action == api.ActionRollback || p.action == api.ActionDiff && p.Rollback
	p.resolves = p.action == api.ActionResolve || p.action == api.ActionDiff && p.Use != "" && !p.Rollback
	if p.Rollback || p.resolves {
		expect(p.Files == nil && !p.Prune, "files", "files or prune", "neither, except to apply")
	} else {
		expect(len(p.Files) > 0, "files", "", "at least one file")
	}
	expect(p.To == 0 || p.To > 0 && p.Rollback, "to", p.To, "a generation, for a rollback")
	expect(p.resolves && (p.Use == useEdges || p.Use == useEtcd) || !p.resolves && p.Use == "", "use", p.Use, "edges or etcd, to resolve")
	for _, text := range []struct {
		field, value string
		most         int
	}{{"author", p.Author, 200}, {"message", p.Message, 1000}, {"commit", p.Commit, 64}} {
		expect(len(text.value) <= text.most && !strings.ContainsFunc(text.value, unicode.IsControl), text.field, text.value, fmt.Sprintf("one line of at most %d bytes", text.most))
	}
	expect(bundle.ValidTime(p.CommitTime), "commit_time", p.CommitTime, "a time in RFC 3339")
	p.Timeout = cmp.Or(p.Timeout, federation.Duration(api.DefaultRolloutTimeout))
	timeout, length := time.Duration(p.Timeout), time.Duration(p.For)
	expect(timeout >= time.Second && timeout <= 10*time.Minute, "timeout", timeout, "1s to 10m")
	if p.Zone == "" {
		expect(p.For == 0 && p.MinRequests == 0, "zone", "", "a zone, since for or min_requests is set")
	} else {
		var zones []string
		for _, e := range p.opts.Edges() {
			if e.Follows && !e.Down {
				zones = append(zones, e.Zone)
			}
		}
		slices.Sort(zones)
		expect(slices.Contains(zones, p.Zone) && !p.resolves, "zone", p.Zone, "a zone with a living edge that reads etcd: "+strings.Join(slices.Compact(zones), ", "))
		expect(length >= 2*time.Second && length <= 24*time.Hour, "for", length, "2s to 24h")
		expect(p.MinRequests >= 0, "min_requests", p.MinRequests, "0 or more")
	}
	for _, kind := range p.Accept {
		expect(slices.Contains(api.RiskKinds(), kind), "accept", kind, fmt.Sprint("one of ", api.RiskKinds()))
	}
	expect(len(p.Requests) <= maxSamples, "requests", len(p.Requests), fmt.Sprintf("at most %d", maxSamples))
	return wrong.Err()
}

// readPointers reads the pointers from etcd itself, so that a change never rests on a stale view.
func (m *Manager) readPointers(ctx context.Context) (*bundle.View, error) {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	for {
		view, err := m.store.Pointers(ctx)
		if errors.Is(err, context.DeadlineExceeded) {
			return nil, fmt.Errorf("no answer from %s within %s", strings.Join(m.opts.Bootstrap.Etcd.Endpoints, ", "), reachTimeout)
		}
		if err == nil || !wait.Sleep(ctx, 50*time.Millisecond) { // an election takes about a second
			return view, err
		}
	}
}

// try plans the change on the current pointers, and writes it.
func (p *planner) try(ctx context.Context) (outcome *api.Outcome, err error) {
	p.running = p.state.Load() // before the pointers, or they could seem to have gone backwards
	if p.base, err = p.readPointers(ctx); err != nil {
		return nil, err
	}
	pointer := &p.base.Workspace(p.workspace).Pointer
	if err := p.checkPointer(pointer); err != nil {
		return nil, err
	}
	if outcome, err = p.planInTurn(ctx, pointer); err != nil {
		return nil, err
	}
	var g *federation.Generation
	switch {
	case p.action == api.ActionDiff:
		return outcome, nil
	case p.cancels(pointer):
		g = new(pointer.Generation)
		g.State, g.Reason = federation.GenerationReverted, "rolled back by "+cmp.Or(p.Author, strings.Fields(p.client)[0])
		err = p.advance(ctx, pointer, g)
	case p.next.Hash == p.current.Hash && !p.resolves:
		return outcome, nil
	default:
		g, err = p.commit(ctx, pointer, &outcome.Plan)
	}
	if err != nil {
		return nil, err
	}
	outcome.Progress = &api.Progress{Generation: *g, Edges: []api.EdgeProgress{}}
	return outcome, nil
}

func (p *planner) planInTurn(ctx context.Context, pointer *bundle.Pointer) (*api.Outcome, error) {
	select {
	case p.planning[p.action] <- struct{}{}:
		defer func() { <-p.planning[p.action] }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if err := p.plan(ctx, pointer); err != nil {
		return nil, err
	}
	plan, err := p.describe(pointer.Number)
	if err != nil {
		return nil, err
	}
	if p.cancels(pointer) { // the end of a trial brings back what the other zones run
		plan.Risks = nil
	}
	return &api.Outcome{Plan: plan}, p.checkAccepted(&plan)
}

// cancels reports whether the proposal ends a generation in progress.
func (p *planner) cancels(pointer *bundle.Pointer) bool {
	return p.Rollback && p.To == 0 && pointer.InProgress()
}

// checkPointer returns an error if the workspace cannot be changed now.
func (p *planner) checkPointer(pointer *bundle.Pointer) error {
	if p.IfGeneration == nil { // a second try must not overwrite whoever won the first
		p.IfGeneration = &pointer.Number
	}
	if !p.resolves {
		if err := p.checkFollowed(p.workspace, pointer, p.running); err != nil {
			return err
		}
	}
	switch {
	case *p.IfGeneration != pointer.Number:
		return changedProblem(&pointer.Generation, fmt.Sprintf("this change was planned on generation %d", *p.IfGeneration))
	case pointer.InProgress() && p.action != api.ActionDiff && !p.resolves && !p.cancels(pointer):
		return changedProblem(&pointer.Generation, "wait until that change has ended, or end it with grayfed rollback")
	case pointer.Revision == 0 && len(p.base.Workspaces) >= maxWorkspaces:
		return problem(http.StatusForbidden, api.ProblemLimit, "Too Many Workspaces", fmt.Sprintf("a federation has at most %d workspaces", maxWorkspaces))
	}
	return nil
}

// checkFollowed returns an error if this or another living edge does not accept the pointer.
func (m *Manager) checkFollowed(workspace string, pointer *bundle.Pointer, running *state) error {
	own := running.workspace(workspace)
	if _, hash := pointer.ActiveIn(m.zone); pointer.Err != nil {
		return heldProblem(workspace, pointer.Err.Error()+"; "+replaceHint(workspace))
	} else if hash != own.Bundle.Hash && pointer.Precedes(&own.Pointer) {
		return heldProblem(workspace, errBackwards(workspace, &pointer.Generation, own.Generation).Error())
	}
	for _, e := range edgeProgress(m.snapshot.Load().Workspace(workspace), m.opts.Edges()) {
		if e.Status == api.EdgeHeld {
			return heldProblem(workspace, "edge "+e.Edge+": "+e.Error)
		}
	}
	return nil
}

// commit writes the planned generation.
func (p *planner) commit(ctx context.Context, pointer *bundle.Pointer, plan *api.Plan) (*federation.Generation, error) {
	g := &federation.Generation{
		Workspace: p.workspace, Number: pointer.Number + 1, ID: rand.Text(), State: federation.GenerationPending,
		Bundle: p.next.Hash, Previous: p.currentNumber, PreviousBundle: p.current.Hash,
		Action: p.actionText, Origin: p.Origin, Client: p.client, Edge: p.self, Time: p.opts.Now().UTC(), Rollout: p.Rollout,
	}
	// An edge that is cut off must not keep the others on documents that hurt.
	g.KeepOnTimeout = g.KeepOnTimeout || p.action != api.ActionApply
	for _, d := range plan.Differences {
		*map[string]*int{api.Added: &g.Added, api.Changed: &g.Changed, api.Removed: &g.Removed}[d.Type]++
		if len(g.Documents) < maxExamples {
			g.Documents = append(g.Documents, d.Document)
		}
	}
	if g.Zone != "" {
		g.State = federation.GenerationTrial
		if routes := config.AffectedRoutes(p.before, p.after); len(routes) <= maxTrialRoutes {
			g.Routes = slices.Sorted(maps.Keys(routes))
		}
	}
	stored, since := p.current, bundle.Since{Pointers: p.base.Revision}
	if seen := p.running.workspace(p.workspace).seen; seen != nil {
		since.Secrets = seen.Revision
	}
	if p.resolves {
		stored, since.Secrets = new(bundle.Bundle), bundle.Unchecked // etcd may lack any chunk
		if err := p.prepareResolve(ctx, g); err != nil {
			return nil, err
		}
	}
	if err := p.store.Commit(ctx, since, g, stored, p.current, p.next); err != nil {
		return nil, err
	}
	p.metrics.generations.WithLabelValues(string(g.State)).Inc()
	p.opts.Changes.Info("workspace changed", "workspace", g.Workspace, "generation", g.Number, "action", g.Action, "author", g.Author, "client", g.Client,
		"message", g.Message, "commit", g.Commit, "added", g.Added, "changed", g.Changed, "removed", g.Removed, "zone", g.Zone)
	return g, nil
}
