package listen

import (
	"cmp"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/socket"
	"github.com/grayfed/grayfed/federation/clients"
)

const (
	// MaxUnauthenticated limits the unauthenticated connections. At 2,000 TLS handshakes per
	// second, they are half a second's work.
	MaxUnauthenticated = 1024
	// maxCandidates is how many connections are examined for an eviction.
	maxCandidates = 16
	// stallTimeout is how long a step of a TLS handshake may take before the connection can
	// be evicted. It allows several round trips and a retransmission.
	stallTimeout = time.Second
)

// Slots shares a listener's connections fairly among its clients. Connections that have
// not authenticated with a token or a certificate have a separate quota. At the overall
// limit, the owner with the most connections loses one.
type Slots struct {
	limit              int  // of connections
	maxUnauthenticated int  // part of limit
	secure             bool // the listener has TLS

	mu              sync.Mutex
	unauthenticated []pendingConn         // mu; the oldest first
	clients         *clients.Counts       // mu; unauthenticated connections by client
	authenticated   map[uint64]*ownedConn // mu; by connection ID
	owners          map[string]int        // mu; number of authenticated connections
	evictions       uint64                // mu
}

// pendingConn is an unauthenticated connection.
type pendingConn struct {
	id     uint64
	client netip.Addr
	conn   net.Conn
}

// ownedConn is an authenticated connection.
type ownedConn struct {
	conn  net.Conn
	owner string
	busy  bool // with a request
}

var _ Gate = (*Slots)(nil)

// NewSlots returns slots for limit connections. The listener's own limit should be
// higher, because it counts an evicted connection until its request ends. secure means
// that it uses TLS.
func NewSlots(limit int, secure bool) *Slots {
	return &Slots{
		limit: limit, maxUnauthenticated: min(MaxUnauthenticated, limit/2), secure: secure,
		clients: clients.New(), authenticated: make(map[uint64]*ownedConn), owners: make(map[string]int),
	}
}

// Enter implements [Gate]. At a limit it evicts an older connection, because a new one is
// more likely to carry a request.
func (p *Slots) Enter(conn net.Conn, info exchange.Conn) bool {
	old, entered := p.enter(pendingConn{info.ID, info.Remote.Addr(), conn})
	if old != nil {
		_ = old.Close() // a legitimate client reconnects
	}
	return entered
}

func (p *Slots) enter(s pendingConn) (old net.Conn, entered bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case len(p.unauthenticated) >= p.maxUnauthenticated:
		n := p.evictionCandidate(s.client)
		if n < 0 {
			return nil, false
		}
		old = p.unauthenticated[n].conn
		p.remove(n)
		p.evictions++
	case len(p.unauthenticated)+len(p.authenticated) >= p.limit:
		id := p.ofLargestOwner()
		old = p.authenticated[id].conn
		p.release(id)
		p.evictions++
	}
	p.unauthenticated = append(p.unauthenticated, s)
	p.clients.Add(s.client)
	return old, true
}

// evictionCandidate returns the index of the unauthenticated connection to evict for a
// new one from client, or -1. It chooses among the clients with the most connections and
// prefers a stalled one: without unread bytes on cleartext, idle for stallTimeout with
// TLS. If no client has more than this one would have, only a stalled connection is
// evicted. Otherwise no handshake would finish when many clients connect at once, as
// after a restart.
func (p *Slots) evictionCandidate(client netip.Addr) int {
	among, more := p.clients.Largest(client)
	oldest, looked := -1, 0
	for n := range p.unauthenticated {
		other := &p.unauthenticated[n]
		if !among(other.client) {
			continue
		}
		if p.secure && socket.Stalled(other.conn, stallTimeout) || !p.secure && socket.Unread(other.conn) == 0 {
			return n
		}
		if more && oldest < 0 {
			oldest = n
		}
		if looked++; looked == maxCandidates {
			break
		}
	}
	return oldest
}

// ofLargestOwner returns a connection of the owner with the most connections, preferably an idle one.
func (p *Slots) ofLargestOwner() (id uint64) {
	most := slices.Max(slices.Collect(maps.Values(p.owners)))
	looked := 0
	for other, c := range p.authenticated {
		if p.owners[c.owner] < most {
			continue
		}
		id = other
		if looked++; !c.busy || looked == maxCandidates {
			break
		}
	}
	return id
}

// Authenticate records that a connection starts a request of owner. It reports whether
// the connection may stay open afterwards: slots must remain for unauthenticated
// connections and for owners with fewer.
func (p *Slots) Authenticate(id uint64, owner string) (keep bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.authenticated[id]
	if c == nil {
		n, found := p.indexOf(id)
		if !found {
			return false // it was evicted
		}
		c = &ownedConn{conn: p.unauthenticated[n].conn}
	}
	p.release(id)
	c.owner, c.busy = owner, true
	p.authenticated[id] = c
	p.owners[owner]++
	return len(p.authenticated) <= p.limit-p.maxUnauthenticated || p.owners[owner] < slices.Max(slices.Collect(maps.Values(p.owners)))
}

// SetIdle records that the request of a connection has ended.
func (p *Slots) SetIdle(id uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.authenticated[id]; c != nil {
		c.busy = false
	}
}

// Reset resets an authenticated connection.
func (p *Slots) Reset(id uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.authenticated[id]; c != nil {
		socket.Reset(c.conn)
	}
}

// CloseUnless closes the busy connections of owners that are no longer valid. Idle
// connections authenticate again with their next request.
func (p *Slots) CloseUnless(valid func(owner string) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for owner := range p.owners {
		if valid(owner) {
			continue
		}
		for _, c := range p.authenticated {
			if c.owner == owner && c.busy {
				_ = c.conn.Close()
			}
		}
	}
}

// Leave implements [Gate].
func (p *Slots) Leave(id uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.release(id)
}

// release frees a connection's slot, unless it was evicted. mu is held.
func (p *Slots) release(id uint64) {
	if n, found := p.indexOf(id); found {
		p.remove(n)
	}
	if c := p.authenticated[id]; c != nil {
		delete(p.authenticated, id)
		if p.owners[c.owner]--; p.owners[c.owner] == 0 {
			delete(p.owners, c.owner)
		}
	}
}

// indexOf returns the index of an unauthenticated connection.
func (p *Slots) indexOf(id uint64) (n int, found bool) {
	return slices.BinarySearchFunc(p.unauthenticated, id, func(s pendingConn, id uint64) int { return cmp.Compare(s.id, id) })
}

// remove deletes the unauthenticated connection at index n. mu is held.
func (p *Slots) remove(n int) {
	p.clients.Remove(p.unauthenticated[n].client)
	p.unauthenticated = slices.Delete(p.unauthenticated, n, n+1)
}

// Evictions returns the number of connections that were closed to admit others.
func (p *Slots) Evictions() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.evictions
}
