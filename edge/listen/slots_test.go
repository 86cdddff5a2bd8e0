package listen

import (
	"fmt"
	"net"
	"net/netip"
	"testing"

	"github.com/grayfed/grayfed/edge/exchange"
)

// TestPlacesOfManyClients: several hosts together cannot take all connections either.
func TestPlacesOfManyClients(t *testing.T) {
	const limit = 5000
	p := NewSlots(limit, false)
	var id uint64
	enter := func(client string) bool {
		id++
		conn, _ := net.Pipe()
		return p.Enter(conn, exchange.Conn{ID: id, Remote: netip.AddrPortFrom(netip.MustParseAddr(client), 1)})
	}
	enter("10.0.1.1")
	for range MaxUnauthenticated {
		enter("10.0.1.2")
	}
	if n, others := p.clients.Of(netip.MustParseAddr("10.0.1.1")), p.clients.Of(netip.MustParseAddr("10.0.1.2")); n != 1 || others != MaxUnauthenticated-1 {
		t.Errorf("one client has %d connections, the other %d", n, others)
	}
	for n := range 3 * MaxUnauthenticated {
		if !enter(netip.AddrFrom4([4]byte{10, 0, 0, byte(n % 32)}).String()) {
			t.Fatalf("connection %d is refused", n)
		}
	}
	if len(p.unauthenticated) != MaxUnauthenticated || p.Evictions() != id-MaxUnauthenticated {
		t.Errorf("%d unauthenticated, %d replaced", len(p.unauthenticated), p.Evictions())
	}
	for n := range id {
		p.Leave(n + 1)
	}
	if len(p.unauthenticated) != 0 {
		t.Errorf("left behind: %d unauthenticated", len(p.unauthenticated))
	}
}

// TestPlacesOfOwners: who has most connections gives them up for others, idle ones first.
func TestPlacesOfOwners(t *testing.T) {
	const limit, busy = 100, 7
	p := NewSlots(limit, false)
	var id uint64
	identify := func(owner string) (keep bool) {
		id++
		conn, _ := net.Pipe()
		if !p.Enter(conn, exchange.Conn{ID: id, Remote: netip.MustParseAddrPort("10.0.0.1:1")}) {
			t.Fatalf("connection %d is refused", id)
		}
		return p.Authenticate(id, owner)
	}
	for n := range limit {
		if keep := identify("many"); keep != (n < limit/2) {
			t.Errorf("with %d others, a connection stays open: %t", n, keep)
		}
		if id != busy {
			p.SetIdle(id)
		}
	}
	for n := range limit/2 - 1 {
		if keep := identify("few"); !keep {
			t.Errorf("connection %d of another owner does not stay open", n)
		}
	}
	if p.authenticated[busy] == nil {
		t.Error("a connection with a request had to make room although others were idle")
	}
	if p.owners["many"] != limit/2+1 || p.Evictions() != limit/2-1 {
		t.Errorf("%v, %d replaced", p.owners, p.Evictions())
	}
	for n := range id {
		p.Leave(n + 1)
	}
	if len(p.authenticated) != 0 || len(p.owners) != 0 {
		t.Errorf("left behind: %v", p.owners)
	}
}

// TestUnfinishedHandshakes: hosts that together take all places with unfinished handshakes keep no
// other client out, not even in the same IPv6 network. Where each client has one, all may finish theirs.
func TestUnfinishedHandshakes(t *testing.T) {
	for name, c := range map[string]struct {
		address  func(n int) string
		newcomer string
		want     bool
	}{
		"one host":                     {func(int) string { return "10.0.0.1" }, "10.0.0.2", true},
		"four hosts":                   {func(n int) string { return fmt.Sprintf("10.0.0.%d", n%4) }, "10.0.1.1", true},
		"one host of the same network": {func(int) string { return "2001:db8::1" }, "2001:db8::2", true},
		"many addresses":               {func(n int) string { return fmt.Sprintf("2001:db8::%x", n) }, "2001:db8:0:1::1", true},
		"one each":                     {func(n int) string { return fmt.Sprintf("10.0.%d.%d", n>>8, n&0xff) }, "10.1.0.1", false},
	} {
		p := NewSlots(5000, true)
		enter := func(id int, address string) bool {
			conn, _ := net.Pipe() // looks as if its client had just sent something
			return p.Enter(conn, exchange.Conn{ID: uint64(id), Remote: netip.AddrPortFrom(netip.MustParseAddr(address), 1)})
		}
		for n := range MaxUnauthenticated {
			if !enter(n, c.address(n)) {
				t.Fatalf("%s: connection %d is refused", name, n)
			}
		}
		if got := enter(MaxUnauthenticated, c.newcomer); got != c.want {
			t.Errorf("%s: another client gets in: %t", name, got)
		}
	}
}
