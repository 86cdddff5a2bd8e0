package release

import (
	"encoding/json"
	"hash/fnv"
	"maps"
	"slices"

	"github.com/grayfed/grayfed/federation/rollout"
)

// hashDocuments returns a hash of what the documents say about each release whose state depends on them:
// it is in progress, has promotions to settle, or has a new document after its completion.
func (v *view) hashDocuments() map[string]uint32 {
	hashes := make(map[string]uint32)
	for name, s := range v.states {
		isReplaced := v.specs[name] != nil && s.Outdated(v.specs[name]) && v.overrides(name) != nil
		if _, settles := s.Settle(v.baselines, rollout.Cause{}); !settles && !isReplaced && !s.Phase().InProgress() {
			continue
		}
		hash := fnv.New32a()
		content, services := json.NewEncoder(hash), slices.Collect(maps.Keys(s.Run.Services))
		if spec := v.specs[name]; spec != nil {
			document := *spec
			document.Workspace = ""      // some edges may have it from a file
			_ = content.Encode(document) // it always encodes
		}
		for _, p := range s.Run.Promotions {
			services = append(services, p.Service)
		}
		slices.Sort(services)
		for _, service := range slices.Compact(services) {
			_ = content.Encode(v.baselines.Declared(service))
		}
		hashes[name] = hash.Sum32()
	}
	return hashes
}

// dissenter returns an edge that does not have this edge's documents for a release, or "". One zone may be
// trying other documents, which must not change the state of all. known is false if that edge has only
// not said what it has.
func (m *Manager) dissenter(v *view, release string) (edge string, known bool) {
	edges, own := m.opts.Federation.Edges(), v.hashes()[release]
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, e := range edges {
		hash, said := uint32(0), false
		if p := m.peers[e.ID]; p != nil && p.isCurrent() {
			hash, said = p.Documents[release]
		}
		switch {
		case e.ID == m.self:
		case !said:
			edge = e.ID
		case hash != own:
			return e.ID, true
		}
	}
	return edge, false
}

// allAgree reports whether all edges have the same documents for a release, and these will not be reverted.
func (m *Manager) allAgree(v *view, release string) bool {
	edge, _ := m.dissenter(v, release)
	return edge == "" && m.opts.Federation.Serves() && !m.allTentative(v)
}

// isTentative reports whether the documents of a view may still be reverted, or have been replaced already.
func (m *Manager) isTentative(v *view) bool {
	return m.opts.Tentative() || m.view.Load().documents != v.documents
}

func (m *Manager) allTentative(v *view) bool {
	return m.isTentative(v) && !slices.ContainsFunc(slices.Collect(maps.Values(m.statuses(v))), func(s status) bool { return !s.Tentative })
}

// describeDissent completes "the next step waits, because".
func describeDissent(edge string, known bool) string {
	if known {
		return "edge " + edge + " has other documents for the release or its services, as during apply --zone"
	}
	return "edge " + edge + " has not reported on the release; does gossip reach it, and does its version know releases with steps?"
}
