package registry

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

// sweepWorkers bounds how many instances are probed and adopted at a time.
const sweepWorkers = 32

// sweep looks after instances without an owner: it adopts those that this edge
// is placed to look after and can probe, marks as orphaned those that nobody
// adopted, and removes those that were orphaned for the orphan TTL. It also
// probes the stale instances of this edge.
func (r *Registry) sweep(ctx context.Context) {
	s := sweeper{Registry: r, found: make(map[federation.Key]*stray)}
	due := time.NewTimer(wait.Jitter(r.timing.AdoptGrace))
	defer due.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.sweepKick:
			s.look(time.Now())
		case <-due.C:
			s.round(ctx)
			due.Reset(wait.Jitter(r.timing.AdoptGrace))
		}
	}
}

// sweeper is what the sweep's goroutine keeps to itself.
type sweeper struct {
	*Registry
	found map[federation.Key]*stray
}

// stray is an instance without an owner, or a stale one of this edge.
type stray struct {
	instance *federation.Instance
	since    time.Time // when this edge noticed
	probeAt  time.Time // not before
	rank     int
	zoneEdge bool // an edge of its zone lives
	seen     bool // in this look
	// replaced: it is stale, and another instance of its service and zone has its address.
	replaced bool
}

// place is where an instance serves. Zones may be separate networks with the same addresses.
type place struct{ service, zone, address string }

// The ranks of an edge for an instance without owner: its zone's edges come
// first, then its region's; others only mark it.
const (
	rankZone = iota
	rankRegion
	rankFar
)

// look notes which instances have no owner, and which of this edge are stale.
func (s *sweeper) look(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.view.live || s.view.stale == 0 && !s.view.ownerless() {
		clear(s.found)
		return
	}
	zones := make(map[string]bool)
	for _, e := range s.view.edges {
		zones[e.Zone] = true
	}
	stale := make(map[place]*stray)
	for key, i := range s.view.instances {
		if s.isOwned(i) && !s.ownsStale(i) || i.Revision == 0 && s.view.cached { // see restoreLost
			continue
		}
		st := s.found[key]
		if st == nil {
			st = &stray{since: now}
			s.found[key] = st
		}
		st.instance, st.rank, st.zoneEdge, st.seen, st.replaced = i, s.rank(i), zones[i.Zone], true, false
		if s.ownsStale(i) && !s.view.beats[key].isRefused(i, now) {
			stale[place{i.Service, i.Zone, i.Address}] = st
		}
	}
	if len(stale) > 0 {
		for _, i := range s.view.instances {
			if st := stale[place{i.Service, i.Zone, i.Address}]; st != nil && !i.Stale && !i.Failed && s.isOwned(i) {
				st.replaced = true
			}
		}
	}
	for key, st := range s.found {
		if !st.seen {
			delete(s.found, key)
		}
		st.seen = false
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

func (s *sweeper) rank(i *federation.Instance) int {
	self := s.opts.Self
	switch {
	case self.Zone == i.Zone:
		return rankZone
	case self.Region != "" && self.Region == i.Region:
		return rankRegion
	}
	return rankFar
}

// round does what is due for each stray.
func (s *sweeper) round(ctx context.Context) {
	now := time.Now()
	s.look(now)
	due := make([]*stray, 0, len(s.found))
	for _, st := range s.found {
		if now.Sub(st.since) >= s.timing.AdoptGrace || !st.instance.OrphanedAt.IsZero() {
			due = append(due, st)
		}
	}
	// Siblings work on the same list: in another order each, they share it.
	rand.Shuffle(len(due), func(a, b int) { due[a], due[b] = due[b], due[a] })
	eachOf(ctx, due, sweepWorkers, func(st *stray) { s.tend(ctx, st, time.Now()) })
}

// tend does what is due for one stray. Each is tended by one goroutine.
func (s *sweeper) tend(ctx context.Context, st *stray, now time.Time) {
	i, age := st.instance, now.Sub(st.since)
	orphan := !i.OrphanedAt.IsZero()
	var err error
	switch {
	case st.replaced: // whatever answers at its address is the other one
		s.expire(ctx, i)
	case s.ownsStale(i):
		if !now.Before(st.probeAt) {
			st.probeAt = now.Add(wait.Jitter(s.timing.StaleProbe))
			s.probeStale(ctx, i)
		}
	case orphan && s.opts.Now().Sub(i.OrphanedAt) > s.opts.OrphanTTL:
		err = s.bury(ctx, i)
	case s.eligible(st, age, orphan) && !now.Before(st.probeAt):
		st.probeAt = now.Add(wait.Jitter(s.timing.OrphanProbe))
		if s.probe(ctx, i) {
			err = s.adoptWithin(ctx, i)
		}
	case !orphan && age >= 2*s.timing.AdoptTier:
		err = s.markOrphaned(ctx, i)
	}
	var owned *OwnedError
	if err != nil && !errors.As(err, &owned) && ctx.Err() == nil {
		s.log.Debug("instance without owner is tried again", "instance", i.String(), "error", err)
	}
}

// eligible reports whether it is this edge's turn to adopt.
func (s *sweeper) eligible(st *stray, age time.Duration, orphan bool) bool {
	if s.opts.Probe == nil {
		return false
	}
	switch st.rank {
	case rankZone:
		return true
	case rankRegion:
		return orphan || !st.zoneEdge || age >= s.timing.AdoptTier
	}
	return false
}

func (s *sweeper) adoptWithin(ctx context.Context, i *federation.Instance) error {
	ctx, cancel := context.WithTimeout(ctx, s.timing.Write)
	defer cancel()
	return s.adopt(ctx, i, "probe")
}

// adopt makes this edge the owner of an instance whose owner is gone, or that returns
// home; it is well when it is this edge's already. *OwnedError when somebody else was
// faster or the owner is back. By heartbeat, an owner that is dead by gossip
// is gone enough; by probe, only one without a lease is.
func (r *Registry) adopt(ctx context.Context, i *federation.Instance, reason string) error {
	if err := r.lease.Wait(ctx); err != nil {
		return unavailable(ctx, "adopt "+i.String(), err)
	}
	var before *federation.Instance // nil: there is nothing to adopt
	stored, err := r.perform(ctx, i.Key, write{
		action: "adopt after " + reason,
		known:  record{instance: i, mod: i.Revision},
		decide: func(current record, living func(string) bool) (decision, error) {
			before = nil
			if current.instance == nil {
				return decision{}, fmt.Errorf("adopt %s: %w", i.Key, ErrNotFound)
			}
			if current.instance.Owner == r.self && current.instance.OrphanedAt.IsZero() {
				return decision{}, errUnchanged
			}
			absent, err := r.takenOver(current.instance, living)
			if err != nil && !r.returnsHome(current.instance) {
				return decision{}, fmt.Errorf("adopt %s: %w", i.Key, err)
			}
			next := *current.instance
			next.Owner, next.OrphanedAt = r.self, time.Time{}
			before = current.instance
			return decision{next: record{instance: &next}, absent: absent}, nil
		},
	})
	if err != nil {
		return err
	}
	if before != nil {
		r.counters.adopted.Add(1)
		r.granted(stored.instance, before)
	}
	return nil
}

// markOrphaned says for all edges that an instance has no owner, and since
// when.
func (s *sweeper) markOrphaned(ctx context.Context, i *federation.Instance) error {
	ctx, cancel := context.WithTimeout(ctx, s.timing.Write)
	defer cancel()
	_, err := s.perform(ctx, i.Key, write{
		action: "mark as orphaned",
		known:  record{instance: i, mod: i.Revision},
		decide: func(current record, living func(string) bool) (decision, error) {
			c := current.instance
			if c == nil || !c.OrphanedAt.IsZero() || living(c.Owner) || s.ownerState(c.Owner) != ownerGone {
				return decision{}, errUnchanged
			}
			next := *c
			next.OrphanedAt = s.opts.Now().UTC().Truncate(time.Second)
			return decision{next: record{instance: &next}, absent: c.Owner}, nil
		},
	})
	return err
}

// bury removes an instance that was orphaned for the orphan TTL.
func (s *sweeper) bury(ctx context.Context, i *federation.Instance) error {
	ctx, cancel := context.WithTimeout(ctx, s.timing.Write)
	defer cancel()
	_, err := s.perform(ctx, i.Key, write{
		action: "expire orphan",
		known:  record{instance: i, mod: i.Revision},
		decide: func(current record, _ func(string) bool) (decision, error) {
			c := current.instance
			if c == nil || c.OrphanedAt.IsZero() || s.opts.Now().Sub(c.OrphanedAt) <= s.opts.OrphanTTL {
				return decision{}, errUnchanged
			}
			return decision{next: record{tomb: tombstoneOf(c, EventExpiredOrphan)}}, nil
		},
	})
	return err
}
