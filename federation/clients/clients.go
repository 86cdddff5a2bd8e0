// Package clients counts the connections of unauthenticated clients, so that a full listener
// can close a connection of the client that has the most.
package clients

import "net/netip"

// Counts holds the number of connections per client. An attacker can use any address of an
// IPv6 /64 network, but a whole data centre may also share one. So networks are compared
// first, then the addresses within a network.
type Counts struct {
	addresses, networks map[netip.Addr]int // an IPv4 address is a network of its own
}

// New returns empty counts.
func New() *Counts {
	return &Counts{addresses: make(map[netip.Addr]int), networks: make(map[netip.Addr]int)}
}

// Add counts a connection.
func (c *Counts) Add(address netip.Addr) {
	c.addresses[address]++
	c.networks[networkOf(address)]++
}

// Remove undoes Add.
func (c *Counts) Remove(address netip.Addr) {
	remove(c.addresses, address)
	remove(c.networks, networkOf(address))
}

func remove(counts map[netip.Addr]int, key netip.Addr) {
	if counts[key]--; counts[key] == 0 {
		delete(counts, key)
	}
}

// Of returns the number of connections from an address.
func (c *Counts) Of(address netip.Addr) int { return c.addresses[address] }

// Largest selects the addresses that should give up a connection for a new client. more
// reports whether they have more connections than the new client would then have. Otherwise
// they have at least as many.
func (c *Counts) Largest(newcomer netip.Addr) (among func(netip.Addr) bool, more bool) {
	network, most := networkOf(newcomer), 0
	for _, count := range c.networks {
		most = max(most, count)
	}
	compared := func(a netip.Addr) bool { return c.networks[networkOf(a)] == most }
	if most <= c.networks[network]+1 {
		own := func(a netip.Addr) bool { return networkOf(a) == network }
		if c.most(own) <= c.addresses[newcomer]+1 {
			return compared, false
		}
		compared = own
	}
	mostOfOne := c.most(compared)
	return func(a netip.Addr) bool { return c.addresses[a] == mostOfOne && compared(a) }, true
}

// most returns the highest count among the selected addresses.
func (c *Counts) most(among func(netip.Addr) bool) (most int) {
	for address, count := range c.addresses {
		if count > most && among(address) {
			most = count
		}
	}
	return most
}

func networkOf(address netip.Addr) netip.Addr {
	if address.Is6() {
		network, _ := address.Prefix(64) // it fails for other sizes only
		return network.Addr()
	}
	return address
}
