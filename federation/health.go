package federation

import "time"

// HealthStatus is an endpoint's health, according to one observer or to all combined.
type HealthStatus uint8

// The states. An endpoint whose health is unknown is usable.
const (
	HealthUnknown HealthStatus = iota
	Healthy
	// Recovering: re-admitted at a growing share (see Health.Percent).
	Recovering
	// Unhealthy: probes fail, or ejected for observed failures.
	Unhealthy
)

var healthNames = [...]string{"unknown", "healthy", "recovering", "unhealthy"}

// String returns the name used by the API.
func (s HealthStatus) String() string { return nameOf(s, healthNames[:]) }

// nameOf returns the name of an enum value. An invalid value gets the name of the zero value.
func nameOf[T ~uint8](value T, names []string) string {
	if int(value) >= len(names) {
		value = 0
	}
	return names[value]
}

// Health is the result of combining all records on an endpoint.
type Health struct {
	Status HealthStatus
	// Percent is the share of its weight that a Recovering endpoint gets, 1 to 100.
	Percent uint8
	// Source says whose evidence decided.
	Source HealthSource
}

// Usable reports whether the health allows requests.
func (h Health) Usable() bool { return h.Status != Unhealthy }

// HealthSource says whose evidence decided an endpoint's health.
type HealthSource uint8

// The sources.
const (
	SourceNone     HealthSource = iota // nobody has fresh evidence
	SourceOwn                          // this edge's own probes and requests
	SourceZone                         // the edge of the instance's zone
	SourceMajority                     // most of the other fresh observers
	SourceInstance                     // the instance's own report that it has failed
	SourceAddress                      // the address policy, which denies its address
)

var sourceNames = [...]string{"none", "own", "zone", "majority", "instance", "address"}

// String returns the name used by the API.
func (s HealthSource) String() string { return nameOf(s, sourceNames[:]) }

// OtherProtocol is the suffix of the reason if an instance does not speak its registered
// protocol.
const OtherProtocol = "response in another protocol"

// MaxReason bounds [HealthRecord.Reason], in bytes.
const MaxReason = 64

// HealthRecord is one observer's evidence on one instance. Records of one
// observer are ordered by (Incarnation, Seq); a lower one never replaces a
// higher one.
type HealthRecord struct {
	Subject Key
	// Observer is an edge id; Incarnation and Seq are that edge's.
	Observer    string
	Incarnation uint64
	Seq         uint64
	Status      HealthStatus
	Percent     uint8
	// Reason tells people why the instance is not healthy, as in "GET /healthz: 404". It is
	// printable ASCII of at most [MaxReason] bytes.
	Reason string
	// Answers is set if the instance responded to this edge's last probe, even with an error,
	// so its program is running. It is not gossiped.
	Answers bool
	// Received is when the record arrived, by this edge's clock. Expiry never depends on
	// another machine's clock.
	Received time.Time
}

// NewerThan orders records of the same subject and observer.
func (r *HealthRecord) NewerThan(o *HealthRecord) bool {
	if r.Incarnation != o.Incarnation {
		return r.Incarnation > o.Incarnation
	}
	return r.Seq > o.Seq
}
