package edge

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry"
)

// addressGuard keeps the catalog's address policy up to date: no endpoint may be a listener of
// an edge, of etcd or of Consul, or in registration.denied_addresses. It takes the registered
// edges in place of the peers, so that their listeners are known before the instances that the
// registry brings after them.
type addressGuard struct {
	*peers
	edge *Edge

	mu      sync.Mutex
	machine []netip.Addr              // mu; addresses of this machine
	members []string                  // mu; URLs of etcd's members
	denied  map[netip.AddrPort]string // mu; listeners of the current policy, with their owners
}

var _ registry.EdgeSink = (*addressGuard)(nil)

// PutEdge implements [registry.EdgeSink].
func (g *addressGuard) PutEdge(e federation.Edge) {
	g.peers.PutEdge(e)
	g.update()
}

// update replaces the policy if any listener has changed.
func (g *addressGuard) update() {
	g.mu.Lock() // until the catalog has the policy: a later one must not come first
	defer g.mu.Unlock()
	denied := storeListeners(g.edge.bootstrap, g.members)
	ports, networks := g.edge.bootstrap.Registration.Denied()
	for _, port := range ports {
		denied[port] = max(denied[port], "") // keeps the owner, if one is known
	}
	self := g.edge.self
	self.Listeners = g.edge.listeners(g.machine)
	for _, e := range append(g.registrations(), self) {
		owner := "edge " + e.ID
		elsewhere := g.edge.throughPeers(e.Zone)
		gossip, _ := netip.ParseAddrPort(e.Gossip) // it is ip:port, as gossip.advertise
		for _, l := range listenersOf(&e) {
			// Other machines may have the edge's addresses in this network, except for those at which
			// this edge reaches it.
			if !elsewhere || !l.Addr().IsLoopback() && (l.Addr() == gossip.Addr() || l.String() == e.Peer) {
				denied[l] = max(denied[l], owner) // zones may use the same addresses; the order is random
			}
		}
	}
	if !maps.Equal(denied, g.denied) {
		g.denied = denied
		g.edge.catalog.SetAddressPolicy(federation.NewAddressPolicy(denied, networks...))
	}
}

const (
	lookEvery   = 30 * time.Second
	lookAgain   = time.Second // after a failure
	membersWait = 500 * time.Millisecond
)

// look finds out which addresses this machine has and where etcd's members listen. What it cannot
// find out stays as it was.
func (g *addressGuard) look(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, membersWait)
	defer cancel()
	members, err := g.edge.registry.MemberURLs(ctx)
	machine, machineErr := machineAddresses()
	g.mu.Lock()
	if err == nil {
		g.members = members
	}
	if machineErr == nil {
		g.machine = machine
	}
	g.mu.Unlock()
	g.update()
	return errors.Join(err, machineErr)
}

// follow looks again and again until ctx ends.
func (g *addressGuard) follow(ctx context.Context) error {
	for {
		wait := lookEvery
		if g.look(ctx) != nil { // the registry reports an etcd that does not answer
			wait = lookAgain
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(wait):
		}
	}
}

// listeners returns the addresses of all ports of this edge. A port on every address has one for
// each address of the machine.
func (e *Edge) listeners(machine []netip.Addr) string {
	p := e.bootstrap
	bound := []string{e.admin.Address().String(), p.Gossip.Bind}
	for _, l := range e.data.listeners {
		bound = append(bound, l.Address().String())
	}
	if health := e.admin.HealthAddress(); health != nil {
		bound = append(bound, health.String())
	}
	if e.peer.listener != nil {
		bound = append(bound, e.peer.listener.Address().String())
	}
	if p.DNS != nil {
		bound = append(bound, p.DNS.Address)
	}
	var list []string
	for _, text := range bound {
		l, err := netip.ParseAddrPort(text)
		switch {
		case err != nil || l.Port() == 0:
		case l.Addr().IsUnspecified():
			for _, addr := range machine {
				list = append(list, netip.AddrPortFrom(addr, l.Port()).String())
			}
		default:
			list = append(list, text)
		}
	}
	return strings.Join(list, " ")
}

// machineAddresses returns the addresses of this machine's active interfaces, except link-local
// ones. Kubernetes keeps the addresses of its services on an interface that is not active.
func machineAddresses() ([]netip.Addr, error) {
	interfaces, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("list the addresses of this machine: %w", err)
	}
	var list []netip.Addr
	for _, i := range interfaces {
		if i.Flags&net.FlagUp == 0 {
			continue
		}
		addresses, err := i.Addrs()
		if err != nil {
			return nil, fmt.Errorf("list the addresses of %s: %w", i.Name, err)
		}
		for _, a := range addresses {
			if prefix, err := netip.ParsePrefix(a.String()); err == nil && !prefix.Addr().IsLinkLocalUnicast() {
				list = append(list, prefix.Addr())
			}
		}
	}
	return list, nil
}

// storeListeners returns the ports of etcd and Consul, on every address: other machines run them
// as well, and listen on addresses that nobody here knows. Ports that are usually shared are
// denied only where they are configured by IP address.
func storeListeners(p *config.Bootstrap, members []string) map[netip.AddrPort]string {
	listeners := make(map[netip.AddrPort]string)
	add := func(owner, address string) {
		u, err := url.Parse(address)
		if err != nil {
			return
		}
		port, err := strconv.ParseUint(u.Port(), 10, 16)
		if err != nil || port == 0 {
			return
		}
		on := netip.IPv4Unspecified()
		switch port {
		case 80, 443, 8080, 8443:
			if on, err = netip.ParseAddr(u.Hostname()); err != nil {
				return
			}
		}
		listeners[netip.AddrPortFrom(on, uint16(port))] = owner
	}
	for _, address := range slices.Concat(members, p.Etcd.Endpoints) {
		add("etcd", address)
	}
	add("etcd", "http://:2380") // for other members
	add("etcd", "http://:2381") // often for metrics
	if p.Consul != nil {
		add("Consul", p.Consul.Address)
		for _, port := range [...]string{"8300", "8301", "8302", "8500", "8501", "8502", "8503", "8600"} {
			add("Consul", "http://:"+port)
		}
	}
	return listeners
}

// listenersOf returns the listeners that an edge has registered, and where others reach them.
func listenersOf(e *federation.Edge) (list []netip.AddrPort) {
	texts := append(strings.Fields(e.Listeners), e.Data, e.Gossip, e.Peer)
	if admin, err := url.Parse(e.Admin); err == nil {
		texts = append(texts, admin.Host)
	}
	for _, text := range texts {
		if l, err := netip.ParseAddrPort(text); err == nil && !l.Addr().IsUnspecified() {
			list = append(list, l)
		}
	}
	return list
}
