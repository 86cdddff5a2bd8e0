package route

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// NearMiss is a route that nearly matches a request.
type NearMiss struct {
	Route *Route
	// Needs lists what the request lacks: "host shop.example.com", "method POST", "header
	// x-tenant: acme". If it is empty, the route matches too but comes later in the order of
	// [NewTable].
	Needs []string
}

// maxNearMisses is how many routes [Table.NearMisses] returns.
const maxNearMisses = 3

// The costs of differences between a request and a route. A higher cost makes it less likely
// that the route was meant. Routes above maxCost are not near misses.
const (
	costCondition = 1 // a method, a header or a query parameter
	costTypo      = 1 // a host or segment that differs in one or two characters
	costHost      = 2
	costSegment   = 3 // another segment, one more or one less
	maxCost       = 3
)

// miss is a candidate for a NearMiss.
type miss struct {
	rank  int32
	cost  int
	path  int  // the path's part of the cost
	depth int  // segments of its path
	host  bool // differs
}

// nearSearch looks for the routes near to a request.
type nearSearch struct {
	*search
	host  int // cost of the host whose tree is searched
	found map[int32]miss
}

// NearMisses returns the routes that nearly match a request, nearest first. taken is the index
// of the matched route, or negative. If there is one, only routes that would outrank it or
// that match too are returned. It is slow, and meant for explanations, not
// for the request path.
func (t *Table) NearMisses(in *Input, taken int) []NearMiss {
	if !strings.HasPrefix(in.Path, "/") {
		return nil
	}
	s := nearSearch{search: &search{in: in, method: t.methods.bit(in.Method)}, found: make(map[int32]miss)}
	segments := strings.Split(in.Path[1:], "/")
	host := strings.ToLower(strings.TrimSuffix(in.Host, "."))
	for name, root := range t.exact {
		s.from(root, hostCost(host, name, host == name), segments)
	}
	for name, root := range t.wildcard {
		s.from(root, hostCost(host, name, len(host) > len(name)+1 && strings.HasSuffix(host, "."+name)), segments)
	}
	if t.any != nil {
		s.from(t.any, 0, segments)
	}
	takenRank, takenDepth := rankNone, 0
	if taken >= 0 {
		takenRank = int32(slices.Index(t.order, int32(taken)))
		takenDepth = s.found[takenRank].depth
		delete(s.found, takenRank)
	}
	var near []miss
	for _, m := range s.found {
		// A route for another path is only of interest if it is more specific than the matched one.
		if m.cost == 0 || m.rank < takenRank && (m.path == 0 || m.depth > takenDepth) {
			near = append(near, m)
		}
	}
	slices.SortFunc(near, func(a, b miss) int {
		return cmp.Or(cmp.Compare(min(b.cost, 1), min(a.cost, 1)), cmp.Compare(a.cost, b.cost), cmp.Compare(a.rank, b.rank))
	})
	misses := make([]NearMiss, 0, maxNearMisses)
	for _, m := range near[:min(len(near), maxNearMisses)] {
		r := t.Route(int(t.order[m.rank]))
		misses = append(misses, NearMiss{Route: r, Needs: s.needs(r, &m)})
	}
	return misses
}

func hostCost(host, name string, same bool) int {
	switch {
	case same:
		return 0
	case similar(host, name):
		return costTypo
	}
	return costHost
}

// from searches the tree of a host.
func (s *nearSearch) from(root *node, cost int, segments []string) {
	s.host = cost
	s.walk(root, segments, cost, 0)
}

// walk finds the routes at or below a node that are near to the rest of the path.
func (s *nearSearch) walk(n *node, rest []string, cost, depth int) {
	if cost > maxCost {
		return
	}
	s.score(n.rests, cost, depth)
	if len(rest) == 0 {
		s.score(n.ends, cost, depth)
	} else {
		extra := costSegment
		if rest[0] == "" {
			extra = costTypo // a slash at the end
		}
		s.walk(n, rest[1:], cost+extra, depth)
	}
	if n.children == nil {
		return
	}
	below := func(child *node, text string, matches bool) {
		s.walk(child, rest, cost+costSegment, depth+1) // the request lacks this segment
		switch {
		case len(rest) == 0:
		case matches:
			s.walk(child, rest[1:], cost, depth+1)
		case similar(rest[0], text):
			s.walk(child, rest[1:], cost+costTypo, depth+1)
		default:
			s.walk(child, rest[1:], cost+costSegment, depth+1)
		}
	}
	for i := range n.children.literals.entries {
		if child := &n.children.literals.entries[i]; child.node != nil {
			below(child.node, child.text, len(rest) > 0 && rest[0] == child.text)
		}
	}
	for i := range n.children.patterns {
		child := &n.children.patterns[i]
		below(child.node, "", len(rest) > 0 && child.segment.match(rest[0]))
	}
}

// score records the cost of the routes whose path ends at a node.
func (s *nearSearch) score(candidates []candidate, cost, depth int) {
	path := cost - s.host
	if path >= costSegment*max(depth, 1) {
		return // nothing of the path is the same
	}
	for i := range candidates {
		c := &candidates[i]
		m := miss{rank: c.rank, cost: cost, path: path, depth: depth, host: s.host > 0}
		m.cost += costCondition * oneIf(c.methods != 0 && c.methods&s.method == 0)
		if c.conditions != nil {
			for _, header := range c.conditions.headers {
				m.cost += costCondition * oneIf(!s.matchHeader(&header))
			}
			for _, parameter := range c.conditions.query {
				m.cost += costCondition * oneIf(!parameter.matchQuery(s.in.Query))
			}
		}
		if known, ok := s.found[c.rank]; m.cost <= maxCost && (!ok || m.cost < known.cost) {
			s.found[c.rank] = m
		}
	}
}

// needs says what differs between the request and a route.
func (s *nearSearch) needs(r *Route, m *miss) (needs []string) {
	if m.host {
		needs = append(needs, "host "+r.Host+yours(s.in.Host))
	}
	if m.path > 0 {
		needs = append(needs, "path "+r.Path+yours(s.in.Path))
	}
	if len(r.Methods) > 0 && !slices.Contains(r.Methods, s.in.Method) {
		needs = append(needs, "method "+strings.Join(r.Methods, " or "))
	}
	for _, condition := range r.Headers {
		if m, err := newMatcher(condition, true); err == nil && !s.matchHeader(&m) {
			needs = append(needs, condition.need("header", ": "))
		}
	}
	for _, condition := range r.Query {
		if m, err := newMatcher(condition, false); err == nil && !m.matchQuery(s.in.Query) {
			needs = append(needs, condition.need("query parameter", "="))
		}
	}
	return needs
}

// need describes a condition: "header x-tenant: acme".
func (m *Match) need(what, is string) string {
	switch {
	case m.Present != nil && !*m.Present:
		return "no " + what + " " + m.Name
	case m.Present != nil:
		return what + " " + m.Name
	case m.Regex != "":
		return fmt.Sprintf("%s %s that matches %s", what, m.Name, m.Regex)
	}
	return what + " " + m.Name + is + m.Exact
}

func yours(value string) string {
	if value == "" {
		return ""
	}
	return " (yours is " + value + ")"
}

// similar reports whether two texts differ in one or two characters next to each other, and
// have at least as many in common.
func similar(a, b string) bool {
	if len(a) > len(b) {
		a, b = b, a
	}
	same := 0
	for same < len(a) && a[same] == b[same] {
		same++
	}
	for end := 1; same < len(a) && a[len(a)-end] == b[len(b)-end]; end++ {
		same++
	}
	differ := len(b) - same
	return differ <= 2 && same >= differ
}
