package edge

import (
	"sync"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// forgetAfter is how long a dead edge that no registration names is still
// shown to people.
const forgetAfter = 10 * time.Minute

// registerWithin is how long an edge that only gossip knows still counts once
// etcd answers again: it started during the outage and is about to register.
const registerWithin = 30 * time.Second

// peers joins what the registry says of each edge (that it exists, its
// addresses) with what gossip says (whether it lives, how far it is). While etcd
// answers, an edge that was never registered does not count, and nobody's
// addresses are taken from gossip: anyone with the gossip key can make those up.
type peers struct {
	self string
	// changed is told the joined view of an edge; gone true: forget it. It is
	// called without the lock, of one edge by one goroutine at a time: the one
	// that brought the news, or one that was telling of the edge already. So
	// the last that it is told is what is so.
	changed func(edge federation.Edge, gone bool)
	now     func() time.Time

	mu       sync.Mutex
	known    map[string]*peer // mu; by edge id
	answered time.Time        // mu; since when etcd has answered; zero: it does not
	silent   time.Time        // mu; since when it has not, except for less than registerWithin
}

type peer struct {
	registered *federation.Edge // the last registration; nil: none ever
	lapsed     bool             // registered has ended: the edge stopped, or lost etcd
	heard      *federation.Edge // nil: never met by gossip
	stranger   bool             // it does not count: see isStranger
	since      time.Time        // when heard's status last changed
	telling    bool             // changed is being told of it
	news       bool             // since changed was last told
}

func newPeers(self string, now func() time.Time, changed func(federation.Edge, bool)) *peers {
	return &peers{self: self, changed: changed, now: now, known: make(map[string]*peer), silent: now()}
}

// PutEdge takes a registration from the registry.
func (p *peers) PutEdge(e federation.Edge) {
	p.update(e.ID, func(known *peer) { known.registered, known.lapsed, known.stranger = &e, false, false })
}

// RemoveEdge takes the end of a registration. An edge that gossip still sees
// alive has only lost etcd.
func (p *peers) RemoveEdge(id string) {
	p.update(id, func(known *peer) { known.lapsed = true })
}

// setAnswered takes whether etcd answers.
func (p *peers) setAnswered(answers bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.now()
	switch {
	case !answers && !p.answered.IsZero():
		if now.Sub(p.answered) >= registerWithin { // else the outage before goes on
			p.silent = now
		}
		p.answered = time.Time{}
	case answers && p.answered.IsZero():
		p.answered = now
		if now.Sub(p.silent) < freshLag {
			p.answered = now.Add(-registerWithin) // no edge started without etcd
		}
	}
}

// isStranger reports whether only gossip knows an edge, although etcd has
// answered for long enough to know it too. It stays one until it registers, also while
// etcd does not answer. Held under mu.
func (p *peers) isStranger(id string, known *peer) bool {
	return id != p.self && known.registered == nil &&
		(known.stranger || !p.answered.IsZero() && p.now().Sub(p.answered) >= registerWithin)
}

// hear takes news from gossip. It reports whether the edge's status is new, and how long
// the one before lasted; 0: there was none.
func (p *peers) hear(e federation.Edge) (news bool, lasted time.Duration) {
	p.update(e.ID, func(known *peer) {
		news = !known.stranger && (known.heard == nil || known.heard.Status != e.Status || known.heard.Incarnation != e.Incarnation)
		if news {
			now := p.now()
			if known.heard != nil {
				lasted = now.Sub(known.since)
			}
			known.since = now
		}
		known.heard = &e
	})
	return news, lasted
}

func (p *peers) update(id string, change func(*peer)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := p.known[id]
	if known == nil {
		known = &peer{}
		p.known[id] = known
	}
	change(known)
	known.news = true
	if known.telling {
		return
	}
	known.telling = true
	for known.news {
		known.news = false
		edge, any := p.join(known)
		edge.ID = id
		p.mu.Unlock()
		p.changed(edge, !any)
		p.mu.Lock()
	}
	known.telling = false
	if known.heard == nil && (known.registered == nil || known.lapsed) {
		delete(p.known, id)
	}
}

// join is what both sources say together: existence and addresses from the
// registration, the rest from gossip. any is false for an edge that does not
// count. Held under mu.
func (p *peers) join(k *peer) (edge federation.Edge, any bool) {
	switch {
	case k.stranger, k.heard == nil && (k.registered == nil || k.lapsed):
		return edge, false
	case k.heard == nil:
		return *k.registered, true
	case k.registered == nil || k.heard.Incarnation > k.registered.Incarnation && p.answered.IsZero():
		return *k.heard, true
	}
	edge = *k.registered
	edge.Status, edge.Revision, edge.Clock = k.heard.Status, k.heard.Revision, k.heard.Clock
	edge.Digest, edge.Config, edge.Lag, edge.DNSWeight = k.heard.Digest, k.heard.Config, k.heard.Lag, k.heard.DNSWeight
	edge.EntryState, edge.ConsulStale = k.heard.EntryState, k.heard.ConsulStale
	edge.Incarnation = max(k.heard.Incarnation, k.registered.Incarnation)
	if k.heard.Incarnation < k.registered.Incarnation {
		// Gossip speaks of its former life.
		edge.Status, edge.DNSWeight, edge.EntryState = federation.EdgeUnknown, 0, federation.EntryUnknown
	}
	return edge, true
}

// zoneLost reports whether a zone had edges and all of them are dead by gossip.
// One that left on purpose is neither: it may have been replaced.
func (p *peers) zoneLost(zone string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	lost := false
	for _, known := range p.known {
		edge, any := p.join(known)
		if !any || edge.Zone != zone || edge.Status == federation.EdgeLeft {
			continue
		}
		if edge.Status != federation.EdgeDead {
			return false
		}
		lost = true
	}
	return lost
}

// all returns the joined view of every known edge.
func (p *peers) all() []federation.Edge {
	p.mu.Lock()
	defer p.mu.Unlock()
	edges := make([]federation.Edge, 0, len(p.known))
	for _, known := range p.known {
		if edge, any := p.join(known); any {
			edges = append(edges, edge)
		}
	}
	return edges
}

// registrations returns the edges that are registered, and those that still live though their
// registration has ended. What gossip alone says of edges is not in it.
func (p *peers) registrations() []federation.Edge {
	p.mu.Lock()
	defer p.mu.Unlock()
	edges := make([]federation.Edge, 0, len(p.known))
	for _, known := range p.known {
		lives := known.heard != nil && (known.heard.Status == federation.EdgeAlive || known.heard.Status == federation.EdgeSuspect)
		if known.registered != nil && (!known.lapsed || lives) {
			edges = append(edges, *known.registered)
		}
	}
	return edges
}

// addresses returns the gossip address of every edge but this one, by id, and
// whether no other edge counts.
func (p *peers) addresses() (all map[string]string, only bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	all = make(map[string]string, len(p.known))
	for id, known := range p.known {
		if edge, any := p.join(known); any && id != p.self {
			all[id] = edge.Gossip
		}
	}
	return all, !p.answered.IsZero()
}

// refuses reports whether an edge does not count.
func (p *peers) refuses(id string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	known := p.known[id]
	return known != nil && known.stranger
}

// freshLag is how old a view of the registry may be that etcd still confirms:
// it does so every second.
const freshLag = 3 * time.Second

// nearestFresh is the living edge nearest to self whose view of the registry is
// fresh: of its zone, else of its region, else any; "" when there is none.
func (p *peers) nearestFresh(self *federation.Edge) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	nearest, best := "", 0
	for id, known := range p.known {
		edge, _ := p.join(known)
		if id == self.ID || edge.Status != federation.EdgeAlive || edge.Revision == 0 || time.Duration(edge.Lag) > freshLag {
			continue
		}
		nearness := 1
		switch {
		case edge.Zone == self.Zone:
			nearness = 3
		case self.Region != "" && edge.Region == self.Region:
			nearness = 2
		}
		if nearness > best || nearness == best && id < nearest {
			nearest, best = id, nearness
		}
	}
	return nearest
}

// expire forgets dead edges that nobody registers any more, and looks again at
// who is a stranger.
func (p *peers) expire() {
	p.mu.Lock()
	var over []string
	for id, known := range p.known {
		if p.isOver(known) || known.stranger != p.isStranger(id, known) {
			over = append(over, id)
		}
	}
	p.mu.Unlock()
	for _, id := range over {
		p.update(id, func(known *peer) {
			if p.isOver(known) {
				known.registered, known.heard = nil, nil
			}
			known.stranger = p.isStranger(id, known)
		})
	}
}

// isOver is held under mu.
func (p *peers) isOver(known *peer) bool {
	return (known.registered == nil || known.lapsed) && known.heard != nil &&
		(known.heard.Status == federation.EdgeDead || known.heard.Status == federation.EdgeLeft) &&
		p.now().Sub(known.since) > forgetAfter
}
