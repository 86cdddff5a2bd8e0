package registry

import (
	"context"

	"github.com/grayfed/grayfed/federation"
)

// isReplaced reports whether the program of the stored instance has ended: the instance is stale,
// next has its address, or nothing listens there. Then next may have the id although the owner is
// alive.
func (r *Registry) isReplaced(ctx context.Context, stored, next *federation.Instance) bool {
	return stored.Stale || stored.Address == next.Address || r.opts.Gone != nil && r.opts.Gone(ctx, stored)
}

// isCloserThanOwner reports whether this edge is in the instance's zone and the owner is not. That owner
// adopted the instance while the zone had no edge. A heartbeat here moves it back, so that it does
// not depend on the network between zones.
func (r *Registry) isCloserThanOwner(i *federation.Instance) bool {
	if i.Zone != r.opts.Self.Zone {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	owner, known := r.view.edges[i.Owner]
	return known && owner.Zone != i.Zone
}

// checkOwner returns *OwnedError unless this edge may own an instance: it is new, failed, orphaned
// or already owned here, or its owner is gone. absent is the edge that must have no lease for that
// to hold.
func (r *Registry) checkOwner(i *federation.Instance, living map[string]bool) (absent string, err error) {
	switch {
	case i == nil, i.Owner == r.self, i.Failed, !i.OrphanedAt.IsZero():
		return "", nil
	case living[i.Owner]:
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
