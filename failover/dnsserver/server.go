package dnsserver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/federation/wait"
)

const (
	// maxQuery is the longest accepted message. A name has up to 255 bytes, EDNS options a few
	// hundred.
	maxQuery = 4096
	// retryDelay is the pause after a failed read or accept.
	retryDelay = 20 * time.Millisecond
)

// Server answers on one port, UDP and TCP.
type Server struct {
	opts        Options
	metrics     *metrics
	zone        atomic.Pointer[zone]
	udp         *net.UDPConn
	tcp         net.Listener
	connections *connections
}

// New binds the address. Queries wait in the kernel until Run, and get SERVFAIL until Set.
func New(ctx context.Context, opts Options) (*Server, error) {
	s := newServer(opts)
	if err := s.bind(ctx); err != nil {
		return nil, fmt.Errorf("open dns on %s: %w", opts.Address, err)
	}
	if opts.Registerer != nil {
		if err := opts.Registerer.Register(prometheus.CollectorFunc(s.metrics.collect)); err != nil {
			return nil, errors.Join(fmt.Errorf("register dns metrics: %w", err), s.Close())
		}
	}
	return s, nil
}

// newServer returns a server without sockets.
func newServer(opts Options) *Server {
	s := &Server{opts: opts.withDefaults(), metrics: &metrics{}, connections: newConnections()}
	s.zone.Store(newZone(&s.opts, nil, opts.TTL))
	return s
}

// bind binds TCP and UDP to the same port. With port 0 it retries if that UDP port is in use.
func (s *Server) bind(ctx context.Context) error {
	address, err := netip.ParseAddrPort(s.opts.Address)
	if err != nil {
		return err
	}
	var config net.ListenConfig
	for attempt := 1; ; attempt++ {
		listener, err := config.Listen(ctx, "tcp", address.String())
		if err != nil {
			return err
		}
		same := netip.AddrPortFrom(address.Addr(), uint16(listener.Addr().(*net.TCPAddr).Port))
		conn, err := listenUDP(ctx, same)
		if err == nil {
			s.tcp, s.udp = listener, conn
			return nil
		}
		_ = listener.Close()
		if address.Port() != 0 || attempt == 10 {
			return err
		}
	}
}

// Address returns the bound address.
func (s *Server) Address() net.Addr { return s.udp.LocalAddr() }

// TTL returns the configured time to live of answers.
func (s *Server) TTL() time.Duration { return s.opts.TTL }

// Set replaces the answers atomically, at any time. It ignores shares without a usable address and
// duplicate edges, and clamps weights. Without shares, queries get SERVFAIL.
func (s *Server) Set(shares []failover.Share) { s.set(shares, s.opts.TTL) }

// SetLastResort is like [Server.Set] with a TTL of 0, so that the next change is seen at once.
func (s *Server) SetLastResort(shares []failover.Share) { s.set(shares, 0) }

func (s *Server) set(shares []failover.Share, ttl time.Duration) {
	next := newZone(&s.opts, shares, ttl)
	before := s.zone.Swap(next)
	s.metrics.entries.Store(int64(next.entries))
	switch {
	case before.entries > 0 && next.entries == 0:
		s.opts.Log.Error("DNS server knows no edge, answering SERVFAIL", "domain", s.opts.Domain)
	case before.entries == 0 && next.entries > 0:
		s.opts.Log.Info("DNS server is answering", "domain", s.opts.Domain, "edges", next.entries)
	}
}

// Run answers until ctx ends, then closes the sockets and waits for its goroutines. Call it once.
func (s *Server) Run(ctx context.Context) error {
	var work sync.WaitGroup
	for range runtime.GOMAXPROCS(0) { // one reads while others answer
		work.Go(func() { s.serveUDP(ctx) })
	}
	work.Go(func() { s.serveTCP(ctx) })
	<-ctx.Done()
	err := s.Close()
	s.connections.close()
	work.Wait()
	return err
}

// Close closes the sockets, unless Run has closed them.
func (s *Server) Close() error {
	if err := errors.Join(s.udp.Close(), s.tcp.Close()); err != nil && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("close dns: %w", err)
	}
	return nil
}

// retryAfter counts a failed read or accept, pauses, and reports whether to try again.
func (s *Server) retryAfter(ctx context.Context, err error) bool {
	if errors.Is(err, net.ErrClosed) {
		return false
	}
	s.metrics.dropped(dropRead)
	return wait.Sleep(ctx, retryDelay)
}
