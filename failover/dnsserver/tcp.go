package dnsserver

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/grayfed/grayfed/federation/clients"
)

// Limits for slow, idle and hostile TCP clients (RFC 7766, 6.2.2 and 6.2.3). UDP is not affected.
const (
	maxConnections = 256
	maxPerClient   = 16              // of one address
	queryTimeout   = 5 * time.Second // to read a query and write its response
	maxLifetime    = 30 * time.Second
)

func (s *Server) serveTCP(ctx context.Context) {
	var work sync.WaitGroup
	defer work.Wait()
	for {
		conn, err := s.tcp.Accept()
		if err != nil {
			if !s.retryAfter(ctx, err) {
				return
			}
			continue
		}
		work.Go(func() { s.opts.OnPanic.Do(func() { s.serveConn(conn) }) })
	}
}

// serveConn answers queries until the connection ends, times out or is evicted. An answer takes
// microseconds, so pipelined queries need no concurrency (RFC 7766, 6.2.1.1).
func (s *Server) serveConn(conn net.Conn) {
	defer func() { _ = conn.Close() }()
	admitted, evicted := s.connections.admit(conn)
	if !admitted {
		return
	}
	defer s.connections.leave(conn)
	if evicted != nil {
		s.metrics.dropped(dropConnection)
		_ = evicted.Close()
	}
	s.metrics.open.Add(1)
	defer s.metrics.open.Add(-1)

	end := time.Now().Add(maxLifetime)
	var in, out []byte
	for {
		if err := conn.SetDeadline(time.Now().Add(min(queryTimeout, time.Until(end)))); err != nil {
			return
		}
		var size [2]byte
		if begun, err := io.ReadFull(conn, size[:]); err != nil {
			if begun > 0 {
				s.countTimeout(err)
			}
			return
		}
		n := int(binary.BigEndian.Uint16(size[:]))
		if n > maxQuery {
			s.metrics.dropped(dropLong)
			return
		}
		in = slices.Grow(in, n)
		if _, err := io.ReadFull(conn, in[:n]); err != nil {
			s.countTimeout(err)
			return
		}
		if out = s.reply(append(out[:0], 0, 0), in[:n], false); out == nil {
			return // not a DNS client
		}
		binary.BigEndian.PutUint16(out, uint16(len(out)-len(size)))
		if _, err := conn.Write(out); err != nil {
			s.metrics.dropped(dropWrite)
			return
		}
		s.connections.answered(conn)
	}
}

// countTimeout counts a client that ran out of time in the middle of a question.
func (s *Server) countTimeout(err error) {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		s.metrics.dropped(dropSlow)
	}
}

// connections tracks the open TCP connections.
type connections struct {
	mu     sync.Mutex
	open   map[net.Conn]*connState // mu; nil once closed
	counts *clients.Counts         // mu
}

// connState is an open connection.
type connState struct {
	client netip.Addr
	used   time.Time // when it was opened or answered last
}

func newConnections() *connections {
	return &connections{open: make(map[net.Conn]*connState), counts: clients.New()}
}

// admit adds a connection, unless the server is closed. At a limit it evicts the longest idle
// connection (RFC 7766, 6.2.3) of the same client, or else of the clients that have the most. So
// one client cannot lock out others.
func (c *connections) admit(conn net.Conn) (admitted bool, evicted net.Conn) {
	client := clientOf(conn)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.open == nil {
		return false, nil
	}
	switch {
	case c.counts.Of(client) >= maxPerClient:
		evicted = c.idlest(func(h *connState) bool { return h.client == client })
	case len(c.open) >= maxConnections:
		among, _ := c.counts.Largest(client)
		evicted = c.idlest(func(h *connState) bool { return among(h.client) })
	}
	c.remove(evicted)
	c.open[conn] = &connState{client: client, used: time.Now()}
	c.counts.Add(client)
	return true, evicted
}

// idlest returns the least recently used connection that fits. The caller holds mu.
func (c *connections) idlest(fits func(*connState) bool) (idlest net.Conn) {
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

// remove forgets a connection, if it is still tracked. The caller holds mu.
func (c *connections) remove(conn net.Conn) {
	if h := c.open[conn]; h != nil {
		delete(c.open, conn)
		c.counts.Remove(h.client)
	}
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

// clientOf returns the address that a connection counts against.
func clientOf(conn net.Conn) netip.Addr {
	from, _ := netip.ParseAddrPort(conn.RemoteAddr().String()) // fails only for a closed connection
	return from.Addr().Unmap().WithZone("")
}
