package dns

import (
	"net"
	"net/netip"
	"strconv"

	"github.com/grayfed/grayfed/federation"
)

// Upstream is the origin of a URL that a route uses instead of a declared service.
type Upstream struct {
	Host     string // a DNS name without a final dot, or an IP address; lower case
	Port     uint16
	Protocol federation.Protocol
}

// Service returns the name of the upstream's service in the catalog: "host:port", with an IPv6
// address in brackets. No registered service can have such a name.
func (u Upstream) Service() string {
	return net.JoinHostPort(u.Host, strconv.Itoa(int(u.Port)))
}

// source returns the name under which the catalog keeps the upstream's instances.
func (u Upstream) source() string { return "dns " + u.Service() }

// instances returns an instance for each address. They count as part of this edge's zone, because
// DNS does not say where an address is.
func (u Upstream) instances(addrs []netip.Addr, here federation.Locality, owner string) []*federation.Instance {
	instances := make([]*federation.Instance, len(addrs))
	for n, addr := range addrs {
		address := netip.AddrPortFrom(addr, u.Port).String()
		instances[n] = &federation.Instance{
			Key:      federation.Key{Service: u.Service(), ID: address},
			Locality: here,
			Address:  address,
			Weight:   federation.DefaultWeight,
			Protocol: u.Protocol,
			Owner:    owner,
		}
	}
	return instances
}
