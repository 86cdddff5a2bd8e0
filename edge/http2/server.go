// Package http2 is a strict HTTP/2 codec for both sides of a gateway, gRPC included:
// Server turns a client's connection into exchanges, Transport carries exchanges to one
// endpoint.
//
// It uses the HPACK decoder and the constants of golang.org/x/net/http2, but not its
// server, whose cost per request is several times higher, nor its Framer, which allocates
// per frame: frames are parsed and built directly in the I/O buffers.
//
// A connection is one goroutine that reads; each stream's handler runs on a goroutine of
// a pool. Writers append to a queue, and one goroutine at a time writes what all of them
// have queued. No timer is set per request: a wait stores its deadline, and a
// [codec.Engine] checks all of them every 100 ms.
//
// A connection holds at most: for each stream a header section and its window in received
// bodies, 64 KiB of input, and 128 KiB of output. An idle one holds about 4 KiB and a
// goroutine.
package http2

import (
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// Server serves HTTP/2 connections that a listener has accepted.
type Server struct {
	codec.Server[*serverConn]
	link    linkOptions
	streams sync.Pool    // of *serverStream
	tunnels atomic.Int64 // open
}

// NewServer returns a server, or an error if the options are invalid.
func NewServer(options codec.ServerOptions) (*Server, error) {
	s := new(Server)
	if err := s.Init(options); err != nil {
		return nil, err
	}
	options = s.Options
	s.streams.New = func() any { return newServerStream() }
	s.link = linkOptions{
		counts:      &s.Rejected,
		headerBytes: options.MaxHeadBytes, fields: options.MaxFields, streams: options.MaxStreams,
		window:      options.StreamWindow,
		headTimeout: options.HeadTimeout, bodyTimeout: options.BodyTimeout, writeTimeout: options.WriteTimeout,
		allowResets: options.Gateway,
	}
	return s, nil
}

// ServeConn serves one connection, which it closes, and returns when it has
// ended and all its handlers are done. The client's preface is still unread.
// info describes the connection to the handler.
func (s *Server) ServeConn(nc net.Conn, info exchange.Conn) {
	c := newServerConn(s, nc, info)
	if !s.Track(c, nc) {
		return
	}
	c.eng.Add(c)
	if s.Draining.Load() {
		c.Drain()
	}
	c.eng.OnPanic.Do(c.serve)
	c.closeSocket() // after a panic it may still be open
	c.eng.Remove(c)
	s.Untrack(c)
}

// errDrained is the cause of exchanges that outlived a drain.
var errDrained = fmt.Errorf("server drained: %w", exchange.ErrInterrupted)

// Stats returns the current statistics.
func (s *Server) Stats() codec.ServerStats {
	stats := s.Counters()
	stats.Tunnels = int(s.tunnels.Load())
	for _, c := range s.Conns() {
		if n := c.streamCount(); n > 0 {
			stats.Active++
			stats.Streams += n
		} else {
			stats.Idle++
		}
	}
	return stats
}
