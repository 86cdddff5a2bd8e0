package federation

import (
	"net/netip"
	"slices"
)

// AddressPolicy decides which addresses get neither requests nor probes, so that nobody can
// register the federation's own ports or a cloud's metadata service. It is immutable.
type AddressPolicy struct {
	listeners map[netip.AddrPort]string
	loopback  map[uint16]string // on every loopback address
	anywhere  map[uint16]string // on every address
	networks  []netip.Prefix
}

// NewAddressPolicy returns a policy that denies listeners and whole networks. Each listener
// maps to its owner, such as "edge az1-edge". Networks, and listeners without an owner, come
// from the setting registration.denied_addresses. A listener on a loopback address is denied
// on all loopback addresses, and one on an unspecified address on every address. Unspecified,
// multicast and link-local addresses and metadata services are always denied.
func NewAddressPolicy(listeners map[netip.AddrPort]string, networks ...netip.Prefix) *AddressPolicy {
	p := &AddressPolicy{
		listeners: make(map[netip.AddrPort]string, len(listeners)),
		loopback:  make(map[uint16]string),
		anywhere:  make(map[uint16]string),
		networks:  networks,
	}
	for l, owner := range listeners {
		switch addr := l.Addr().Unmap(); {
		case addr.IsUnspecified():
			p.anywhere[l.Port()] = owner
		case addr.IsLoopback():
			p.loopback[l.Port()] = owner
		default:
			p.listeners[netip.AddrPortFrom(addr, l.Port())] = owner
		}
	}
	return p
}

// Deny returns why an address is denied, such as "link-local address", or "" if it is allowed.
func (p *AddressPolicy) Deny(address string) string {
	ap, ok := parseAddress(address)
	if !ok {
		return "address without an IP or a port"
	}
	reason := p.deny(ap.Addr(), ap.Port())
	for _, addr := range embedded(ap.Addr()) {
		if reason == "" && !thisNetwork.Contains(addr) { // zeros are not an embedded address
			reason = p.deny(addr, ap.Port())
		}
	}
	return reason
}

func (p *AddressPolicy) deny(addr netip.Addr, port uint16) string {
	switch {
	case thisNetwork.Contains(addr), addr.IsUnspecified():
		return "unspecified address"
	case addr.IsMulticast(), addr == broadcast:
		return "multicast or broadcast address"
	case addr.IsLinkLocalUnicast():
		return "link-local address"
	case inAny(metadata, addr):
		return "metadata service"
	}
	owner, found := p.listeners[netip.AddrPortFrom(addr, port)]
	if !found && addr.IsLoopback() {
		owner, found = p.loopback[port]
	}
	if !found {
		owner, found = p.anywhere[port]
	}
	switch {
	case owner != "":
		return "listener of " + owner
	case found, inAny(p.networks, addr):
		return "address in registration.denied_addresses"
	}
	return ""
}

var (
	thisNetwork = netip.MustParsePrefix("0.0.0.0/8") // Linux connects 0.0.0.0 to the local machine
	broadcast   = netip.MustParseAddr("255.255.255.255")

	// metadata services outside the link-local ranges.
	metadata = []netip.Prefix{
		netip.MustParsePrefix("100.100.100.200/32"),     // Alibaba
		netip.MustParsePrefix("fd00:100::100:200/128"),  // Alibaba
		netip.MustParsePrefix("168.63.129.16/32"),       // Azure
		netip.MustParsePrefix("192.0.0.192/32"),         // Oracle
		netip.MustParsePrefix("fd00:c1::a9fe:a9fe/128"), // Oracle
		netip.MustParsePrefix("fd00:ec2::/32"),          // AWS, with the credentials of EKS
		netip.MustParsePrefix("fd20:ce::254/128"),       // Google
		netip.MustParsePrefix("fd00:42::42/128"),        // Scaleway
		netip.MustParsePrefix("fd00:a9fe:a9fe::1/128"),  // Akamai
	}
	linkLocalMetadata = netip.MustParseAddr("169.254.169.254") // of most clouds

	// IPv6 addresses that end with an IPv4 address.
	endsWithIPv4 = []netip.Prefix{
		netip.MustParsePrefix("::/96"),           // IPv4-compatible, RFC 4291
		netip.MustParsePrefix("::ffff:0:0:0/96"), // IPv4-translated, RFC 2765
		netip.MustParsePrefix("64:ff9b::/96"),    // NAT64, RFC 6052
	}
	localNAT64 = netip.MustParsePrefix("64:ff9b:1::/48") // RFC 8215
	sixToFour  = netip.MustParsePrefix("2002::/16")      // RFC 3056
	teredo     = netip.MustParsePrefix("2001::/32")      // RFC 4380
)

func inAny(networks []netip.Prefix, addr netip.Addr) bool {
	return slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(addr) })
}

// embedded returns the IPv4 addresses that a translator or tunnel may derive from an address.
func embedded(addr netip.Addr) (list []netip.Addr) {
	if addr.Is4() || addr.IsLoopback() || addr.IsUnspecified() {
		return nil
	}
	b := addr.As16()
	at := func(w, x, y, z int) { list = append(list, netip.AddrFrom4([4]byte{b[w], b[x], b[y], b[z]})) }
	last := netip.AddrFrom4([4]byte(b[12:]))
	switch {
	case inAny(endsWithIPv4, addr),
		b[8]&^2 == 0 && b[9] == 0 && b[10] == 0x5e && b[11] == 0xfe, // ISATAP, RFC 5214
		last == linkLocalMetadata || inAny(metadata, last):          // perhaps behind a network-specific NAT64 prefix
		list = append(list, last)
	case localNAT64.Contains(addr): // with a prefix of 48, 56, 64 or 96 bits
		at(6, 7, 9, 10)
		at(7, 9, 10, 11)
		at(9, 10, 11, 12)
		at(12, 13, 14, 15)
	case sixToFour.Contains(addr):
		at(2, 3, 4, 5)
	case teredo.Contains(addr):
		at(4, 5, 6, 7) // the server
		list = append(list, netip.AddrFrom4([4]byte{^b[12], ^b[13], ^b[14], ^b[15]}))
	}
	return list
}
