package federation

import "time"

// Attribution says who made a write, and when. It is empty for the writes of edges from before
// attributions were stored.
type Attribution struct {
	// Action is what was done, for people: "register", "drain", "set weight 10", "expire".
	Action string `json:"action,omitempty"`
	// Author is the client that asked for the write, or the edge that decided on it.
	Author string `json:"author,omitempty"`
	// Time is by the clock of the edge that wrote. It does not order writes.
	Time time.Time `json:"time,omitzero"`
}

// StoredStamp is the stamp of a value in etcd. The attribution is part of the stamp because an
// older edge replaces the stamp when it rewrites the value. It would keep an unknown top-level
// field, and so attribute its write to the previous author.
type StoredStamp struct {
	Stamp
	Attribution
}

// InstanceChange is one write of an instance.
type InstanceChange struct {
	Key
	Attribution
	Revision int64  `json:"revision"`       // in etcd
	Edge     string `json:"edge,omitempty"` // that wrote it; empty if the value is unreadable
	// Removed says that the write removed the instance. Then it has no Address and Version.
	Removed bool   `json:"removed,omitempty"`
	Address string `json:"address,omitempty"`
	Version string `json:"version,omitempty"`
	// EarlierCompacted says that the instance had earlier changes, which etcd has compacted.
	EarlierCompacted bool `json:"earlier_compacted,omitempty"`
}

// InstanceHistory lists changes of instances, newest first.
type InstanceHistory struct {
	Changes []InstanceChange `json:"changes"`
	// More says that etcd has older changes than the limit allowed.
	More bool `json:"more"`
}
