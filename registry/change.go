package registry

import (
	"cmp"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// change is the effect of one write, or of several merged ones: an optional registration or
// removal, followed by an update.
type change struct {
	registered *federation.Instance // as the client sent it
	removed    bool
	update     federation.InstanceUpdate
}

// then combines c with a later change. A registration or a removal ends a drain and a failure, but
// keeps an operator's weight.
func (c change) then(next change) change {
	if next.registered != nil || next.removed {
		next.update.Weight = cmp.Or(next.update.Weight, c.update.Weight)
		return next
	}
	c.update = c.update.Then(next.update)
	return c
}

// keeping returns a change that leaves those fields alone that differ between seen and now. seen is
// the instance when the change was accepted, or nil.
func (c change) keeping(seen, now *federation.Instance) change {
	if seen == nil {
		return c
	}
	if now.Draining != seen.Draining {
		c.update.Draining = &now.Draining
	}
	if now.Failed != seen.Failed {
		c.update.Failed = &now.Failed
	}
	if now.Weight != seen.Weight {
		c.update.Weight = nil // apply keeps the one that is there
	}
	return c
}

// apply returns the record after the change. Except for a registration, current must hold an
// instance.
func (c change) apply(current record) record {
	var next federation.Instance
	if c.registered != nil {
		next = *c.registered
		next.Unknown = keepUnknown(current.instance, next)
		next = federation.InstanceUpdate{Weight: current.operatorWeight()}.Apply(next)
	} else {
		next = *current.instance
	}
	next = c.update.Apply(next)
	if c.removed {
		return record{tomb: tombstoneOf(&next, EventDeregistered)}
	}
	return record{instance: &next}
}

// operatorWeight returns the weight that an operator has set, or nil. A tombstone keeps it.
func (r record) operatorWeight() *int {
	switch {
	case r.instance != nil && r.instance.RegisteredWeight != nil:
		return &r.instance.Weight
	case r.tomb != nil:
		return r.tomb.Weight
	}
	return nil
}

func tombstoneOf(i *federation.Instance, reason EventKind) *tombstone {
	return &tombstone{
		Key: i.Key, Reason: reason, Owner: i.Owner, At: time.Now().UTC().Truncate(time.Millisecond),
		Weight: record{instance: i}.operatorWeight(),
	}
}
