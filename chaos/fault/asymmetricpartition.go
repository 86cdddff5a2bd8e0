package fault

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// newAsymmetricPartition blocks one-way links that are drawn at random from the seed.
// From names the primaries' nodes and To the standbys'; the other nodes run only a
// Consul server. Clients still reach every node.
func newAsymmetricPartition(b *builder) *plan {
	nodes := b.allNodes()
	primaries, standbys := b.match("nodes", b.From, nodes), b.match("nodes", b.To, nodes)
	for _, node := range standbys {
		if slices.Contains(primaries, node) {
			b.fail("nodes: %s is both in from and in to", node)
		}
	}
	if b.err != nil {
		return nil
	}
	c := drawCuts(nodes, primaries, standbys, b.Seed)
	return b.block(c.describe(b.Seed), c.links())
}

// cuts is a set of blocked links.
type cuts struct {
	nodes []string
	cut   map[link]bool
}

// drawCuts draws until the cuts are one-sided and leave a primary visible. With no
// primary visible, the standby would be right to take over. The same arguments give the
// same cuts. The loop ends because a single blocked link meets both conditions.
func drawCuts(nodes, primaries, standbys []string, seed int64) *cuts {
	rng := rand.New(rand.NewPCG(uint64(seed), 4))
	for {
		c := &cuts{nodes: nodes, cut: make(map[link]bool)}
		density := 10 + rng.IntN(60) // percent
		for _, l := range linksBetween(nodes, nodes, false) {
			if rng.IntN(100) < density {
				c.cut[l] = true
			}
		}
		if c.oneSided() && c.primaryVisible(primaries, standbys) {
			return c
		}
	}
}

// oneSided reports whether some link is blocked while its opposite direction is not.
func (c *cuts) oneSided() bool {
	return slices.ContainsFunc(c.links(), func(l link) bool { return !c.cut[link{l.to, l.from}] })
}

// roundTrip reports whether packets pass in both directions.
func (c *cuts) roundTrip(a, b string) bool { return !c.cut[link{a, b}] && !c.cut[link{b, a}] }

// reachable reports whether a can probe b, directly or through one node of among, like
// the indirect probes of memberlist and Serf.
func (c *cuts) reachable(a, b string, among []string) bool {
	return a == b || c.roundTrip(a, b) || slices.ContainsFunc(among, func(via string) bool {
		return via != a && via != b && c.roundTrip(a, via) && c.roundTrip(via, b)
	})
}

// primaryVisible reports whether some primary is reachable from every standby, or from
// every Consul server that could be the leader.
func (c *cuts) primaryVisible(primaries, standbys []string) bool {
	edges := slices.Concat(primaries, standbys)
	leaders := c.leaders()
	return slices.ContainsFunc(primaries, func(primary string) bool {
		seen := !slices.ContainsFunc(standbys, func(s string) bool { return !c.reachable(s, primary, edges) })
		led := !slices.ContainsFunc(leaders, func(l string) bool { return !c.reachable(l, primary, c.nodes) })
		return seen || led
	})
}

// leaders returns the nodes that reach a majority directly. Without a leader, no standby
// takes over.
func (c *cuts) leaders() []string {
	var list []string
	for _, node := range c.nodes {
		votes := 1
		for _, other := range c.nodes {
			if other != node && c.roundTrip(node, other) {
				votes++
			}
		}
		if votes > len(c.nodes)/2 {
			list = append(list, node)
		}
	}
	return list
}

// links returns the blocked links in the order of the nodes.
func (c *cuts) links() []link {
	return slices.DeleteFunc(linksBetween(c.nodes, c.nodes, false), func(l link) bool { return !c.cut[l] })
}

// describe returns the seed and the blocked links, grouped by sender.
func (c *cuts) describe(seed int64) string {
	var parts []string
	for _, from := range c.nodes {
		to := slices.DeleteFunc(slices.Clone(c.nodes), func(to string) bool { return !c.cut[link{from, to}] })
		if len(to) > 0 {
			parts = append(parts, from+" to "+list(to))
		}
	}
	return fmt.Sprintf("seed %d: drop packets from %s", seed, strings.Join(parts, "; from "))
}
