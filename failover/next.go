package failover

import (
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Observation is what an edge knows at one heartbeat.
type Observation struct {
	// At is when, by a clock that is not set meanwhile: Go's monotonic
	// reading, not a wall clock's. A leap is read as a freeze (see [Next]).
	At time.Time
	// Ready says that this edge serves on a full view and does not drain.
	Ready bool
	// Draining says that it is about to end.
	Draining bool
	// Capacity is that of this edge's own zone, and Healthy what of it is usable now.
	// Both 0: there never was any.
	Capacity, Healthy int64
	// Maintenance says that operators took this edge out of service in Consul.
	Maintenance bool
	// Overloaded says that this edge has more load than it can carry.
	Overloaded bool
	// Leader says that a Consul leader answered recently.
	Leader bool
	// Others are all other edges' entries as last known, those included that
	// are gone from Consul.
	Others []EntryStatus
}

// Decision is what this edge's entry is to be.
type Decision struct {
	InService bool                  // clients are sent to it
	State     federation.EntryState // the same, with more detail for the other edges
	Weight    int                   // 1 to MaxWeight; while it is out, what it comes in with
	Reason    string                // constant text, for people
	// NotArmed says why a standby that is out could not go in if all primaries died
	// now. It is empty when it could, and for a primary.
	NotArmed string
}

// The reasons.
const (
	reasonServing     = "serving"
	reasonClimbing    = "climbing back"
	reasonReduced     = "serving with less capacity"
	reasonOverload    = "overloaded: clients are moved to other zones in steps"
	reasonRelieved    = "was overloaded: clients come back in steps"
	reasonNotReady    = "not ready, or draining"
	reasonEmpty       = "no instance of the zone is usable"
	reasonMaintenance = "taken out of service by Consul's maintenance mode"
	reasonHeld        = "held out before it comes back"
	reasonStanding    = "standing by"
	reasonStandIn     = "standing in for the primaries"
	reasonNoLeader    = "no Consul leader answers"
	reasonNoPrimary   = "no primary is known"
)

// overprovisioning is how far capacity may fall before the weight does, as the
// ladder has it within a zone. (Envoy: overprovisioning_factor.)
const overprovisioning = 1.4

// wavering is how long a standby must find all primaries lost, instead of a heartbeat, while
// Consul's word on one of them wavers: longer than what takes a false death back needs to go
// round. The heartbeat before the first observation counts.
const wavering = 3 * time.Second

// State is what an edge remembers of the observations before. The zero value
// is that of an edge that just started.
type State struct {
	at     time.Time     // of the last observation; zero: none yet
	passed time.Duration // from the one before to that
	in     bool          // the entry is in
	age    time.Duration // since a primary started, went out or in; since a standby went in
	row    int           // observations in a row that speak for a change
	weight int           // as decided last
	steady time.Duration // since weight changed
	load   overload
	// lost is how long a standby has found all primaries lost, and unserved how long none of
	// them was in service.
	lost, unserved time.Duration
}

// Next folds one observation, the first or one heartbeat after the last, into
// the state and decides. A standby that is out may observe more often. Options
// have their defaults and are valid. Same arguments, same result.
//
// A primary is in while it is ready and its zone has usable capacity, with its
// full weight times 1.4 times the usable part of the capacity, at most its full
// weight. It goes out at once when it is not ready, and when its zone had
// capacity and has had none for Hold. Once out it stays out for Hold, then climbs
// by Steps. An edge that starts does the same, since its entry may have been in a
// moment ago: one that dies every few seconds gets no clients, and where all start
// at once, [Answer] has them all the same. While it is in, its weight changes once
// every StepInterval at most, and falls to half at most; changes of less than a tenth
// of the full weight wait, but for those to the weight of a step or the full one.
//
// An edge that is overloaded for twice ConsecutiveChecks heartbeats lowers its weight to two
// thirds, once every StepInterval while that lasts, but never below a
// tenth of the full weight. Then the weight rises slowly: see overload.
//
// A standby goes in when every known primary is lost: the primary has said that it
// leaves, operators took it out, or a Consul leader, gossip and the standby's own
// probes all find it dead. All observations of about one heartbeat must say so. The
// heartbeats that failed are not counted again here, as a probe's verdict stands for
// ConsecutiveChecks of them. The wait is for witnesses that take back what they said a moment
// ago. Consul does so most, as its Serf spreads a false death faster than the denial:
// if it did so recently, the witnesses must agree for 3 s. Whatever is unknown keeps
// the standby out. It also goes in when no primary has been in service for more than
// twice Hold: they crash again and again, or do not get ready.
//
// A standby goes out when Hold has passed since it went in, and the primaries that
// serve have together had the full weight of one of them for ConsecutiveChecks consecutive
// observations. It goes in once every Hold at most; it is not held out longer, as then
// nobody else is there. Without a Consul leader it stays what it is.
//
// An edge that did not observe for twice ConsecutiveChecks heartbeats was frozen: others
// considered it dead, and what it remembers is old. It starts again. A primary that is
// overloaded was only slow.
//
// The limit of this: while every primary that still serves clients is cut off
// from the standby and from Consul's quorum at once, directly and through
// others, the standby goes in beside it, after the same time as if it had died.
// Nothing that a program on this side of the cut can know tells the one from the
// other. Lost packets for so long are enough, and so is a cut of the way from the
// primary to the standby, where the quorum has no round trip to it. And a false
// death in Serf whose denial was lost on its way stands until two agents tell
// each other all that they hold, for 30 s at most: deploy/consul has Serf say
// each thing so often that this is rare. Who gets the standby's answer is served
// by it.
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

// advance lets the time since the last observation pass.
func (s State) advance(o *Options, obs *Observation) State {
	elapsed := obs.At.Sub(s.at)
	frozen := elapsed > o.lost() && (o.Role == Standby || !obs.Overloaded)
	if s.at.IsZero() || frozen {
		s = State{at: obs.At}
		if o.Role == Standby {
			s.age = o.Hold // it did not go in of late that it knows of
		}
		return s
	}
	elapsed = max(elapsed, 0)
	s.at, s.passed = obs.At, elapsed
	s.age += elapsed
	s.steady += elapsed
	s.load.since += elapsed
	s.load.lasts += elapsed
	return s
}

// lost is how long an edge may be silent before others consider it dead.
func (o *Options) lost() time.Duration {
	return 2 * time.Duration(o.ConsecutiveChecks) * o.CheckInterval
}

func count(row *int, again bool) {
	if again {
		*row++
	} else {
		*row = 0
	}
}
