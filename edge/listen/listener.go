// Package listen accepts client connections and passes each to a codec on its own
// goroutine. It limits their number and survives running out of file descriptors. The
// PROXY header, the TLS handshake and protocol detection come first, and share one
// timeout.
package listen

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/socket"
	"github.com/grayfed/grayfed/federation/guard"
)

// Codec serves a connection until it ends, and closes it.
type Codec interface {
	ServeConn(conn net.Conn, info exchange.Conn)
}

// Gate admits or rejects connections. Its methods must be safe for concurrent use.
type Gate interface {
	// Enter reports whether a new connection is served. It may close others.
	Enter(conn net.Conn, info exchange.Conn) bool
	// Leave is called when an admitted connection has ended.
	Leave(id uint64)
}

// Options configure a [Listener].
type Options struct {
	// Name identifies the listener in metrics and logs.
	Name string
	// Address is "host:port"; port 0 lets the system choose.
	Address string
	// MaxConnections limits the open connections, and is at least 1. As in Envoy, further
	// ones are accepted, counted and closed, so that their clients do not wait in the
	// backlog.
	MaxConnections int
	// Gate decides on each connection within MaxConnections. If nil, all are served.
	Gate Gate
	// HTTP1 serves HTTP/1 connections. Required.
	HTTP1 Codec
	// HTTP2 serves connections that negotiate h2 by ALPN or, on cleartext, start with the
	// preface, which is left unread. If nil, HTTP/2 is disabled.
	HTTP2 Codec
	// TLS holds the certificates and the ALPN protocols. It is nil for cleartext.
	TLS *tls.Config
	// ProxyFrom lists the peers that start each connection with a PROXY protocol header
	// (version 1 or 2). Other peers are rejected, because they could forge it. If empty, no
	// header is read.
	ProxyFrom []netip.Prefix
	// HeadTimeout limits the total time for the PROXY header, the TLS handshake and protocol
	// detection. Defaults to 10 s.
	HeadTimeout time.Duration
	// Registerer receives the metrics. Optional.
	Registerer prometheus.Registerer
	Log        *slog.Logger
	// OnPanic gets the panics of connections, which are closed.
	OnPanic guard.Handler
}

func (o *Options) validate() error {
	if o.HTTP1 == nil || o.Log == nil || o.Address == "" {
		return errors.New("listen: Options.Address, HTTP1 and Log are required")
	}
	if o.MaxConnections < 1 {
		return fmt.Errorf("listen: Options.MaxConnections is %d, allowed 1 or more", o.MaxConnections)
	}
	if o.HTTP2 == nil && o.TLS != nil && slices.Contains(o.TLS.NextProtos, protocolHTTP2) {
		return errors.New("listen: Options.TLS offers h2, so HTTP2 is required")
	}
	return nil
}

// Listener accepts connections on one address.
type Listener struct {
	opts     Options
	socket   *net.TCPListener
	failures *prometheus.CounterVec

	ids      uint64 // the last connection ID; only Run uses it
	open     atomic.Int64
	accepted atomic.Uint64
	rejected atomic.Uint64
	failed   atomic.Uint64
	serving  sync.WaitGroup

	mu          sync.Mutex
	closed      bool                  // mu
	handshaking map[net.Conn]struct{} // mu; the connections that no codec has yet
}

// Stats is a snapshot of a listener's counters.
type Stats struct {
	Open     int64  // connections being served
	Accepted uint64 // including those whose handshake failed
	Rejected uint64 // closed because a limit was reached
	Failed   uint64 // accept calls that failed
}

// Open binds the address. Connections wait in the system's backlog until Run.
func Open(ctx context.Context, opts Options) (*Listener, error) {
	if err := opts.validate(); err != nil {
		return nil, err
	}
	opts.HeadTimeout = cmp.Or(opts.HeadTimeout, 10*time.Second)
	l := &Listener{opts: opts, failures: newFailureCounter(opts.Name), handshaking: make(map[net.Conn]struct{})}
	if opts.Registerer != nil {
		if err := opts.Registerer.Register(l.failures); err != nil {
			return nil, fmt.Errorf("register metrics of listener %s: %w", opts.Name, err)
		}
	}
	config := net.ListenConfig{KeepAlive: 30 * time.Second} // frees the connections of clients that have vanished
	config.SetMultipathTCP(false)                           // MPTCP, Go's default, does not support the filter that Close attaches
	opened, err := config.Listen(ctx, "tcp", opts.Address)
	if err != nil {
		return nil, fmt.Errorf("open data listener: %w", err)
	}
	l.socket = opened.(*net.TCPListener)
	return l, nil
}

// Address returns the bound address, with the port that the system chose.
func (l *Listener) Address() net.Addr { return l.socket.Addr() }

// Stats returns the counters.
func (l *Listener) Stats() Stats {
	return Stats{Open: l.open.Load(), Accepted: l.accepted.Load(), Rejected: l.rejected.Load(), Failed: l.failed.Load()}
}

const (
	// closingConnectGrace is how long Close waits for TCP handshakes in progress. It allows
	// many round trips to a load balancer.
	closingConnectGrace = 100 * time.Millisecond
	// closingAcceptTimeout is how long Close waits for Run to empty the backlog.
	closingAcceptTimeout = time.Second
	// closingHandshakeTimeout limits the handshakes that remain after Close.
	closingHandshakeTimeout = 3 * time.Second
)

// Close stops accepting, and leaves accepted connections open. Closing a socket resets
// the connections in its backlog and loses their requests. Close therefore first ignores
// new attempts to connect, and lets Run empty the backlog.
func (l *Listener) Close() error {
	l.mu.Lock()
	closed := l.closed
	l.closed = true
	l.mu.Unlock()
	if closed {
		return nil
	}
	if socket.IgnoreNew(l.socket) == nil { // without the filter, it closes at once
		time.Sleep(closingConnectGrace)
		for end := time.Now().Add(closingAcceptTimeout); socket.Backlog(l.socket) > 0 && time.Now().Before(end); {
			time.Sleep(time.Millisecond)
		}
	}
	err := l.socket.Close()
	l.mu.Lock()
	defer l.mu.Unlock()
	for conn := range l.handshaking {
		_ = conn.SetDeadline(time.Now().Add(closingHandshakeTimeout)) // fails only on a closed connection
	}
	if err != nil {
		return fmt.Errorf("close data listener: %w", err)
	}
	return nil
}

// Run accepts connections until Close or an unrecoverable error. It returns once all
// connections have ended, which requires draining the codecs.
func (l *Listener) Run() error {
	defer l.serving.Wait()
	var delay backoff
	for {
		conn, err := l.socket.AcceptTCP()
		switch {
		case err == nil:
			delay.reset()
			l.serve(conn)
		case errors.Is(err, net.ErrClosed):
			return nil
		case temporary(err):
			l.failed.Add(1)
			wait := delay.next()
			l.opts.Log.Warn("cannot accept connections, retrying", "error", err, "backoff", wait)
			time.Sleep(wait) // file descriptors are freed as connections end
		default:
			return fmt.Errorf("accept connections on %s: %w", l.socket.Addr(), err)
		}
	}
}

func (l *Listener) serve(conn *net.TCPConn) {
	l.ids++
	info := exchange.Conn{ID: l.ids, Remote: addrPort(conn.RemoteAddr()), Local: addrPort(conn.LocalAddr())}
	if l.open.Add(1) > int64(l.opts.MaxConnections) || l.opts.Gate != nil && !l.opts.Gate.Enter(conn, info) {
		l.open.Add(-1)
		l.rejected.Add(1)
		_ = conn.Close()
		return
	}
	l.accepted.Add(1)
	if l.skipsHandshake() {
		l.serving.Go(func() { l.runCodec(conn, l.opts.HTTP1, info) })
		return
	}
	l.serving.Go(func() {
		var ready net.Conn
		var codec Codec
		l.opts.OnPanic.Do(func() { ready, codec = l.handshake(conn, &info) })
		if codec == nil {
			l.end(conn, info.ID) // the failure has been counted
			return
		}
		// The handshake has grown this goroutine's stack. The connection, which may be idle for
		// long, gets a small one.
		l.serving.Go(func() { l.runCodec(ready, codec, info) })
	})
}

// runCodec serves a connection. Codecs recover from the panics of requests. Any other
// panic ends only this connection.
func (l *Listener) runCodec(conn net.Conn, codec Codec, info exchange.Conn) {
	defer l.end(conn, info.ID)
	defer l.opts.OnPanic.Recover()
	codec.ServeConn(conn, info)
}

// end closes a connection, unless its codec has done so, and frees its slot.
func (l *Listener) end(conn net.Conn, id uint64) {
	_ = conn.Close()
	l.open.Add(-1)
	if l.opts.Gate != nil {
		l.opts.Gate.Leave(id)
	}
}

// addrPort converts a TCP address, and unmaps IPv4-mapped addresses.
func addrPort(addr net.Addr) netip.AddrPort {
	tcp, ok := addr.(*net.TCPAddr)
	if !ok {
		return netip.AddrPort{}
	}
	ap := tcp.AddrPort()
	return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port())
}

// temporary reports whether an accept error is transient or concerns only one client.
func temporary(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	return slices.Contains([]syscall.Errno{
		syscall.EMFILE, syscall.ENFILE, syscall.ENOBUFS, syscall.ENOMEM,
		syscall.ECONNABORTED, syscall.EPROTO, syscall.EPERM, syscall.EINTR,
		syscall.ENETDOWN, syscall.EHOSTDOWN, syscall.EHOSTUNREACH, syscall.ENETUNREACH, // accept(2) of a broken client
	}, errno)
}

// backoff grows from 5 ms to 1 s while accepting keeps failing, as in net/http.
type backoff struct{ current time.Duration }

func (p *backoff) next() time.Duration {
	p.current = min(max(2*p.current, 5*time.Millisecond), time.Second)
	return p.current
}

func (p *backoff) reset() { p.current = 0 }
