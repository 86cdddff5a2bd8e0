package registry

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

// sweep handles instances without an owner. It adopts nearby ones that answer a probe, marks those
// that nobody adopts as orphaned, and removes them after the orphan TTL. It also probes this edge's
// stale instances.
func (r *Registry) sweep(ctx context.Context) {
	s := sweeper{Registry: r}
	due := time.NewTimer(wait.Jitter(r.timing.AdoptGrace))
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.wakeSweep:
			s.scan(time.Now())
		case <-due.C:
			s.round(ctx)
			due.Reset(wait.Jitter(r.timing.AdoptGrace))
		}
	}
}

// sweeper is the state of the sweep goroutine.
type sweeper struct {
	*Registry
	found map[federation.Key]*candidate
}

// candidate is an instance without an owner, or a stale one of this edge.
type candidate struct {
	instance *federation.Instance
	since    time.Time // when this edge noticed
	probeAt  time.Time // the earliest time of the next probe
	zoneEdge bool      // its zone has a living edge
	// replaced: it is stale, and another instance of its service and zone has its address.
	replaced bool
}

// location is where an instance serves. Zones may be separate networks with the same addresses.
type location struct{ service, zone, address string }

// scan finds the instances without an owner, and this edge's stale ones.
func (s *sweeper) scan(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	previous := s.found
	s.found = make(map[federation.Key]*candidate)
	if !s.view.live || s.view.stale == 0 && !s.view.hasOwnerless() {
		return
	}
	zones := make(map[string]bool)
	for _, e := range s.view.edges {
		zones[e.Zone] = true
	}
	stale := make(map[location]*candidate)
	for key, i := range s.view.instances {
		if s.isOwned(i) && !s.ownsStale(i) || i.Revision == 0 && s.view.cached { // see restoreLost
			continue
		}
		c := cmp.Or(previous[key], &candidate{since: now})
		c.instance, c.zoneEdge, c.replaced = i, zones[i.Zone], false
		s.found[key] = c
		if s.ownsStale(i) && !s.view.heartbeats[key].isRejected(i, now) {
			stale[location{i.Service, i.Zone, i.Address}] = c
		}
	}
	if len(stale) > 0 {
		for _, i := range s.view.instances {
			if c := stale[location{i.Service, i.Zone, i.Address}]; c != nil && !i.Stale && !i.Failed && s.isOwned(i) {
				c.replaced = true
			}
		}
	}
}

// isOwned reports whether an instance has an owner that holds its lease, or is this edge's.
func (s *sweeper) isOwned(i *federation.Instance) bool {
	_, leased := s.view.edges[i.Owner]
	return i.OrphanedAt.IsZero() && (leased || i.Owner == s.self)
}

// ownsStale reports whether an instance is a stale one of this edge.
func (s *sweeper) ownsStale(i *federation.Instance) bool {
	return i.Stale && i.Owner == s.self && i.OrphanedAt.IsZero()
}

// round handles all candidates whose grace period is over.
func (s *sweeper) round(ctx context.Context) {
	now := time.Now()
	s.scan(now)
	due := make([]*candidate, 0, len(s.found))
	for _, c := range s.found {
		if now.Sub(c.since) >= s.timing.AdoptGrace || !c.instance.OrphanedAt.IsZero() {
			due = append(due, c)
		}
	}
	// Other edges have the same list. Different orders spread the work among them.
	rand.Shuffle(len(due), func(a, b int) { due[a], due[b] = due[b], due[a] })
	forEach(ctx, due, func(c *candidate) { s.handle(ctx, c, time.Now()) })
}

// handle takes the next step for one candidate. Only one goroutine at a time handles a candidate.
func (s *sweeper) handle(ctx context.Context, c *candidate, now time.Time) {
	i, age := c.instance, now.Sub(c.since)
	orphan := !i.OrphanedAt.IsZero()
	switch {
	case c.replaced: // a probe would reach the other instance
		s.expire(ctx, i)
	case s.ownsStale(i):
		if !now.Before(c.probeAt) {
			c.probeAt = now.Add(wait.Jitter(s.timing.StaleProbe))
			s.probeStale(ctx, i)
		}
	case orphan && s.opts.Now().Sub(i.OrphanedAt) > s.opts.OrphanTTL:
		s.removeOrphan(ctx, i)
	case s.eligible(c, age, orphan) && !now.Before(c.probeAt):
		c.probeAt = now.Add(wait.Jitter(s.timing.OrphanProbe))
		if !s.probe(ctx, i) {
			return
		}
		if err := s.adopt(ctx, i, "probe"); err != nil && ctx.Err() == nil {
			s.log.Debug("instance is not adopted", "instance", i.String(), "error", err)
		}
	case !orphan && age >= 2*s.timing.AdoptTier:
		s.markOrphaned(ctx, i)
	}
}

// eligible reports whether it is this edge's turn to adopt an instance. The edges of its zone come
// first, then those of its region. Other edges only mark it as orphaned.
func (s *sweeper) eligible(c *candidate, age time.Duration, orphan bool) bool {
	self, i := s.opts.Self, c.instance
	sameRegion := self.Region != "" && self.Region == i.Region
	return s.opts.Probe != nil && (self.Zone == i.Zone || sameRegion && (orphan || !c.zoneEdge || age >= s.timing.AdoptTier))
}

// adopt makes this edge the owner of an instance whose owner is gone or in the wrong zone. It
// succeeds if this edge is the owner already. It returns *OwnedError if another edge was faster or
// the owner is back. A heartbeat leads here as soon as gossip considers the owner dead, the sweep
// only when the owner's lease has ended.
func (r *Registry) adopt(ctx context.Context, i *federation.Instance, reason string) error {
	ctx, cancel := context.WithTimeout(ctx, r.timing.Write)
	defer cancel()
	if err := r.waitForLease(ctx, "adopt", i.Key); err != nil {
		return err
	}
	var before *federation.Instance // nil: there is nothing to adopt
	stored, err := r.perform(ctx, i.Key, write{
		action: "adopt after " + reason,
		known:  record{instance: i, mod: i.Revision},
		decide: func(current record, living map[string]bool) (decision, error) {
			before = nil
			if current.instance == nil {
				return decision{}, fmt.Errorf("adopt %s: %w", i.Key, ErrNotFound)
			}
			if current.instance.Owner == r.self && current.instance.OrphanedAt.IsZero() {
				return decision{}, errUnchanged
			}
			absent, err := r.checkOwner(current.instance, living)
			if err != nil && !r.isCloserThanOwner(current.instance) {
				return decision{}, fmt.Errorf("adopt %s: %w", i.Key, err)
			}
			next := *current.instance
			next.Owner, next.OrphanedAt = r.self, time.Time{}
			before = current.instance
			return decision{next: record{instance: &next}, absent: absent}, nil
		},
	})
	if err == nil && before != nil {
		r.counters.adopted.Add(1)
		r.startTTL(stored.instance, before)
	}
	return err
}

// markOrphaned records since when an instance has had no owner.
func (s *sweeper) markOrphaned(ctx context.Context, i *federation.Instance) {
	s.maintain(ctx, i, "mark as orphaned", func(c federation.Instance, living map[string]bool) (decision, bool) {
		due := c.OrphanedAt.IsZero() && !living[c.Owner] && s.ownerState(c.Owner) == ownerGone
		c.OrphanedAt = s.opts.Now().UTC().Truncate(time.Second)
		return decision{next: record{instance: &c}, absent: c.Owner}, due
	})
}

// removeOrphan removes an instance that has been orphaned for the orphan TTL.
func (s *sweeper) removeOrphan(ctx context.Context, i *federation.Instance) {
	s.maintain(ctx, i, "expire orphan", func(c federation.Instance, _ map[string]bool) (decision, bool) {
		due := !c.OrphanedAt.IsZero() && s.opts.Now().Sub(c.OrphanedAt) > s.opts.OrphanTTL
		return decision{next: record{tomb: tombstoneOf(&c, EventOrphanExpired)}}, due
	})
}
