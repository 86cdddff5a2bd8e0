package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

const (
	// dnsClients is the number of simulated clients, each with its own DNS cache. A single
	// one would send everything to one edge at a time.
	dnsClients = 16
	// dnsTimeout is how long clients wait for one server before they ask the next.
	dnsTimeout = 300 * time.Millisecond
)

var errNoDNS = errors.New("no server answers")

// resolvers holds the simulated DNS clients, which take turns.
type resolvers struct {
	turn atomic.Uint64
	all  []*resolver
}

// next returns the index of the edge that the next client resolves.
func (r *resolvers) next(ctx context.Context) (edge int, err error) {
	return r.all[(r.turn.Add(1)-1)%uint64(len(r.all))].edge(ctx)
}

// resolver is one client's DNS cache. It honours the TTL, tries the next server when one
// fails, and stays with a server that answers.
type resolver struct {
	name    dnsmessage.Name
	servers []string
	edges   map[netip.Addr]int
	timeout time.Duration // per server

	mu      sync.Mutex // held during a query, so the client's other requests wait too
	server  int        // index of the server that answered last
	cached  int        // index of the edge
	expires time.Time
}

func newResolvers(t *Target) (*resolvers, error) {
	name, err := dnsmessage.NewName(strings.TrimSuffix(t.DNS.Name, ".") + ".")
	if err != nil {
		return nil, fmt.Errorf("DNS name %q: %w", t.DNS.Name, err)
	}
	edges, err := t.addresses()
	if err != nil {
		return nil, err
	}
	r := new(resolvers)
	for n := range dnsClients {
		r.all = append(r.all, &resolver{name: name, servers: t.DNS.Servers, edges: edges, timeout: dnsTimeout, server: n % len(t.DNS.Servers)})
	}
	return r, nil
}

// addresses maps the addresses that DNS may return to edge indexes.
func (t *Target) addresses() (map[netip.Addr]int, error) {
	all := make(map[netip.Addr]int)
	for n, e := range t.Edges {
		list := e.Addresses
		if len(list) == 0 {
			u, err := url.Parse(e.Data)
			if err != nil {
				return nil, fmt.Errorf("edge of %s: %w", e.Zone, err)
			}
			addr, err := netip.ParseAddr(u.Hostname())
			if err != nil {
				return nil, fmt.Errorf(`edge of %s: its data URL has no IP address, so "addresses" must list what DNS returns for it`, e.Zone)
			}
			list = []netip.Addr{addr}
		}
		for _, addr := range list {
			if other, taken := all[addr.Unmap()]; taken {
				return nil, fmt.Errorf("the edges of %s and %s have the same address %s, so DNS cannot tell them apart",
					t.Edges[other].Zone, e.Zone, addr)
			}
			all[addr.Unmap()] = n
		}
	}
	return all, nil
}

func (r *resolver) edge(ctx context.Context) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Now().Before(r.expires) {
		return r.cached, nil
	}
	var last error
	for range r.servers {
		addr, ttl, err := r.ask(ctx, r.servers[r.server])
		if err == nil {
			edge, ok := r.edges[addr]
			if !ok {
				return 0, fmt.Errorf("answered %s, which is not an edge of the target", addr)
			}
			r.cached, r.expires = edge, time.Now().Add(ttl)
			return edge, nil
		}
		last = err
		r.server = (r.server + 1) % len(r.servers)
	}
	return 0, last
}

// ask queries a server for an A record, and for AAAA if there is none.
func (r *resolver) ask(ctx context.Context, server string) (netip.Addr, time.Duration, error) {
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "udp", server)
	if err != nil {
		return netip.Addr{}, 0, errNoDNS
	}
	defer func() { _ = conn.Close() }() // a datagram socket
	if err := conn.SetDeadline(time.Now().Add(r.timeout)); err != nil {
		return netip.Addr{}, 0, errNoDNS
	}
	for _, kind := range []dnsmessage.Type{dnsmessage.TypeA, dnsmessage.TypeAAAA} {
		addr, ttl, err := query(conn, r.name, kind)
		if err != nil || addr.IsValid() {
			return addr, ttl, err
		}
	}
	return netip.Addr{}, 0, errors.New("empty answer")
}

// query returns the first address of the response, or the zero address if it has none.
func query(conn net.Conn, name dnsmessage.Name, kind dnsmessage.Type) (netip.Addr, time.Duration, error) {
	id := uint16(rand.Uint32())
	message := dnsmessage.Message{
		Header:    dnsmessage.Header{ID: id, RecursionDesired: true},
		Questions: []dnsmessage.Question{{Name: name, Type: kind, Class: dnsmessage.ClassINET}},
	}
	packed, err := message.Pack()
	if err != nil {
		return netip.Addr{}, 0, fmt.Errorf("make a query: %w", err)
	}
	if _, err := conn.Write(packed); err != nil {
		return netip.Addr{}, 0, errNoDNS
	}
	for buffer := make([]byte, 4096); ; {
		n, err := conn.Read(buffer)
		if err != nil {
			return netip.Addr{}, 0, errNoDNS
		}
		var p dnsmessage.Parser
		if header, err := p.Start(buffer[:n]); err == nil && header.Response && header.ID == id {
			return firstAddress(&p, header.RCode)
		}
	}
}

func firstAddress(p *dnsmessage.Parser, code dnsmessage.RCode) (addr netip.Addr, ttl time.Duration, err error) {
	if code != dnsmessage.RCodeSuccess {
		return addr, 0, fmt.Errorf("answered %s", code)
	}
	skipped := p.SkipAllQuestions()
	answers, err := p.AllAnswers()
	if skipped != nil || err != nil {
		return addr, 0, errors.New("malformed answer")
	}
	for _, resource := range answers {
		ttl := time.Duration(resource.Header.TTL) * time.Second
		switch body := resource.Body.(type) {
		case *dnsmessage.AResource:
			return netip.AddrFrom4(body.A), ttl, nil
		case *dnsmessage.AAAAResource:
			return netip.AddrFrom16(body.AAAA).Unmap(), ttl, nil
		}
	}
	return addr, 0, nil
}
