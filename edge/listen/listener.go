// Package listen accepts client connections: it bounds how many there are,
// survives running out of file descriptors, and hands each connection to a
// codec on a goroutine of its own. Between accepting and handing over it reads
// a PROXY protocol header, shakes hands over TLS and finds out which protocol
// the client speaks, all of it within one timeout.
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

// Codec speaks a protocol on a connection until the connection ends, and closes
// it.
type Codec interface {
	ServeConn(conn net.Conn, info exchange.Conn)
}

// Gate decides which connections are served, by more than their number. Its methods must
// be safe for concurrent use.
type Gate interface {
	// Enter reports whether a new connection is served. It may close others.
	Enter(conn net.Conn, info exchange.Conn) bool
	// Leave follows when a connection that has entered has ended.
	Leave(id uint64)
}

// Options configure a [Listener].
type Options struct {
	// Name tells this listener from others, in metrics and logs.
	Name string
	// Address is "host:port"; port 0 lets the system choose.
	Address string
	// MaxConnections bounds open connections, from 1. At the bound new ones
	// are accepted and closed at once and counted, so that a client learns it
	// in a round trip instead of waiting in the backlog (as Envoy does with
	// its listener connection limit).
	MaxConnections int
	// Gate is asked about each connection within MaxConnections; nil: all are served.
	Gate Gate
	// HTTP1 takes the connections that speak HTTP/1. Required.
	HTTP1 Codec
	// HTTP2 takes those that speak HTTP/2, agreed on by ALPN or, on cleartext,
	// known by the preface that they begin with, which the codec reads; nil:
	// HTTP/2 is not spoken and nothing looks for it.
	HTTP2 Codec
	// TLS has the certificates and the protocols to agree on; nil: cleartext.
	TLS *tls.Config
	// ProxyFrom are the peers that begin each connection with a PROXY protocol
	// header (version 1 or 2, by the specification of HAProxy); others are
	// refused, because anybody could say anything in it. Empty: no header is
	// read.
	ProxyFrom []netip.Prefix
	// HeadTimeout bounds, as a whole, what comes before the codec: PROXY
	// header, TLS handshake, and the wait for the bytes that tell the protocol.
	// 0 means 10 s.
	HeadTimeout time.Duration
	// Registerer takes the metrics; nil: none.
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

	ids      uint64 // of Run
	open     atomic.Int64
	accepted atomic.Uint64
	rejected atomic.Uint64
	failed   atomic.Uint64
	serving  sync.WaitGroup

	mu          sync.Mutex
	closed      bool                  // mu
	handshaking map[net.Conn]struct{} // mu; the connections that no codec has yet
}

// Stats counts since the start, and what is open now.
type Stats struct {
	Open     int64  // connections being served
	Accepted uint64 // taken on, whatever became of them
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
	config.SetMultipathTCP(false)                           // Go's default, which has no filters: see Close
	opened, err := config.Listen(ctx, "tcp", opts.Address)
	if err != nil {
		return nil, fmt.Errorf("open data listener: %w", err)
	}
	l.socket = opened.(*net.TCPListener)
	return l, nil
}

// Address is where it listens, with the port that the system chose.
func (l *Listener) Address() net.Addr { return l.socket.Addr() }

// Stats returns the counters.
func (l *Listener) Stats() Stats {
	return Stats{Open: l.open.Load(), Accepted: l.accepted.Load(), Rejected: l.rejected.Load(), Failed: l.failed.Load()}
}

const (
	// closingConnectGrace is how long connections that have begun may take to be complete
	// when the listener closes: a round trip to a load balancer, many times over.
	closingConnectGrace = 100 * time.Millisecond
	// closingAcceptTimeout bounds how long Run may take to accept them, if it runs.
	closingAcceptTimeout = time.Second
	// closingHandshakeTimeout is how long clients may take then for what comes before the first
	// request.
	closingHandshakeTimeout = 3 * time.Second
)

// Close stops accepting. Closing a socket resets the connections in its backlog, and the
// requests that their clients have sent are lost. So new attempts to connect are ignored
// first, and Run accepts those that the system has let in. Connections that were accepted
// go on.
func (l *Listener) Close() error {
	l.mu.Lock()
	closed := l.closed
	l.closed = true
	l.mu.Unlock()
	if closed {
		return nil
	}
	if socket.IgnoreNew(l.socket) == nil { // else it is closed as it is
		time.Sleep(closingConnectGrace)
		for end := time.Now().Add(closingAcceptTimeout); socket.Backlog(l.socket) > 0 && time.Now().Before(end); {
			time.Sleep(time.Millisecond)
		}
	}
	err := l.socket.Close()
	l.mu.Lock()
	defer l.mu.Unlock()
	for conn := range l.handshaking {
		_ = conn.SetDeadline(time.Now().Add(closingHandshakeTimeout)) // it fails on a closed connection only
	}
	if err != nil {
		return fmt.Errorf("close data listener: %w", err)
	}
	return nil
}

// Run accepts until Close and returns when every connection has ended: the
// codec's drain ends them. An error is one that accepting cannot recover from.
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
			time.Sleep(wait) // the descriptors that are missing come back as connections end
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
		_ = conn.Close() // nobody is there to be told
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
			l.end(conn, info.ID) // what went wrong has been counted
			return
		}
		// Greeting has made this goroutine's stack large. The connection, which may
		// be idle for long, gets a small one.
		l.serving.Go(func() { l.runCodec(ready, codec, info) })
	})
}

// runCodec has a codec serve a connection. The codecs recover from panics over
// requests. Any other panic ends this connection alone.
func (l *Listener) runCodec(conn net.Conn, codec Codec, info exchange.Conn) {
	defer l.end(conn, info.ID)
	defer l.opts.OnPanic.Recover()
	codec.ServeConn(conn, info)
}

// end closes a connection, unless its codec has done so, and gives its place to others.
func (l *Listener) end(conn net.Conn, id uint64) {
	_ = conn.Close() // nobody is there to be told
	l.open.Add(-1)
	if l.opts.Gate != nil {
		l.opts.Gate.Leave(id)
	}
}

// addrPort is a TCP address with IPv4 in its own form.
func addrPort(addr net.Addr) netip.AddrPort {
	tcp, ok := addr.(*net.TCPAddr)
	if !ok {
		return netip.AddrPort{}
	}
	ap := tcp.AddrPort()
	return netip.AddrPortFrom(ap.Addr().Unmap(), ap.Port())
}

// temporary reports an error that says something of this moment or of one
// client, not of the listener.
func temporary(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	return slices.Contains([]syscall.Errno{
		syscall.EMFILE, syscall.ENFILE, syscall.ENOBUFS, syscall.ENOMEM,
		syscall.ECONNABORTED, syscall.EPROTO, syscall.EPERM, syscall.EINTR,
		syscall.ENETDOWN, syscall.EHOSTDOWN, syscall.EHOSTUNREACH, syscall.ENETUNREACH, // accept(2) of a broken client
	}, errno)
}

// backoff grows from 5 ms to 1 s while accepting keeps failing, as net/http's.
type backoff struct{ current time.Duration }

func (p *backoff) next() time.Duration {
	p.current = min(max(2*p.current, 5*time.Millisecond), time.Second)
	return p.current
}

func (p *backoff) reset() { p.current = 0 }
