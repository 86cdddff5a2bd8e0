package codec

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
)

// ConnectTimeouts returns the timeouts of x for the TCP connection and for the TLS
// handshake. If handshake is 0, there is no TLS or accept includes it.
func (o *TransportOptions) ConnectTimeouts(x *exchange.Exchange) (accept, handshake time.Duration) {
	if o.TLS != nil {
		handshake = x.Timeouts.TLS
	}
	return cmp.Or(x.Timeouts.Connect, o.ConnectTimeout), handshake
}

// ConnectFor opens a connection for x. It gives up at x's deadline and when x is
// cancelled.
func (o *TransportOptions) ConnectFor(x *exchange.Exchange) (net.Conn, *exchange.Error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if !x.Deadline.IsZero() {
		var cancelDeadline context.CancelFunc
		ctx, cancelDeadline = context.WithDeadline(ctx, x.Deadline)
		defer cancelDeadline()
	}
	if cause := x.Await(dialing{cancel}); cause != nil {
		return nil, exchange.Cancelled(cause, exchange.PhaseConnect, false)
	}
	accept, handshake := o.ConnectTimeouts(x)
	conn, failure := o.Connect(ctx, accept, handshake, "")
	_ = x.Await(nil) // Await(nil) cannot fail
	if failure == nil {
		return conn, nil
	}
	if cause := x.Cause(); cause != nil {
		return nil, exchange.Cancelled(cause, exchange.PhaseConnect, false)
	}
	if ctx.Err() != nil {
		// The exchange's deadline expired before the connect timeout.
		failure.Fault = exchange.FaultGateway
	}
	return nil, failure
}

// Connect opens a connection within the given timeouts. If protocol is not empty, a TLS
// endpoint must negotiate it (RFC 7301).
func (o *TransportOptions) Connect(ctx context.Context, accept, handshake time.Duration, protocol string) (net.Conn, *exchange.Error) {
	conn, err := o.open(ctx, accept, handshake, protocol)
	if err == nil {
		return conn, nil
	}
	failure := &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultUpstream, Err: fmt.Errorf("connect to %s: %w", o.Address, err)}
	if timedOut, ok := errors.AsType[net.Error](err); ok {
		failure.Timeout = timedOut.Timeout()
	}
	switch errno, _ := errors.AsType[syscall.Errno](err); errno {
	case syscall.EMFILE, syscall.ENFILE, syscall.ENOBUFS, syscall.ENOMEM, syscall.EADDRNOTAVAIL:
		failure.Fault = exchange.FaultGateway // this machine is out of descriptors, memory or ports
	default:
	}
	return nil, failure
}

// dialing lets a cancellation interrupt a connection attempt.
type dialing struct{ cancel context.CancelFunc }

// Interrupt implements [exchange.Interrupter].
func (d dialing) Interrupt() { d.cancel() }

func (o *TransportOptions) open(ctx context.Context, accept, handshake time.Duration, protocol string) (net.Conn, error) {
	within, cancel := context.WithTimeout(ctx, accept)
	defer cancel()
	conn, err := o.Dial(within, "tcp", o.Address)
	if err != nil || o.TLS == nil {
		return conn, err
	}
	if handshake > 0 {
		var cancelHandshake context.CancelFunc
		within, cancelHandshake = context.WithTimeout(ctx, handshake)
		defer cancelHandshake()
	}
	secure := tls.Client(conn, o.TLS)
	err = secure.HandshakeContext(within)
	if err == nil && protocol != "" && secure.ConnectionState().NegotiatedProtocol != protocol {
		err = fmt.Errorf("endpoint does not negotiate %s", protocol)
	}
	if err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("%w: %w", exchange.ErrHandshake, err)
	}
	return secure, nil
}
