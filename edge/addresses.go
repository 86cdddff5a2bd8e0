package edge

import (
	"cmp"
	"context"
	"net"
	"net/netip"

	"github.com/grayfed/grayfed/edge/addressguard"
	"github.com/grayfed/grayfed/federation"
)

// advertise completes self with the addresses at which others reach the bound sockets.
func (e *Edge) advertise(context.Context) error {
	b, data := e.bootstrap, e.data.mainListener().Address()
	scheme := "http://"
	if b.Admin.TLS.CertFile != "" {
		scheme = "https://"
	}
	e.self.Data, e.self.Admin = e.advertised(data), scheme+e.advertised(e.admin.Address())
	if f := b.Failover; f != nil {
		bound, addresses := data.(*net.TCPAddr).AddrPort(), f.Addresses
		if len(addresses) == 0 {
			addresses = []netip.Addr{bound.Addr().Unmap()}
		}
		e.self.DNSEntry = federation.DNSEntry{
			Role: f.Role, Addresses: federation.AddressesOf(addresses), Port: cmp.Or(uint16(f.Port), bound.Port()),
			Weight: f.Weight, TLS: b.Listen.TLS != nil,
		}
	}
	return nil
}

// advertised returns the host:port of a socket, with the gossip host instead of a wildcard address.
func (e *Edge) advertised(socket net.Addr) string {
	host, port, _ := net.SplitHostPort(socket.String())
	if net.ParseIP(host).IsUnspecified() {
		host, _, _ = net.SplitHostPort(e.bootstrap.Gossip.Advertise) // validated
	}
	return net.JoinHostPort(host, port)
}

func (e *Edge) newAddressGuard(context.Context) (err error) {
	bound := []string{e.admin.Address().String(), e.bootstrap.Gossip.Bind}
	for _, l := range e.allListeners() {
		bound = append(bound, l.Address().String())
	}
	if health := e.admin.HealthAddress(); health != nil {
		bound = append(bound, health.String())
	}
	if c := e.bootstrap.DNS; c != nil {
		bound = append(bound, c.Address)
	}
	e.addresses = &addressguard.Guard{
		Set: e.members, Bootstrap: e.bootstrap, Catalog: e.catalog, Self: e.self, Bound: bound,
		EtcdMembers: func(ctx context.Context) ([]string, error) { return e.registry.MemberURLs(ctx) },
	}
	if e.self.Listeners, err = e.addresses.Init(); err != nil {
		e.log.Warn("cannot list this machine's addresses, so instances may register at this edge's own ports", "error", err)
	}
	return nil
}
