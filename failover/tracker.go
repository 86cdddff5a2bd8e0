package failover

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
)

const (
	// forgetAfter is how long an entry is kept after all sources have dropped it.
	forgetAfter = 10 * time.Minute
	// consulLag is the longest time that an update takes through Consul to another edge.
	consulLag = 3 * time.Second
	// flappingFor is how long an entry counts as flapping after Consul retracted its death.
	flappingFor = time.Minute
)

// Target is where an edge's data listener is probed.
type Target struct {
	Edge    string
	Address string // host:port
	TLS     bool
}

// Member is what the registry and gossip know of another edge.
type Member struct {
	Entry
	Target      Target
	Incarnation uint64 // grows with each start of the edge
	// Gossip is VerdictUnknown if gossip has never seen the edge.
	Gossip Verdict
	// OneWay is set if the edge's packets arrived recently, even if Gossip is Dead.
	OneWay bool
	// State is the last gossiped state. Except for leaving, it counts only while packets arrive.
	State federation.EntryState
	// ConsulStale is set if the edge cannot update its entry in Consul, for example with an expired
	// token. Consul would then report it alive forever.
	ConsulStale bool
}

// ConsulEntry is another edge's entry as a Consul leader has it.
type ConsulEntry struct {
	Entry
	// Alive is set unless the node or a check is critical. State and Maintenance do not affect it.
	Alive bool
	// State is the last state that the edge published. It is unknown after 20 s without an update.
	State federation.EntryState
	// Maintenance says that operators took the edge out of service.
	Maintenance bool
}

// InService reports whether Consul would send clients to the edge.
func (r *ConsulEntry) InService() bool {
	return r.Alive && r.State == federation.EntryInService && !r.Maintenance
}

// ProbeResult is the outcome of one probe.
type ProbeResult uint8

// The results.
const (
	ProbeFailed   ProbeResult = iota // there was no answer
	ProbeNotReady                    // the edge is starting or stopping
	ProbeReady
)

// TrackerOptions configure a [Tracker].
type TrackerOptions struct {
	Self    string // this edge's id
	Options *Options
	// JoinWithin is the longest time that gossip takes to find a live edge.
	JoinWithin time.Duration
	// IsRejected reports whether an edge is ignored because it never registered.
	IsRejected func(edge string) bool
}

// Tracker merges what the registry, gossip, Consul and probes report about the other edges'
// entries. It is not safe for concurrent use.
type Tracker struct {
	opts  TrackerOptions
	known map[string]*tracked
}

// tracked is one other edge's entry.
type tracked struct {
	EntryStatus
	target      Target
	incarnation uint64 // 0: only Consul knows the edge
	oneWay      bool
	consulStale bool
	weight      int       // as announced by the edge
	lastKnown   time.Time // to any source
	stateSince  time.Time // when State last changed
	notReady    bool      // according to the last answered probe
	missed      int       // consecutive failed probes
	// unseen is since when gossip has not seen this incarnation alive; zero while it does.
	unseen   time.Time
	lastSeen time.Time // alive, by gossip

	reported      Verdict               // the last verdict of a Consul leader
	reportedState federation.EntryState // the last state in Consul
	revived       time.Time             // when Consul retracted a death that gossip and probes confirmed

	unreachable bool      // at the last update
	returned    time.Time // when it became reachable again; zero once it has its full weight
}

// NewTracker returns an empty tracker.
func NewTracker(opts TrackerOptions) *Tracker {
	return &Tracker{opts: opts, known: make(map[string]*tracked)}
}

// Update records the current members. If leader is set, reported is a recent view of Consul.
func (t *Tracker) Update(now time.Time, members []Member, leader bool, reported []ConsulEntry) {
	for id, k := range t.known {
		if t.opts.IsRejected(id) {
			delete(t.known, id)
		}
		k.Gossip, k.Consul, k.oneWay, k.Maintenance = VerdictUnknown, VerdictUnknown, false, false
		if leader {
			k.Consul = Dead // unless it is among the reported entries
		}
	}
	for n := range members {
		if h := &members[n]; h.Edge != t.opts.Self {
			t.applyMember(h, leader, now)
		}
	}
	for n := range reported {
		if r := &reported[n]; leader && r.Edge != t.opts.Self {
			t.applyConsul(r, now)
		}
	}
	for id, k := range t.known {
		if now.Sub(k.lastKnown) > forgetAfter {
			delete(t.known, id)
		}
		k.Gossip = t.gossipVerdict(k, now)
		k.expireState(t.opts.Options, now)
		k.detectFlapping(now)
		k.rampUp(t.opts.Options, now)
	}
}

func (t *Tracker) track(id string, leader bool) *tracked {
	k := t.known[id]
	if k == nil {
		k = &tracked{}
		if leader {
			k.Consul = Dead
		}
		t.known[id] = k
	}
	return k
}

func (t *Tracker) applyMember(h *Member, leader bool, now time.Time) {
	k := t.track(h.Edge, leader)
	restarted := k.incarnation != 0 && k.incarnation != h.Incarnation
	if restarted {
		// A restarted edge ramps up by itself.
		k.unseen, k.State, k.returned, k.unreachable = time.Time{}, federation.EntryUnknown, time.Time{}, false
	}
	if restarted || k.target.Address != h.Target.Address {
		k.Probe, k.missed, k.notReady = VerdictUnknown, 0, false
	}
	k.Entry, k.weight, k.target, k.incarnation = h.Entry, h.Weight, h.Target, h.Incarnation
	k.Gossip, k.oneWay, k.consulStale, k.lastKnown = h.Gossip, h.OneWay, h.ConsulStale, now
	left := h.State == federation.EntryLeaving
	if h.Gossip == Dead && h.OneWay && !left {
		k.Gossip = Alive
	}
	if k.Gossip == Alive {
		k.lastSeen = now
	}
	if h.State != federation.EntryUnknown && (k.Gossip == Alive || left) {
		k.setState(h.State, now)
	}
}

// applyConsul records an entry from Consul. Gossip takes precedence, because it is more recent.
func (t *Tracker) applyConsul(r *ConsulEntry, now time.Time) {
	k := t.track(r.Edge, true)
	if k.target.Address == "" {
		k.Entry, k.weight = r.Entry, r.Weight // only Consul knows the edge
	}
	k.lastKnown, k.Maintenance = now, r.Maintenance
	alive := r.Alive && !k.consulStale
	if alive {
		k.Consul = Alive
	}
	state := r.State
	if r.Maintenance {
		state = federation.EntryWaiting
	}
	// An unchanged state in Consul is outdated if gossip saw the edge recently, or if it has left.
	old := state == k.reportedState && (now.Sub(k.lastSeen) < consulLag || k.State == federation.EntryLeaving)
	if alive && k.Gossip != Alive {
		if state == federation.EntryInService {
			k.weight = r.Weight
		}
		if state != federation.EntryUnknown && !old {
			k.setState(state, now)
		}
	}
	k.reportedState = state
}

func (k *tracked) setState(s federation.EntryState, now time.Time) {
	if k.State != s {
		k.State, k.stateSince = s, now
	}
}

// gossipVerdict returns the verdict of gossip, or Dead if gossip has not found the edge within
// JoinWithin. Otherwise an edge that died before this one started, or that gossip has forgotten,
// would block a standby forever.
func (t *Tracker) gossipVerdict(k *tracked, now time.Time) Verdict {
	switch {
	case k.Gossip == Alive:
		k.unseen = time.Time{}
	case k.unseen.IsZero():
		k.unseen = now
	case k.Gossip == VerdictUnknown && now.Sub(k.unseen) >= t.opts.JoinWithin && !k.oneWay:
		return Dead
	}
	return k.Gossip
}

// expireState forgets that an edge was out of service once neither gossip nor Consul can confirm
// it. Probes decide from then on.
func (k *tracked) expireState(o *Options, now time.Time) {
	out := k.State == federation.EntryWaiting || k.State == federation.EntryNotReady
	if out && k.Gossip != Alive && k.Consul != Alive && now.Sub(k.lastSeen) >= o.Hold {
		k.setState(federation.EntryUnknown, now)
	}
}

// detectFlapping sets [EntryStatus.Flapping].
func (k *tracked) detectFlapping(now time.Time) {
	switch {
	case k.Consul == Alive && k.reported == Dead && k.Gossip == Dead && k.Probe == Dead:
		k.revived = now
	case k.Gossip == Alive && k.Probe == Alive:
		// The edge did recover, and Consul noticed first. Flapping would delay the next failover.
		k.revived = time.Time{}
	}
	if k.Consul != VerdictUnknown {
		k.reported = k.Consul
	}
	k.Flapping = !k.revived.IsZero() && now.Sub(k.revived) < flappingFor
}

// rampUp restores the weight of an edge that was unreachable in steps, as after a start, so that an
// unstable link does not move clients back and forth.
func (k *tracked) rampUp(o *Options, now time.Time) {
	unreachable := k.isUnreachable()
	if k.unreachable && !unreachable {
		k.returned = now
	}
	k.unreachable = unreachable
	k.Weight = k.weight
	if k.returned.IsZero() {
		return
	}
	step := o.step(int(now.Sub(k.returned) / o.StepInterval))
	if step >= 1 {
		k.returned = time.Time{}
		return
	}
	k.Weight = min(k.weight, max(1, int(math.Round(step*float64(k.full())))))
}

// Probed records the result of a probe. One answer makes an edge alive. It is dead after
// Options.ConsecutiveChecks failures, or after one if it is leaving.
func (t *Tracker) Probed(target Target, sent time.Time, result ProbeResult) {
	k := t.known[target.Edge]
	if k == nil || k.target.Address != "" && k.target != target {
		return
	}
	if result == ProbeFailed {
		if k.missed++; k.missed >= t.opts.Options.ConsecutiveChecks || k.State == federation.EntryLeaving {
			k.Probe = Dead
		}
		return
	}
	k.Probe, k.missed, k.notReady = Alive, 0, result == ProbeNotReady
	if k.State == federation.EntryLeaving && !k.notReady && sent.After(k.stateSince) {
		k.State = federation.EntryUnknown // it has restarted
	}
}

// Targets returns the listeners to probe. An edge that only Consul knows is probed at its DNS
// address.
func (t *Tracker) Targets() []Target {
	all := make([]Target, 0, len(t.known))
	for id, k := range t.known {
		target := k.target
		if target.Address == "" {
			target = Target{Edge: id, Address: k.hostPort()}
		}
		all = append(all, target)
	}
	return all
}

// Entries returns the status of every other edge, sorted by edge.
func (t *Tracker) Entries() []EntryStatus {
	all := make([]EntryStatus, 0, len(t.known)+1)
	for _, k := range t.known {
		s := k.EntryStatus
		// Probes are the first to see that an edge is not ready. But while gossip reports it in
		// service, a proxy may have answered the probe.
		if k.notReady && s.State != federation.EntryLeaving && (s.State != federation.EntryInService || s.Gossip != Alive) {
			s.State = federation.EntryNotReady
		}
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b EntryStatus) int { return cmp.Compare(a.Edge, b.Edge) })
	return all
}
