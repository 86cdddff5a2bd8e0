// Package addressguard keeps the catalog's address policy current, so that no endpoint can be a
// listener of an edge, of etcd or of Consul, or lie in registration.denied_addresses.
package addressguard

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
	"syscall"
	"time"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/members"
	"github.com/grayfed/grayfed/federation/wait"
)

const (
	refreshInterval = 30 * time.Second
	retryInterval   = time.Second
	etcdTimeout     = 500 * time.Millisecond
)

// Guard maintains the policy. The registry sends edges to the guard instead of directly to the
// members, so that their listeners are denied before any later instance arrives. All exported
// fields are required.
type Guard struct {
	*members.Set
	Bootstrap   *config.Bootstrap
	Catalog     *federation.Catalog
	Self        federation.Edge
	Bound       []string                                // ip:port of each of this edge's sockets
	EtcdMembers func(context.Context) ([]string, error) // returns their URLs

	mu      sync.Mutex
	machine []netip.Addr              // addresses of this machine
	etcd    []string                  // URLs of etcd's members
	denied  map[netip.AddrPort]string // listeners in the current policy, with their owners
}

// Init sets the first policy and returns this edge's [federation.Edge.Listeners]. With an error,
// they lack the sockets that are bound to every address.
func (g *Guard) Init() (listeners string, err error) {
	g.machine, err = MachineAddresses()
	g.Update()
	return g.ownListeners(), err
}

// PutEdge records an edge's registration and denies its listeners.
func (g *Guard) PutEdge(e federation.Edge) {
	g.Set.PutEdge(e)
	g.Update()
}

// Update replaces the policy if any listener has changed.
func (g *Guard) Update() {
	g.mu.Lock() // held until the catalog has the policy, so that policies arrive in order
	defer g.mu.Unlock()
	denied := g.storeListeners()
	ports, networks := g.Bootstrap.Registration.Denied()
	for _, port := range ports {
		denied[port] = max(denied[port], "") // keeps the owner, if one is known
	}
	g.Self.Listeners = g.ownListeners()
	for _, e := range append(g.Registrations(), g.Self) {
		sameNetwork := g.Bootstrap.ReachOf(e.Zone) != config.ReachGateway
		gossip, _ := netip.ParseAddrPort(e.Gossip) // gossip.advertise is always ip:port
		for _, l := range listenersOf(&e) {
			// An edge in another network may share addresses with machines in this one. Deny only
			// the addresses at which this edge reaches it.
			if sameNetwork || !l.Addr().IsLoopback() && (l.Addr() == gossip.Addr() || l.String() == e.Peer) {
				denied[l] = max(denied[l], "edge "+e.ID) // the same owner in any order of edges
			}
		}
	}
	if !maps.Equal(denied, g.denied) {
		g.denied = denied
		g.Catalog.SetAddressPolicy(federation.NewAddressPolicy(denied, networks...))
	}
}

// Refresh looks up the addresses of this machine and of etcd's members. If a lookup fails, its
// previous result is kept.
func (g *Guard) Refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, etcdTimeout)
	defer cancel()
	etcd, etcdErr := g.EtcdMembers(ctx)
	machine, machineErr := MachineAddresses()
	g.mu.Lock()
	if etcdErr == nil {
		g.etcd = etcd
	}
	if machineErr == nil {
		g.machine = machine
	}
	g.mu.Unlock()
	g.Update()
	return errors.Join(etcdErr, machineErr)
}

// Run calls Refresh periodically until ctx ends.
func (g *Guard) Run(ctx context.Context) error {
	for {
		delay := refreshInterval
		if g.Refresh(ctx) != nil { // the registry logs outages of etcd
			delay = retryInterval
		}
		if !wait.Sleep(ctx, delay) {
			return nil
		}
	}
}

// IsVacant reports whether an instance is certainly not serving at its address: the address is
// denied, or its host refuses connections. A timeout proves nothing, and addresses in other
// networks cannot be checked.
func (g *Guard) IsVacant(ctx context.Context, i *federation.Instance) bool {
	if g.Catalog.DenyAddress(i.Zone, i.Address) != "" {
		return true
	}
	if g.Bootstrap.ReachOf(i.Zone) == config.ReachGateway {
		return false
	}
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", i.Address)
	if err == nil {
		_ = conn.Close()
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// ownListeners returns Bound, with each wildcard address replaced by the machine's addresses.
func (g *Guard) ownListeners() string {
	var list []string
	for _, text := range g.Bound {
		switch l, err := netip.ParseAddrPort(text); {
		case err != nil || l.Port() == 0:
		case l.Addr().IsUnspecified():
			for _, addr := range g.machine {
				list = append(list, netip.AddrPortFrom(addr, l.Port()).String())
			}
		default:
			list = append(list, text)
		}
	}
	return strings.Join(list, " ")
}

// MachineAddresses returns the addresses of this machine's active interfaces, except link-local
// ones. Kubernetes keeps the addresses of its services on an interface that is not active.
func MachineAddresses() ([]netip.Addr, error) {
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

// storeListeners returns the ports of etcd, Consul and Redis, on every address: other machines run them
// as well, and listen on addresses that this edge does not know. Ports that are usually shared are
// denied only where they are configured by IP address.
func (g *Guard) storeListeners() map[netip.AddrPort]string {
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
	for _, address := range slices.Concat(g.etcd, g.Bootstrap.Etcd.Endpoints) {
		add("etcd", address)
	}
	add("etcd", "http://:2380") // for other members
	add("etcd", "http://:2381") // often for metrics
	if g.Bootstrap.Consul != nil {
		add("Consul", g.Bootstrap.Consul.Address)
		for _, port := range [...]string{"8300", "8301", "8302", "8500", "8501", "8502", "8503", "8600"} {
			add("Consul", "http://:"+port)
		}
	}
	if redis := g.Bootstrap.Redis; redis != nil {
		for _, address := range redis.Addresses {
			add("Redis", "redis://"+address)
		}
	}
	return listeners
}

// listenersOf returns the listeners that an edge has registered, and its advertised addresses.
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
