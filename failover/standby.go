package failover

import (
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
)

func (s State) standby(o *Options, obs *Observation) (State, Decision) {
	switch {
	case !obs.Ready:
		s.in, s.row, s.lost, s.unserved = false, 0, 0, 0
	case s.in:
		count(&s.row, obs.Leader && areBack(obs.Others))
		if s.row >= o.ConsecutiveChecks && s.age >= o.Hold {
			s.in, s.row = false, 0
		}
	default:
		if count(&s.row, obs.Leader && allPrimaries(obs.Others, (*EntryStatus).isLost)); s.row > 1 {
			s.lost += s.passed
		} else {
			s.lost = 0
		}
		s.unserved = s.unservedFor(obs)
		gone := s.row > 1 && s.lost >= o.agreement(obs.Others)
		if (gone || s.unserved > 2*o.Hold+o.lost()) && s.age >= o.Hold {
			s.in, s.row, s.age, s.lost, s.unserved = true, 0, 0, 0, 0
		}
	}
	s.weigh(o, usable(obs), 1)
	d := Decision{InService: s.in, Weight: s.weight, Reason: reasonStandIn}
	if !s.in {
		d.Reason, d.NotArmed = reasonStanding, notArmed(obs)
	}
	if !obs.Ready {
		d.Reason = reasonNotReady
	}
	return s, d
}

// PrimariesLost reports whether a standby that is out found all primaries lost when it observed
// last: it goes in if it still does a moment later.
func (s *State) PrimariesLost() bool { return !s.in && s.row > 0 }

// unservedFor returns how long no primary has been in service. Time in which a primary has said
// nothing yet, as it has just started, is left out. A standby whose zone has no usable instance
// could do no better than the primaries.
func (s *State) unservedFor(obs *Observation) time.Duration {
	serves := func(s EntryStatus) bool {
		return s.Role == Primary && !s.isLost() && (s.State == federation.EntryInService || s.isServing())
	}
	isOut := func(s *EntryStatus) bool {
		return s.isLost() || s.State != federation.EntryUnknown && s.Gossip == Alive
	}
	switch {
	case !obs.Leader, obs.Capacity > 0 && obs.Healthy <= 0, slices.ContainsFunc(obs.Others, serves):
		return 0
	case allPrimaries(obs.Others, isOut):
		return s.unserved + s.passed
	default:
		return s.unserved
	}
}

// notArmed returns why a standby stays out whatever becomes of the primaries, "" when
// nothing keeps it.
func notArmed(obs *Observation) string {
	switch {
	case !obs.Ready:
		return reasonNotReady
	case !obs.Leader:
		return reasonNoLeader
	case !allPrimaries(obs.Others, func(*EntryStatus) bool { return true }):
		return reasonNoPrimary
	default:
		return ""
	}
}

// allPrimaries reports whether there are primaries, and so it is with all of them.
func allPrimaries(others []EntryStatus, so func(*EntryStatus) bool) bool {
	known := false
	for i := range others {
		if s := &others[i]; s.Role == Primary {
			if !so(s) {
				return false
			}
			known = true
		}
	}
	return known
}

// agreement is how long all primaries must have been found lost.
func (o *Options) agreement(others []EntryStatus) time.Duration {
	for i := range others {
		if s := &others[i]; s.Role == Primary && s.Flapping {
			return wavering - o.CheckInterval
		}
	}
	return o.CheckInterval * 3 / 4 // heartbeats come a little early or late
}

// areBack reports whether the primaries that serve can do without this standby: together
// they have what one of them has when all is well. Each is measured by its own full weight.
func areBack(others []EntryStatus) bool {
	const whole = MaxWeight // in thousandths
	sum := 0
	for i := range others {
		if s := &others[i]; s.Role == Primary && s.isServing() {
			sum += (whole*s.weight() + s.full() - 1) / s.full()
		}
	}
	return sum >= whole
}
