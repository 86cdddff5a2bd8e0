package failover_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/federation"
)

// histories are lived by TestSimulation; a tenth of them in short mode.
const histories = 10_000

// live lets one history unfold and judges it.
func live(p program, seed uint64, fill func(*plan)) (*judge, *plan) {
	rng := rand.New(rand.NewPCG(seed, 4))
	h := &plan{rng: rng}
	fill(h)
	w := newWorld(p, rng, rng.IntN(2) == 0)
	j := newJudge(w, h)
	for w.now < history-1 {
		w.step(h, j)
	}
	j.end(w)
	return j, h
}

// tally is what many histories came to. A premature activation fails a test.
// One is beyond knowing when clients reached a primary that was cut off from
// every path to the standby and to Consul's quorum: see [failover.Next].
type tally struct {
	histories, activations, handbacks, limits, limitsHeard, premature int
	waits                                                             []wait
}

func (s *tally) add(j *judge) {
	s.histories++
	s.activations += j.activations
	s.handbacks += j.handbacks
	s.waits = append(s.waits, j.waits...)
	if j.limits > 0 {
		s.limits++
	}
	if j.limitsHeard > 0 {
		s.limitsHeard++
	}
	if j.wrong[premature] != "" {
		s.premature++
	}
}

func (s *tally) merge(o *tally) {
	s.histories += o.histories
	s.activations += o.activations
	s.handbacks += o.handbacks
	s.waits = append(s.waits, o.waits...)
	s.limits += o.limits
	s.limitsHeard += o.limitsHeard
	s.premature += o.premature
}

func (s tally) String() string {
	return fmt.Sprintf("%d histories, %d activations, %d hand-backs; premature in %d histories; beyond knowing in %d, in %d of them with packets one way",
		s.histories, s.activations, s.handbacks, s.premature, s.limits, s.limitsHeard)
}

// run lives seeds 0 to count-1, a kind each by turns, on two cores.
func run(t *testing.T, p program, count int, fill func(seed uint64) func(*plan)) (all map[string]*tally) {
	t.Helper()
	const workers = 2
	var mu sync.Mutex
	all = make(map[string]*tally)
	var group sync.WaitGroup
	for first := range uint64(workers) {
		group.Go(func() {
			for seed := first; seed < uint64(count); seed += workers {
				j, h := live(p, seed, fill(seed))
				mu.Lock()
				name := kinds[seed%uint64(len(kinds))].name
				if all[name] == nil {
					all[name] = new(tally)
				}
				all[name].add(j)
				for _, text := range j.wrong {
					t.Errorf("seed %d: %s\n%s", seed, text, h)
				}
				mu.Unlock()
			}
		})
	}
	group.Wait()
	return all
}

// TestSimulation holds histories of every kind to the invariants.
func TestSimulation(t *testing.T) {
	count := histories
	if testing.Short() {
		count /= 10
	}
	all := run(t, sound(), count, func(seed uint64) func(*plan) { return kinds[seed%uint64(len(kinds))].fill })
	for _, kind := range kinds {
		t.Logf("%s: %s", kind.name, all[kind.name])
	}
	both := all["both primaries lost"]
	if both.activations < both.histories/2 || both.handbacks < both.histories/2 || len(both.waits) < both.histories/4 {
		t.Fatal("the standby hardly ever stood in: the histories prove nothing")
	}
	isSoon(t, "apart or together", both.waits)
}

// TestBothPrimariesDie has them die at once, Consul's leader with them or not.
func TestBothPrimariesDie(t *testing.T) {
	var sum tally
	for _, part := range run(t, sound(), 1000, func(uint64) func(*plan) { return losesBothAtOnce }) {
		sum.merge(part)
	}
	t.Log(sum)
	var with, without []wait
	for _, w := range sum.waits {
		if w.leaderless {
			with = append(with, w)
		} else {
			without = append(without, w)
		}
	}
	isSoon(t, "at once, Consul's leader with them", with)
	isSoon(t, "at once, Consul's leader not with them", without)
}

// isSoon holds the standby to what it is to take at most.
func isSoon(t *testing.T, how string, waits []wait) {
	t.Helper()
	least := 200
	if testing.Short() {
		least = 30
	}
	if len(waits) < least {
		t.Fatalf("both primaries lost %s: %d times prove nothing", how, len(waits))
	}
	slices.SortFunc(waits, func(a, b wait) int { return cmp.Compare(a.ticks, b.ticks) })
	median, longest := time.Duration(waits[len(waits)/2].ticks)*tick, time.Duration(waits[len(waits)-1].ticks)*tick
	t.Logf("both primaries lost %s, %d times: the standby is in after %s in the median, %s at most", how, len(waits), median, longest)
	if median > 3*time.Second || longest > 5*time.Second {
		t.Errorf("both primaries lost %s: the standby took %s, at most %s: allowed are 3 s and 5 s", how, median, longest)
	}
}

// TestAsymmetricPartitions counts premature activations in histories of ways
// between the five servers that are cut at random, each by itself, while clients
// reach every edge. Most come of false deaths in Serf, so that the
// measure against these must be seen to be needed.
func TestAsymmetricPartitions(t *testing.T) {
	const partitions = 3000
	var sum tally
	for _, part := range run(t, sound(), partitions, func(uint64) func(*plan) { return asymmetric }) {
		sum.merge(part)
	}
	t.Log(sum)
	if sum.activations == 0 {
		t.Error("the standby never went in: the histories prove nothing")
	}

	for seed := range uint64(partitions) {
		if j, _ := live(seldom(), seed, asymmetric); j.wrong[premature] != "" {
			t.Logf("where Serf sends a rumour four times: seed %d: %.60s", seed, j.wrong[premature])
			return
		}
	}
	t.Error("where Serf sends a rumour four times: no premature activation")
}

// seldom has Serf send a rumour as often as it does by default.
func seldom() program {
	p := sound()
	p.sent = sentByDefault
	return p
}

// TestPartitionOfTheLab lives the one that let a standby in too early in the lab,
// where Serf said each thing four times: what one primary says against its death
// gets out by one way alone.
func TestPartitionOfTheLab(t *testing.T) {
	partition := func(p *plan) {
		for _, way := range [][2]int{{az1, az2}, {az1, az3}, {az2, az1}, {az2, az3}, {az2, w1}, {az3, w2}, {w1, az1}, {w2, az1}} {
			p.cut(stormy/2, stormy/2, way[0], way[1])
		}
	}
	const times = 200
	for _, part := range run(t, sound(), times, func(uint64) func(*plan) { return partition }) {
		if part.activations > 0 {
			t.Error(part)
		}
	}
	early := 0
	for seed := range uint64(times) {
		if j, _ := live(seldom(), seed, partition); j.activations > 0 {
			early++
		}
	}
	t.Logf("where Serf sends a rumour four times, the standby goes in in %d of %d", early, times)
	if early == 0 {
		t.Error("where Serf sends a rumour four times, the standby stays out as well")
	}
}

// TestSimulationFinds breaks what is simulated on purpose: each invariant must
// be seen to fail.
func TestSimulationFinds(t *testing.T) {
	// claims has the standby believe this of everybody, whatever it knows.
	claims := func(claim func(*failover.Observation, *failover.EntryStatus)) program {
		p := sound()
		p.next = func(o *failover.Options, s failover.State, obs *failover.Observation) (failover.State, failover.Decision) {
			claimed := *obs
			claimed.Others = slices.Clone(obs.Others)
			if o.Role == failover.Standby {
				for i := range claimed.Others {
					claim(&claimed, &claimed.Others[i])
				}
			}
			return failover.Next(o, s, &claimed)
		}
		return p
	}
	answers := func(answer func([]failover.EntryStatus) []failover.Share) program {
		p := sound()
		p.answer = answer
		return p
	}
	options := func(adjust func(*failover.Options)) program {
		p := sound()
		p.adjust = adjust
		return p
	}
	believing := func(claim func(*failover.EntryStatus)) program {
		return answers(func(entries []failover.EntryStatus) []failover.Share {
			claimed := slices.Clone(entries)
			for i := range claimed {
				claim(&claimed[i])
			}
			return failover.Answer(claimed)
		})
	}
	// twice has the standby count each observation double.
	twice := sound()
	twice.next = func(o *failover.Options, s failover.State, obs *failover.Observation) (failover.State, failover.Decision) {
		s, d := failover.Next(o, s, obs)
		if o.Role == failover.Standby && !d.InService {
			later := *obs
			later.At = obs.At.Add(o.CheckInterval)
			return failover.Next(o, s, &later)
		}
		return s, d
	}
	tests := []struct {
		name   string
		finds  string
		broken program
	}{
		{"answers only with what consul reports", empty, answers(func(entries []failover.EntryStatus) []failover.Share {
			return failover.Answer(slices.DeleteFunc(slices.Clone(entries), func(s failover.EntryStatus) bool { return s.Consul != failover.Alive }))
		})},
		{"comes back at once", flapping, options(func(o *failover.Options) { o.Hold = o.CheckInterval })},
		{"does not ask gossip", premature, claims(func(_ *failover.Observation, s *failover.EntryStatus) { s.Gossip = failover.Dead })},
		{"does not ask its probes", premature, claims(func(_ *failover.Observation, s *failover.EntryStatus) { s.Probe = failover.Dead })},
		{"does not ask consul", premature, claims(func(o *failover.Observation, s *failover.EntryStatus) { s.Consul, o.Leader = failover.Dead, true })},
		{"takes a silent consul for its word", premature, claims(func(o *failover.Observation, s *failover.EntryStatus) {
			if o.Leader = true; s.Consul == failover.VerdictUnknown {
				s.Consul = failover.Dead
			}
		})},
		{"is content with one observation", premature, twice},
		{"is content with one probe", premature, options(func(o *failover.Options) { o.ConsecutiveChecks = 1 })},
		{"answers with a standby that gossip knows", uncalled, believing(func(s *failover.EntryStatus) {
			if s.Gossip == failover.Alive {
				s.State = federation.EntryInService
			}
		})},
		{"waits for consul to drop the dead", lingering, believing(func(s *failover.EntryStatus) {
			s.Gossip, s.Probe = failover.Alive, failover.Alive
		})},
		{"believes consul alone", evicted, believing(func(s *failover.EntryStatus) {
			if s.Consul == failover.Dead {
				s.Gossip, s.Probe = failover.Dead, failover.Dead
			}
		})},
		{"believes gossip alone", evicted, believing(func(s *failover.EntryStatus) { s.Probe = s.Gossip })},
		{"believes its probes alone", evicted, believing(func(s *failover.EntryStatus) { s.Gossip = s.Probe })},
		{"forgets who has left", closed, believing(func(s *failover.EntryStatus) {
			if s.State == federation.EntryLeaving {
				s.State = federation.EntryWaiting
			}
		})},
		{"holds out whoever could serve", closed, believing(func(s *failover.EntryStatus) {
			if s.State == federation.EntryWaiting {
				s.State = federation.EntryLeaving
			}
		})},
		{"needs ten probes", late, options(func(o *failover.Options) { o.ConsecutiveChecks = 10 })},
		{"never goes in", late, claims(func(o *failover.Observation, _ *failover.EntryStatus) { o.Leader = false })},
		{"never goes out", unmended, claims(func(_ *failover.Observation, s *failover.EntryStatus) {
			s.Weight = 1
		})},
		{"climbs for ever", unmended, options(func(o *failover.Options) { o.StepInterval = time.Minute })},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			for seed := range uint64(histories) {
				j, _ := live(tt.broken, seed, kinds[seed%uint64(len(kinds))].fill)
				if text := j.wrong[tt.finds]; text != "" {
					t.Logf("seed %d: %.200s", seed, text)
					return
				}
			}
			t.Errorf("no history shows %s", tt.finds)
		})
	}
}
