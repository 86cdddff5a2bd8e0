package release

import (
	"cmp"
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
		hashes[name] = v.hashRelease(name)
	}
	return hashes
}

// hashRelease returns a hash of the documents of a release and of the baselines that its services declare.
func (v *view) hashRelease(name string) uint32 {
	hash, run := fnv.New32a(), v.states[name].Run
	content, services := json.NewEncoder(hash), slices.Collect(maps.Keys(run.Services))
	if spec := v.specs[name]; spec != nil {
		document := *spec
		document.Workspace = ""      // some edges may have it from a file
		_ = content.Encode(document) // it always encodes
	}
	for _, p := range run.Promotions {
		services = append(services, p.Service)
	}
	slices.Sort(services)
	for _, service := range slices.Compact(services) {
		_ = content.Encode(v.baselines.Declared(service))
	}
	return hash.Sum32()
}

// agreement says whether the other edges have this edge's documents for a release. One zone may be
// trying other documents, which must not change the state of all.
type agreement struct {
	dissenter string // an edge that has other documents
	silent    string // an edge that has not said what it has
	tentative bool   // the documents of every edge may still be reverted
}

// agreement reads the edges and their statuses once, so that its fields are about the same moment.
func (m *Manager) agreement(v *view, release string) agreement {
	edges, own, a := m.opts.Federation.Edges(), v.hashRelease(release), agreement{tentative: m.isTentative(v)}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, e := range edges {
		if e.ID == m.self {
			continue
		}
		hash, said := uint32(0), false
		if p := m.peers[e.ID]; p != nil && p.isCurrent() {
			hash, said = p.Documents[release]
			a.tentative = a.tentative && p.Tentative
		}
		if !said {
			a.silent = e.ID
		} else if hash != own {
			a.dissenter = cmp.Or(a.dissenter, e.ID)
		}
	}
	return a
}

// allAgree reports whether all edges have the same documents for a release, and these will not be reverted.
func (m *Manager) allAgree(v *view, release string) bool {
	return m.agreement(v, release) == agreement{} && m.opts.Federation.Serves()
}

// isTentative reports whether the documents of a view may still be reverted, or have been replaced already.
func (m *Manager) isTentative(v *view) bool {
	return m.opts.Tentative() || m.view.Load().documents != v.documents
}

// dissent completes "the next step waits, because". It returns "" if all edges have the same documents.
func (a agreement) dissent() string {
	switch {
	case a.dissenter != "":
		return "edge " + a.dissenter + " has other documents for the release or its services, as during apply --zone"
	case a.silent != "":
		return "edge " + a.silent + " has not reported on the release; does gossip reach it, and does its version know releases with steps?"
	}
	return ""
}
