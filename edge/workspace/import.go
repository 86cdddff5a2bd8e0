package workspace

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/bundle"
)

// An edge that used to read files runs its last good ones as the default workspace, without a
// generation, until etcd has that workspace. So it is never without routes.

// addFormerFiles makes the edge's former files the default workspace of s, and activates s. It does
// nothing if there are no such files.
func (m *Manager) addFormerFiles(s *state) error {
	last, err := m.opts.LastGoodFiles()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	documents, err := config.Split(api.DefaultWorkspace, last.Documents.Files, nil)
	if err != nil {
		return err
	}
	b, err := m.build(api.DefaultWorkspace, documents, new(bundle.Bundle))
	if err != nil {
		return err
	}
	s.workspaces[api.DefaultWorkspace], s.applied, s.usable = &status{Local: bundle.Local{Bundle: b}}, last.Applied, true
	return m.activate(s)
}

// isFromFiles reports whether a workspace runs the edge's former files, and etcd has no pointer for it.
func (w *status) isFromFiles() bool {
	return w.Pointer.Number == 0 && w.Bundle.Len() > 0 && w.seen != nil && w.seen.Pointer.Revision == 0
}

// build returns the bundle of sorted documents.
func (m *Manager) build(workspace string, documents []config.Document, base *bundle.Bundle) (*bundle.Bundle, error) {
	texts := make([]bundle.Document, len(documents))
	for i := range documents {
		texts[i] = bundle.Document{Name: documents[i].String(), Text: documents[i].Text}
	}
	return m.store.Build(workspace, texts, base)
}

// importFiles writes the former files as the first generation of the default workspace, if etcd
// lacks it. It returns nil also if it is to be called again after the next change in etcd.
func (m *Manager) importFiles(ctx context.Context) error {
	s, snap := m.state.Load(), m.snapshot.Load()
	own := s.workspace(api.DefaultWorkspace)
	if !own.isFromFiles() || !s.follows(snap.View) || m.broken.Load() {
		return nil
	} else if isLostInEtcd(snap.Workspace(api.DefaultWorkspace)) {
		return errors.New("other edges run a workspace default that etcd has lost; " + resolveHint(api.DefaultWorkspace))
	}
	for name, w := range s.workspaces { // the files must be valid together with all pointers
		if w.err != nil {
			return fmt.Errorf("workspace %s: %w", name, w.err)
		} else if w.seen.Pointer.InProgress() {
			return nil
		}
	}
	g := &federation.Generation{
		Workspace: api.DefaultWorkspace, Number: 1, ID: rand.Text(), State: federation.GenerationApplied, Bundle: own.Bundle.Hash,
		Action: "import", Edge: m.self, Time: m.opts.Now().UTC(), Added: own.Bundle.Len(),
		Origin: federation.Origin{Author: "edge " + m.self, Message: "the files that the edge used to read"},
	}
	err := m.store.Commit(ctx, bundle.Since{Pointers: snap.Revision, Secrets: snap.Revision}, g, new(bundle.Bundle), own.Bundle)
	if err == nil {
		m.opts.Changes.Info("documents imported from files into etcd", "workspace", g.Workspace, "documents", g.Added)
	} else if errors.Is(err, bundle.ErrConflict) {
		return nil
	}
	return err
}
