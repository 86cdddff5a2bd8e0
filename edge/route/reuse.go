package route

import (
	"reflect"
	"slices"
)

// matchesLike reports whether two routes have the same place in any table.
func (c *Compiled) matchesLike(other *Compiled) bool {
	if c == other {
		return true
	}
	a, b := *c.Route, *other.Route
	a.Service = b.Service
	return reflect.DeepEqual(a, b)
}

// copyFor returns a table for routes whose tree has only the routes that t has too, and the ranks
// of the others. It hardly reads the shared routes. Thousands of them are scattered in memory, so
// sorting and inserting them again would mostly wait for cache misses.
func (t *Table) copyFor(routes []*Compiled) (next *Table, missing []int32) {
	moved, added := t.findShared(routes)
	var kept []int32 // old ranks
	for rank, i := range t.order {
		if moved[i] >= 0 {
			kept = append(kept, int32(rank))
		}
	}
	next = &Table{routes: routes, methods: slices.Clip(t.methods), order: make([]int32, 0, len(routes))}
	c := copier{ranks: slices.Repeat([]int32{rankNone}, len(t.order)), slabSize: min(len(kept), maxSlab)}
	keep := func(count int) {
		for _, rank := range kept[:count] {
			c.ranks[rank], next.order = int32(len(next.order)), append(next.order, moved[t.order[rank]])
		}
		kept = kept[count:]
	}
	slices.SortFunc(added, func(a, b int32) int { return routes[a].compare(routes[b]) })
	for _, i := range added {
		count, _ := slices.BinarySearchFunc(kept, routes[i], func(rank int32, r *Compiled) int { return t.routes[t.order[rank]].compare(r) })
		keep(count)
		missing, next.order = append(missing, int32(len(next.order))), append(next.order, i)
	}
	keep(len(kept))
	next.exact, next.wildcard, next.any = c.copyHosts(t.exact), c.copyHosts(t.wildcard), c.copyNode(t.any)
	return next, missing
}

// findShared returns for each route of t its index in routes, or -1, and the remaining indexes.
// It finds all shared routes if both lists are sorted by id.
func (t *Table) findShared(routes []*Compiled) (moved, added []int32) {
	moved = slices.Repeat([]int32{-1}, len(t.routes))
	old := 0
	for i, c := range routes {
		for old < len(moved) && t.routes[old] != c && t.routes[old].ID <= c.ID {
			old++
		}
		if old < len(moved) && t.routes[old] == c {
			moved[old] = int32(i)
			old++
		} else {
			added = append(added, int32(i))
		}
	}
	return moved, added
}

// maxSlab makes a slab larger than 32 KiB. Go aligns those to pages, so a node stays in one cache line.
const maxSlab = 2048

// copier copies a tree with new ranks. It allocates from slabs, so the copy is contiguous and the
// next copy is fast too.
type copier struct {
	ranks    []int32 // by old rank; rankNone drops the route
	slabSize int

	nodes      []node
	children   []children
	candidates []candidate
	literals   []literalChild
	patterns   []patternChild
}

// take returns an empty slice with room for count items of a slab.
func take[T any](slab *[]T, count, slabSize int) (items []T) {
	if count == 0 {
		return nil
	} else if len(*slab) < count {
		*slab = make([]T, max(count, slabSize))
	}
	items, *slab = (*slab)[:0:count], (*slab)[count:]
	return items
}

func (c *copier) copyHosts(hosts map[string]*node) map[string]*node {
	copied := make(map[string]*node, len(hosts))
	for host, n := range hosts {
		if n = c.copyNode(n); n != nil {
			copied[host] = n
		}
	}
	return copied
}

// copyNode returns nil if no route is left at or below the node.
func (c *copier) copyNode(old *node) *node {
	if old == nil {
		return nil
	}
	n := node{best: rankNone}
	n.ends, n.rests = c.copyCandidates(old.ends, &n.best), c.copyCandidates(old.rests, &n.best)
	if old.children != nil {
		below := children{c.copyLiterals(old.children.literals, &n.best), take(&c.patterns, len(old.children.patterns), c.slabSize)}
		for _, child := range old.children.patterns {
			if child.node = c.copyNode(child.node); child.node != nil {
				below.patterns, n.best = append(below.patterns, child), min(n.best, child.node.best)
			}
		}
		below.sortPatterns()
		n.children = &append(take(&c.children, 1, c.slabSize), below)[0]
	}
	if n.best == rankNone {
		return nil
	}
	return &append(take(&c.nodes, 1, c.slabSize), n)[0]
}

// copyCandidates also lowers best to the best rank among them.
func (c *copier) copyCandidates(old []candidate, best *int32) []candidate {
	list := take(&c.candidates, len(old), c.slabSize)
	for _, leaf := range old {
		if leaf.rank = c.ranks[leaf.rank]; leaf.rank != rankNone {
			list, *best = append(list, leaf), min(*best, leaf.rank)
		}
	}
	return list
}

// copyLiterals also lowers best to the best rank below them.
func (c *copier) copyLiterals(l literalChildren, best *int32) literalChildren {
	l.entries = append(take(&c.literals, len(l.entries), c.slabSize), l.entries...)
	left := 0
	for i := range l.entries {
		if entry := &l.entries[i]; entry.node != nil {
			if entry.node = c.copyNode(entry.node); entry.node != nil {
				left, *best = left+1, min(*best, entry.node.best)
			}
		}
	}
	if left == l.count {
		return l
	}
	var rest literalChildren // a gap would end the search in a hash table too early
	for _, entry := range l.entries {
		if entry.node != nil {
			rest.put(entry)
		}
	}
	return rest
}
