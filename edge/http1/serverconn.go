package http1

import (
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/socket"
)

// The phases of a connection.
const (
	phaseIdle uint32 = iota
	phaseBusy
	phaseTunnel
)

const (
	// clientCheckDelay is how long an exchange runs before the sweeper checks that its client
	// is still connected. Fast requests never pay for the check.
	clientCheckDelay = 250 * time.Millisecond
	// clientCheckInterval is the time between two checks.
	clientCheckInterval = 400 * time.Millisecond
	// beingChecked is the value of servingSince during a check.
	beingChecked = -1
	// headRoom is the buffer space kept free after a head, for the body.
	headRoom = 4 << 10
)

// serverConn is a client's connection. While idle, it holds no session and thus no buffers.
type serverConn struct {
	sock
	srv   *Server
	info  exchange.Conn
	phase atomic.Uint32
	// servingSince is the engine time at which the exchange began, or 0. The sweeper may use
	// sess while it holds checking and has set this to beingChecked.
	servingSince atomic.Int64
	checking     sync.Mutex
	sess         *session
	nextCheck    int64 // only the sweeper uses it
	waitFn       func(fd uintptr) bool
	idle         readControl // shortens the wait for a request
	ending       atomic.Bool // the last response has been sent: the connection waits for the client to take it
}

// loop serves request after request.
func (c *serverConn) loop() {
	defer c.eng.OnPanic.Recover()
	until := c.eng.After(c.srv.Options.HeadTimeout)
	for c.await(until) && c.exchange() {
		until = c.eng.After(c.srv.Options.IdleTimeout)
	}
	if c.sess != nil {
		c.sess.in.r, c.sess.in.w = 0, 0
		c.putSession()
	}
}

// await waits for the first bytes of a request. It releases the session unless the client
// has pipelined a request.
func (c *serverConn) await(until int64) bool {
	if c.sess != nil && c.sess.in.r < c.sess.in.w {
		return true
	}
	c.phase.Store(phaseIdle)
	defer c.phase.Store(phaseBusy)
	c.idle.until.Store(0) // it was set for an earlier wait
	if c.srv.Draining.Load() {
		until = codec.Sooner(until, c.graceEnd())
	}
	c.setReadLimit(until, &c.idle)
	if c.raw == nil {
		return c.awaitConn()
	}
	if err := c.rawRead(c.waitFn); err != nil && !c.arrivedBeforeTimeout(err) {
		return false
	}
	n, err := c.readResult()
	if err != nil {
		return false
	}
	c.sess.in.w += n
	return true
}

// arrivedBeforeTimeout reads once more if err is a timeout, because a request may have
// arrived unnoticed. It reports whether there was something to read.
func (c *serverConn) arrivedBeforeTimeout(err error) (arrived bool) {
	if errors.Is(err, exchange.ErrTimeout) {
		_ = c.raw.Control(func(fd uintptr) { arrived = c.waitFn(fd) }) // fails only on a closed connection
	}
	return arrived
}

func (c *serverConn) takeSession() *inbound {
	if c.sess == nil {
		c.sess = c.srv.sessions.Get().(*session)
		c.sess.in.s = &c.sock
		c.sess.in.r, c.sess.in.w = 0, 0
	}
	return &c.sess.in
}

// tryRead takes a session to read into, and gives it back when there is
// nothing to read yet.
func (c *serverConn) tryRead(fd uintptr) bool {
	c.rn, c.rerr = socket.Recv(fd, c.takeSession().buf)
	if c.rerr != syscall.EAGAIN {
		return true
	}
	c.putSession()
	c.waitRead()
	return false
}

// awaitConn is await for TLS and other wrapped connections. It waits with a one-byte buffer.
func (c *serverConn) awaitConn() bool {
	if c.sess != nil {
		c.putSession()
	}
	n, err := c.readConn(c.one[:])
	if errors.Is(err, exchange.ErrTimeout) && c.tcpBelowTLS != nil {
		c.tcpBelowTLS.DontWait(true) // as arrivedBeforeTimeout does
		n, err = c.nc.Read(c.one[:])
		c.tcpBelowTLS.DontWait(false)
	}
	if n == 0 || err != nil {
		return false
	}
	in := c.takeSession()
	in.buf[0], in.w = c.one[0], 1
	return true
}

func (c *serverConn) putSession() {
	s := c.sess
	c.sess = nil
	s.in.s = nil
	s.body.c = nil
	s.in.buf = s.base
	s.dropOut(c.eng)
	c.srv.sessions.Put(s)
}

// Sweep enforces the deadlines, and cancels a long exchange whose client has gone.
func (c *serverConn) Sweep(now int64) {
	c.sock.Sweep(now)
	since := c.servingSince.Load()
	if since <= 0 || now-since < int64(clientCheckDelay) || now < c.nextCheck {
		return
	}
	c.nextCheck = now + int64(clientCheckInterval)
	c.checking.Lock()
	defer c.checking.Unlock()
	// A tunnel detects a closed connection by reading.
	if c.phase.Load() == phaseTunnel || !c.servingSince.CompareAndSwap(since, beingChecked) {
		return
	}
	// A client that has only shut down its sending side counts as gone too, as with Envoy and
	// nginx: the two cases look the same.
	if socket.PeerGone(c.nc) {
		c.sess.x.Cancel(exchange.ErrClientGone)
	}
	c.servingSince.CompareAndSwap(beingChecked, since)
}

// Drain limits the current wait for a request to idleGrace.
func (c *serverConn) Drain() { c.limitReads(&c.idle, c.graceEnd()) }

// graceEnd returns the deadline that is idleGrace from now. It reads the system clock:
// after a pause of the process, the engine's clock is behind, and the deadline would
// expire at once.
func (c *serverConn) graceEnd() int64 { return c.eng.At(time.Now().Add(idleGrace)) }

// close ends the connection when it has served its last request.
func (c *serverConn) close() {
	c.ending.Store(true) // before stopped is read: Abort uses the opposite order
	if c.stopped.Load() {
		socket.CloseTCP(c.nc)
		return
	}
	_ = c.nc.Close()
}

// Abort ends the connection at once and cancels its exchange.
func (c *serverConn) Abort() {
	c.Interrupt()
	if c.ending.Load() {
		socket.CloseTCP(c.nc)
	}
	c.checking.Lock()
	defer c.checking.Unlock()
	if since := c.servingSince.Load(); since > 0 && c.servingSince.CompareAndSwap(since, beingChecked) {
		c.sess.x.Cancel(errDrained)
		c.servingSince.CompareAndSwap(beingChecked, since)
	}
}
