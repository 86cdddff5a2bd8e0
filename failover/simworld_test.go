package failover_test

import (
	"math/rand/v2"
	"time"

	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/federation"
)

var names = [edges]string{"az1", "az2", "az3"}

var epoch = time.Unix(1_700_000_000, 0)

// program is what is simulated: the package's own functions and defaults, or
// ones broken on purpose.
type program struct {
	next   func(*failover.Options, failover.State, *failover.Observation) (failover.State, failover.Decision)
	answer func([]failover.EntryStatus) []failover.Share
	adjust func(*failover.Options) // of the options; may be nil
	sent   int                     // times that each Consul server sends a rumour
}

func sound() program {
	return program{next: failover.Next, answer: failover.Answer, sent: sentHere}
}

func (p *program) options(id int) failover.Options {
	o := failover.Options{Role: failover.Primary}
	if id == az3 {
		o.Role = failover.Standby
	}
	o = withDefaults(o)
	if p.adjust != nil {
		p.adjust(&o)
	}
	return o
}

// world is one history as it unfolds.
type world struct {
	program
	network
	rng        *rand.Rand
	now        int // ticks
	consul     *consul
	edges      [edges]edge
	entries    [edges]failover.Entry
	responding set // edges that answer
}

// signs is who gets what an edge sends of itself to those it holds for dead.
func (w *world) signs(a int) set {
	among := w.responding &^ w.noGossip
	if !among.has(a) {
		return 0
	}
	return w.out[a] & among
}

// gossips is whom an edge hears by gossip.
func (w *world) gossips(a int) set { return w.around(a, w.responding&^w.noGossip) }

// probes reports whether that edge answers a probe of this one.
func (w *world) probes(a, b int) bool {
	return w.responding.has(b) && !w.noProbe.has(b) && w.trip[a].has(b)
}

func (w *world) time() time.Time { return epoch.Add(time.Duration(w.now) * tick) }

// newWorld has all edges in and at their full weights when warm, else starting.
func newWorld(p program, rng *rand.Rand, warm bool) *world {
	w := &world{program: p, rng: rng, consul: newConsul(rng, rng.IntN(servers), p.sent)}
	for id := range w.edges {
		e := &w.edges[id]
		e.id, e.opts, e.phase = id, p.options(id), rng.IntN(2)
		w.entries[id] = failover.Entry{Edge: names[id], Zone: names[id], Role: e.opts.Role, Weight: e.opts.Weight, Full: e.opts.Weight}
		e.start(w)
		if warm {
			e.warm(w)
		}
	}
	for id := range w.edges {
		if warm {
			w.edges[id].meet(w)
		}
	}
	w.route(rng)
	return w
}

// warm lets a minute of calm pass for the edge.
func (e *edge) warm(w *world) {
	e.readyAt = 0
	obs := failover.Observation{Ready: true, Capacity: 100, Healthy: 100, Leader: true}
	for n := 120; n >= 0; n-- {
		obs.At = epoch.Add(-time.Duration(n) * e.opts.CheckInterval)
		e.state, e.decision = w.next(&e.opts, e.state, &obs)
	}
	w.consul.entries[e.id] = failover.ConsulEntry{Alive: true, State: e.decision.State, Entry: failover.Entry{Weight: e.decision.Weight}}
}

// meet has the edge know all others, when these are warm.
func (e *edge) meet(w *world) {
	for other := range e.gossip {
		e.gossip[other].known, e.gossip[other].alive, e.said[other] = true, true, w.edges[other].says()
	}
	e.confirmed, e.reported = w.now, w.consul.report(w)
	e.observe(w)
	for other := range edges {
		e.tracker.Probed(target(other), w.time(), failover.ProbeReady)
	}
}

// step is one tick, after which judge looks.
func (w *world) step(h *plan, j *judge) {
	w.now++
	if h.changes.at(w.now) {
		w.condition = condition{}
		for i := range h.faults {
			if f := &h.faults[i]; f.from <= w.now && w.now < f.to {
				f.apply(&w.condition)
			}
		}
		w.route(w.rng)
	} else if w.lossy {
		w.route(w.rng)
	}
	w.responding = 0
	for id := range w.edges {
		e := &w.edges[id]
		switch down := w.edgeDown.has(id); {
		case down && e.up:
			e.stop(w)
		case !down && !e.up:
			e.start(w)
		case e.decision.State == federation.EntryLeaving && !w.draining.has(id):
			e.stop(w) // who drains always ends
			e.start(w)
		}
		if e.up && !w.frozen.has(id) {
			w.responding |= setOf(id)
		}
	}
	w.consul.step(w.now, &w.network)
	for id := range w.edges {
		e := &w.edges[id]
		w.consul.publish(id, &w.network, w.responding.has(id), e.decision)
	}
	for id := range w.edges {
		if w.responding.has(id) {
			w.edges[id].hear(w)
		}
	}
	j.follow(w)
	for id := range w.edges {
		e := &w.edges[id]
		switch {
		case !w.responding.has(id):
		case (w.now+e.phase)%2 == 0:
			e.beat(w)
			j.beat(w, e)
		default:
			e.probe(w)
		}
	}
	j.tick(w)
}
