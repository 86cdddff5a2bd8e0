package api

import (
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Services is the response to GET /v1/services.
type Services struct {
	Revision int64 `json:"revision"`
	// StaleSince is when etcd last confirmed the edge's view. It is absent while that is fresh.
	StaleSince time.Time `json:"stale_since,omitzero"`
	Services   []Service `json:"services"`
}

// Service sums up the instances of one service.
type Service struct {
	Name      string `json:"name"`
	Instances int    `json:"instances"`
	Usable    int    `json:"usable"` // a request could be sent there now
	Unhealthy int    `json:"unhealthy"`
	Draining  int    `json:"draining"`
	// Zones and Versions count instances; those without a version are under "".
	Zones    map[string]int `json:"zones"`
	Versions map[string]int `json:"versions"`
	// Undeclared: no Service document has this name.
	Undeclared bool `json:"undeclared,omitempty"`
	// Baseline is the declared selector of the instances for untagged requests.
	Baseline *federation.Selector `json:"baseline,omitempty"`
	// BaselineInstances counts the instances that it selects; nil when none is declared.
	BaselineInstances *int `json:"baseline_instances,omitempty"`
	// Releases are the names of the releases that cover it.
	Releases []string `json:"releases,omitempty"`
}

// Instances is the response to GET /v1/services/{service}/instances.
type Instances struct {
	Revision   int64      `json:"revision"`
	StaleSince time.Time  `json:"stale_since,omitzero"` // as in [Services]
	Service    string     `json:"service"`
	Instances  []Instance `json:"instances"` // by id
}

// Instance is a registered instance, with its health and load as the responding edge sees them.
type Instance struct {
	Service string            `json:"service"`
	ID      string            `json:"id"`
	Cluster string            `json:"cluster,omitempty"`
	Zone    string            `json:"zone"`
	Region  string            `json:"region,omitempty"`
	Address string            `json:"address"`
	Version string            `json:"version,omitempty"`
	Tags    map[string]string `json:"tags,omitempty"`
	Weight  int               `json:"weight"`
	// RegisteredWeight is the original weight. It is set only while an operator overrides it.
	RegisteredWeight *int   `json:"registered_weight,omitempty"`
	Capacity         int    `json:"capacity,omitempty"`
	Protocol         string `json:"protocol"`
	HealthPath       string `json:"health_path,omitempty"`
	// TTL is how long it lives without a heartbeat; "0s": it sends none.
	TTL      federation.Duration `json:"ttl"`
	Draining bool                `json:"draining"`
	// Failed: its program has ended unexpectedly. It is unhealthy until it registers
	// again.
	Failed bool `json:"failed"`

	// Stale: the instance is kept although no heartbeat was accepted within its TTL. Either its
	// heartbeats are rejected, many instances fell silent at once, or it is the last one of its
	// service that answers. Only probes decide about it until a heartbeat is accepted.
	Stale bool `json:"stale"`
	// Owner is the edge that tracks its heartbeats.
	Owner string `json:"owner"`
	// Orphaned: the owner is gone and no edge could adopt the instance.
	Orphaned      bool      `json:"orphaned"`
	OrphanedSince time.Time `json:"orphaned_since,omitzero"`
	// Stamp identifies the last write. Its origin is the edge that made it.
	Stamp federation.Stamp `json:"stamp"`
	// Revision is the etcd revision of the last write, and the ETag. It is 0 for a queued write.
	Revision int64 `json:"revision"`

	Health Health `json:"health"`
	// Usable: a request could be sent there now.
	Usable bool `json:"usable"`
	// InFlight counts the responding edge's requests in flight to the instance.
	InFlight int64 `json:"in_flight"`
	// Warnings are reasons why the instance is likely to get no requests, such as a zone without
	// edges or an undeclared service. Only responses to PUT and PATCH have them.
	Warnings []string `json:"warnings,omitempty"`
}

// Health is the health of an instance.
type Health struct {
	Status string `json:"status"` // unknown, healthy, recovering, unhealthy
	// Percent is the share of its weight that it gets, 0 to 100.
	Percent int    `json:"percent"`
	Source  string `json:"source"` // whose evidence decided: none, own, zone, majority, instance, address
	// Observer is an edge whose evidence decided. Reason is the last failure that it saw, such as
	// "GET /healthz: 404". Both are absent for healthy instances, but not for recovering ones.
	Observer string `json:"observer,omitempty"`
	Reason   string `json:"reason,omitempty"`
	// OtherObservers are the edges that see the instance differently.
	OtherObservers []Observation `json:"other_observers,omitempty"`
}

// Observation is one edge's view of an instance's health.
type Observation struct {
	Edge   string `json:"edge"`
	Status string `json:"status"`
	Reason string `json:"reason,omitempty"`
}

// Deregistration is the answer with status 202 to DELETE
// /v1/services/{service}/instances/{id}.
type Deregistration struct {
	// Queued: etcd does not answer. The instance is removed when it does.
	Queued bool `json:"queued"`
}

// Registration is the body of PUT /v1/services/{service}/instances/{id}. It
// replaces what was registered as a whole and counts as a heartbeat.
type Registration struct {
	// Service and ID may repeat those of the path.
	Service string `json:"service,omitempty"`
	ID      string `json:"id,omitempty"`

	Cluster string `json:"cluster,omitempty"`
	// Zone is required: an instance may register at an edge of another zone.
	Zone string `json:"zone"`
	// Region defaults to the region of an edge in the same zone.
	Region string `json:"region,omitempty"`
	// Address is "ip:port"; required.
	Address string            `json:"address"`
	Version string            `json:"version,omitempty"`
	Tags    map[string]string `json:"tags,omitempty"`
	// Weight is 0 to 1000. Defaults to 100.
	Weight *int `json:"weight,omitempty"`
	// Capacity is how many concurrent requests it can handle, or 0 if that is not declared.
	Capacity int `json:"capacity,omitempty"`
	// Protocol is http/1.1 (the default), h2c, h2 or https.
	Protocol string `json:"protocol,omitempty"`
	// HealthPath is the path for probes. Defaults to the one in the Service document.
	HealthPath string `json:"health_path,omitempty"`
	// TTL is how long it stays registered without a heartbeat, 1 s to 24 h. Defaults to
	// [DefaultTTL]. With 0 it sends no heartbeats, and only probes check it.
	TTL *federation.Duration `json:"ttl,omitempty"`
	// Draining registers it as draining. A registration without it ends a drain.
	Draining bool `json:"draining,omitempty"`
}
