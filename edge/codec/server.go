package codec

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
)

// ServerOptions configure a server of either protocol. A limit or timeout of 0 selects
// the default. A negative timeout means none.
type ServerOptions struct {
	// Handler answers the requests. Required.
	Handler exchange.Handler
	// Engine enforces the timeouts while it runs. Required.
	Engine *Engine

	// HeadTimeout limits the time for a request head, from its first byte, and for the
	// start of a new connection. Defaults to 10 s.
	HeadTimeout time.Duration
	// BodyTimeout is how long the server waits for a request body before the response
	// begins. Every MinBodyRate bytes restore one second: see [Pace]. It also limits the
	// wait for the rest of an HTTP/2 frame. Defaults to 30 s.
	BodyTimeout time.Duration
	// IdleTimeout limits the time without a request. Defaults to 75 s.
	IdleTimeout time.Duration
	// WriteTimeout limits a write without progress, and the wait for 4 KiB of an HTTP/2
	// flow-control window. Defaults to 30 s.
	WriteTimeout time.Duration
	// TunnelTimeout is the idle timeout of tunnels whose exchange sets no Timeouts.Idle.
	// Defaults to 5 min.
	TunnelTimeout time.Duration

	// MaxHeadBytes limits a request head (status 431). HTTP/2 counts as in RFC 9113,
	// section 6.5.2. From 1 KiB to 1 MiB. Defaults to 32 KiB.
	MaxHeadBytes int
	// MaxTargetBytes limits the request target (status 414). Defaults to 8 KiB.
	MaxTargetBytes int
	// MaxFields limits the number of header fields (status 431). Defaults to 100.
	MaxFields int
	// MinBodyRate is in bytes per second, or -1 for none. Defaults to 240, as in Kestrel.
	MinBodyRate int

	// MaxStreams limits the streams of an HTTP/2 connection. New streams are also refused
	// while twice as many handlers run for it, including those of reset streams. At most
	// 1024. Defaults to 128.
	MaxStreams int
	// StreamWindow limits the received but unpulled bytes of an HTTP/2 request body. A
	// stream starts with 64 KiB and gets more while its reader keeps up. From 64 KiB to
	// 1 GiB. Defaults to 64 KiB, as in nginx and as Envoy advises for edges.
	StreamWindow int
	// Gateway means that the clients are gateways, whose HTTP/2 connections carry the
	// requests of many users. Stream resets then do not count against a connection, so
	// that one impatient user cannot end it for the others.
	Gateway bool
}

// setOption replaces 0 by the default, and returns an error if the value is out of range.
func setOption[T int | time.Duration](name string, value *T, byDefault, lowest, highest T) error {
	if *value = cmp.Or(*value, byDefault); *value < lowest || *value > highest {
		return fmt.Errorf("codec: %s is %v, allowed %v to %v", name, *value, lowest, highest)
	}
	return nil
}

// Pace returns the time limit for a request body.
func (o *ServerOptions) Pace() Pace { return Pace{Idle: o.BodyTimeout, Rate: o.MinBodyRate} }

// ServerConn is a client's connection.
type ServerConn interface {
	comparable
	// Drain starts a graceful close.
	Drain()
	// Abort ends the connection at once, with its requests.
	Abort()
}

// Server tracks and drains the connections of a codec's server, which embeds it.
type Server[C ServerConn] struct {
	Options  ServerOptions // with defaults applied
	Closing  GradualClose
	Draining atomic.Bool
	Rejected Rejections
	ended    atomic.Int64 // number of connections

	mu      sync.Mutex
	conns   map[C]struct{} // mu
	aborted bool           // mu; new connections are not served
	empty   chan struct{}  // mu; if Drain waits, it is closed once conns is empty
}

// Init validates the options and prepares s for use.
func (s *Server[C]) Init(options ServerOptions) error {
	s.Options, s.conns = options, make(map[C]struct{})
	o := &s.Options
	if o.Handler == nil || o.Engine == nil {
		return errors.New("codec: ServerOptions.Handler and Engine are required")
	}
	o.HeadTimeout = cmp.Or(o.HeadTimeout, 10*time.Second)
	o.BodyTimeout = cmp.Or(o.BodyTimeout, 30*time.Second)
	o.IdleTimeout = cmp.Or(o.IdleTimeout, 75*time.Second)
	o.WriteTimeout = cmp.Or(o.WriteTimeout, 30*time.Second)
	o.TunnelTimeout = cmp.Or(o.TunnelTimeout, 5*time.Minute)
	return errors.Join(
		setOption("MaxHeadBytes", &o.MaxHeadBytes, 32<<10, 1<<10, 1<<20),
		setOption("MaxTargetBytes", &o.MaxTargetBytes, 8<<10, 1, math.MaxInt),
		setOption("MaxFields", &o.MaxFields, 100, 1, math.MaxInt),
		setOption("MinBodyRate", &o.MinBodyRate, 240, -1, math.MaxInt),
		setOption("MaxStreams", &o.MaxStreams, 128, 1, 1024),
		setOption("StreamWindow", &o.StreamWindow, 64<<10, 64<<10, 1<<30),
	)
}

// Track adds a connection. If a drain has timed out, it closes nc and returns false.
func (s *Server[C]) Track(c C, nc net.Conn) bool {
	s.mu.Lock()
	if s.aborted {
		s.mu.Unlock()
		_ = nc.Close()
		return false
	}
	s.conns[c] = struct{}{}
	s.mu.Unlock()
	return true
}

// Untrack removes a connection that has ended.
func (s *Server[C]) Untrack(c C) {
	s.ended.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
	if len(s.conns) == 0 && s.empty != nil {
		close(s.empty)
		s.empty = nil
	}
}

// Conns returns the open connections.
func (s *Server[C]) Conns() []C {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.AppendSeq(make([]C, 0, len(s.conns)), maps.Keys(s.conns))
}

// CloseGradually asks the clients to reconnect, one after another within period. HTTP/1
// adds "Connection: close" to a response, so its idle connections stay open. HTTP/2 sends
// GOAWAY. Requests in flight and new connections are still served.
func (s *Server[C]) CloseGradually(period time.Duration) {
	s.Closing.Start(s.Options.Engine.Now(), period)
}

// Drain closes all connections gracefully, including new ones. HTTP/1 adds "Connection:
// close" to every response, and closes connections after one idle second. HTTP/2 sends
// GOAWAY in two steps, so that no stream in flight is refused.
//
// Drain returns nil once no connection is left. If ctx has ended by then, it aborts all
// connections and tunnels and returns the error of ctx. New connections are then closed
// at once.
func (s *Server[C]) Drain(ctx context.Context) error {
	s.CloseGradually(0)
	s.Draining.Store(true)
	for _, c := range s.Conns() {
		c.Drain()
	}
	empty := make(chan struct{})
	s.mu.Lock()
	if len(s.conns) == 0 {
		close(empty)
	} else {
		s.empty = empty
	}
	s.mu.Unlock()
	select {
	case <-empty:
		if ctx.Err() == nil {
			return nil
		}
	case <-ctx.Done():
	}
	s.mu.Lock()
	s.aborted = true
	s.mu.Unlock()
	for _, c := range s.Conns() {
		c.Abort()
	}
	<-empty
	return ctx.Err()
}

// ServerStats is a snapshot of a server's gauges and counters.
type ServerStats struct {
	Idle     int              // connections without a request
	Active   int              // connections with a request, except HTTP/1 tunnels
	Streams  int              // open HTTP/2 streams, including tunnels
	Tunnels  int              // open tunnels
	Ended    int64            // connections that have ended
	Rejected map[Reason]int64 // rejected messages, streams and connections
}

// Counters returns stats with Ended and Rejected set. The codec adds the gauges.
func (s *Server[C]) Counters() ServerStats {
	return ServerStats{Ended: s.ended.Load(), Rejected: s.Rejected.Snapshot()}
}
