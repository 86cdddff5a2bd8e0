package dnsserver

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/grayfed/grayfed/federation/clients"
)

// Bounds of what clients can hold by TCP (RFC 7766, 6.2.2 and 6.2.3). One may
// be slow or idle, many may be hostile: UDP goes on beside them.
const (
	maxConnections = 256
	maxPerClient   = 16              // of one address
	patience       = 5 * time.Second // for a question to come as a whole and its answer to be taken
	maxLifetime    = 30 * time.Second
)

func (s *Server) serveTCP(ctx context.Context) {
	var work sync.WaitGroup
	defer work.Wait()
	for {
		conn, err := s.tcp.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return
			}
			s.metrics.dropped(dropRead)
			if !rest(ctx) {
				return
			}
			continue
		}
		work.Go(func() { s.opts.OnPanic.Do(func() { s.serveConn(conn) }) })
	}
}

// serveConn answers one question after the other until the client ends, its time
// is up or its place is needed. Questions that come at once are not answered side
// by side, as RFC 7766 (6.2.1.1) has it for servers that ask others: an answer is
// made in microseconds.
func (s *Server) serveConn(conn net.Conn) {
	defer func() { _ = conn.Close() }()
	admitted, ended := s.connections.admit(conn)
	if !admitted {
		return
	}
	defer s.connections.leave(conn)
	if ended != nil {
		s.metrics.dropped(dropConnection)
		_ = ended.Close()
	}
	s.metrics.open.Add(1)
	defer s.metrics.open.Add(-1)

	end := time.Now().Add(maxLifetime)
	var in, out []byte
	for {
		deadline := time.Now().Add(patience)
		if deadline.After(end) {
			deadline = end
		}
		if err := conn.SetDeadline(deadline); err != nil {
			return
		}
		var size [2]byte
		if begun, err := io.ReadFull(conn, size[:]); err != nil {
			if begun > 0 {
				s.gone(err)
			}
			return
		}
		n := int(binary.BigEndian.Uint16(size[:]))
		if n > maxQuery {
			s.metrics.dropped(dropLong)
			return
		}
		if cap(in) < n {
			in = make([]byte, n)
		}
		if _, err := io.ReadFull(conn, in[:n]); err != nil {
			s.gone(err)
			return
		}
		reply := s.reply(append(out[:0], 0, 0), in[:n], false)
		if reply == nil { // no client of DNS
			return
		}
		out = reply
		binary.BigEndian.PutUint16(out, uint16(len(out)-len(size)))
		if _, err := conn.Write(out); err != nil {
			s.metrics.dropped(dropWrite)
			return
		}
		s.connections.answered(conn)
	}
}

// gone counts a client that ran out of time in the middle of a question.
func (s *Server) gone(err error) {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		s.metrics.dropped(dropSlow)
	}
}

// connections are those that are open.
type connections struct {
	mu     sync.Mutex
	open   map[net.Conn]*held // mu; nil once closed
	counts *clients.Counts    // mu
}

// held is an open connection.
type held struct {
	client netip.Addr
	used   time.Time // when it was opened or answered last
}

func newConnections() *connections {
	return &connections{open: make(map[net.Conn]*held), counts: clients.New()}
}

// admit takes a connection on and reports whether it did: always, unless all are
// closed. Where there are too many, it ends one of the same client, else one of
// those that have most: the one that has been idle for longest (RFC 7766, 6.2.3).
// So whoever holds many connections stands in the way of nobody else.
func (c *connections) admit(conn net.Conn) (admitted bool, ended net.Conn) {
	client := clientOf(conn)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open == nil {
		return false, nil
	}
	switch {
	case c.counts.Of(client) >= maxPerClient:
		ended = c.idlest(func(h *held) bool { return h.client == client })
	case len(c.open) >= maxConnections:
		among, _ := c.counts.Largest(client)
		ended = c.idlest(func(h *held) bool { return among(h.client) })
	}
	c.remove(ended)
	c.open[conn] = &held{client: client, used: time.Now()}
	c.counts.Add(client)
	return true, ended
}

// idlest returns the connection that was used longest ago, of those that fit. Held
// under mu.
func (c *connections) idlest(fits func(*held) bool) (idlest net.Conn) {
	for conn, h := range c.open {
		if fits(h) && (idlest == nil || h.used.Before(c.open[idlest].used)) {
			idlest = conn
		}
	}
	return idlest
}

// answered notes that a connection is in use.
func (c *connections) answered(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h := c.open[conn]; h != nil {
		h.used = time.Now()
	}
}

func (c *connections) leave(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remove(conn)
}

// remove forgets a connection, if it is still there. Held under mu.
func (c *connections) remove(conn net.Conn) {
	h := c.open[conn]
	if h == nil {
		return
	}
	delete(c.open, conn)
	c.counts.Remove(h.client)
}

// close ends all connections and admits no more.
func (c *connections) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn := range c.open {
		_ = conn.Close()
	}
	c.open = nil
}

// clientOf is whom a connection counts for.
func clientOf(conn net.Conn) netip.Addr {
	from, _ := netip.ParseAddrPort(conn.RemoteAddr().String()) // it is one, unless the connection is closed
	return from.Addr().Unmap().WithZone("")
}
