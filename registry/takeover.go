package registry

import (
	"context"

	"github.com/grayfed/grayfed/federation"
)

// replaced reports whether the program that registers an instance has taken the place of
// the one that is stored under its id: the stored one is stale, or has the same address, or
// nothing listens there any more. Then its owner waits for heartbeats that never come, and
// its being alive is no reason to refuse the new program.
func (r *Registry) replaced(ctx context.Context, stored, next *federation.Instance) bool {
	return stored.Stale || stored.Address == next.Address || r.opts.Gone != nil && r.opts.Gone(ctx, stored)
}

// returnsHome reports whether this edge runs in the instance's zone and the living owner in
// another one. The owner had to take the instance while its zone had no edge. The next
// heartbeat here brings it back, so that it does not depend on the way between zones.
func (r *Registry) returnsHome(i *federation.Instance) bool {
	if i.Zone != r.opts.Self.Zone {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	owner, known := r.view.edges[i.Owner]
	return known && owner.Zone != i.Zone
}

// takenOver decides whether this edge may write an instance as its own: it is
// its own, or nobody's, or has failed, or its owner is gone. absent is the edge that has to
// be without a lease for that to hold.
func (r *Registry) takenOver(i *federation.Instance, living func(edge string) bool) (absent string, err error) {
	switch {
	case i == nil, i.Owner == r.self, i.Failed, !i.OrphanedAt.IsZero():
		return "", nil
	case living(i.Owner):
		return "", &OwnedError{Owner: i.Owner}
	}
	switch r.ownerState(i.Owner) {
	case ownerGone:
		return i.Owner, nil
	case ownerDead:
		return "", nil
	default:
		return "", &OwnedError{Owner: i.Owner}
	}
}
