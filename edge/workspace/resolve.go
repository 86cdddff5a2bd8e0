package workspace

import (
	"context"
	"fmt"
	"maps"
	"net/http"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/bundle"
)

// The values of api.Proposal.Use.
const (
	useEdges = "edges"
	useEtcd  = "etcd"
)

func replaceHint(workspace string) string {
	return "grayfed resolve -w " + workspace + " --use edges replaces it with what the edges run"
}

func resolveHint(workspace string) string {
	return "decide with grayfed resolve -w " + workspace + " --use edges, or --use etcd"
}

// planResolve chooses between what this edge runs and what etcd has. It returns a state with the
// secrets that go with the choice.
func (p *planner) planResolve(ctx context.Context, pointer *bundle.Pointer) (*state, error) {
	own, stored := p.running.workspace(p.workspace), p.snapshot.Load().Workspace(p.workspace)
	p.actionText = "resolve with " + p.Use
	unresolved := own.err != nil
	for _, e := range edgeProgress(stored, p.opts.Edges()) {
		unresolved = unresolved || e.Status == api.EdgeHeld || e.Status == api.EdgeRejected
		newer := e.Status == api.EdgeHeld && (!own.held || stored.Reports[e.Edge].Highest > own.Pointer.Number)
		if p.Use == useEdges && e.Edge != p.self && (newer || own.Generation == 0 && e.Generation != 0 && e.Status != api.EdgeDown) {
			return nil, heldProblem(p.workspace, fmt.Sprintf("edge %s has newer documents or secrets than this one: call it with --edge", e.Edge))
		}
	}
	switch {
	case !unresolved:
		return nil, problem(http.StatusConflict, api.ProblemNothingToDo, "Nothing To Resolve", "there is nothing to resolve: all living edges follow workspace "+p.workspace)
	case p.Use == useEdges:
		p.next, p.newer = p.current, p.older
		return p.running, nil
	case pointer.Err != nil:
		return nil, heldProblem(p.workspace, pointer.Err.Error()+"; "+replaceHint(p.workspace))
	}
	secrets := &state{workspaces: maps.Clone(p.running.workspaces)}
	secrets.workspaces[p.workspace] = &status{Local: bundle.Local{Secrets: stored.Secrets}}
	_, hash := pointer.ActiveIn("")
	return secrets, p.loadNext(ctx, hash)
}

// prepareResolve gives a generation a number that no edge has seen, and writes the secrets that
// etcd and this edge disagree on, so that they are newer than both.
func (p *planner) prepareResolve(ctx context.Context, g *federation.Generation) error {
	own, stored := p.running.workspace(p.workspace), p.snapshot.Load().Workspace(p.workspace)
	history, _, err := p.store.History(ctx, p.workspace, 1)
	if err != nil {
		return err
	}
	g.Number = max(g.Number, own.Pointer.Number+1)
	for _, newest := range history {
		g.Number = max(g.Number, newest.Number+1)
	}
	for _, r := range stored.Reports {
		g.Number = max(g.Number, min(r.Highest, 1<<52)+1)
	}
	for name, mine := range own.Secrets {
		theirs, exists := stored.Secrets[name]
		if !isLost(mine, theirs, exists) {
			continue
		}
		next := mine
		if p.Use == useEtcd {
			if next, err = p.restamped(p.workspace, name, theirs, mine.Time); err != nil {
				return err
			}
		}
		next.Revision = theirs.Revision
		if _, err := p.store.PutSecret(ctx, p.workspace, name, next, bundle.Unchecked); err != nil {
			return err
		}
	}
	return nil
}
