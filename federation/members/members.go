// Package members merges what the registry and gossip know about the edges of a federation.
//
// The registry knows which edges exist and their addresses. Gossip knows whether they are
// alive and how current they are. While etcd is reachable, an edge that was never registered is
// rejected and no address is taken from gossip, because anyone with the gossip key can forge both.
package members

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/grayfed/grayfed/federation"
)

const (
	// forgetAfter is how long a dead edge without a registration is still listed.
	forgetAfter = 10 * time.Minute
	// registerWithin is how long an edge that started during an outage of etcd has to
	// register once etcd is back.
	registerWithin = 30 * time.Second
	// freshAge is the greatest age of a current view of the registry. etcd confirms a view every second.
	freshAge = 3 * time.Second
)

// Set holds the known edges, including this one. It is safe for concurrent use.
type Set struct {
	self     string
	onChange func(edge federation.Edge, gone bool)
	now      func() time.Time

	mu       sync.Mutex
	known    map[string]*member // by edge id
	etcdUp   time.Time          // since when etcd is reachable; zero while it is not
	etcdDown time.Time          // start of the last outage; a recovery shorter than registerWithin does not end it
}

type member struct {
	registered *federation.Edge // the last registration; nil if there never was one
	leased     bool             // the registration is active; it ends when the edge stops or loses etcd
	gossiped   *federation.Edge // nil if gossip has never seen the edge
	rejected   bool             // see shouldReject
	since      time.Time        // when the gossiped status last changed
	notifying  bool             // a goroutine is calling onChange for this edge
	dirty      bool             // changed since the last call of onChange
}

// New returns an empty set. onChange gets the merged view of an edge after each change, with
// gone set if the edge is no longer a member. It is called without a lock. The calls for one
// edge never overlap, and the last one has the current state.
func New(self string, now func() time.Time, onChange func(edge federation.Edge, gone bool)) *Set {
	return &Set{self: self, onChange: onChange, now: now, known: make(map[string]*member), etcdDown: now()}
}

// PutEdge records a registration.
func (s *Set) PutEdge(e federation.Edge) {
	s.update(e.ID, func(m *member) { m.registered, m.leased, m.rejected = &e, true, false })
}

// RemoveEdge records the end of a registration. If gossip still sees the edge, it has only lost etcd.
func (s *Set) RemoveEdge(id string) {
	s.update(id, func(m *member) { m.leased = false })
}

// SetEtcdReachable records whether etcd answers.
func (s *Set) SetEtcdReachable(reachable bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	switch {
	case !reachable && !s.etcdUp.IsZero():
		if now.Sub(s.etcdUp) >= registerWithin { // otherwise the previous outage continues
			s.etcdDown = now
		}
		s.etcdUp = time.Time{}
	case reachable && s.etcdUp.IsZero():
		s.etcdUp = now
		if now.Sub(s.etcdDown) < freshAge {
			s.etcdUp = now.Add(-registerWithin) // no edge started without etcd
		}
	}
}

// Observe records what gossip reports about an edge. It returns whether the edge's status
// changed, and how long the previous status lasted, 0 if there was none.
func (s *Set) Observe(e federation.Edge) (changed bool, lasted time.Duration) {
	s.update(e.ID, func(m *member) {
		changed = !m.rejected && (m.gossiped == nil || m.gossiped.Status != e.Status || m.gossiped.Incarnation != e.Incarnation)
		if changed {
			now := s.now()
			if m.gossiped != nil {
				lasted = now.Sub(m.since)
			}
			m.since = now
		}
		m.gossiped = &e
	})
	return changed, lasted
}

func (s *Set) update(id string, change func(*member)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := cmp.Or(s.known[id], &member{})
	s.known[id] = m
	change(m)
	m.dirty = true
	if m.notifying {
		return
	}
	m.notifying = true
	for m.dirty {
		m.dirty = false
		edge, ok := s.merge(m)
		edge.ID = id
		s.mu.Unlock()
		s.onChange(edge, !ok)
		s.mu.Lock()
	}
	m.notifying = false
	if m.gossiped == nil && !m.leased {
		delete(s.known, id)
	}
}

// merge returns an edge with the addresses of its registration and the state from gossip, or
// false if it is not a member. The caller holds mu.
func (s *Set) merge(m *member) (edge federation.Edge, ok bool) {
	g := m.gossiped
	switch {
	case m.rejected, g == nil && !m.leased:
		return edge, false
	case g == nil:
		return *m.registered, true
	case m.registered == nil || g.Incarnation > m.registered.Incarnation && s.etcdUp.IsZero():
		return *g, true
	}
	edge = *m.registered
	edge.Status, edge.Revision, edge.Clock = g.Status, g.Revision, g.Clock
	edge.Digest, edge.Config, edge.ViewAge, edge.DNSWeight = g.Digest, g.Config, g.ViewAge, g.DNSWeight
	edge.EntryState, edge.ConsulStale = g.EntryState, g.ConsulStale
	edge.Lag, edge.Documents = g.Lag, g.Documents
	edge.Incarnation = max(g.Incarnation, edge.Incarnation)
	if g.Incarnation < edge.Incarnation { // gossip has not seen the edge since its restart
		edge.Status, edge.DNSWeight, edge.EntryState = federation.EdgeUnknown, 0, federation.EntryUnknown
	}
	return edge, true
}

// All returns the merged view of every member.
func (s *Set) All() []federation.Edge {
	s.mu.Lock()
	defer s.mu.Unlock()
	edges := make([]federation.Edge, 0, len(s.known))
	for _, m := range s.known {
		if edge, ok := s.merge(m); ok {
			edges = append(edges, edge)
		}
	}
	return edges
}

// IsZoneDead reports whether a zone has edges and gossip considers all of them dead. Edges that
// were stopped are ignored, since they may have been replaced.
func (s *Set) IsZoneDead(zone string) bool {
	edges := slices.DeleteFunc(s.All(), func(e federation.Edge) bool { return e.Zone != zone || e.Status == federation.EdgeLeft })
	return len(edges) > 0 && !slices.ContainsFunc(edges, func(e federation.Edge) bool { return e.Status != federation.EdgeDead })
}

// IsIsolated reports whether gossip reaches no other edge, although some have not stopped.
func (s *Set) IsIsolated() bool {
	others := slices.DeleteFunc(s.All(), func(e federation.Edge) bool { return e.ID == s.self || e.Status == federation.EdgeLeft })
	return len(others) > 0 && !slices.ContainsFunc(others, isAlive)
}

// Serving returns how many edges get requests from clients: this one, the live ones that are not
// out of DNS, and those that gossip has not seen yet.
func (s *Set) Serving() int {
	n := 1
	for _, e := range s.All() {
		inDNS := e.DNSEntry.Role == "" || e.EntryState == federation.EntryInService
		if e.ID != s.self && (isAlive(e) && inDNS || e.Status == federation.EdgeUnknown) {
			n++
		}
	}
	return n
}

func isAlive(e federation.Edge) bool {
	return e.Status == federation.EdgeAlive || e.Status == federation.EdgeSuspect
}

// Registrations returns the active registrations, and the ended ones of edges that are still
// alive. Nothing in them comes from gossip.
func (s *Set) Registrations() (edges []federation.Edge) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.known {
		if m.leased || m.registered != nil && m.gossiped != nil && isAlive(*m.gossiped) {
			edges = append(edges, *m.registered)
		}
	}
	return edges
}

// JoinAddresses returns the gossip addresses of the other members by id, and whether edges that
// are not among them are to be rejected.
func (s *Set) JoinAddresses() (addresses map[string]string, complete bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	addresses = make(map[string]string, len(s.known))
	for id, m := range s.known {
		if edge, ok := s.merge(m); ok && id != s.self {
			addresses[id] = edge.Gossip
		}
	}
	return addresses, !s.etcdUp.IsZero()
}

// IsRejected reports whether an edge is ignored because it never registered.
func (s *Set) IsRejected(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.known[id] != nil && s.known[id].rejected
}

// NearestFresh returns the id of a live edge whose view of the registry is current, or "". It
// prefers the zone of self, then its region.
func (s *Set) NearestFresh(self *federation.Edge) string {
	nearest, best := "", 0
	for _, edge := range s.All() {
		nearness := 1
		switch {
		case edge.ID == self.ID, edge.Status != federation.EdgeAlive, edge.Revision == 0, time.Duration(edge.ViewAge) > freshAge:
			continue
		case edge.Zone == self.Zone:
			nearness = 3
		case self.Region != "" && edge.Region == self.Region:
			nearness = 2
		}
		if nearness > best || nearness == best && edge.ID < nearest {
			nearest, best = edge.ID, nearness
		}
	}
	return nearest
}

// Expire forgets edges that have long been dead, and rejects those that did not register in time.
func (s *Set) Expire() {
	s.mu.Lock()
	due := maps.Clone(s.known)
	maps.DeleteFunc(due, func(id string, m *member) bool { return !s.isExpired(m) && m.rejected == s.shouldReject(id, m) })
	s.mu.Unlock()
	for id := range due {
		s.update(id, func(m *member) {
			if s.isExpired(m) {
				m.registered, m.gossiped = nil, nil
			}
			m.rejected = s.shouldReject(id, m)
		})
	}
}

func (s *Set) isExpired(m *member) bool {
	return !m.leased && m.gossiped != nil && s.now().Sub(m.since) > forgetAfter &&
		(m.gossiped.Status == federation.EdgeDead || m.gossiped.Status == federation.EdgeLeft)
}

// shouldReject reports whether only gossip knows an edge that has had time to register. The edge
// stays rejected until it registers, even during an outage of etcd. The caller holds mu.
func (s *Set) shouldReject(id string, m *member) bool {
	return id != s.self && m.registered == nil &&
		(m.rejected || !s.etcdUp.IsZero() && s.now().Sub(s.etcdUp) >= registerWithin)
}
