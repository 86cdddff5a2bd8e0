package route

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/grayfed/grayfed/federation"
)

// MaxRoutes is how many routes one table holds.
const MaxRoutes = 1_000_000

// Table finds the route of a request. It is immutable and safe for concurrent
// use.
//
// Per host it is a tree of path segments, so that the time of a match grows
// with the number of segments and of patterns that overlap at them, not with
// the number of routes. Each node is visited at most once per match.
type Table struct {
	exact    map[string]*node // by host name
	wildcard map[string]*node // by the name after "*."
	any      *node            // routes for any host
	methods  methodTable
	routes   []*Compiled // in the order of NewTable's argument
	order    []int32     // index in routes by rank
}

// rankNone ranks after every route.
const rankNone = int32(math.MaxInt32)

// node stands for a prefix of segments. It is one cache line: with thousands of
// routes, most of the time of a match is waiting for memory.
type node struct {
	// best is the lowest rank at or below this node.
	best int32
	// ends are the routes whose pattern ends here, and rests those that continue with "**". Both
	// are sorted by rank.
	ends     []candidate
	rests    []candidate
	children *children // nil: none
}

// children are the segments that may follow a node.
type children struct {
	literals literalChildren
	patterns []patternChild
}

type patternChild struct {
	segment segment
	node    *node
}

// candidate is a route whose host and path match.
type candidate struct {
	rank       int32
	methods    MethodSet   // 0: every method
	conditions *conditions // nil: none
}

// conditions are a route's header and query matchers.
type conditions struct {
	headers []matcher
	query   []matcher
}

// NewTable builds a table. The error joins one error per bad route, each
// naming the route and wrapping the [federation.FieldErrors] of
// [Route.Validate]; ids must be unique.
//
// Of the routes that match a request, the first in this total order gets it:
//
//  1. the higher Priority;
//  2. the more specific Host: exact, then "*." with more labels, then any;
//  3. the more specific Path: the first segment from the left that differs in
//     kind decides, literal before expression before {name} before "**", and
//     a path that ends before one that continues with "**";
//  4. one with Methods before one without;
//  5. more header and query matchers;
//  6. the smaller ID in byte order.
//
// The order of the argument never matters.
func NewTable(routes []Route) (*Table, error) {
	compiled := make([]*Compiled, len(routes))
	seen := make(map[string]bool, len(routes))
	var errs []error
	for i := range routes {
		c, err := routes[i].Compile()
		if err == nil && seen[c.ID] {
			err = federation.FieldErrors{{Field: "id", Found: "an id that is taken", Allowed: "one route per id"}}
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("route %s: %w", federation.Quote(c.ID), err))
		}
		compiled[i], seen[c.ID] = c, true
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	return NewCompiledTable(compiled, nil)
}

// NewCompiledTable is [NewTable] for routes that are compiled already and have unique ids.
//
// previous may be an earlier table, or nil. It does not change the result, but saves most of the
// work if both have their routes sorted by id and share most of them.
func NewCompiledTable(routes []*Compiled, previous *Table) (*Table, error) {
	if len(routes) > MaxRoutes {
		return nil, fmt.Errorf("found %d routes, allowed at most %d", len(routes), MaxRoutes)
	}
	if previous != nil && slices.EqualFunc(routes, previous.routes, (*Compiled).matchesLike) {
		t := *previous
		t.routes = routes
		return &t, nil
	}
	if previous == nil || len(previous.methods) > len(standardMethods) { // unused methods must free their bits
		previous = new(Table)
	}
	t, missing := previous.copyFor(routes)
	var errs []error
	for _, rank := range missing {
		c := routes[t.order[rank]]
		if err := t.insert(c, rank); err != nil {
			errs = append(errs, fmt.Errorf("route %q: %w", c.ID, err))
		}
	}
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	return t, nil
}

// Route returns the route with an index in NewTable's argument.
func (t *Table) Route(index int) *Route { return t.routes[index].Route }

// hostRank is lower the more specific the host is.
func (c *Compiled) hostRank() int {
	switch {
	case c.host == "":
		return math.MaxInt
	case c.wildcard:
		return math.MaxInt - 1 - strings.Count(c.host, ".")
	default:
		return 0
	}
}

// Precedes reports whether c gets the requests that both routes match.
func (c *Compiled) Precedes(other *Compiled) bool { return c.compare(other) < 0 }

func (c *Compiled) compare(other *Compiled) int {
	return cmp.Or(
		cmp.Compare(other.Priority, c.Priority),
		cmp.Compare(c.hostRank(), other.hostRank()),
		comparePatterns(c.pattern, other.pattern),
		oneIf(len(c.Methods) == 0)-oneIf(len(other.Methods) == 0),
		cmp.Compare(len(other.Headers)+len(other.Query), len(c.Headers)+len(c.Query)),
		strings.Compare(c.ID, other.ID),
	)
}

// insert puts a route into the tree of its host.
func (t *Table) insert(c *Compiled, rank int32) error {
	leaf := candidate{rank: rank}
	for i, method := range c.Methods {
		bit := t.methods.add(method)
		if bit == 0 {
			return federation.FieldErrors{{
				Field: "methods[" + strconv.Itoa(i) + "]", Found: federation.Quote(method),
				Allowed: fmt.Sprintf("at most %d different methods in all routes", maxTableMethods),
			}}
		}
		leaf.methods |= bit
	}
	if len(c.Headers)+len(c.Query) > 0 {
		leaf.conditions = &c.conditions
	}
	if c.anyRequest {
		leaf = candidate{rank: rank}
	}
	n := t.root(c)
	n.best = min(n.best, rank)
	for i := range c.pattern.segments {
		parent := n
		if n = n.child(&c.pattern.segments[i]); rank < n.best {
			n.best = rank
			parent.children.sortPatterns()
		}
	}
	if c.pattern.rest {
		n.rests = insertByRank(n.rests, leaf)
	} else {
		n.ends = insertByRank(n.ends, leaf)
	}
	return nil
}

func insertByRank(list []candidate, c candidate) []candidate {
	at, _ := slices.BinarySearchFunc(list, c, func(a, b candidate) int { return cmp.Compare(a.rank, b.rank) })
	return slices.Insert(list, at, c)
}

// sortPatterns puts the branch with the best route first, so that its match prunes the others.
func (c *children) sortPatterns() {
	slices.SortFunc(c.patterns, func(a, b patternChild) int { return cmp.Compare(a.node.best, b.node.best) })
}

func (t *Table) root(c *Compiled) *node {
	if c.host == "" {
		if t.any == nil {
			t.any = &node{best: rankNone}
		}
		return t.any
	}
	hosts := t.exact
	if c.wildcard {
		hosts = t.wildcard
	}
	if hosts[c.host] == nil {
		hosts[c.host] = &node{best: rankNone}
	}
	return hosts[c.host]
}

// child finds or makes the node below n for a segment.
func (n *node) child(s *segment) *node {
	if n.children == nil {
		n.children = new(children)
	}
	c := n.children
	if s.kind == segmentLiteral {
		return c.literals.add(s.text)
	}
	for i := range c.patterns {
		if have := &c.patterns[i].segment; have.kind == s.kind && have.text == s.text {
			return c.patterns[i].node
		}
	}
	below := &node{best: rankNone}
	c.patterns = append(c.patterns, patternChild{segment: *s, node: below})
	return below
}
