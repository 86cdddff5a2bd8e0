package gossip

import (
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// origin is the edge that a message is from, and its incarnation.
type origin struct {
	edge        string
	incarnation uint64
}

func (o *origin) fields(c *coder) {
	textField(c, 1, &o.edge, federation.MaxNameLength)
	uint64Field(c, 2, &o.incarnation)
}

func (o *origin) valid() bool { return federation.ValidName(o.edge) && o.incarnation != 0 }

// instanceKey names an instance. It is the whole payload of a heartbeat.
type instanceKey federation.Key

func (k *instanceKey) fields(c *coder) {
	textField(c, 1, &k.Service, federation.MaxNameLength)
	textField(c, 2, &k.ID, federation.MaxNameLength)
}

func (k *instanceKey) valid() bool { return validKey(federation.Key(*k)) }

func validKey(k federation.Key) bool {
	return federation.ValidName(k.Service) && federation.ValidName(k.ID)
}

// record is one deviation or, with the status unknown, the withdrawal of one.
type record struct {
	key     federation.Key
	version uint64 // orders all records of one origin
	seq     uint64
	status  federation.HealthStatus
	percent uint8
	reason  string
	raw     []byte // as the origin encoded it; these bytes are hashed and forwarded
}

func (r *record) fields(c *coder) {
	if c.verbatim(&r.raw) {
		return
	}
	(*instanceKey)(&r.key).fields(c)
	uint64Field(c, 3, &r.version)
	uint64Field(c, 4, &r.seq)
	enumField(c, 5, &r.status, federation.Unhealthy)
	numberField(c, 6, &r.percent, 100)
	textField(c, 7, &r.reason, federation.MaxReason)
}

func (r *record) valid() bool { return validKey(r.key) && r.version != 0 }

// sum returns the record's part of its set's hash, which is the sum over all records. It is
// FNV-1a, mixed so that sums do not cancel out.
func (r *record) sum() uint64 {
	hash := fnv.New64a()
	_, _ = hash.Write(r.raw) // never fails
	h := hash.Sum64()
	h ^= h >> 33
	h *= 0xff51afd7ed558ccd
	h ^= h >> 33
	h *= 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}

// delta is one change of an origin's deviations.
type delta struct {
	origin
	record record
}

func (d *delta) fields(c *coder) {
	d.origin.fields(c)
	nestedField(c, 3, &d.record)
}

func (d *delta) valid() bool { return d.origin.valid() && d.record.version != 0 }

func (d *delta) topic() string { return "health/" + d.edge + "/" + d.record.key.String() }

// set is all deviations of an origin as of a version.
type set struct {
	origin
	version uint64
	age     time.Duration // since the origin last confirmed the set
	records []record
}

func (s *set) fields(c *coder) {
	s.origin.fields(c)
	uint64Field(c, 3, &s.version)
	durationField(c, 4, &s.age)
	repeatedField(c, 5, &s.records, maxRecords)
}

func (s *set) valid() bool {
	return s.origin.valid() && !slices.ContainsFunc(s.records, func(r record) bool { return r.version > s.version })
}

// syncRequest asks an edge for its set.
type syncRequest struct {
	origin
	version uint64 // of the copy that the origin has
}

func (s *syncRequest) fields(c *coder) {
	s.origin.fields(c)
	uint64Field(c, 3, &s.version)
}

// fullState is all that an edge knows of itself and its peers. Two edges exchange it when one
// joins the other, and at each push/pull interval.
type fullState struct {
	sets     []set
	statuses []statusMessage
}

func (s *fullState) fields(c *coder) {
	repeatedField(c, 2, &s.sets, 1+maxEdges)
	repeatedField(c, 1, &s.statuses, 1+maxEdges)
}

func (*fullState) valid() bool { return true }

// load is the number of requests that an edge has in flight to an endpoint.
type load struct {
	key      federation.Key
	inFlight int64
	seq      uint64    // of the message that last announced the load; not sent
	received time.Time // of that message, for a peer's load; not sent
}

func (l *load) fields(c *coder) {
	(*instanceKey)(&l.key).fields(c)
	numberField(c, 3, &l.inFlight, federation.MaxCapacity)
}

func (l *load) valid() bool { return validKey(l.key) }

// loads announces some of an origin's loads.
type loads struct {
	origin
	seq     uint64
	entries []load
}

func (l *loads) fields(c *coder) {
	l.origin.fields(c)
	uint64Field(c, 3, &l.seq)
	repeatedField(c, 4, &l.entries, maxLoads)
}

func (l *loads) topic() string { return fmt.Sprintf("load/%s/%d", l.edge, l.seq) }
