// Package http1 is a strict HTTP/1 codec for both sides of a gateway: Server turns a
// client's connection into exchanges, Transport carries exchanges to one endpoint. It
// serializes every message again from its parsed form, and accepts only messages that are
// unambiguous under RFC 9112.
//
// A connection is one goroutine that waits in Go's network poller. No timer is set per
// request: a wait stores its deadline, and a [codec.Engine] checks all deadlines every
// 100 ms.
package http1

import (
	"errors"
	"net"
	"sync"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// Server serves HTTP/1 connections that a listener has accepted.
type Server struct {
	codec.Server[*serverConn]
	limits   headLimits
	sessions sync.Pool // of *session
}

// NewServer returns a server, or an error if the options are invalid.
func NewServer(options codec.ServerOptions) (*Server, error) {
	s := new(Server)
	if err := s.Init(options); err != nil {
		return nil, err
	}
	s.limits = headLimits{bytes: s.Options.MaxHeadBytes, target: s.Options.MaxTargetBytes, fields: s.Options.MaxFields}
	s.sessions.New = func() any { return newSession() }
	return s, nil
}

// ServeConn serves one connection, which it closes, and returns when it has
// ended. info describes it to the handler.
func (s *Server) ServeConn(nc net.Conn, info exchange.Conn) {
	c := &serverConn{srv: s, info: info}
	c.init(nc, s.Options.Engine)
	c.waitFn = c.tryRead
	if !s.Track(c, nc) {
		return
	}
	c.eng.Add(c)
	c.loop()
	c.eng.Remove(c)
	c.close()
	s.Untrack(c)
}

// errDrained is the cause of exchanges that outlived a drain.
var errDrained = errors.New("server drained")

// idleGrace is how long a draining server keeps idle connections open. A request may be
// in flight: HTTP/1 cannot announce that an idle connection will close.
const idleGrace = time.Second

// Stats returns the current statistics.
func (s *Server) Stats() codec.ServerStats {
	stats := s.Counters()
	for _, c := range s.Conns() {
		switch c.phase.Load() {
		case phaseIdle:
			stats.Idle++
		case phaseTunnel:
			stats.Tunnels++
		default:
			stats.Active++
		}
	}
	return stats
}
