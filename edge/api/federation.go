package api

import "time"

// Federation is the response to GET /v1/federation: one edge's view of the federation.
type Federation struct {
	// Edge is the id of the edge that answers.
	Edge string `json:"edge"`
	// Revision is the last etcd revision that the edge has applied. Digest is a hash of the
	// result: two edges with the same digest know the same instances.
	Revision int64  `json:"revision"`
	Digest   string `json:"digest"`
	// Clock is the edge's Lamport time.
	Clock uint64 `json:"clock"`
	// Instances counts all registered instances, and Unhealthy the unhealthy ones.
	Instances int `json:"instances"`
	Unhealthy int `json:"unhealthy"`
	// Edges are all known edges by id, this one included.
	Edges     []Edge    `json:"edges"`
	Registry  Registry  `json:"registry"`
	Documents Documents `json:"documents"`
	// SettingsError is why the newest edge.yaml was rejected: the edge keeps its settings,
	// but would not start again. Absent when the file is valid.
	SettingsError string `json:"settings_error,omitempty"`
	// Certificates lists the TLS certificates of the data and peer listeners.
	Certificates []Certificate `json:"certificates,omitempty"`
}

// Edge is one edge as the answering edge knows it.
type Edge struct {
	ID      string `json:"id"`
	Cluster string `json:"cluster,omitempty"`
	Zone    string `json:"zone"`
	Region  string `json:"region"`
	// Status comes from gossip: alive, suspect, dead, left, or unknown (registered, never seen).
	Status string `json:"status"`
	// Incarnation grows with each start.
	Incarnation uint64 `json:"incarnation"`
	Data        string `json:"data,omitempty"`  // host:port of its data listener
	Admin       string `json:"admin,omitempty"` // URL of its API
	Peer        string `json:"peer,omitempty"`  // host:port of its listener for other edges
	// The edge's last report about itself.
	Revision int64  `json:"revision"`
	Clock    uint64 `json:"clock"`
	Digest   string `json:"digest"`
	Config   string `json:"config"` // hash of its documents
	// LagMS is how long it has lacked a change that another edge has applied; 0: it is up to date.
	LagMS int64 `json:"lag_ms"`
	// ViewAgeMS is how long ago etcd confirmed its view. etcd does so once a second.
	ViewAgeMS int64 `json:"view_age_ms"`
}

// Registry is the state of the edge's connection to etcd.
type Registry struct {
	// Synced: the edge had a full view from etcd since it started.
	Synced bool `json:"synced"`
	// FromCache: the view was loaded from the disk cache of an earlier run.
	FromCache bool `json:"from_cache"`
	// StaleSince is when etcd last confirmed the view; absent while fresh.
	StaleSince time.Time `json:"stale_since,omitzero"`
	ViewAgeMS  int64     `json:"view_age_ms"`
	// Registered: the edge holds its own lease, so it takes registrations.
	Registered bool `json:"registered"`
	// Owned counts the instances whose heartbeats this edge tracks.
	Owned int `json:"owned"`
	// Orphans counts the instances of all edges that no live edge owns.
	Orphans int `json:"orphans"`
	// Stale counts the instances of all edges that are kept without accepted heartbeats.
	Stale int `json:"stale"`
	// Queued counts the writes that wait for etcd.
	Queued int `json:"queued"`
	// Error is the last error of watching etcd. It is absent while that works.
	Error string `json:"error,omitempty"`
}

// Documents is the status of the edge's routes, services and releases.
type Documents struct {
	Hash string `json:"hash"`
	// AppliedAt is when they were applied: before the edge started, if it started
	// with its last good documents.
	AppliedAt time.Time `json:"applied_at,omitzero"`
	// Error is why the newest documents were rejected; the edge keeps those of
	// Hash. Absent when the newest ones are active.
	Error string `json:"error,omitempty"`
	// Warnings point out valid configuration that is probably a mistake.
	Warnings []string `json:"warnings,omitempty"`
}

// Certificate is a TLS certificate of a listener.
type Certificate struct {
	Listener string    `json:"listener"`
	File     string    `json:"file"`
	NotAfter time.Time `json:"not_after"` // of the active certificate
	// Error is why the file's current content was rejected. The previous certificate stays active.
	Error string `json:"error,omitempty"`
}
