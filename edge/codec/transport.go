package codec

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"net"
	"time"
)

// TransportOptions configure a transport of either protocol. A limit or timeout of 0
// selects the default. None may be negative.
type TransportOptions struct {
	// Address is the endpoint's host:port. Required.
	Address string
	// Engine enforces the timeouts while it runs. Required.
	Engine *Engine
	// TLS is nil for cleartext, which for HTTP/2 means prior knowledge. Its ServerName
	// defaults to the host of Address.
	TLS *tls.Config
	// Dial opens a connection to Address, without TLS. Defaults to TCP.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// ConnectTimeout applies to exchanges without Timeouts.Connect. It includes the TLS
	// handshake unless they set Timeouts.TLS. Defaults to 250 ms.
	ConnectTimeout time.Duration
	// IdleTimeout is how long an unused connection is kept. Defaults to 60 s for HTTP/1
	// and 90 s for HTTP/2.
	IdleTimeout time.Duration
	// WriteTimeout limits a write without progress and the wait for a flow-control window.
	// An exchange's Timeouts.Idle overrides it for that exchange. Defaults to 30 s.
	WriteTimeout time.Duration
	// MaxConns limits the connections, including those being opened. Further exchanges fail
	// with [exchange.ErrPoolExhausted]. Defaults to 1024.
	//
	// HTTP/2 connections that have received GOAWAY do not count. An HTTP/2 request with
	// trailers gets a connection of its own, from a separate pool of MaxConns/4, at least
	// one. If that pool is full, the request waits for up to ConnectTimeout.
	MaxConns int
	// MaxHeadBytes limits a response head. For HTTP/1, the default and maximum is 16 KiB.
	// HTTP/2 counts as in RFC 9113, section 6.5.2, and defaults to 32 KiB.
	MaxHeadBytes int
	// MaxFields limits the number of header fields. Defaults to 128.
	MaxFields int

	// MaxIdle limits the unused HTTP/1 connections. Defaults to MaxConns, because keeping
	// the connections of a burst costs less than opening them again.
	MaxIdle int

	// PingInterval is how long an HTTP/2 endpoint may be silent before the next exchange
	// also sends a PING. An exchange that times out sends one at once if the endpoint has
	// been silent since its request. Defaults to 15 s.
	PingInterval time.Duration
	// PingTimeout is how long the answer may take before new exchanges use other
	// connections. If TCP gets no acknowledgements either, the connection is closed then.
	// Otherwise it is closed after four PingIntervals of silence. Defaults to 5 s.
	PingTimeout time.Duration
	// MaxStreamsPerConn limits the exchanges on an HTTP/2 connection. The endpoint's
	// settings may allow fewer. Defaults to 100.
	MaxStreamsPerConn int
	// StreamWindow is [ServerOptions.StreamWindow] for responses. Defaults to 256 KiB.
	StreamWindow int
	// HoldBodies announces an HTTP/2 request body with Expect if it does not fit into the
	// first write. The body is pulled only after 100 (Continue), or after the head of a
	// response that has a body. After a response without a body, the request can be sent
	// elsewhere, however long its body is.
	HoldBodies bool
}

// Complete validates the options and applies the defaults. The arguments are the defaults
// and the limit that depend on the protocol.
func (o *TransportOptions) Complete(idleTimeout time.Duration, headBytes, maxHeadBytes int) error {
	host, _, err := net.SplitHostPort(o.Address)
	if err != nil {
		return fmt.Errorf("codec: endpoint address %q: %w", o.Address, err)
	}
	if o.Engine == nil {
		return errors.New("codec: TransportOptions.Engine is required")
	}
	if o.Dial == nil {
		o.Dial = new(net.Dialer).DialContext
	}
	if o.TLS != nil {
		o.TLS = o.TLS.Clone()
		o.TLS.ServerName = cmp.Or(o.TLS.ServerName, host)
	}
	return errors.Join(
		setOption("ConnectTimeout", &o.ConnectTimeout, 250*time.Millisecond, 1, math.MaxInt64),
		setOption("IdleTimeout", &o.IdleTimeout, idleTimeout, 1, math.MaxInt64),
		setOption("WriteTimeout", &o.WriteTimeout, 30*time.Second, 1, math.MaxInt64),
		setOption("PingInterval", &o.PingInterval, 15*time.Second, 1, math.MaxInt64),
		setOption("PingTimeout", &o.PingTimeout, 5*time.Second, 1, math.MaxInt64),
		setOption("MaxConns", &o.MaxConns, 1024, 1, math.MaxInt),
		setOption("MaxIdle", &o.MaxIdle, math.MaxInt, 1, math.MaxInt), // MaxConns limits it
		setOption("MaxStreamsPerConn", &o.MaxStreamsPerConn, 100, 1, math.MaxInt),
		setOption("StreamWindow", &o.StreamWindow, 256<<10, 64<<10, 1<<30),
		setOption("MaxHeadBytes", &o.MaxHeadBytes, headBytes, 1, maxHeadBytes),
		setOption("MaxFields", &o.MaxFields, 128, 1, math.MaxInt),
	)
}

// TransportStats is a snapshot of a transport's connections and exchanges.
type TransportStats struct {
	Open     int // connections, including those being opened or drained
	Idle     int // connections that have no exchange and accept one
	InFlight int // exchanges
}
