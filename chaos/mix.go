package chaos

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// class says which release a request asks for.
type class uint8

const (
	untagged class = iota
	permissive
	strict
	classCount = iota
)

// job is one request to be sent.
type job struct {
	edge  int // index into Target.Edges; -1: chosen by DNS
	tls   bool
	class class
	post  bool
}

// planner produces jobs so that each stream, edge, class and method always has its
// share, to within two requests.
type planner struct {
	paths []loadPath
	pick  roundRobin
	edges int // of the target
	users int
}

// loadPath is the part of a stream that goes to one edge, or via DNS.
type loadPath struct {
	edge    int
	tls     bool
	classes roundRobin
	posts   [classCount]roundRobin // of one class: GETs and POSTs
}

// newPlanner spreads the load over the target's edges. If the target has no DNS, it
// skips the streams via DNS.
func newPlanner(l *Load, t *Target) *planner {
	p := &planner{edges: len(t.Edges), users: l.Users}
	var shares []int
	add := func(edge int, tls bool, share int) {
		p.paths = append(p.paths, loadPath{edge: edge, tls: tls, classes: newRoundRobin(l.Mix.Untagged, l.Mix.Permissive, l.Mix.Strict)})
		for c := range classCount {
			p.paths[len(p.paths)-1].posts[c] = newRoundRobin(100-l.Mix.Posts, l.Mix.Posts)
		}
		shares = append(shares, share)
	}
	for _, s := range l.Streams {
		if s.Via == ViaDNS {
			if t.hasDNS() {
				add(-1, false, s.Share*shareUnit)
			}
			continue
		}
		total := 0
		for _, e := range t.Edges {
			total += s.of(e.Zone)
		}
		for n, e := range t.Edges {
			if part := s.of(e.Zone); part > 0 {
				add(n, s.TLS, max(1, s.Share*shareUnit*part/total))
			}
		}
	}
	p.pick = newRoundRobin(shares...)
	return p
}

// shareUnit scales a stream's share, so that it can be divided among edges.
const shareUnit = 10_000

// of returns a zone's weight in the stream.
func (s *Stream) of(zone string) int {
	if len(s.Edges) == 0 {
		return 1
	}
	return s.Edges[zone]
}

func (p *planner) next() job {
	l := &p.paths[p.pick.next()]
	c := l.classes.next()
	return job{edge: l.edge, tls: l.tls, class: class(c), post: l.posts[c].next() == 1}
}

// user returns the user of a job, or 0 for none. It is random, so that each user meets all edges.
func (p *planner) user(j job) int {
	if p.users == 0 || j.class != untagged {
		return 0
	}
	return 1 + rand.IntN(p.users)
}

// roundRobin picks indexes by smooth weighted round robin, as nginx does.
type roundRobin struct {
	weights, current []int
	total            int
}

func newRoundRobin(weights ...int) roundRobin {
	return roundRobin{weights: weights, current: make([]int, len(weights)), total: total(weights)}
}

func (w *roundRobin) next() int {
	best := -1
	for i, weight := range w.weights {
		w.current[i] += weight
		if weight > 0 && (best < 0 || w.current[i] > w.current[best]) {
			best = i
		}
	}
	w.current[best] -= w.total
	return best
}

// describe summarizes the load's streams and mix.
func (l *Load) describe(t *Target) string {
	var streams []string
	for _, s := range l.Streams {
		text := fmt.Sprintf("%d via %s", s.Share, s.Via)
		switch {
		case s.Via == ViaDNS && !t.hasDNS():
			continue
		case s.TLS:
			text += " over TLS"
		}
		streams = append(streams, text)
	}
	m, users := l.Mix, ""
	if l.Users > 0 {
		users = fmt.Sprintf("; %d users", l.Users)
	}
	return fmt.Sprintf("weights %s; untagged %d, permissive %d, strict %d; %d%% POST%s",
		strings.Join(streams, ", "), m.Untagged, m.Permissive, m.Strict, m.Posts, users)
}
