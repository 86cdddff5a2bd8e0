package registry

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/grayfed/grayfed/registry/etcd"
)

// holdEdge keeps this edge's key in etcd until ctx ends or another living edge has its id.
func (r *Registry) holdEdge(ctx context.Context) error {
	value, err := encodeEdge(r.opts.Self)
	if err != nil {
		return err
	}
	claim := etcd.Claim{
		Client: r.client, Key: r.keys.edge(r.self), Value: string(value), TTL: r.timing.EdgeLease, Lease: r.lease,
		Conflict: r.checkIncarnation, OnError: r.recordFailure, Backoff: r.backoff(), Log: r.log.With("edge", r.self),
	}
	return claim.Run(ctx)
}

// checkIncarnation returns ErrDuplicateEdge if the value of this edge's key may be that of another
// living process.
func (r *Registry) checkIncarnation(value []byte) error {
	e, err := decodeEdge(r.self, value)
	if err == nil && e.Incarnation != r.opts.Self.Incarnation && !slices.Contains(r.opts.PreviousIncarnations, e.Incarnation) {
		return fmt.Errorf("edge %s: %w, incarnation %d, admin address %q", e.ID, ErrDuplicateEdge, e.Incarnation, e.Admin)
	}
	return nil
}

type ownerState int

const (
	ownerAlive ownerState = iota + 1
	ownerDead             // by gossip; its lease has not expired yet
	ownerGone             // its lease is gone
)

// ownerState judges an owner by its lease and by gossip.
func (r *Registry) ownerState(id string) ownerState {
	r.mu.Lock()
	e, leased := r.view.edges[id]
	r.mu.Unlock()
	alive := r.edgeAlive.Load()
	switch {
	case id == r.self:
		return ownerAlive
	case !leased:
		return ownerGone // by this view; the transaction checks it
	// Gossip may need a moment to discover a new edge.
	case alive != nil && !(*alive)(id) && time.Since(e.seen) > r.timing.EdgeLease:
		return ownerDead
	}
	return ownerAlive
}

// hasRepairTurn reports whether this edge may repair a database that has been full for some time. Edges
// that own instances count without a lease too: they may have lost it, and a full etcd grants none.
func (r *Registry) hasRepairTurn(full time.Duration) bool {
	edges := map[string]bool{r.self: true}
	r.mu.Lock()
	for id := range r.view.edges {
		edges[id] = true
	}
	for id := range r.view.owned {
		edges[id] = true
	}
	r.mu.Unlock()
	before, living := 0, 0
	alive := r.edgeAlive.Load()
	for id := range edges {
		if id != r.self && alive != nil && !(*alive)(id) {
			continue
		}
		living++
		if id < r.self {
			before++
		}
	}
	return int(full/r.timing.SpaceTurn)%living == before
}
