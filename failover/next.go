package failover

import (
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Observation is what an edge knows at one check.
type Observation struct {
	// At must have Go's monotonic reading. A jump would look like a freeze, see [Next].
	At time.Time
	// Ready is set if this edge has a complete view of the federation.
	Ready bool
	// Draining is set if it is stopping.
	Draining bool
	// Capacity is the zone's full capacity, and Healthy its usable part. Both are 0 if it never had
	// any.
	Capacity, Healthy int64
	// Maintenance says that operators took this edge out of service in Consul.
	Maintenance bool
	// Overloaded says that this edge has more load than it can carry.
	Overloaded bool
	// Leader says that a Consul leader answered recently.
	Leader bool
	// Others are the last known entries of all other edges, even if Consul no longer has them.
	Others []EntryStatus
}

// Decision is the desired state of this edge's entry.
type Decision struct {
	InService bool                  // clients are sent to it
	State     federation.EntryState // the same, with more detail for the other edges
	Weight    int                   // 1 to MaxWeight; while out of service, the weight it will start with
	Reason    string                // constant text for operators
	// NotArmed says why a standby could not take over if all primaries died now. It is empty if the
	// standby is armed or in service, and for a primary.
	NotArmed string
}

// The reasons.
const (
	reasonServing     = "serving"
	reasonRampingUp   = "ramping up"
	reasonReduced     = "serving with less capacity"
	reasonOverload    = "overloaded: clients are moved to other zones in steps"
	reasonRelieved    = "was overloaded: clients come back in steps"
	reasonNotReady    = "not ready, or draining"
	reasonEmpty       = "no instance of the zone is usable"
	reasonMaintenance = "taken out of service by Consul's maintenance mode"
	reasonHeld        = "waiting for failover.hold to pass"
	reasonStanding    = "standing by"
	reasonStandIn     = "standing in for the primaries"
	reasonNoLeader    = "no Consul leader answers"
	reasonNoPrimary   = "no primary is known"
)

// overprovisioning is how far capacity may fall before the weight does. The ladder uses the same
// factor. (Envoy: overprovisioning_factor.)
const overprovisioning = 1.4

// flappingAgreement is how long all primaries must be lost while one of them is flapping, including
// the interval before the first check. It is longer than Serf needs to refute a false death.
const flappingAgreement = 3 * time.Second

// State is what an edge remembers between checks. The zero value is a newly started edge.
type State struct {
	at        time.Time     // of the last observation; zero: none yet
	elapsed   time.Duration // between the last two observations
	inService bool
	age       time.Duration // since a primary's start or last transition; since a standby took over
	streak    int           // consecutive observations that call for a transition
	weight    int           // as decided last
	steady    time.Duration // since weight changed
	load      overload
	// lost is how long a standby has found all primaries lost, and unserved how long none of
	// them was in service.
	lost, unserved time.Duration
}

// Next returns the state and the decision after one more observation. Call it once per
// CheckInterval; a standby that is out of service may call it more often. o must be valid.
//
// A primary is in service while it is ready and its zone has usable capacity. Its weight is the
// full weight times 1.4 times the usable fraction, at most the full weight. It goes out of service
// at once if it is not ready, and after Hold if its zone has lost all capacity. It then waits for
// Hold and ramps up by Steps. A starting edge does the same, so that an edge in a crash loop gets
// no clients. If all edges start at once, [Answer] names them anyway. In service, the weight
// changes at most once per StepInterval and falls by at most half. Changes of less than a tenth of
// the full weight are skipped, unless they reach a step or the full weight.
//
// An edge that is overloaded for twice ConsecutiveChecks lowers its weight to two thirds, once per
// StepInterval, but never below a tenth of the full weight. It then rises slowly: see overload.
//
// A standby takes over when every known primary is lost: it is leaving, in maintenance, or dead to
// a Consul leader, gossip and the standby's probes. An unknown verdict prevents that. The witnesses
// must agree for about one CheckInterval, in case one of them retracts; the probe's verdict already
// stands for ConsecutiveChecks. If Consul is flapping, they must agree for 3 s. A standby also
// takes over when no primary has been in service for more than twice Hold, because they keep
// crashing or do not get ready.
//
// A standby goes out of service after at least Hold, when the serving primaries together have had
// the full weight of one of them for ConsecutiveChecks. It takes over at most once per Hold.
// Without a Consul leader it does not change.
//
// An edge that missed twice ConsecutiveChecks was frozen and considered dead, so it starts from the
// zero State. An overloaded primary is exempt, because it was only slow.
//
// Limits: if every serving primary is cut off from both the standby and Consul's quorum, the
// standby cannot tell that from their death and serves in addition to them. Sustained packet loss
// or a one-way cut is enough. Also, if the refutation of a false death is lost, Serf keeps the
// death until its next full sync, for up to 30 s. The retransmissions in deploy/consul make that
// rare.
func Next(o *Options, s State, obs *Observation) (State, Decision) {
	s = s.advance(o, obs)
	s.load.observe(o, obs.Overloaded, s.percent(o))
	decide, seen := s.primary, *obs
	if o.Role == Standby {
		decide = s.standby
	}
	seen.Ready = obs.Ready && !obs.Draining && !obs.Maintenance
	s, d := decide(o, &seen)
	switch {
	case d.InService:
		d.State = federation.EntryInService
	case obs.Draining:
		d.State = federation.EntryLeaving
	case !obs.Ready:
		d.State = federation.EntryNotReady
	default:
		d.State = federation.EntryWaiting
		if obs.Maintenance {
			d.Reason = reasonMaintenance
			if o.Role == Standby {
				d.NotArmed = reasonMaintenance
			}
		}
	}
	return s, d
}

// advance adds the time since the last observation.
func (s State) advance(o *Options, obs *Observation) State {
	elapsed := obs.At.Sub(s.at)
	frozen := elapsed > o.deadAfter() && (o.Role == Standby || !obs.Overloaded)
	if s.at.IsZero() || frozen {
		s = State{at: obs.At}
		if o.Role == Standby {
			s.age = o.Hold // it may take over at once
		}
		return s
	}
	elapsed = max(elapsed, 0)
	s.at, s.elapsed = obs.At, elapsed
	s.age += elapsed
	s.steady += elapsed
	s.load.since += elapsed
	s.load.duration += elapsed
	return s
}

// deadAfter is how long an edge may be silent before others consider it dead.
func (o *Options) deadAfter() time.Duration {
	return 2 * time.Duration(o.ConsecutiveChecks) * o.CheckInterval
}

func countStreak(streak *int, continues bool) {
	if continues {
		*streak++
	} else {
		*streak = 0
	}
}
