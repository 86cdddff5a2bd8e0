package failover

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
)

const (
	// forgetAfter is how long an entry is kept that nobody knows any more: a zone that
	// is lost does not say goodbye.
	forgetAfter = 10 * time.Minute
	// consulLag is how long what an edge says takes to come from its agent to a leader, and
	// from there to this edge, at most.
	consulLag = 3 * time.Second
	// waversFor is how long a Consul leader's word on an edge is doubted after it
	// was taken back.
	waversFor = time.Minute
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
	// Gossip is Alive or Dead, and Unknown of an edge that gossip has not met.
	Gossip Verdict
	// OneWay says that packets of the edge got here recently, whatever Gossip says.
	OneWay bool
	// State is what the edge said of its entry last. It counts while packets of the edge
	// get here; Leaving counts always.
	State federation.EntryState
	// ConsulStale says that the edge could not keep its entry in Consul up to date, as
	// with a token that has expired. Consul then has it alive for ever.
	ConsulStale bool
}

// ConsulEntry is another edge's entry as a Consul leader has it.
type ConsulEntry struct {
	Entry
	// Alive says that neither the node nor a check of the edge is critical. What the edge
	// itself says in Consul, and maintenance, are not among these.
	Alive bool
	// State is what the edge said of its entry last; Unknown after 20 s without a word.
	State federation.EntryState
	// Maintenance says that operators took the edge out of service.
	Maintenance bool
}

// InService reports whether Consul would send clients to the edge.
func (r *ConsulEntry) InService() bool {
	return r.Alive && r.State == federation.EntryInService && !r.Maintenance
}

// ProbeResult is what came of one probe.
type ProbeResult uint8

// The results.
const (
	ProbeFailed   ProbeResult = iota // there was no answer
	ProbeNotReady                    // the edge lives, and starts or stops
	ProbeReady
)

// TrackerOptions configure a [Tracker].
type TrackerOptions struct {
	Self    string // this edge's id
	Options *Options
	// JoinWithin is how long gossip takes at most to meet an edge that lives.
	JoinWithin time.Duration
	// IsRejected reports whether an edge does not count, as the registry does not know it.
	IsRejected func(edge string) bool
}

// Tracker joins what the registry, gossip, Consul and this edge's own probes say of the
// other edges' entries. It has no clock and no network of its own, and is not safe for
// concurrent use.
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
	weight      int       // that the edge asks for
	at          time.Time // when anybody knew it last
	stated      time.Time // when State was last said
	stops       bool      // the last probe that it answered found it not ready
	missed      int       // probes in a row without an answer
	// unseen is since when gossip has not had this life of the edge alive; zero: it has.
	unseen time.Time
	heard  time.Time // when gossip had it alive last

	reported      Verdict               // what a Consul leader said last
	reportedState federation.EntryState // what the edge said there
	revived       time.Time             // when a leader took back that the edge is dead, against this edge's own means

	lost     bool      // it was unreachable
	returned time.Time // when it could be reached again; zero: it has its whole weight
}

// NewTracker returns a tracker that knows nobody.
func NewTracker(opts TrackerOptions) *Tracker {
	return &Tracker{opts: opts, known: make(map[string]*tracked)}
}

// Update takes what is known now. leader says that a Consul leader answered recently, with
// reported.
func (t *Tracker) Update(now time.Time, heard []Member, leader bool, reported []ConsulEntry) {
	for id, k := range t.known {
		if t.opts.IsRejected(id) {
			delete(t.known, id)
		}
		k.Gossip, k.Consul, k.oneWay, k.Maintenance = VerdictUnknown, VerdictUnknown, false, false
		if leader {
			k.Consul = Dead // unless it is there
		}
	}
	for n := range heard {
		if h := &heard[n]; h.Edge != t.opts.Self {
			t.hear(h, leader, now)
		}
	}
	for n := range reported {
		if r := &reported[n]; leader && r.Edge != t.opts.Self {
			t.report(r, now)
		}
	}
	for id, k := range t.known {
		if now.Sub(k.at) > forgetAfter {
			delete(t.known, id)
		}
		k.Gossip = t.unmet(k, now)
		k.expireState(t.opts.Options, now)
		k.doubt(now)
		k.climb(t.opts.Options, now)
	}
}

func (t *Tracker) of(id string, leader bool) *tracked {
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

func (t *Tracker) hear(h *Member, leader bool, now time.Time) {
	k := t.of(h.Edge, leader)
	restarted := k.incarnation != 0 && k.incarnation != h.Incarnation
	if restarted {
		// The edge itself says when, and with which weight, it is in service.
		k.unseen, k.State, k.returned, k.lost = time.Time{}, federation.EntryUnknown, time.Time{}, false
	}
	if restarted || k.target.Address != h.Target.Address {
		k.Probe, k.missed, k.stops = VerdictUnknown, 0, false
	}
	k.Entry, k.weight, k.target, k.incarnation = h.Entry, h.Weight, h.Target, h.Incarnation
	k.Gossip, k.oneWay, k.consulStale, k.at = h.Gossip, h.OneWay, h.ConsulStale, now
	left := h.State == federation.EntryLeaving
	if h.Gossip == Dead && h.OneWay && !left {
		k.Gossip = Alive
	}
	if k.Gossip == Alive {
		k.heard = now
	}
	if h.State != federation.EntryUnknown && (k.Gossip == Alive || left) {
		k.state(h.State, now)
	}
}

// report takes what Consul holds. What the edge says by gossip is newer, and reaches this
// edge whatever has become of Consul.
func (t *Tracker) report(r *ConsulEntry, now time.Time) {
	k := t.of(r.Edge, true)
	if k.target.Address == "" {
		k.Entry, k.weight = r.Entry, r.Weight // known by nothing else
	}
	k.at, k.Maintenance = now, r.Maintenance
	alive := r.Alive && !k.consulStale
	if alive {
		k.Consul = Alive
	}
	said := r.State
	if r.Maintenance {
		said = federation.EntryWaiting
	}
	// Its word there is old when its agent or itself is gone. What gossip said last is the newer
	// word for a while; and an edge that has left says nothing more.
	old := said == k.reportedState && (now.Sub(k.heard) < consulLag || k.State == federation.EntryLeaving)
	if alive && k.Gossip != Alive {
		if said == federation.EntryInService {
			k.weight = r.Weight
		}
		if said != federation.EntryUnknown && !old {
			k.state(said, now)
		}
	}
	k.reportedState = said
}

func (k *tracked) state(s federation.EntryState, now time.Time) {
	if k.State != s {
		k.State, k.stated = s, now
	}
}

// unmet is what gossip says of an edge, where silence counts too: an edge that gossip could
// have met in all the time and has not is dead to it, as one that it met and lost is. Else
// an edge that died before this one started, or so long ago that gossip has forgotten it,
// would keep a standby out for ever.
func (t *Tracker) unmet(k *tracked, now time.Time) Verdict {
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

// expireState forgets that an edge was out of service when nobody can tell any more: it may have
// gone in since. Its answers to probes decide then.
func (k *tracked) expireState(o *Options, now time.Time) {
	out := k.State == federation.EntryWaiting || k.State == federation.EntryNotReady
	if out && k.Gossip != Alive && k.Consul != Alive && now.Sub(k.heard) >= o.Hold {
		k.state(federation.EntryUnknown, now)
	}
}

// doubt finds out whether Consul's word on the edge is to be doubted.
func (k *tracked) doubt(now time.Time) {
	switch {
	case k.Consul == Alive && k.reported == Dead && k.Gossip == Dead && k.Probe == Dead:
		k.revived = now
	case k.Gossip == Alive && k.Probe == Alive:
		// It came back, and the leader was the first to know: doubted for that, a zone
		// that is lost again soon would be left late.
		k.revived = time.Time{}
	}
	if k.Consul != VerdictUnknown {
		k.reported = k.Consul
	}
	k.Flapping = !k.revived.IsZero() && now.Sub(k.revived) < waversFor
}

// climb gives an edge that could not be reached for a while its weight back in steps, as it
// does itself after a start: its clients come back in steps, and a way that comes and goes
// does not throw them from one zone to another.
func (k *tracked) climb(o *Options, now time.Time) {
	unreachable := k.isUnreachable()
	if k.lost && !unreachable {
		k.returned = now
	}
	k.lost = unreachable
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

// Probed takes what came of a probe that was sent then. An edge that answers is alive at once;
// one that does not is dead after Options.ConsecutiveChecks probes in a row, or at once when it leaves.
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
	k.Probe, k.missed, k.stops = Alive, 0, result == ProbeNotReady
	if k.State == federation.EntryLeaving && !k.stops && sent.After(k.stated) {
		k.State = federation.EntryUnknown // it has started again, and this is the first sign
	}
}

// Targets are the data listeners to probe. That of an edge which only Consul knows is where
// clients reach it.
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

// Entries returns what is known of each other edge, by edge.
func (t *Tracker) Entries() []EntryStatus {
	all := make([]EntryStatus, 0, len(t.known)+1)
	for _, k := range t.known {
		s := k.EntryStatus
		// It says so to probes first. That it is in service counts more while gossip repeats
		// it: a proxy on the way may have answered in the edge's place.
		if k.stops && s.State != federation.EntryLeaving && (s.State != federation.EntryInService || s.Gossip != Alive) {
			s.State = federation.EntryNotReady
		}
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b EntryStatus) int { return cmp.Compare(a.Edge, b.Edge) })
	return all
}
