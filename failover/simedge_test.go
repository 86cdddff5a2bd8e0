package failover_test

import (
	"time"

	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/federation"
)

// stale is how long a leader's answer is believed.
const stale = int(3 * time.Second / tick)

// edge is one edge's process.
type edge struct {
	id       int
	opts     failover.Options
	phase    int // of its heartbeat, 0 or 1
	up       bool
	lives    uint64 // how often it has started
	left     bool   // it is down, and said so before
	brief    bool   // it is down, and gossip may not have met its last life
	readyAt  int
	started  int
	state    failover.State
	decision failover.Decision

	tracker   *failover.Tracker
	gossip    [edges]hearing
	said      [edges]saying               // what gossip brought of the others
	signs     [edges]int                  // when a packet of that edge came
	misses    [edges]int                  // of its probes, in a row
	confirmed int                         // when a leader answered; 0: never
	reported  [edges]failover.ConsulEntry // what it said then

	entries []failover.EntryStatus // the last is its own
	answer  []failover.Share
}

// saying is what an edge said of its entry, in one life.
type saying struct {
	failover.Decision
	life uint64
}

func (e *edge) says() saying { return saying{e.decision, e.lives} }

func (e *edge) ready(now int, c *condition) bool {
	return e.up && now >= e.readyAt && !c.draining.has(e.id)
}

// start is the process's, cold.
func (e *edge) start(w *world) {
	*e = edge{id: e.id, opts: e.opts, phase: e.phase, up: true, lives: e.lives + 1, started: w.now, readyAt: w.now + w.rng.IntN(maxStart)}
	e.tracker = failover.NewTracker(failover.TrackerOptions{
		Self: names[e.id], Options: &e.opts, JoinWithin: time.Duration(neverHeard) * tick, IsRejected: func(string) bool { return false },
	})
	for other := range e.gossip {
		e.gossip[other] = hearing{heard: w.now, deadAfter: 4 + w.rng.IntN(3), backAfter: 1 + w.rng.IntN(20)}
	}
}

// stop is the process's, orderly or not. One that leaves says so.
func (e *edge) stop(w *world) {
	left := e.decision.State == federation.EntryLeaving
	if left {
		heard := w.gossips(e.id)
		for id := range w.edges {
			if other := &w.edges[id]; id != e.id && heard.has(id) && other.gossip[e.id].alive {
				other.gossip[e.id].alive, other.said[e.id] = false, e.says()
			}
		}
	}
	*e = edge{id: e.id, opts: e.opts, phase: e.phase, lives: e.lives, left: left, brief: w.now-e.started < neverHeard}
}

// maxStart is how many ticks an edge may take until it is ready, at most.
const maxStart = 8

// hear is a tick of gossip and of reading Consul.
func (e *edge) hear(w *world) {
	reached := w.gossips(e.id)
	for other := range e.gossip {
		if other == e.id {
			continue
		}
		h := &e.gossip[other]
		h.listen(w.now, reached.has(other))
		if h.alive && reached.has(other) {
			e.said[other] = w.edges[other].says()
		}
		if (w.now+w.edges[other].phase)%rounds == 0 && w.signs(other).has(e.id) {
			e.signs[other], e.said[other] = w.now, w.edges[other].says()
		}
	}
	if w.consul.answers(e.id, &w.network) {
		e.confirmed, e.reported = w.now, w.consul.report(w)
	}
}

// probe asks the others' data listeners.
func (e *edge) probe(w *world) {
	for other := range w.edges {
		if other == e.id {
			continue
		}
		result := failover.ProbeFailed
		if e.misses[other]++; w.probes(e.id, other) {
			e.misses[other], result = 0, failover.ProbeNotReady
			if w.edges[other].ready(w.now, &w.condition) && !w.proxied.has(other) {
				result = failover.ProbeReady
			}
		}
		e.tracker.Probed(target(other), w.time(), result)
	}
}

func target(id int) failover.Target { return failover.Target{Edge: names[id], Address: names[id]} }

// observe takes what is known of the others.
func (e *edge) observe(w *world) (leader bool) {
	leader = e.confirmed > 0 && w.now-e.confirmed <= stale
	var all [edges]failover.Member
	for other := range edges {
		h := &all[other]
		*h = failover.Member{Entry: w.entries[other], Target: target(other), Incarnation: w.edges[other].lives, OneWay: e.hears(other, w.now)}
		if e.said[other].InService {
			h.Weight = e.said[other].Weight
		}
		if g := &e.gossip[other]; g.known && e.said[other].life == h.Incarnation {
			h.Gossip, h.State = verdict(g.alive), e.said[other].State
		}
	}
	e.tracker.Update(w.time(), all[:], leader, e.reported[:])
	return leader
}

// beat is a heartbeat: it decides, and what its DNS answers changes.
func (e *edge) beat(w *world) {
	leader := e.observe(w)
	e.entries = e.tracker.Entries()
	e.state, e.decision = w.next(&e.opts, e.state, &failover.Observation{
		At: w.time(), Ready: e.up && w.now >= e.readyAt, Draining: w.draining.has(e.id),
		Capacity: 100, Healthy: 100 - w.gone[e.id], Leader: leader, Others: e.entries,
	})
	own := w.entries[e.id]
	if e.decision.InService {
		own.Weight = e.decision.Weight
	}
	e.entries = append(e.entries, failover.Own(own, e.decision.State))
	e.answer = w.answer(e.entries)
}

// hears reports whether packets of the other edge come, whatever comes back.
func (e *edge) hears(other, now int) bool {
	return e.signs[other] > 0 && now-e.signs[other] <= 3*rounds
}

func verdict(alive bool) failover.Verdict {
	if alive {
		return failover.Alive
	}
	return failover.Dead
}

// answers returns the weight with which DNS of this edge answers the entry of that one; 0: it
// does not.
func (e *edge) answers(other int) int {
	for i := range e.answer {
		if e.answer[i].Edge == names[other] {
			return e.answer[i].Weight
		}
	}
	return 0
}
