package workspace

import (
	"context"
	"crypto/rand"
	"errors"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/bundle"
)

// formerFiles returns the last good documents of an edge that used to read files, as the default
// workspace.
func (m *Manager) formerFiles() (*bundle.LastGood, error) {
	last, err := m.opts.LastGoodFiles()
	if err != nil {
		return nil, err
	}
	documents, err := config.Split(api.DefaultWorkspace, last.Documents.Files, nil)
	if err != nil {
		return nil, err
	}
	m.toImport, err = m.build(api.DefaultWorkspace, documents, new(bundle.Bundle))
	return &bundle.LastGood{Applied: last.Applied, Workspaces: map[string]bundle.Local{api.DefaultWorkspace: {Bundle: m.toImport}}}, err
}

// build returns the bundle of sorted documents.
func (m *Manager) build(workspace string, documents []config.Document, base *bundle.Bundle) (*bundle.Bundle, error) {
	texts := make([]bundle.Document, len(documents))
	for i := range documents {
		texts[i] = bundle.Document{Name: documents[i].String(), Text: documents[i].Text}
	}
	return m.store.Build(workspace, texts, base)
}

// importFiles writes the former files as the first generation if etcd has no workspace yet. So a
// federation moves to etcd without a moment in which an edge has no routes. It returns when the
// snapshot has a workspace, or ctx ends.
func (m *Manager) importFiles(ctx context.Context) {
	if m.toImport == nil || m.toImport.Len() == 0 {
		return
	}
	var tried *snapshot
	warned := false
	m.await(ctx, func(snap *snapshot) bool {
		for _, w := range snap.Workspaces {
			if w.Pointer.Revision != 0 || isLostInEtcd(w) {
				return true
			}
		}
		if snap.listed.IsZero() || snap == tried {
			return false
		}
		g := &federation.Generation{
			Workspace: api.DefaultWorkspace, Number: 1, ID: rand.Text(), State: federation.GenerationApplied, Bundle: m.toImport.Hash,
			Action: "import", Edge: m.self, Time: m.opts.Now().UTC(), Added: m.toImport.Len(),
			Origin: federation.Origin{Author: "edge " + m.self, Message: "the files that the edge used to read"},
		}
		switch err := m.store.Commit(ctx, bundle.Since{Pointers: snap.Revision, Secrets: snap.Revision}, g, new(bundle.Bundle), m.toImport); {
		case err == nil:
			m.opts.Changes.Info("documents imported from files into etcd", "workspace", g.Workspace, "documents", g.Added)
			tried = snap
		case !errors.Is(err, bundle.ErrConflict) && !warned:
			m.log.Warn("documents from files cannot be imported into etcd, keeping them and trying again", "error", err)
			warned = true
		}
		return false
	})
}
