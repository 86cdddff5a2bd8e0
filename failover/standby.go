package failover

import (
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
)

func (s State) standby(o *Options, obs *Observation) (State, Decision) {
	switch {
	case !obs.Ready:
		s.inService, s.streak, s.lost, s.unserved = false, 0, 0, 0
	case s.inService:
		countStreak(&s.streak, obs.Leader && primariesRecovered(obs.Others))
		if s.streak >= o.ConsecutiveChecks && s.age >= o.Hold {
			s.inService, s.streak = false, 0
		}
	default:
		if countStreak(&s.streak, obs.Leader && allPrimaries(obs.Others, (*EntryStatus).isLost)); s.streak > 1 {
			s.lost += s.elapsed
		} else {
			s.lost = 0
		}
		s.unserved = s.unservedFor(obs)
		gone := s.streak > 1 && s.lost >= o.agreement(obs.Others)
		if (gone || s.unserved > 2*o.Hold+o.deadAfter()) && s.age >= o.Hold {
			s.inService, s.streak, s.age, s.lost, s.unserved = true, 0, 0, 0, 0
		}
	}
	s.weigh(o, usable(obs), 1)
	d := Decision{InService: s.inService, Weight: s.weight, Reason: reasonStandIn}
	if !s.inService {
		d.Reason, d.NotArmed = reasonStanding, notArmed(obs)
	}
	if !obs.Ready {
		d.Reason = reasonNotReady
	}
	return s, d
}

// PrimariesLost reports whether a waiting standby found all primaries lost at its last check.
func (s *State) PrimariesLost() bool { return !s.inService && s.streak > 0 }

// unservedFor returns how long no primary has been in service, without the time in which a
// primary's state was unknown. It returns 0 if the standby's own zone has no usable instance.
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
		return s.unserved + s.elapsed
	default:
		return s.unserved
	}
}

// notArmed returns why a standby could not take over, or "".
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

// allPrimaries reports whether there are primaries and all of them meet a condition.
func allPrimaries(others []EntryStatus, is func(*EntryStatus) bool) bool {
	known := false
	for i := range others {
		if s := &others[i]; s.Role == Primary {
			if !is(s) {
				return false
			}
			known = true
		}
	}
	return known
}

// agreement returns how long all primaries must have been lost before a standby takes over.
func (o *Options) agreement(others []EntryStatus) time.Duration {
	if slices.ContainsFunc(others, func(s EntryStatus) bool { return s.Role == Primary && s.Flapping }) {
		return flappingAgreement - o.CheckInterval
	}
	return o.CheckInterval * 3 / 4 // checks come a little early or late
}

// primariesRecovered reports whether the serving primaries add up to one full primary, each
// measured against its own full weight.
func primariesRecovered(others []EntryStatus) bool {
	const whole = MaxWeight // in thousandths
	sum := 0
	for i := range others {
		if s := &others[i]; s.Role == Primary && s.isServing() {
			sum += (whole*s.weight() + s.full() - 1) / s.full()
		}
	}
	return sum >= whole
}
