package failover_test

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/federation"
)

// meetWithin is how long gossip takes at most to meet an edge, in these tests.
const meetWithin = 9 * time.Second

// sight is what edge e1 knows of the primary e2, heartbeat by heartbeat.
type sight struct {
	opts     failover.Options
	tracker  *failover.Tracker
	now      time.Time
	heard    []failover.Member
	leader   bool
	reported []failover.ConsulEntry
	probe    failover.ProbeResult
}

// newSight has e2 in service, and all witnesses say so.
func newSight() *sight {
	s := &sight{opts: withDefaults(failover.Options{Role: failover.Primary}), now: epoch, leader: true, probe: failover.ProbeReady}
	s.tracker = failover.NewTracker(failover.TrackerOptions{
		Self: "e1", Options: &s.opts, JoinWithin: meetWithin, IsRejected: func(string) bool { return false },
	})
	e := failover.Entry{Edge: "e2", Zone: "az2", Role: failover.Primary, Port: 443, Weight: 50, Full: 50}
	s.heard = []failover.Member{{Entry: e, Target: target(1), Incarnation: 1, Gossip: failover.Alive, State: federation.EntryInService}}
	s.heard[0].Target.Edge = "e2"
	s.reported = []failover.ConsulEntry{{Entry: e, Alive: true, State: federation.EntryInService}}
	return s
}

// beat lets heartbeats pass and returns what is known of e2 then.
func (s *sight) beat(times int) failover.EntryStatus {
	for range times {
		s.update()
		for _, target := range s.tracker.Targets() {
			s.tracker.Probed(target, s.now, s.probe)
		}
		s.now = s.now.Add(s.opts.CheckInterval)
		s.update()
	}
	for _, known := range s.tracker.Entries() {
		if known.Edge == "e2" {
			return known
		}
	}
	return failover.EntryStatus{}
}

func (s *sight) update() { s.tracker.Update(s.now, s.heard, s.leader, s.reported) }

// answer is what DNS of e1 answers, which is in this state itself.
func (s *sight) answer(own federation.EntryState) string {
	self := failover.Own(failover.Entry{Edge: "e1", Zone: "az1", Role: failover.Primary, Weight: 50}, own)
	return shown(failover.Answer(append(s.tracker.Entries(), self)))
}

// TestOneWitnessEvictsNobody: whatever becomes of one means by which an edge is known, and for
// however long, DNS has the edge with its whole weight, and after it. So it is with Consul and
// without, and when the edge that answers has only just started.
func TestOneWitnessEvictsNobody(t *testing.T) {
	faults := map[string]func(*sight){
		"a slow check, or a dead agent":  func(s *sight) { s.reported[0].Alive = false },
		"Consul has forgotten the edge":  func(s *sight) { s.reported = nil },
		"Consul is wrong about its word": func(s *sight) { s.reported[0].State = federation.EntryLeaving },
		"no leader":                      func(s *sight) { s.leader = false },
		"gossip is cut":                  func(s *sight) { s.heard[0].Gossip = failover.Dead },
		"gossip comes one way":           func(s *sight) { s.heard[0].Gossip, s.heard[0].OneWay = failover.Dead, true },
		"gossip has not met it":          func(s *sight) { s.heard[0].Gossip, s.heard[0].State = failover.VerdictUnknown, federation.EntryUnknown },
		"etcd has forgotten the edge":    func(s *sight) { s.heard = nil },
		"probes do not get through":      func(s *sight) { s.probe = failover.ProbeFailed },
		"a proxy answers the probes":     func(s *sight) { s.probe = failover.ProbeNotReady },
	}
	for n := range 4 {
		withConsul, started := n%2 == 0, n/2 == 0
		for name, fail := range faults {
			s := newSight()
			s.leader = withConsul
			if !started {
				s.beat(5)
			}
			if fail(s); s.heard == nil && started && !withConsul {
				continue // nobody knows the edge
			}
			check := func(when string) {
				if s.beat(1); s.answer(federation.EntryInService) != "e1=50 e2=50" {
					t.Errorf("%s, with Consul %t, just started %t, %s: DNS answers %s", name, withConsul, started, when, s.answer(federation.EntryInService))
				}
			}
			for range 60 {
				check("meanwhile")
			}
			well := newSight()
			s.heard, s.leader, s.reported, s.probe = well.heard, withConsul, well.reported, well.probe
			check("mended")
		}
	}
}

// TestServesAfterGossipIsCut: an edge that was out of service when gossip lost it is answered
// once it may be in service and says to probes that it is ready.
func TestServesAfterGossipIsCut(t *testing.T) {
	for _, state := range []federation.EntryState{federation.EntryWaiting, federation.EntryNotReady} {
		s := newSight()
		s.leader, s.heard[0].State = false, state
		s.beat(5)
		s.heard[0].Gossip = failover.Dead
		if s.beat(5); s.answer(federation.EntryInService) != "e1=50" {
			t.Errorf("%s: DNS answers %s at once", state, s.answer(federation.EntryInService))
		}
		if s.beat(20); s.answer(federation.EntryInService) != "e1=50 e2=50" {
			t.Errorf("%s: DNS answers %s later", state, s.answer(federation.EntryInService))
		}
	}
}

// TestTwoWitnessesDo: gossip and probes are enough, and what comes back does so in steps.
func TestTwoWitnessesDo(t *testing.T) {
	s := newSight()
	s.beat(5)
	s.heard[0].Gossip, s.probe = failover.Dead, failover.ProbeFailed
	if s.beat(2); s.answer(federation.EntryInService) != "e1=50 e2=50" {
		t.Errorf("two probes without an answer: %s", s.answer(federation.EntryInService))
	}
	if s.beat(1); s.answer(federation.EntryInService) != "e1=50" {
		t.Errorf("dead: %s", s.answer(federation.EntryInService))
	}
	s.heard[0].Gossip, s.probe = failover.Alive, failover.ProbeReady
	var weights []string
	for range 40 {
		s.beat(1)
		weights = append(weights, s.answer(federation.EntryInService))
	}
	if got := slices.Compact(weights); !slices.Equal(got, []string{"e1=50 e2=5", "e1=50 e2=13", "e1=50 e2=25", "e1=50 e2=50"}) {
		t.Errorf("it comes back with %v", got)
	}
}

// TestLeavingEdge: who says that it leaves is out at once and stays out, whatever is slower to
// know, until it has started again.
func TestLeavingEdge(t *testing.T) {
	for _, leader := range []bool{true, false} {
		s := newSight()
		s.leader = leader
		s.beat(5)
		s.heard[0].State = federation.EntryLeaving
		for n, next := range []func(){
			func() {}, // it drains, and answers probes as it did
			func() { s.probe = failover.ProbeNotReady },            // they have heard it too
			func() { s.heard[0].Gossip = failover.Dead },           // it has left
			func() { s.reported = nil },                            // Consul knows
			func() { s.probe = failover.ProbeFailed },              // its socket is closed
			func() { s.now = s.now.Add(5 * time.Second) },          //
			func() { s.heard[0].Incarnation = 2; s.unheard() },     // it starts
			func() { s.probe = failover.ProbeNotReady },            //
			func() { s.heard[0].Gossip = failover.Alive },          //
			func() { s.heard[0].State = federation.EntryNotReady }, //
			func() { s.heard[0].State = federation.EntryWaiting },  //
		} {
			next()
			for range 3 {
				if s.beat(1); s.answer(federation.EntryInService) != "e1=50" {
					t.Errorf("leader %t, step %d: DNS answers %s", leader, n, s.answer(federation.EntryInService))
				}
				if n < 9 && s.answer(federation.EntryWaiting) != "e1=50" { // e1 has been restarted before
					t.Errorf("leader %t, step %d, e1 is held out: DNS answers %s", leader, n, s.answer(federation.EntryWaiting))
				}
			}
		}
		s.heard[0].State, s.heard[0].Weight, s.probe = federation.EntryInService, 5, failover.ProbeReady
		if s.beat(1); s.answer(federation.EntryInService) != "e1=50 e2=5" {
			t.Errorf("leader %t, it is back: DNS answers %s", leader, s.answer(federation.EntryInService))
		}
	}
}

func (s *sight) unheard() {
	s.heard[0].Gossip, s.heard[0].State = failover.VerdictUnknown, federation.EntryUnknown
}

// TestLeavingEdgeIsTheLastResort: while nobody else is ready, clients are sent to an edge that
// leaves, until the first probe finds its socket closed.
func TestLeavingEdgeIsTheLastResort(t *testing.T) {
	s := newSight()
	s.beat(5)
	s.heard[0].State, s.probe = federation.EntryLeaving, failover.ProbeNotReady
	if s.beat(1); s.answer(federation.EntryNotReady) != "e1=50 e2=50" {
		t.Errorf("it still serves: DNS answers %s", s.answer(federation.EntryNotReady))
	}
	s.probe = failover.ProbeFailed
	if s.beat(1); s.answer(federation.EntryNotReady) != "e1=50" {
		t.Errorf("its socket is closed: DNS answers %s", s.answer(federation.EntryNotReady))
	}
}

// TestLeavingIsHeard has an edge leave, and each way to hear of it alone.
func TestLeavingIsHeard(t *testing.T) {
	for name, leave := range map[string]func(*sight){
		"by gossip": func(s *sight) { s.heard[0].State = federation.EntryLeaving },
		"by Consul": func(s *sight) {
			s.heard[0].Gossip = failover.Dead
			s.beat(1)
			s.reported[0].State = federation.EntryLeaving
		},
		"by a probe": func(s *sight) { s.heard[0].Gossip, s.probe = failover.Dead, failover.ProbeNotReady },
	} {
		s := newSight()
		s.beat(5)
		leave(s)
		if s.beat(1); s.answer(federation.EntryInService) != "e1=50" {
			t.Errorf("%s: DNS answers %s", name, s.answer(federation.EntryInService))
		}
	}
}

// TestBackWithoutGossip: an edge that has left and serves again is in service, though neither
// gossip nor etcd tell of its new life.
func TestBackWithoutGossip(t *testing.T) {
	for _, leader := range []bool{true, false} {
		s := newSight()
		s.leader = leader
		s.beat(5)
		s.heard[0].State, s.heard[0].Gossip, s.probe = federation.EntryLeaving, failover.Dead, failover.ProbeFailed
		s.reported[0].State = federation.EntryLeaving
		s.beat(5)
		s.reported[0].State, s.probe = federation.EntryInService, failover.ProbeReady
		s.heard = nil
		if s.beat(20); !strings.Contains(s.answer(federation.EntryInService), "e2=") {
			t.Errorf("leader %t: DNS answers %s", leader, s.answer(federation.EntryInService))
		}
	}
}

// TestWordOfConsul is what is believed of an edge that gossip does not reach.
func TestWordOfConsul(t *testing.T) {
	const waiting, serving = federation.EntryWaiting, federation.EntryInService
	s := newSight()
	s.beat(5)
	s.heard[0].Gossip = failover.Dead
	s.heard[0].State = waiting // said long ago
	for n, c := range []struct {
		change func(*failover.ConsulEntry)
		want   federation.EntryState
		weight int
	}{
		{func(*failover.ConsulEntry) {}, serving, 50},
		{func(r *failover.ConsulEntry) { r.Weight = 13 }, serving, 13},
		{func(r *failover.ConsulEntry) { r.State = waiting }, waiting, 50},
		{func(r *failover.ConsulEntry) { r.State = serving }, serving, 13},
		{func(r *failover.ConsulEntry) { r.Maintenance = true }, waiting, 50},
		{func(r *failover.ConsulEntry) { r.Maintenance = false }, serving, 13},
		{func(r *failover.ConsulEntry) { r.State, r.Alive = waiting, false }, serving, 50}, // nobody keeps it up to date
	} {
		c.change(&s.reported[0])
		if got := s.beat(1); got.State != c.want || got.Weight != c.weight {
			t.Errorf("step %d: %s with weight %d, want %s with %d", n, got.State, got.Weight, c.want, c.weight)
		}
	}
}

// TestStandbyDuringMaintenance: operators took one primary out of service, and the other stops.
func TestStandbyDuringMaintenance(t *testing.T) {
	s := newSight()
	s.opts.Role = failover.Standby
	s.heard[0].State, s.reported[0].Maintenance = federation.EntryWaiting, true
	s.heard = append(s.heard, failover.Member{
		Entry: failover.Entry{Edge: "e3", Zone: "az3", Role: failover.Primary, Weight: 50}, Gossip: failover.Dead, State: federation.EntryLeaving,
	})
	var state failover.State
	var d failover.Decision
	for range 10 {
		s.beat(1)
		state, d = failover.Next(&s.opts, state, &failover.Observation{At: s.now, Ready: true, Leader: true, Others: s.tracker.Entries()})
	}
	if !d.InService {
		t.Errorf("the standby is out: %+v; entries %+v", d, s.tracker.Entries())
	}
}

// TestStaleConsul: Consul has an edge alive for ever that could not keep its entry up to date.
func TestStaleConsul(t *testing.T) {
	for _, stale := range []bool{true, false} {
		s := newSight()
		s.heard[0].ConsulStale = stale
		if s.beat(5); s.answer(federation.EntryInService) != "e1=50 e2=50" {
			t.Errorf("stale %t: DNS answers %s", stale, s.answer(federation.EntryInService))
		}
		s.heard[0].Gossip, s.probe = failover.Dead, failover.ProbeFailed
		if got := s.beat(5); (got.Consul == failover.Dead) != stale {
			t.Errorf("stale %t, and dead: Consul counts as %s", stale, got.Consul)
		}
	}
}

// TestEntriesAreRemembered: a zone that is lost does not say goodbye.
func TestEntriesAreRemembered(t *testing.T) {
	s := newSight()
	s.reported = append(s.reported, failover.ConsulEntry{Alive: true, State: federation.EntryInService, Entry: failover.Entry{Edge: "e3", Role: failover.Primary, Weight: 20}})
	s.beat(3)
	known := func() (edges []string) {
		for _, k := range s.tracker.Entries() {
			edges = append(edges, fmt.Sprint(k.Edge, " ", k.Consul))
		}
		return edges
	}
	s.heard, s.reported = nil, nil
	s.now = s.now.Add(10 * time.Minute)
	if s.update(); !slices.Equal(known(), []string{"e2 dead", "e3 dead"}) {
		t.Errorf("after ten minutes: %v", known())
	}
	s.now = s.now.Add(time.Second)
	if s.update(); len(known()) != 0 {
		t.Errorf("remembered for ever: %v", known())
	}
}

// TestRefusedEdge: what gossip makes up is gone at once when the registry does not know it.
func TestRefusedEdge(t *testing.T) {
	s := newSight()
	refused := make(map[string]bool)
	s.tracker = failover.NewTracker(failover.TrackerOptions{
		Self: "e1", Options: &s.opts, JoinWithin: meetWithin, IsRejected: func(id string) bool { return refused[id] },
	})
	s.reported = nil
	if s.beat(3); s.answer(federation.EntryInService) != "e1=50 e2=50" {
		t.Error(s.answer(federation.EntryInService))
	}
	refused["e2"], s.heard = true, nil
	if s.update(); s.answer(federation.EntryInService) != "e1=50" {
		t.Error(s.answer(federation.EntryInService))
	}
}

// TestWavering: a Consul leader that took a death back is doubted for a while, unless it only
// followed what this edge saw itself, or this edge sees the edge now.
func TestWavering(t *testing.T) {
	const alive, dead = failover.Alive, failover.Dead
	for _, c := range []struct {
		name   string
		gossip failover.Verdict
		probe  failover.ProbeResult
		says   string // of Consul: a for alive, d for dead, u for no leader
		want   bool
	}{
		{"taken back", dead, failover.ProbeFailed, "adad", true},
		{"taken back without a leader between", dead, failover.ProbeFailed, "dua", true},
		{"not taken back", dead, failover.ProbeFailed, "adud", false},
		{"seen by gossip", alive, failover.ProbeFailed, "ada", false},
		{"seen by probes", dead, failover.ProbeReady, "ada", false},
	} {
		s := newSight()
		s.heard[0].Gossip, s.probe, s.leader = c.gossip, c.probe, false
		s.beat(3)
		var got failover.EntryStatus
		for _, word := range c.says {
			s.leader, s.reported[0].Alive = word != 'u', word == 'a'
			got = s.beat(1)
		}
		if got.Flapping != c.want {
			t.Errorf("%s: doubted %t", c.name, got.Flapping)
		}
		if s.heard[0].Gossip, s.probe = alive, failover.ProbeReady; s.beat(2).Flapping {
			t.Errorf("%s: doubted though it is reached", c.name)
		}
	}
}

// TestNeverMet: an edge that gossip has not met in all the time that it may take is dead to it,
// whoever else knows of it; one that is heard, was met or lives again is not.
func TestNeverMet(t *testing.T) {
	const unknown, alive, dead = failover.VerdictUnknown, failover.Alive, failover.Dead
	for name, c := range map[string]struct {
		first, later func(*sight)
		before, want failover.Verdict
	}{
		"registered":                    {func(s *sight) { s.unheard() }, func(*sight) {}, unknown, dead},
		"known to Consul alone":         {func(s *sight) { s.heard = nil }, func(*sight) {}, unknown, dead},
		"registered no more":            {func(s *sight) { s.unheard() }, func(s *sight) { s.heard = nil }, unknown, dead},
		"dead, and forgotten by gossip": {func(s *sight) { s.heard[0].Gossip = dead }, func(s *sight) { s.heard = nil }, dead, dead},
		"packets come":                  {func(s *sight) { s.unheard(); s.heard[0].OneWay = true }, func(*sight) {}, unknown, unknown},
		"met at last":                   {func(s *sight) { s.unheard() }, func(s *sight) { s.heard[0].Gossip = alive }, unknown, alive},
		"met until now":                 {func(*sight) {}, func(s *sight) { s.unheard() }, alive, unknown},
		"started again":                 {func(s *sight) { s.unheard() }, func(s *sight) { s.heard[0].Incarnation = 2 }, unknown, unknown},
	} {
		s := newSight()
		c.first(s)
		s.update()
		s.now = s.now.Add(meetWithin - 1)
		if s.update(); s.tracker.Entries()[0].Gossip != c.before {
			t.Errorf("%s: %s while gossip may yet meet it, want %s", name, s.tracker.Entries()[0].Gossip, c.before)
		}
		c.later(s)
		s.now = s.now.Add(1)
		if s.update(); s.tracker.Entries()[0].Gossip != c.want {
			t.Errorf("%s: %s, want %s", name, s.tracker.Entries()[0].Gossip, c.want)
		}
	}
}

// TestTargets: an edge is probed where it says, and one that only Consul knows where clients
// reach it. What an old address answered says nothing of a new one.
func TestTargets(t *testing.T) {
	s := newSight()
	s.reported = append(s.reported, failover.ConsulEntry{Entry: failover.Entry{Edge: "e3", Port: 80, Addresses: addresses("203.0.113.9")}})
	s.probe = failover.ProbeFailed
	if got := s.beat(3); got.Probe != failover.Dead {
		t.Errorf("three probes without an answer: %s", got.Probe)
	}
	targets := make(map[string]string)
	for _, target := range s.tracker.Targets() {
		targets[target.Edge] = target.Address
	}
	if !maps.Equal(targets, map[string]string{"e2": "az2", "e3": "203.0.113.9:80"}) {
		t.Errorf("targets %v", targets)
	}
	old := s.heard[0].Target
	s.heard[0].Target.Address = "elsewhere"
	s.update()
	s.tracker.Probed(old, s.now, failover.ProbeFailed)
	if got := s.tracker.Entries()[0]; got.Probe != failover.VerdictUnknown {
		t.Errorf("at a new address: %s", got.Probe)
	}
}

func addresses(text string) []netip.Addr { return []netip.Addr{netip.MustParseAddr(text)} }
