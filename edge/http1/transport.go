package http1

import (
	"context"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/socket"
)

// Transport carries exchanges to one endpoint over pooled HTTP/1.1
// connections.
type Transport struct {
	codec.SweepEntry
	options codec.TransportOptions
	limits  headLimits
	eng     *codec.Engine

	mu     sync.Mutex
	idle   []*upstreamConn // mu; the most recently used last
	open   int             // mu; connections that exist or are being opened
	closed bool            // mu
}

var _ exchange.Transport = (*Transport)(nil)

// NewTransport returns a transport to one endpoint. The caller must close it.
func NewTransport(options codec.TransportOptions) (*Transport, error) {
	if err := options.Complete(60*time.Second, bufferSize, bufferSize); err != nil {
		return nil, err
	}
	t := &Transport{
		options: options,
		limits:  headLimits{bytes: options.MaxHeadBytes, fields: options.MaxFields},
		eng:     options.Engine,
	}
	if options.TLS != nil {
		t.options.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := options.Dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return socket.Wrap(conn), nil
		}
	}
	t.eng.Add(t)
	return t, nil
}

// Close closes the unused connections, and the others when their exchanges
// end. RoundTrip fails from now on.
func (t *Transport) Close() error {
	t.mu.Lock()
	if t.closed {
		t.mu.Unlock()
		return nil
	}
	t.closed = true
	idle := t.idle
	t.idle = nil
	t.open -= len(idle)
	t.mu.Unlock()
	t.eng.Remove(t)
	for _, c := range idle {
		c.close()
	}
	return nil
}

// Stats returns the current statistics.
func (t *Transport) Stats() codec.TransportStats {
	t.mu.Lock()
	defer t.mu.Unlock()
	return codec.TransportStats{Open: t.open, Idle: len(t.idle), InFlight: t.open - len(t.idle)}
}

// Sweep closes connections that have been unused for too long.
func (t *Transport) Sweep(now int64) {
	for c := t.takeExpired(now); c != nil; c = t.takeExpired(now) {
		c.close()
	}
}

// takeExpired removes and returns the oldest idle connection if it has expired.
func (t *Transport) takeExpired(now int64) *upstreamConn {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.idle) == 0 || t.idle[0].idleUntil > now {
		return nil
	}
	c := t.idle[0]
	t.idle = slices.Delete(t.idle, 0, 1)
	t.open--
	return c
}

// RoundTrip implements [exchange.Transport].
func (t *Transport) RoundTrip(x *exchange.Exchange) error {
	for {
		c, err := t.get(x)
		if err != nil {
			return err
		}
		if err := x.Await(c); err != nil {
			t.put(c) // unused
			return exchange.Cancelled(err, exchange.PhaseConnect, false)
		}
		retry, failure := t.newRequest(c, x).start()
		if !retry {
			return failure.ErrorOrNil()
		}
	}
}

// get takes an unused connection or opens one.
func (t *Transport) get(x *exchange.Exchange) (*upstreamConn, error) {
	t.mu.Lock()
	if t.closed {
		t.mu.Unlock()
		return nil, &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultGateway, Err: exchange.ErrClosed}
	}
	if n := len(t.idle) - 1; n >= 0 {
		c := t.idle[n]
		t.idle[n] = nil
		t.idle = t.idle[:n]
		t.mu.Unlock()
		if !x.NewConn {
			return c, nil
		}
		t.discard(c) // frees a slot for the new connection
		t.mu.Lock()
	}
	if t.open >= t.options.MaxConns {
		t.mu.Unlock()
		return nil, &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultGateway, Err: exchange.ErrPoolExhausted}
	}
	t.open++
	t.mu.Unlock()
	var c *upstreamConn
	defer func() {
		if c == nil { // also after a panic
			t.connClosed()
		}
	}()
	nc, failure := t.options.ConnectFor(x)
	if failure != nil {
		return nil, failure
	}
	c = &upstreamConn{t: t}
	c.init(nc, t.eng)
	c.stepFn = c.step
	t.eng.Add(c)
	return c, nil
}

// put returns a connection to the pool.
func (t *Transport) put(c *upstreamConn) {
	c.reused = true // the endpoint may close it before its next use
	c.idleUntil = t.eng.After(t.options.IdleTimeout)
	t.mu.Lock()
	if !t.closed && len(t.idle) < t.options.MaxIdle {
		t.idle = append(t.idle, c)
		t.mu.Unlock()
		return
	}
	t.mu.Unlock()
	t.discard(c)
}

// discard closes a connection that was in use.
func (t *Transport) discard(c *upstreamConn) {
	c.close()
	t.connClosed()
}

func (t *Transport) connClosed() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open--
}

// upstreamConn is a connection to the endpoint. Unused, it holds no buffer.
type upstreamConn struct {
	sock
	t         *Transport
	reused    bool  // it has been in the pool
	idleUntil int64 // t.mu, while it is in the pool
	stepFn    func(fd uintptr) bool
	request   *upstreamRequest // the exchange it carries
}

func (c *upstreamConn) close() {
	c.eng.Remove(c)
	socket.CloseNow(c.nc) // the sweeper and other requests must not wait for an endpoint that does not read
}

// step sends a request and waits for the first bytes of the response within one
// RawConn.Read. The poller cannot miss bytes that arrive during that call, which saves a
// read that would fail with EAGAIN.
func (c *upstreamConn) step(fd uintptr) bool {
	ur := c.request
	switch ur.step {
	case stepCheck:
		if !socket.Quiet(fd) {
			ur.dead = true
			return true
		}
		n, errno := socket.Send(fd, ur.out)
		ur.wrote = n
		if errno != 0 && errno != syscall.EAGAIN {
			ur.sendErr = errno
			return true
		}
		if n < len(ur.out) || !ur.allBuffered {
			return true
		}
		ur.dropOut()
		ur.step = stepReceive
		c.waitRead()
		return false
	default:
		ur.takeIn()
		c.rn, c.rerr = socket.Recv(fd, ur.in.buf)
		if c.rerr == syscall.EAGAIN {
			ur.dropIn()
			return false
		}
		ur.step = stepReceived
		return true
	}
}
