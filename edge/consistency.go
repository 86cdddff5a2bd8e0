package edge

import (
	"context"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/consistency"
)

// newChecker creates the consistency check of the instances and, if they come from etcd, of the
// documents.
func (e *Edge) newChecker(context.Context) error {
	views := map[string]consistency.View{consistency.Instances: instancesView{e}}
	if e.workspaces != nil {
		views[consistency.Documents] = e.workspaces
	}
	e.consistency = consistency.New(consistency.Options{Views: views, Transport: e.gossip, Log: e.log, Registerer: e.metrics})
	return nil
}

// observeSibling passes the summaries of another edge to the consistency check. Only live edges are
// compared.
func (e *Edge) observeSibling(edge federation.Edge, gone bool) {
	if edge.ID == e.self.ID {
		return
	}
	var summaries map[string]consistency.Summary
	if digest, ok := federation.ParseFingerprint(edge.Digest); ok && !gone && edge.Status == federation.EdgeAlive {
		summaries = map[string]consistency.Summary{
			consistency.Instances: {Revision: edge.Revision, Digest: digest},
			consistency.Documents: edge.Documents,
		}
	}
	e.consistency.Observe(edge.ID, summaries)
}

// instancesView implements [consistency.View]. It describes the catalog, because requests are routed
// by that. A repair corrects both the catalog and the registry's own copy.
type instancesView struct{ edge *Edge }

func (v instancesView) Summary() consistency.Summary { return summaryOf(v.edge.catalog.Snapshot()) }

func (v instancesView) Ranges() map[string]federation.Fingerprint {
	return v.edge.catalog.Snapshot().ServiceDigests()
}

func (v instancesView) Reread(ctx context.Context, services []string) (repaired int, err error) {
	return v.edge.registry.Reread(ctx, services, v.edge.catalog.Repair)
}

func summaryOf(snap *federation.Snapshot) consistency.Summary {
	return consistency.Summary{Revision: snap.Revision, Digest: snap.Digest}
}
