package workspace

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/consistency"
)

var _ consistency.View = (*Manager)(nil)

// Summary implements [consistency.View].
func (m *Manager) Summary() consistency.Summary {
	s, ranges := m.ranges()
	summary := consistency.Summary{Revision: s.revision}
	for _, digest := range ranges {
		summary.Digest = summary.Digest.Add(digest)
	}
	return summary
}

// Ranges implements [consistency.View].
func (m *Manager) Ranges() map[string]federation.Fingerprint {
	_, ranges := m.ranges()
	return ranges
}

// ranges returns a digest for each workspace. It covers the pointer and the secrets that the edge
// has followed, plus any difference between the bundle that it reports and the documents that it
// really runs. So it is the same on all correct edges, even during a trial or after a rejection.
func (m *Manager) ranges() (*state, map[string]federation.Fingerprint) {
	s := m.state.Load()
	active := m.opts.Target.Active()
	if m.activating.Load() || m.state.Load() != s {
		active = s.documents
	}
	ranges := make(map[string]federation.Fingerprint, len(s.workspaces))
	for name, digest := range active.Digests {
		if federation.ValidName(name) {
			ranges[name] = digest
		}
	}
	for name, w := range s.workspaces {
		if ranges[name] = ranges[name].Sub(w.Bundle.Digest); w.seen != nil {
			ranges[name] = ranges[name].Add(w.seen.Digest)
		}
	}
	return s, ranges
}

// watchPatience is how long a working watch may be behind a list that was read at the same time.
const watchPatience = 100 * time.Millisecond

// Reread implements [consistency.View]. It replaces the watch, reads the workspaces' bundles again
// and activates them.
func (m *Manager) Reread(ctx context.Context, workspaces []string) (repaired int, err error) {
	began := time.Now()
	stored, err := m.store.List(ctx)
	if err != nil {
		return 0, err
	}
	var wrong []string
	waiting, cancel := context.WithTimeout(ctx, watchPatience)
	defer cancel()
	m.await(waiting, func(snap *snapshot) bool {
		wrong = slices.DeleteFunc(slices.Clone(workspaces), func(name string) bool {
			mine, theirs := snap.Workspace(name), stored.Workspace(name)
			return mine.Digest == theirs.Digest || mine.Revision > stored.Revision
		})
		return len(wrong) == 0
	})
	s, ranges := m.ranges()
	for _, name := range workspaces {
		if seen := s.workspace(name).seen; !slices.Contains(wrong, name) && (seen == nil && ranges[name] != federation.Fingerprint{} || seen != nil && ranges[name] != seen.Digest) {
			wrong = append(wrong, name)
		}
	}
	if stop := m.stopWatch.Load(); stop != nil {
		(*stop)()
	}
	if !m.await(ctx, func(snap *snapshot) bool { return snap.listed.After(began) }) {
		return 0, fmt.Errorf("list the workspaces in etcd: %w", ctx.Err())
	}
	if err := m.reconcile(ctx, wrong); err != nil {
		return 0, err
	}
	return len(wrong), nil
}
