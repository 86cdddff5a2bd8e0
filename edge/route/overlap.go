package route

import (
	"iter"
	"slices"
	"strings"
)

// Overlapping returns the indexes of the routes that can match a request that c matches too.
// c need not be in the table. Two different expressions are assumed to overlap.
func (t *Table) Overlapping(c *Compiled) iter.Seq[int] {
	return func(yield func(int) bool) {
		more := true
		visit := func(candidates []candidate) {
			for i := 0; i < len(candidates) && more; i++ {
				if index := int(t.order[candidates[i].rank]); c.compatible(t.routes[index]) {
					more = yield(index)
				}
			}
		}
		for _, root := range t.overlappingHosts(c) {
			root.overlapping(c.pattern.segments, c.pattern.rest, visit)
		}
	}
}

// MatchesAnyHostAndPath reports whether the route names neither a host nor a path.
func (c *Compiled) MatchesAnyHostAndPath() bool {
	return c.host == "" && c.pattern.rest && len(c.pattern.segments) == 0
}

// overlappingHosts returns the trees of the hosts that share a name with c's.
func (t *Table) overlappingHosts(c *Compiled) []*node {
	roots := []*node{t.any}
	for _, parent, found := strings.Cut(c.host, "."); found; _, parent, found = strings.Cut(parent, ".") {
		roots = append(roots, t.wildcard[parent])
	}
	if c.wildcard {
		roots = append(roots, t.wildcard[c.host])
	} else {
		roots = append(roots, t.exact[c.host])
	}
	if c.wildcard || c.host == "" {
		suffix := strings.TrimSuffix("."+c.host, ".")
		for _, hosts := range []map[string]*node{t.exact, t.wildcard} {
			for host, root := range hosts {
				if strings.HasSuffix(host, suffix) {
					roots = append(roots, root)
				}
			}
		}
	}
	return slices.DeleteFunc(roots, func(root *node) bool { return root == nil })
}

// overlapping visits the routes at and below n whose paths overlap with the remaining segments.
func (n *node) overlapping(segments []segment, rest bool, visit func([]candidate)) {
	visit(n.rests)
	if len(segments) == 0 {
		visit(n.ends)
	}
	if n.children == nil || len(segments) == 0 && !rest {
		return
	}
	next, below := &segment{kind: segmentAny}, segments
	if len(segments) > 0 {
		next, below = &segments[0], segments[1:]
	}
	if next.kind != segmentLiteral {
		for _, child := range n.children.literals.entries {
			if child.node != nil && (len(segments) == 0 || next.match(child.text)) {
				child.node.overlapping(below, rest, visit)
			}
		}
	} else if child := n.children.literals.get(next.text); child != nil {
		child.overlapping(below, rest, visit)
	}
	for i := range n.children.patterns {
		if child := &n.children.patterns[i]; next.kind != segmentLiteral || child.segment.match(next.text) {
			child.node.overlapping(below, rest, visit)
		}
	}
}

// compatible reports whether a request can have the methods, headers and query of both routes.
func (c *Compiled) compatible(other *Compiled) bool {
	return c.sharesMethod(other) && !contradict(c.headers, other.headers) && !contradict(c.query, other.query)
}

func (c *Compiled) sharesMethod(other *Compiled) bool {
	shared := func(method string) bool { return slices.Contains(other.Methods, method) }
	return len(c.Methods) == 0 || len(other.Methods) == 0 || slices.ContainsFunc(c.Methods, shared)
}

// contradict reports whether no request satisfies both lists of matchers.
func contradict(some, others []matcher) bool {
	for _, a := range some {
		for _, b := range others {
			if a.name == b.name && (a.absent != b.absent || a.exact != "" && !b.match(a.exact, true) || b.exact != "" && !a.match(b.exact, true)) {
				return true
			}
		}
	}
	return false
}
