package api

import (
	"time"

	"github.com/grayfed/grayfed/federation"
)

// EventType says what an [Event] is about.
type EventType string

// The event types. Every edge reports changes of instances in etcd's order. The last five types
// about instances are reported only by the edge concerned.
const (
	EventInstanceRegistered     EventType = "instance.registered"
	EventInstanceUpdated        EventType = "instance.updated"
	EventInstanceDraining       EventType = "instance.draining"
	EventInstanceFailed         EventType = "instance.failed"
	EventInstanceAdopted        EventType = "instance.adopted"
	EventInstanceOrphaned       EventType = "instance.orphaned"
	EventInstanceStale          EventType = "instance.stale"
	EventInstanceResumed        EventType = "instance.resumed"
	EventInstanceDeregistered   EventType = "instance.deregistered"
	EventInstanceExpired        EventType = "instance.expired"
	EventInstanceOrphanExpired  EventType = "instance.orphan-expired"
	EventInstanceSuperseded     EventType = "instance.superseded"
	EventInstanceReplayRejected EventType = "instance.replay-rejected"
	EventInstanceReplayExpired  EventType = "instance.replay-expired"

	// EventInstanceEjected and EventInstanceReadmitted: this edge found an instance unhealthy, or
	// usable again. Detail has the reason, or the duration.
	EventInstanceEjected    EventType = "instance.ejected"
	EventInstanceReadmitted EventType = "instance.readmitted"

	// EventEdge: gossip reports a new Status of an edge.
	EventEdge EventType = "edge.status"
	// EventZoneDemoted: all edges of Zone are dead and an endpoint there failed,
	// so that requests go elsewhere; EventZoneRestored ends it.
	EventZoneDemoted  EventType = "zone.demoted"
	EventZoneRestored EventType = "zone.restored"
	// EventFailover: this edge's DNS entry has changed. Status is in_service or out_of_service,
	// and Detail has the weight and the reason.
	EventFailover EventType = "failover.changed"
	// EventDocumentsApplied and EventDocumentsRejected: a change of the
	// configuration; Detail has the hash or what is wrong.
	EventDocumentsApplied  EventType = "documents.applied"
	EventDocumentsRejected EventType = "documents.rejected"
	// EventWorkspaceChanged: Generation of Workspace has the new state Status. Detail has the
	// message, or why it was reverted.
	EventWorkspaceChanged EventType = "workspace.changed"
	// EventReleaseChanged: Release has a new Generation, with the phase Status. Detail has the
	// percentage and the reason.
	EventReleaseChanged EventType = "release.changed"
	// EventPreviewStarted and EventPreviewEnded: Author's preview of Service, named Release, has its
	// tunnel at Edge. Detail has the expiry, or, at that edge, why it ended.
	EventPreviewStarted EventType = "preview.started"
	EventPreviewEnded   EventType = "preview.ended"
	// EventSecretChanged: the secret in Detail was set or deleted, as Status says.
	EventSecretChanged EventType = "secret.changed"
	// EventSettingsRejected: edge.yaml was invalid at a reload; Detail has what is wrong.
	// EventSettingsApplied ends it.
	EventSettingsRejected EventType = "settings.rejected"
	EventSettingsApplied  EventType = "settings.applied"

	// EventMissed: the subscriber was too slow or reconnected too late, and has missed events. It
	// should read the current state again.
	EventMissed EventType = "missed"
)

// Events is the response to GET /v1/events for a request that accepts JSON: the latest events,
// the oldest first.
type Events struct {
	Events []Event `json:"events"`
}

// Event is one event of GET /v1/events.
type Event struct {
	// ID resumes the stream after this event when it is sent as Last-Event-ID. It is valid at the
	// same edge, until that restarts.
	ID   string    `json:"id"`
	Type EventType `json:"type"`
	Time time.Time `json:"time"` // when the edge saw it

	Service  string `json:"service,omitempty"`
	Instance string `json:"instance,omitempty"`
	// Edge and Zone are the event's subject. Status is the new status of the edge or its entry.
	Edge   string `json:"edge,omitempty"`
	Zone   string `json:"zone,omitempty"`
	Status string `json:"status,omitempty"`
	// Owner is the edge that owns the instance now. PreviousOwner is set if that has changed.
	Owner         string `json:"owner,omitempty"`
	PreviousOwner string `json:"previous_owner,omitempty"`
	// Revision is the etcd revision of the write that took effect.
	Revision int64 `json:"revision,omitempty"`
	// Stamp identifies the reported write, and SupersededBy the write that won over it.
	Stamp        federation.Stamp `json:"stamp,omitzero"`
	SupersededBy federation.Stamp `json:"superseded_by,omitzero"`
	// Generation and Author are set for changes of a Release, and of the documents of a Workspace.
	Release    string `json:"release,omitempty"`
	Workspace  string `json:"workspace,omitempty"`
	Generation int64  `json:"generation,omitempty"`
	Author     string `json:"author,omitempty"`
	// Detail is a human-readable description.
	Detail string `json:"detail,omitempty"`
}
