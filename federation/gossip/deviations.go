package gossip

import (
	"bytes"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// deviations are one edge's records on endpoints that are not healthy. The edge numbers all
// changes, so records and full sets can be ordered however they arrive. Merging is idempotent
// and commutative: see the property test.
type deviations struct {
	origin
	version   uint64 // the highest seen
	floor     uint64 // a full set has covered all changes up to this version
	held      map[federation.Key]heldRecord
	count     uint64    // of the records that are not withdrawn
	hash      uint64    // sum over the same records
	confirmed time.Time // when the origin last confirmed all records; zero for this edge's own
}

// heldRecord is a record and the time of its arrival. A withdrawal is kept for a while, so
// that an older record that arrives late is ignored.
type heldRecord struct {
	record
	received time.Time
}

func (r *record) withdrawn() bool { return r.status == federation.HealthUnknown }

// reset empties the deviations for a new incarnation of their edge.
func (d *deviations) reset(o origin) {
	*d = deviations{origin: o, held: make(map[federation.Key]heldRecord)}
}

// put merges one change and reports whether it was new, or was rejected because the observer
// has too many records.
func (d *deviations) put(r record, now time.Time) (isNew, full bool) {
	held, known := d.held[r.key]
	if r.version <= d.floor || known && r.version <= held.version {
		return false, false
	}
	if !known && len(d.held) >= 2*maxRecords || !r.withdrawn() && d.count >= maxRecords && (!known || held.withdrawn()) {
		return false, true
	}
	d.store(r, now)
	d.version = max(d.version, r.version)
	return true, false
}

func (d *deviations) store(r record, now time.Time) {
	if held, known := d.held[r.key]; known && !held.withdrawn() {
		d.count--
		d.hash -= held.sum()
	}
	if !r.withdrawn() {
		d.count++
		d.hash += r.sum()
	}
	d.held[r.key] = heldRecord{record: r, received: now}
}

// replace merges a full set and returns the changed records. Withdrawals keep the sequence
// number of their record. From a third edge's copy, only newer records are accepted. A set
// from the origin itself also overrules forged records.
func (d *deviations) replace(s *set, copied bool, now time.Time) []record {
	if s.version < d.floor || copied && s.version == d.floor {
		return nil
	}
	received := now.Add(-s.age)
	if received.After(d.confirmed) {
		d.confirmed = received
	}
	var changed []record
	in := make(map[federation.Key]struct{}, len(s.records))
	for _, r := range s.records {
		in[r.key] = struct{}{}
		held, known := d.held[r.key]
		switch {
		case r.withdrawn(), known && held.version > s.version, copied && r.version <= max(held.version, d.floor),
			known && bytes.Equal(r.raw, held.raw):
			continue
		}
		d.store(r, received)
		changed = append(changed, r)
	}
	for key, held := range d.held {
		if _, still := in[key]; still || held.version > s.version || held.withdrawn() {
			continue
		}
		gone := record{key: key, version: s.version, seq: held.seq}
		d.store(gone, now)
		changed = append(changed, gone)
	}
	d.floor = max(d.floor, s.version)
	d.version = max(d.version, s.version)
	return changed
}

// asSet returns all records that are not withdrawn, with their current age.
func (d *deviations) asSet(now time.Time) set {
	s := set{origin: d.origin, version: d.version, records: make([]record, 0, d.count)}
	if !d.confirmed.IsZero() {
		s.age = max(now.Sub(d.confirmed), 0)
	}
	for _, held := range d.held {
		if !held.withdrawn() {
			s.records = append(s.records, held.record)
		}
	}
	return s
}

// matches reports whether these are the deviations that a status summarises.
func (d *deviations) matches(s *statusMessage) bool {
	return d.count == s.count && d.hash == s.hash
}

// expire drops the records that were not confirmed since the deadline, and returns a
// withdrawal for each.
func (d *deviations) expire(deadline time.Time) []record {
	if d.confirmed.After(deadline) && len(d.held) == int(d.count) {
		return nil
	}
	var gone []record
	for key, held := range d.held {
		received := held.received
		if !held.withdrawn() && d.confirmed.After(received) {
			received = d.confirmed
		}
		if received.After(deadline) {
			continue
		}
		if !held.withdrawn() {
			gone = append(gone, record{key: key, version: held.version, seq: held.seq})
			d.count--
			d.hash -= held.sum()
		}
		delete(d.held, key)
	}
	if len(gone) > 0 {
		// The dropped records may return with the same versions once their edge is reachable.
		d.floor, d.version = 0, 0
	}
	return gone
}

// health converts the record for the catalog.
func (r *record) health(o origin, received time.Time) federation.HealthRecord {
	return federation.HealthRecord{
		Subject:     r.key,
		Observer:    o.edge,
		Incarnation: o.incarnation,
		Seq:         r.seq,
		Status:      r.status,
		Percent:     r.percent,
		Reason:      r.reason,
		Received:    received,
	}
}
