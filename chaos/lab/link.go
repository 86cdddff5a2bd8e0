package lab

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// commandTimeout bounds one change of the packet filter.
const commandTimeout = 10 * time.Second

// Routing rules apply by ascending priority; the rule for the main table has 32766.
// Blocking takes precedence over delaying.
const (
	blockPriority = 100
	relayPriority = 200
)

// filterTable is the router's table of the packet filter.
const filterTable = "grayfed"

// pair is one direction between two nodes.
type pair struct{ from, to string }

// link holds the impairments of a pair. The zero value has none.
type link struct {
	blocked bool
	ports   []int // blocked for TCP and UDP, by the receiver's port; sorted
	loss    int   // percent of packets
	delay   time.Duration
	rate    int64 // bytes per second; 0: unlimited
}

func (l *link) slow() bool { return l.delay > 0 || l.rate > 0 }

// Block starts or stops dropping all packets from one node to another, in that direction
// only. A node is one of [Lab.Nodes], or "client" for the caller's namespace.
func (l *Lab) Block(from, to string, on bool) error {
	return l.change(from, to, func(s *link) { s.blocked = on })
}

// BlockPort is [Lab.Block] for TCP and UDP packets to one port, 1 to 65535.
func (l *Lab) BlockPort(from, to string, port int, on bool) error {
	if port < 1 || port > 65535 {
		return fmt.Errorf("port is %d, allowed 1 to 65535", port)
	}
	return l.change(from, to, func(s *link) {
		s.ports = slices.DeleteFunc(slices.Clone(s.ports), func(p int) bool { return p == port })
		if on {
			s.ports = append(s.ports, port)
			slices.Sort(s.ports)
		}
	})
}

// Lose drops a percentage of the packets at random. Zero restores the link.
func (l *Lab) Lose(from, to string, percent int) error {
	if percent < 0 || percent > 100 {
		return fmt.Errorf("loss is %d%%, allowed 0 to 100", percent)
	}
	return l.change(from, to, func(s *link) { s.loss = percent })
}

// Slow delays each packet by up to 1 min and limits the bandwidth to at least 1000
// bytes/s. Zero disables either. Like tc-netem, it drops packets beyond a queue of 1000.
func (l *Lab) Slow(from, to string, delay time.Duration, bytesPerSecond int64) error {
	if delay < 0 || delay > time.Minute {
		return fmt.Errorf("delay is %s, allowed 0 to 1m", delay)
	}
	if bytesPerSecond != 0 && bytesPerSecond < 1000 {
		return fmt.Errorf("rate is %d bytes per second, allowed 0 or at least 1000", bytesPerSecond)
	}
	return l.change(from, to, func(s *link) { s.delay, s.rate = delay, bytesPerSecond })
}

func (l *Lab) change(from, to string, edit func(*link)) error {
	return l.onLink(from, to, func(direction pair, addresses flow) error { return l.network.change(direction, addresses, edit) })
}

// Carried returns how many packets a slow link has delivered and dropped so far.
func (l *Lab) Carried(from, to string) (passed, dropped int64, err error) {
	err = l.onLink(from, to, func(_ pair, addresses flow) error {
		passed, dropped = l.network.relay.counts(addresses)
		return nil
	})
	return passed, dropped, err
}

// onLink checks that a link exists, and calls do with its nodes and their addresses.
func (l *Lab) onLink(from, to string, do func(pair, flow) error) error {
	n := l.network
	if n == nil {
		return ErrNoNetwork
	}
	for _, node := range []string{from, to} {
		if n.number(node) < 0 {
			return fmt.Errorf("no node %q: there are %s", node, strings.Join(n.nodes, ", "))
		}
	}
	if from == to {
		return errors.New("a node reaches itself without the network")
	}
	return do(pair{from, to}, flow{netip.MustParseAddr(n.address(from)), netip.MustParseAddr(n.address(to))})
}

func (n *network) change(direction pair, addresses flow, edit func(*link)) error {
	// Held during the changes, so that the router always matches n.links.
	n.mu.Lock()
	defer n.mu.Unlock()
	now := n.links[direction]
	want := now
	edit(&want)
	if want.blocked != now.blocked {
		if err := n.rules.set(want.blocked, rule{flow: addresses, priority: blockPriority}); err != nil {
			return err
		}
		now.blocked = want.blocked
		n.links[direction] = now
	}
	if want.loss != now.loss || !slices.Equal(want.ports, now.ports) {
		before := now
		now.loss, now.ports = want.loss, want.ports
		n.links[direction] = now
		if err := n.filter(); err != nil {
			n.links[direction] = before
			return err
		}
	}
	if want.delay != now.delay || want.rate != now.rate {
		if want.slow() {
			n.relay.set(addresses, want.delay, want.rate)
		}
		if want.slow() != now.slow() {
			// The rule matches only packets from the node's own interface, not those that the relay
			// sends back. Packets still queued when the link is restored leave on time.
			detour := rule{flow: addresses, input: direction.from, table: relayTable, priority: relayPriority}
			if err := n.rules.set(want.slow(), detour); err != nil {
				return err
			}
		}
		n.links[direction] = want
	}
	return nil
}

// drop is a rule of the router's packet filter. Its comment identifies it, because nft
// reformats the match.
type drop struct{ match, comment string }

// drops returns the filter rules of one link. The caller holds mu.
func (n *network) drops(direction pair) []drop {
	s := n.links[direction]
	var list []drop
	add := func(match, what string, value int) {
		list = append(list, drop{match, fmt.Sprintf("%s to %s, %s %d", direction.from, direction.to, what, value)})
	}
	for _, port := range s.ports {
		add(fmt.Sprintf("meta l4proto { tcp, udp } th dport %d", port), "port", port)
	}
	switch {
	case s.loss == 100:
		add("", "percent", s.loss)
	case s.loss > 0:
		add(fmt.Sprintf("numgen random mod 100 < %d", s.loss), "percent", s.loss)
	}
	return list
}

// filter replaces the router's packet filter with the rules of all links, in one
// transaction.
func (n *network) filter() error {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	var rules strings.Builder
	fmt.Fprintf(&rules, "table ip %[1]s\ndelete table ip %[1]s\ntable ip %[1]s {\n chain forward {\n"+
		"  type filter hook forward priority 0; policy accept;\n", filterTable)
	for direction := range n.links { // in any order: a packet matches only its own link
		for _, d := range n.drops(direction) {
			// Filter each packet once, not again when it leaves the relay.
			fmt.Fprintf(&rules, "  iifname != %q ip saddr %s ip daddr %s %s drop comment %q\n",
				relayLink, n.address(direction.from), n.address(direction.to), d.match, d.comment)
		}
	}
	rules.WriteString(" }\n}\n")
	_, err := n.onRouter(ctx, rules.String(), "nft", "-f", "-")
	return err
}
