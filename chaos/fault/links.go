package fault

import (
	"context"
	"fmt"
	"slices"
)

const (
	// client names the load generator's node in from and to. It is not one of the target's
	// nodes, so no pattern matches it by accident.
	client = "client"
	// minRate is the lowest bandwidth of a slow link in bytes/s: less than a packet a second.
	minRate = 1000
)

// link is one direction between two nodes.
type link struct{ from, to string }

func (l link) String() string { return l.from + " to " + l.to }

// newPartition drops all packets between two groups of nodes.
func newPartition(b *builder) *plan {
	from, to, links := b.links(true)
	return b.block("partition "+from+" from "+to, links)
}

// newOneWayPartition drops all packets from one group of nodes to another, but not back.
func newOneWayPartition(b *builder) *plan {
	from, to, links := b.links(false)
	return b.block("drop packets from "+from+" to "+to, links)
}

// newLoss drops a share of the packets in both directions.
func newLoss(b *builder) *plan {
	from, to, links := b.links(true)
	network := need[Links](b, "network")
	return b.impair(fmt.Sprintf("lose %d%% between %s and %s", b.Percent, from, to), links,
		func(l link) error { return network.Lose(l.from, l.to, b.Percent) },
		func(l link) error { return network.Lose(l.from, l.to, 0) })
}

// newGossipLoss blocks only the edges' gossip port, in both directions.
func newGossipLoss(b *builder) *plan {
	from, to, links := b.links(true)
	ports := need[Ports](b, "packet filter")
	return b.impair(fmt.Sprintf("no gossip (port %d) between %s and %s", b.Port, from, to), links,
		func(l link) error { return ports.BlockPort(l.from, l.to, b.Port, true) },
		func(l link) error { return ports.BlockPort(l.from, l.to, b.Port, false) })
}

// newSlowLink adds latency, limits the bandwidth, or both, in both directions.
func newSlowLink(b *builder) *plan {
	how := ""
	if b.Delay > 0 {
		how += fmt.Sprintf(" by %s", b.Delay)
	}
	switch {
	case b.Rate >= minRate:
		how += fmt.Sprintf(" to %d bytes/s", b.Rate)
	case b.Rate > 0:
		b.fail("rate is %d bytes/s, allowed at least %d", b.Rate, minRate)
	case b.Delay == 0:
		b.fail(`it needs "delay" or "rate"`)
	}
	from, to, links := b.links(true)
	shaper := need[Shaper](b, "traffic shaping")
	return b.impair("slow the links between "+from+" and "+to+how, links,
		func(l link) error { return shaper.Slow(l.from, l.to, b.Delay, b.Rate) },
		func(l link) error { return shaper.Slow(l.from, l.to, 0, 0) })
}

func (b *builder) block(name string, links []link) *plan {
	network := need[Links](b, "network")
	return b.impair(name, links,
		func(l link) error { return network.Block(l.from, l.to, true) },
		func(l link) error { return network.Block(l.from, l.to, false) })
}

// impair returns a fault that changes each of the links.
func (b *builder) impair(name string, links []link, inject, revert func(link) error) *plan {
	change := func(ctx context.Context, u *undo, l link) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		u.push("restore the link from "+l.String(), func(context.Context) error { return revert(l) })
		return inject(l)
	}
	impaired := func(ctx context.Context, c LinkChecker, l link) error { return c.Impaired(ctx, l.from, l.to) }
	return &plan{name: name, do: injectEach(links, change), effect: checkEach(b, links, impaired)}
}

// links returns the names of the spec's two groups of nodes, and the links between them.
func (b *builder) links(bothWays bool) (fromNames, toNames string, links []link) {
	from, to := b.nodes(b.From), b.nodes(b.To)
	if len(b.To) == 0 {
		to = slices.DeleteFunc(slices.Clone(b.allNodes()), func(node string) bool { return slices.Contains(from, node) })
	}
	if b.Client && !slices.Contains(to, client) {
		to = append(to, client)
	}
	if len(to) == 0 {
		b.fail(`nodes: "from" matches all nodes, which leaves none for "to"`)
	} else if len(from) == 1 && slices.Equal(from, to) {
		b.fail("nodes: there is no link from %s to itself", from[0])
	}
	return list(from), list(to), linksBetween(from, to, bothWays)
}

func (b *builder) allNodes() []string {
	if network := need[Links](b, "network"); network != nil {
		return network.Nodes()
	}
	return nil
}

// nodes returns the nodes that match the patterns. Only its exact name matches the client.
func (b *builder) nodes(patterns []string) []string {
	others := slices.DeleteFunc(slices.Clone(patterns), func(pattern string) bool { return pattern == client })
	matched := b.match("nodes", others, b.allNodes())
	if len(others) < len(patterns) {
		matched = append(matched, client)
	}
	return matched
}

// linksBetween returns the links from each node of from to each node of to, without duplicates.
func linksBetween(from, to []string, bothWays bool) []link {
	var all []link
	for _, f := range from {
		for _, t := range to {
			if f == t || slices.Contains(all, link{f, t}) {
				continue
			}
			all = append(all, link{f, t})
			if bothWays {
				all = append(all, link{t, f})
			}
		}
	}
	return all
}
