package edge

import (
	"context"
	"slices"

	"github.com/grayfed/grayfed/edge/workspace"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

// loadWorkspaces makes the edge follow the documents in etcd, if its settings say so.
func (e *Edge) loadWorkspaces(context.Context) (err error) {
	if !e.bootstrap.DocumentsInEtcd {
		return nil
	}
	e.workspaces, err = workspace.New(workspace.Options{
		Bootstrap: e.bootstrap, Store: e.bundles, Target: e.config, Edges: e.workspaceEdges,
		Instances:     func() *federation.Snapshot { return e.catalog.Snapshot() },
		ReleaseStates: e.releases.States,
		LastGoodFiles: e.config.LastGoodFiles,
		KnowsEdges:    func() bool { return e.registry.Status().Synced },
		Traffic:       e.requestMetrics.Traffic,
		Publish:       e.publish, OnChange: func() { wait.Wake(e.announceNow) },
		Now: e.now, Log: e.log, Changes: e.logs.Unlimited, Registerer: e.metrics,
	})
	return err
}

// workspaceEdges returns all edges. Gossip says which are down. If it reaches no other edge, this
// one may be the edge that is cut off, and only an expired lease counts.
func (e *Edge) workspaceEdges() []workspace.Edge {
	var leased []federation.Edge
	if e.members.IsIsolated() {
		leased = e.members.Registrations()
	}
	edges := []workspace.Edge{{ID: e.self.ID, Zone: e.self.Zone, Follows: true}}
	for _, other := range e.members.All() {
		hasLease := slices.ContainsFunc(leased, func(l federation.Edge) bool { return l.ID == other.ID })
		down := other.Status == federation.EdgeLeft || other.Status == federation.EdgeDead && !hasLease
		follows := other.DocumentsInEtcd || other.Documents.Revision != 0 // gossip may be ahead of its registration
		if other.ID != e.self.ID {
			edges = append(edges, workspace.Edge{ID: other.ID, Zone: other.Zone, Follows: follows, Down: down})
		}
	}
	return edges
}
