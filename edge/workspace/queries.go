package workspace

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
)

// Workspaces returns all workspaces as this edge sees them, sorted by name.
func (m *Manager) Workspaces() api.Workspaces {
	s, snap := m.state.Load(), m.snapshot.Load()
	all := api.Workspaces{Workspaces: []api.Workspace{}}
	for _, name := range slices.Sorted(maps.Keys(s.workspaces)) {
		w := s.workspaces[name]
		all.Workspaces = append(all.Workspaces, api.Workspace{
			Name: name, Generation: w.Generation, Bundle: w.Bundle.Hash, Documents: w.Bundle.Len(), Newest: m.progress(snap, name),
		})
	}
	return all
}

// revertGrace is how long a reverted generation waits for edges that do not report their return.
const revertGrace = 5 * time.Second

func (m *Manager) progress(snap *snapshot, workspace string) api.Progress {
	w, edges := snap.Workspace(workspace), m.opts.Edges()
	p := api.Progress{Generation: w.Pointer.Generation, Edges: edgeProgress(w, edges)}
	switch p.State {
	case federation.GenerationTrial:
		_, p.Comparison, _ = judge(w, edges)
	case federation.GenerationReverted:
		p.Done = api.EdgesThatAre(api.EdgeWaiting, "", p.Edges) == nil || time.Since(snap.since[workspace]) > revertGrace
	default:
		p.Done = !p.InProgress()
	}
	return p
}

// Progress returns the progress of a generation when it is done, or else after patience.
func (m *Manager) Progress(ctx context.Context, workspace string, number int64, patience time.Duration) (*api.Progress, error) {
	waiting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var p api.Progress
	m.await(waiting, func(snap *snapshot) bool {
		p = m.progress(snap, workspace)
		return p.Number > number || p.Number == number && p.Done
	})
	if p.Number == number {
		return &p, nil
	}
	g, err := m.generation(ctx, workspace, number)
	if err != nil {
		return nil, err
	}
	// A generation that is in progress in the history and not the newest was ended by a resolve.
	return &api.Progress{Generation: *g, Done: p.Number > number, Edges: []api.EdgeProgress{}}, nil
}

// generation reads a generation from the history.
func (m *Manager) generation(ctx context.Context, workspace string, number int64) (*federation.Generation, error) {
	g, err := m.store.Generation(ctx, workspace, number)
	if err == nil && g == nil {
		err = problem(http.StatusNotFound, api.ProblemNoGeneration, "No Such Generation",
			fmt.Sprintf("workspace %s has no generation %d; grayfed history lists those that are kept", workspace, number))
	}
	return g, problemOf(err)
}

// History returns a workspace's latest generations, the newest first.
func (m *Manager) History(ctx context.Context, workspace string, limit int) (api.History, error) {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	all, more, err := m.store.History(ctx, workspace, limit)
	return api.History{Generations: append([]federation.Generation{}, all...), More: more}, problemOf(err)
}

// Documents returns the documents that this edge runs of a workspace, or of all for "". A
// generation other than 0 is read from the workspace's history.
func (m *Manager) Documents(ctx context.Context, workspace string, number int64) (all []config.Document, err error) {
	s := m.state.Load()
	if number != 0 {
		g, err := m.generation(ctx, workspace, number)
		if err != nil {
			return nil, err
		}
		b, err := m.store.Load(ctx, workspace, g.Bundle, s.workspace(workspace).Bundle)
		if err != nil {
			return nil, problemOf(err)
		}
		return appendDocuments(nil, workspace, b), nil
	}
	for _, name := range slices.Sorted(maps.Keys(s.workspaces)) {
		if workspace == "" || workspace == name {
			all = appendDocuments(all, name, s.workspaces[name].Bundle)
		}
	}
	return all, nil
}
