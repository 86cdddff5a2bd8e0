package federation

import (
	"encoding/json"
	"strings"
	"time"
)

// Key names an instance. It is unique in the federation.
type Key struct {
	Service string `json:"service"`
	ID      string `json:"id"`
}

// String returns "service/id".
func (k Key) String() string { return k.Service + "/" + k.ID }

// Local reports whether the key belongs to an endpoint of an upstream URL, which only this
// edge knows. Its service is "host:port", which is not a valid name for a registered service.
// It may have no health path, so probes only connect to it.
func (k Key) Local() bool { return strings.Contains(k.Service, ":") }

// Protocol is what an instance speaks to the edge.
type Protocol string

// The protocols. An instance that names none speaks HTTP1.
const (
	HTTP1 Protocol = "http/1.1"
	H2C   Protocol = "h2c"   // HTTP/2 over cleartext, prior knowledge
	H2    Protocol = "h2"    // HTTP/2 over TLS
	HTTPS Protocol = "https" // HTTP/1.1 over TLS
)

// TLS reports whether the protocol is encrypted.
func (p Protocol) TLS() bool { return p == H2 || p == HTTPS }

// Locality is where something runs.
type Locality struct {
	Cluster string `json:"cluster,omitempty"`
	Zone    string `json:"zone"`
	Region  string `json:"region,omitempty"`
}

// Instance is a registered program that serves a service. The registry stores it. It is
// immutable once it is in a [Catalog].
type Instance struct {
	Key
	Locality
	// Address is "host:port"; host is an IP address.
	Address string `json:"address"`
	// Version is free text without spaces ("v2-beta"); selectors match it.
	Version string `json:"version,omitempty"`
	// Tags are further labels that selectors match.
	Tags map[string]string `json:"tags,omitempty"`
	// Weight is the instance's relative share of its subset's requests, 0 to 1000. With 0 it
	// gets none. Registration defaults it to 100.
	Weight int `json:"weight"`
	// RegisteredWeight is the original weight while an operator overrides Weight.
	RegisteredWeight *int `json:"registeredWeight,omitempty"`
	// Capacity is how many concurrent requests the instance can handle; 0: not declared.
	Capacity int      `json:"capacity,omitempty"`
	Protocol Protocol `json:"protocol,omitempty"`
	// HealthPath is the path of HTTP probes. Defaults to the service's.
	HealthPath string `json:"healthPath,omitempty"`
	// Draining means that the instance finishes its requests and gets no new ones.
	Draining bool `json:"draining,omitempty"`
	// Failed means that the instance's program has ended unexpectedly. The instance is
	// unhealthy until it registers again, which it may do with any edge.
	Failed bool `json:"failed,omitempty"`

	// Owner is the id of the edge that tracks the instance's heartbeats.
	Owner string `json:"owner"`
	// TTL is how long the instance stays registered without a heartbeat. With 0 it sends none,
	// and its owner judges it by probes alone (static registration).
	TTL Duration `json:"ttl,omitempty"`
	// Stale means that the owner keeps the instance although its TTL has passed. Probes alone
	// judge it until a heartbeat is accepted.
	Stale bool `json:"stale,omitempty"`
	// OrphanedAt is since when the owner is gone and no edge could adopt the instance.
	OrphanedAt time.Time `json:"orphanedAt,omitzero"`

	Stamp Stamp `json:"stamp"`
	// Registration is the stamp of the last registration. Updates and adoptions keep it.
	Registration Stamp `json:"registration,omitzero"`
	// Revision is etcd's ModRevision of the write; not part of the value.
	Revision int64 `json:"revision,omitempty"`
	StoredForm
}

// StoredForm is what an instance keeps of the bytes that it was read from.
type StoredForm struct {
	// Fingerprint is the instance's part of Snapshot.Digest; not part of the value.
	Fingerprint Fingerprint `json:"-"`
	// Unknown holds the fields of the stored value that this version of the
	// program does not know, so that a rewrite keeps them.
	Unknown map[string]json.RawMessage `json:"-"`
}

// OwnWeight returns the weight that the instance registered with.
func (i *Instance) OwnWeight() int {
	if i.RegisteredWeight != nil {
		return *i.RegisteredWeight
	}
	return i.Weight
}

// Duration is a time.Duration that JSON writes as text ("10s").
type Duration time.Duration

// MarshalJSON writes the text form of time.Duration.
func (d Duration) MarshalJSON() ([]byte, error) {
	return json.Marshal(time.Duration(d).String())
}

// UnmarshalJSON reads the text form of time.Duration.
func (d *Duration) UnmarshalJSON(data []byte) error {
	var text string
	if err := json.Unmarshal(data, &text); err != nil {
		return err
	}
	v, err := time.ParseDuration(text)
	*d = Duration(v)
	return err
}
