package registry

import (
	"fmt"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// holding is a registry that owns instances with a TTL of 15 s, without an etcd. The last
// heartbeat of each came at that time of the simulation, which begins at start.
type holding struct {
	*Registry
	start time.Time
}

func newHolding(ids ...string) *holding {
	h := &holding{Registry: &Registry{view: newView("a")}, start: time.Now()}
	h.view.live = true
	for n, id := range ids {
		i := instance(id, "az1")
		i.Address = fmt.Sprintf("10.0.%d.%d:8080", n/250, 1+n%250)
		i.Owner, i.TTL, i.Revision = "a", federation.Duration(15*time.Second), 1
		h.view.put(&i, h.start)
	}
	return h
}

func (h *holding) heartbeat(id string, at time.Duration) { h.view.refresh(key(id), h.start.Add(at)) }

func (h *holding) observe(id string, status federation.HealthStatus, at time.Duration) {
	h.ObserveHealth([]federation.HealthRecord{{Subject: key(id), Status: status, Received: h.start.Add(at)}})
}

// verdicts returns what is to become of the instances at a time, by id: remove, resume, or
// the reason to keep them.
func (h *holding) verdicts(at time.Duration) map[string]string {
	found := make(map[string]string)
	lapsed, _ := h.findExpired(h.start.Add(at))
	for _, l := range lapsed {
		switch {
		case l.resumed:
			found[l.instance.ID] = "resume"
		case l.keep == "":
			found[l.instance.ID] = "remove"
		default:
			found[l.instance.ID] = l.keep
		}
	}
	return found
}

func ids(n int) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprintf("u%d", i)
	}
	return all
}

// TestSilenceOfManyIsDoubted: heartbeats come every 5 s, each instance at its own moment.
// When some stop at once, the very first that lapses must not be removed.
func TestSilenceOfManyIsDoubted(t *testing.T) {
	t.Parallel()
	const s = time.Second
	for name, c := range map[string]struct {
		held, silent int
		pause        time.Duration // between heartbeats
		kept         bool
	}{
		"a fifth":                            {100, 20, 5 * s, true},
		"all":                                {1000, 1000, 5 * s, true},
		"15%":                                {100, 15, 5 * s, false},
		"one":                                {100, 1, 5 * s, false},
		"four of few":                        {8, 4, 5 * s, false},
		"five of few":                        {8, 5, 5 * s, true},
		"one, where heartbeats are rare":     {100, 1, 12 * s, false},
		"a fifth, where heartbeats are rare": {100, 20, 7 * s, true},
	} {
		h := newHolding(ids(c.held)...)
		sent := func(n int) time.Duration { return time.Duration(n) * c.pause / time.Duration(c.held) }
		first := -1
		for at := time.Duration(0); at < time.Minute && first < 0; at += 100 * time.Millisecond {
			for n := range c.held {
				// The silent ones are spread over the others, and stop after 20 s.
				silent := n*c.silent/c.held != (n+1)*c.silent/c.held
				if since := at - sent(n); since >= 0 && since%c.pause < 100*time.Millisecond && (!silent || at < 20*s) {
					h.heartbeat(fmt.Sprintf("u%d", n), at)
				}
			}
			for id, verdict := range h.verdicts(at) {
				first = 0
				if (verdict != "remove") != c.kept {
					t.Errorf("%s: at %s, %s: %s", name, at, id, verdict)
				}
			}
		}
		if first < 0 {
			t.Errorf("%s: none has lapsed", name)
		}
	}
}

// TestSilenceOfManyIsDoubtedByService: another service has so many instances that the silent
// ones are few of all.
func TestSilenceOfManyIsDoubtedByService(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		silent int
		kept   bool
	}{
		"five of ten": {5, true},
		"four of ten": {4, false},
	} {
		h := newHolding(ids(10)...)
		for n := range 1000 {
			other := instance(fmt.Sprintf("b%d", n), "az1")
			other.Service, other.Owner, other.Revision = "billing", "a", 1
			h.view.put(&other, h.start)
		}
		for n := range 10 {
			h.heartbeat(fmt.Sprintf("u%d", n), time.Second)
			if n >= c.silent {
				h.heartbeat(fmt.Sprintf("u%d", n), 15*time.Second)
			}
		}
		found := h.verdicts(17 * time.Second)
		if len(found) != c.silent {
			t.Errorf("%s: %v have lapsed", name, found)
		}
		for id, verdict := range found {
			if (verdict != "remove") != c.kept {
				t.Errorf("%s: %s: %s", name, id, verdict)
			}
		}
	}
}

// TestRejectedHeartbeatsForTenMinutes: the token of 1,000 living instances is not accepted.
func TestRejectedHeartbeatsForTenMinutes(t *testing.T) {
	t.Parallel()
	const count = 1000
	h := newHolding(ids(count)...)
	stale := 0
	for at := time.Duration(0); at < 10*time.Minute; at += time.Second {
		for n := range count {
			if k := key(fmt.Sprintf("u%d", n)); (int(at/time.Second)+n)%5 == 0 {
				held := h.view.heartbeats[k]
				held.rejected = h.start.Add(at)
				h.view.heartbeats[k] = held
			}
		}
		for id, verdict := range h.verdicts(at) {
			if verdict == "remove" || verdict == "resume" {
				t.Fatalf("at %s, %s: %s", at, id, verdict)
			}
			marked := *h.view.instances[key(id)]
			marked.Stale = true
			marked.Revision++
			h.view.put(&marked, h.start.Add(at))
			stale++
		}
	}
	if stale != count {
		t.Errorf("%d marks, want one for each of %d", stale, count)
	}
	h.heartbeat("u7", 10*time.Minute)
	if got := h.verdicts(10 * time.Minute); len(got) != 1 || got["u7"] != "resume" {
		t.Errorf("after a heartbeat of u7: %v", got)
	}
}

// TestRejectedHeartbeatsAreNotSilence: the token of some instances has not been accepted for
// long. Another instance that falls silent is still removed.
func TestRejectedHeartbeatsAreNotSilence(t *testing.T) {
	t.Parallel()
	h := newHolding(ids(20)...)
	const now = 5 * time.Minute
	for n := range 20 {
		k := key(fmt.Sprintf("u%d", n))
		switch {
		case n < 6:
			held := h.view.heartbeats[k]
			held.rejected = h.start.Add(now - time.Second)
			h.view.heartbeats[k] = held
		case n < 19:
			h.heartbeat(k.ID, now-time.Second)
		}
	}
	if got := h.verdicts(now)["u19"]; got != "remove" {
		t.Errorf("the silent instance: %s", got)
	}
}

// TestAddressOfAnotherService: the last instance of a service is silent, and something answers
// probes at its address. That may be any program if the instance was down, or if one of another
// service has registered with the address.
func TestAddressOfAnotherService(t *testing.T) {
	t.Parallel()
	const (
		s    = time.Second
		kept = "it answers probes, and no instance of its service sends heartbeats to this edge any more"
	)
	for name, c := range map[string]struct {
		down, registered, last time.Duration // last: heartbeat
		want                   string
	}{
		"nothing happened":               {0, 0, 5 * s, kept},
		"it was down":                    {6 * s, 0, 5 * s, "remove"},
		"it was down before a heartbeat": {4 * s, 0, 5 * s, kept},
		"another one registered":         {0, 6 * s, 5 * s, "remove"},
		"another one registered before":  {0, 4 * s, 5 * s, kept},
	} {
		h := newHolding("u1")
		for at := s; at < 20*s; at += s {
			if at == c.down {
				h.observe("u1", federation.Unhealthy, at)
			}
			if at == c.registered {
				other := instance("b1", "az1")
				other.Service, other.Owner, other.Revision = "billing", "b", 2
				other.Address = h.view.instances[key("u1")].Address
				h.view.put(&other, h.start.Add(at))
			}
			if at == c.last {
				h.heartbeat("u1", at)
			}
		}
		if got := h.verdicts(20 * s)["u1"]; got != c.want {
			t.Errorf("%s: %s", name, got)
		}
	}
}

// TestWhatAnswersAfterwardsIsAnother: many instances fell silent and were kept. Some were down, and
// something answers at their addresses again. Living ones would send heartbeats then, if any get
// through.
func TestWhatAnswersAfterwardsIsAnother(t *testing.T) {
	t.Parallel()
	const s = time.Second
	h := newHolding(ids(10)...)
	for id, verdict := range h.verdicts(15 * s) {
		if verdict == "remove" {
			t.Fatalf("%s is removed though many are silent", id)
		}
		stale := *h.view.instances[key(id)]
		stale.Stale, stale.Revision = true, 2
		h.view.put(&stale, h.start.Add(15*s))
	}
	for _, id := range []string{"u1", "u2", "u3", "u5"} {
		h.observe(id, federation.Unhealthy, 20*s)
	}
	h.ObserveHealth([]federation.HealthRecord{{Subject: key("u5"), Status: federation.Unhealthy, Answers: true, Received: h.start.Add(30 * s)}})
	h.observe("u1", federation.Recovering, 30*s)
	h.observe("u1", federation.Healthy, 60*s)
	h.observe("u2", federation.Recovering, 30*s)
	h.observe("u4", federation.Healthy, 30*s)
	if found := h.verdicts(44 * s); len(found) != 0 {
		t.Errorf("heartbeats have no time to come: %v", found)
	}
	h.heartbeat("u2", 44*s)
	if found := h.verdicts(45 * s); found["u1"] != "" {
		t.Errorf("heartbeats may have begun to get through just now: %v", found)
	}
	h.heartbeat("u2", 54*s) // they may be rare
	if found := h.verdicts(55 * s); found["u1"] != "remove" || found["u5"] != "remove" || found["u2"] != "resume" || len(found) != 3 {
		t.Errorf("verdicts: %v", found)
	}
}

// TestRegistrationsAreHeartbeats: where all programs register in place of heartbeats, these get through
// too. Or what answers for an instance that has ended would get its requests for ever.
func TestRegistrationsAreHeartbeats(t *testing.T) {
	t.Parallel()
	n := newRig(t).start("a", "az1", "east")
	for _, want := range []bool{false, true} {
		n.put(instance("u1", "az1"))
		eventually(t, "known", n.has("u1"))
		n.mu.Lock()
		hears := n.view.receivesHeartbeats(time.Now())
		n.mu.Unlock()
		if hears != want {
			t.Errorf("heartbeats get through: %t, want %t", hears, want)
		}
	}
}

// TestErrorsAreNoDeath: heartbeats do not reach this edge, and the instances answer with errors for a
// while.
func TestErrorsAreNoDeath(t *testing.T) {
	t.Parallel()
	const s = time.Second
	h := newHolding(ids(10)...)
	for _, at := range []time.Duration{15 * s, time.Hour} {
		for id, verdict := range h.verdicts(at) {
			if verdict == "remove" {
				t.Fatalf("after %s, %s is removed", at, id)
			}
			stale := *h.view.instances[key(id)]
			stale.Stale, stale.Revision = true, 2
			h.view.put(&stale, h.start.Add(at))
			h.ObserveHealth([]federation.HealthRecord{{Subject: key(id), Status: federation.Unhealthy, Answers: true, Received: h.start.Add(20 * s)}})
			h.observe(id, federation.Recovering, 30*s)
		}
	}
}

// TestAdoptedOrphanMustSendHeartbeats: no edge could reach it for a while, and then something
// answered at its address.
func TestAdoptedOrphanMustSendHeartbeats(t *testing.T) {
	t.Parallel()
	for _, beats := range []bool{false, true} {
		for _, watchFirst := range []bool{false, true} { // or the answer to this edge's write
			h := newHolding()
			i := instance("u1", "az1")
			i.TTL, i.Revision, i.Owner, i.OrphanedAt = federation.Duration(15*time.Second), 1, "b", h.start
			h.view.put(&i, h.start)
			adopted := i
			adopted.Revision, adopted.Owner, adopted.OrphanedAt = 2, "a", time.Time{}
			if watchFirst {
				h.view.put(&adopted, h.start)
			}
			h.startTTL(&adopted, &i)
			h.view.put(&adopted, h.start)
			if beats {
				h.heartbeat("u1", time.Second)
			}
			if got := h.verdicts(time.Minute)["u1"]; (got == "remove") == beats {
				t.Errorf("heartbeats: %t, watch first: %t, then: %s", beats, watchFirst, got)
			}
		}
	}
}

// TestSilentInstancesMakeRoomForTheirSuccessors: many programs were killed, and started again
// under new ids before the old ones lapsed.
func TestSilentInstancesMakeRoomForTheirSuccessors(t *testing.T) {
	t.Parallel()
	h := newHolding(ids(10)...)
	for n := range 10 {
		next := *h.view.instances[key(fmt.Sprintf("u%d", n))]
		next.ID, next.Version, next.Revision = fmt.Sprintf("next%d", n), "v2", 2
		h.view.put(&next, h.start.Add(10*time.Second))
	}
	// An edge has adopted one of the old ones since: its address answered.
	adopted := *h.view.instances[key("u0")]
	adopted.Revision = 3
	h.view.put(&adopted, h.start)
	verdicts := h.verdicts(15 * time.Second)
	for n := range 10 {
		if id := fmt.Sprintf("u%d", n); verdicts[id] != "remove" {
			t.Errorf("%s: %q, and another program answers at its address", id, verdicts[id])
		}
	}
}

// TestSilenceOfAServiceAtOneEdge: this edge hears none of the few instances that it holds of a
// service, and another edge says that it hears its own. One that was unhealthy meanwhile has
// died, whatever answers at its address.
func TestSilenceOfAServiceAtOneEdge(t *testing.T) {
	t.Parallel()
	h := newHolding("u1", "u2")
	other := instance("u3", "az2")
	other.Owner, other.Revision = "b", 1
	h.view.put(&other, h.start)
	h.observe("u2", federation.Unhealthy, 5*time.Second)
	if found := h.verdicts(15 * time.Second); found["u1"] == "remove" || found["u2"] != "remove" || len(found) != 2 {
		t.Errorf("verdicts: %q", found)
	}
}

// TestStaleInstanceBesideItsSuccessor: an edge adopted a dead instance after its successor had
// registered, because their address answered, and keeps it as stale.
func TestStaleInstanceBesideItsSuccessor(t *testing.T) {
	t.Parallel()
	h := newHolding("u1", "u2")
	h.self = h.view.self
	h.view.edges["b"] = knownEdge{Edge: federation.Edge{ID: "b"}}
	for _, id := range []string{"u1", "u2"} {
		stale := *h.view.instances[key(id)]
		stale.Stale, stale.Revision = true, 3
		h.view.put(&stale, h.start)
	}
	next := *h.view.instances[key("u1")]
	next.ID, next.Stale, next.Owner, next.Revision = "next", false, "b", 2
	h.view.put(&next, h.start)
	s := sweeper{Registry: h.Registry, found: make(map[federation.Key]*candidate)}
	s.scan(h.start)
	if !s.found[key("u1")].replaced || s.found[key("u2")].replaced {
		t.Errorf("replaced: u1 %v, u2 %v", s.found[key("u1")].replaced, s.found[key("u2")].replaced)
	}
}
