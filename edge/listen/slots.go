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
	// MaxUnauthenticated bounds those whose client has not shown who it is. At 2,000 TLS
	// handshakes per second it is half a second's work.
	MaxUnauthenticated = 1024
	// maxCandidates is how many connections are looked at to find one that can make room.
	maxCandidates = 16
	// stallTimeout is how long a client may take for the next step of its TLS handshake when others
	// need its place: several round trips, and a repeated packet.
	stallTimeout = time.Second
)

// Slots shares the connections of a listener among its clients. Those that have not shown who
// they are, by a token or a certificate, have their own part of them. Of the others, the owner
// with most connections makes room if there are too many.
type Slots struct {
	limit              int  // of connections
	maxUnauthenticated int  // of limit
	secure             bool // the listener has TLS

	mu              sync.Mutex
	unauthenticated []pendingConn         // mu; the oldest first
	clients         *clients.Counts       // mu; of strangers
	authenticated   map[uint64]*ownedConn // mu; by the connection's number
	owners          map[string]int        // mu; number of identified connections
	evictions       uint64                // mu; connections that had to make room for others
}

// pendingConn is a connection whose client has not shown who it is.
type pendingConn struct {
	id     uint64
	client netip.Addr
	conn   net.Conn
}

// ownedConn is a connection whose client has shown who it is.
type ownedConn struct {
	conn  net.Conn
	owner string
	busy  bool // with a request
}

var _ Gate = (*Slots)(nil)

// NewSlots is for a limit of connections. That of the listener itself should be higher: a
// connection that had to make room counts there until its request has ended. secure says that the
// listener has TLS.
func NewSlots(limit int, secure bool) *Slots {
	return &Slots{
		limit: limit, maxUnauthenticated: min(MaxUnauthenticated, limit/2), secure: secure,
		clients: clients.New(), authenticated: make(map[uint64]*ownedConn), owners: make(map[string]int),
	}
}

// Enter implements [Gate]. At a limit, an older connection has to make room: new
// ones are mostly those that have something to say.
func (p *Slots) Enter(conn net.Conn, info exchange.Conn) bool {
	old, entered := p.enter(pendingConn{info.ID, info.Remote.Addr(), conn})
	if old != nil {
		_ = old.Close() // its client connects again, if it is a good one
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

// evictionCandidate returns the place of the connection that has to make room for a new one of client; -1:
// there is none. It is of those who have most, and if possible one that waits for its client: on
// cleartext, a request arrives with its connection, and behind TLS a client has patience for each
// step. If nobody has more than client would have, it must be such a one. Otherwise none of the
// clients would finish their handshake if too many connect at once, as after the restart of an edge.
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

// ofLargestOwner returns an identified connection of the owner that has most, one without a request
// if there are any.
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

// Authenticate notes that the client of a connection has shown who it is, and begins a request. It
// reports whether the connection may stay open after that: there must be room for strangers, and
// for owners with fewer connections.
func (p *Slots) Authenticate(id uint64, owner string) (keep bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.authenticated[id]
	if c == nil {
		n, found := p.indexOf(id)
		if !found {
			return false // it had to make room
		}
		c = &ownedConn{conn: p.unauthenticated[n].conn}
	}
	p.release(id)
	c.owner, c.busy = owner, true
	p.authenticated[id] = c
	p.owners[owner]++
	return len(p.authenticated) <= p.limit-p.maxUnauthenticated || p.owners[owner] < slices.Max(slices.Collect(maps.Values(p.owners)))
}

// SetIdle notes that the request of a connection has ended.
func (p *Slots) SetIdle(id uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.authenticated[id]; c != nil {
		c.busy = false
	}
}

// Reset resets a connection whose client has shown who it is.
func (p *Slots) Reset(id uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.authenticated[id]; c != nil {
		socket.Reset(c.conn)
	}
}

// CloseUnless closes the connections of owners that are not valid, if they have a request. The others
// show who they are with their next one.
func (p *Slots) CloseUnless(valid func(owner string) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for owner := range p.owners {
		if valid(owner) {
			continue
		}
		for _, c := range p.authenticated {
			if c.owner == owner && c.busy {
				_ = c.conn.Close() // nobody is left to be told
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

// release is called with the lock held. It does nothing if the connection had to make room.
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

// indexOf returns the place of a connection among the strangers.
func (p *Slots) indexOf(id uint64) (n int, found bool) {
	return slices.BinarySearchFunc(p.unauthenticated, id, func(s pendingConn, id uint64) int { return cmp.Compare(s.id, id) })
}

// remove is called with the lock held.
func (p *Slots) remove(n int) {
	p.clients.Remove(p.unauthenticated[n].client)
	p.unauthenticated = slices.Delete(p.unauthenticated, n, n+1)
}

// Evictions returns the number of connections that had to make room for others.
func (p *Slots) Evictions() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.evictions
}
