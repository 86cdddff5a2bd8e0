package http2

import (
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
)

// queuedExchange is an exchange that waits for a slot on a connection.
type queuedExchange struct {
	accept, handshake time.Duration // see codec.TransportOptions.ConnectTimeouts
	worst             connState     // the worst state of a connection that suits it

	ready   chan struct{}   // closed when conn or failure is set
	conn    *upstreamConn   // the transport's mu; it has a slot there
	failure *exchange.Error // the transport's mu
}

// resolve ends the wait. The transport's mu is held.
func (w *queuedExchange) resolve(c *upstreamConn, failure *exchange.Error) {
	w.conn, w.failure = c, failure
	close(w.ready)
}

// cancelSignal wakes an exchange that waits for a slot when it is cancelled.
type cancelSignal chan struct{}

// Interrupt implements [exchange.Interrupter].
func (p cancelSignal) Interrupt() { wake(p) }

func errClosed() *exchange.Error {
	return &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultGateway, Err: exchange.ErrClosed}
}

func errExhausted() *exchange.Error {
	return &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultGateway, Err: exchange.ErrPoolExhausted}
}

// get reserves a slot on a connection, a new one if need be.
func (t *Transport) get(x *exchange.Exchange) (*upstreamConn, *exchange.Error) {
	c, w, failure := t.reserveOrQueue(x)
	if w == nil {
		return c, failure
	}
	gone := make(cancelSignal, 1)
	if x.Await(gone) == nil {
		t.wait(w, x, gone)
		_ = x.Await(nil) // Await(nil) cannot fail
	}
	return t.stopWaiting(w, x)
}

// reserveOrQueue reserves a slot on a connection, or queues x for one.
func (t *Transport) reserveOrQueue(x *exchange.Exchange) (*upstreamConn, *queuedExchange, *exchange.Error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil, nil, errClosed()
	}
	worst := connUsable
	if x.Request.Body == nil && x.Request.Upgrade == "" {
		worst = connCongested // it needs none of the window
	}
	if c := t.leastUsed(worst); c != nil {
		t.reserve(c)
		return c, nil, nil
	}
	w := &queuedExchange{ready: make(chan struct{}), worst: worst}
	w.accept, w.handshake = t.options.ConnectTimeouts(x)
	t.queue = append(t.queue, w)
	t.grow()
	return nil, w, nil
}

// wait waits for a slot, for as long as x allows for connecting. It waits
// longer while an open connection still lacks the endpoint's settings, which
// upstreamConn.assumeLimit bounds.
func (t *Transport) wait(w *queuedExchange, x *exchange.Exchange, gone cancelSignal) {
	for timeout := w.accept + w.handshake; ; timeout = t.options.ConnectTimeout {
		last := !x.Deadline.IsZero() && time.Until(x.Deadline) <= timeout
		if last {
			timeout = time.Until(x.Deadline)
		}
		select {
		case <-w.ready:
		case <-gone:
		case <-time.After(timeout):
			if !last && t.anyAwaitingSettings() {
				continue
			}
		}
		return
	}
}

func (t *Transport) anyAwaitingSettings() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.awaitingSettings() > 0
}

// stopWaiting ends the wait of x. It returns the connection on which x has a
// slot, or why there is none.
func (t *Transport) stopWaiting(w *queuedExchange, x *exchange.Exchange) (*upstreamConn, *exchange.Error) {
	cause := x.Cause()
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case w.failure != nil:
		return nil, w.failure
	case w.conn != nil:
		return w.conn, nil // if x was cancelled, its first step there fails
	}
	t.queue = slices.DeleteFunc(t.queue, func(other *queuedExchange) bool { return other == w })
	if cause != nil {
		return nil, exchange.Cancelled(cause, exchange.PhaseConnect, false)
	}
	failure := &exchange.Error{
		Phase: exchange.PhaseConnect, Fault: exchange.FaultUpstream, Timeout: true,
		Err: fmt.Errorf("connect to %s: %w", t.options.Address, exchange.ErrTimeout),
	}
	if !x.Deadline.IsZero() && time.Until(x.Deadline) <= 0 {
		// The exchange had less time left than connecting may take.
		failure.Fault = exchange.FaultGateway
		return nil, failure
	}
	if c := t.leastUsed(connCongested); c != nil { // no better one could be opened in time
		t.reserve(c)
		return c, nil
	}
	if t.connecting == 0 { // it waited for a slot on a connection that is open
		failure = errExhausted()
		if t.allowsNoStreams() {
			failure.Err = fmt.Errorf("settings of %s allow no requests: %w", t.options.Address, failure.Err)
		}
		return nil, failure
	}
	failure.Shared, t.failureReported = t.failureReported, true
	return nil, failure
}

// grow opens connections until the new ones have enough slots for the queue, if
// each takes as many exchanges as the last one did. If there are MaxConns
// connections, it fails the exchanges that came last. Those with trailers wait:
// only few of them may be in progress at once. All wait while the endpoint allows
// no exchanges, which may last for a moment only. mu is held.
func (t *Transport) grow() {
	for len(t.queue) > (t.connecting+t.awaitingSettings())*t.expected {
		last := len(t.queue) - 1
		switch full := t.full(); {
		case t.allowsNoStreams() || full && t.trailers == nil:
			return
		case full:
			t.queue[last].resolve(nil, errExhausted())
			t.queue = t.queue[:last]
		default:
			t.connect(t.queue[last])
		}
	}
}

// MaxRequests returns how many exchanges the transport carries at once, if each connection
// takes as many as the last one did.
func (t *Transport) MaxRequests() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.options.MaxConns * t.expected
}

// full reports whether there are MaxConns connections. mu is held.
func (t *Transport) full() bool {
	return len(t.conns)+t.connecting >= t.options.MaxConns
}

// awaitingSettings returns the number of connections whose capacity may grow beyond one
// exchange when the endpoint's settings arrive. mu is held.
func (t *Transport) awaitingSettings() (n int) {
	for _, c := range t.conns {
		if !c.slotsKnown && t.options.MaxStreamsPerConn > 1 {
			n++
		}
	}
	return n
}

// allowsNoStreams reports whether the endpoint allows no exchanges on one of its
// connections. More connections would not help then. mu is held.
func (t *Transport) allowsNoStreams() bool {
	return slices.ContainsFunc(t.conns, func(c *upstreamConn) bool { return c.slotsKnown && c.slots == 0 })
}

// hasSilentConn reports whether the endpoint has not answered on a connection within
// ConnectTimeout. It may limit its connections: others would get no answer, either. mu
// is held.
func (t *Transport) hasSilentConn() bool {
	return slices.ContainsFunc(t.conns, func(c *upstreamConn) bool { return c.slotsKnown && c.state() == connAwaitingSettings })
}

// connect opens a connection on a goroutine of its own. If the exchange that
// needed it times out or is cancelled, others can still use the connection. mu
// is held.
func (t *Transport) connect(w *queuedExchange) {
	t.sockets++
	t.connecting++
	t.failureReported = false
	t.dials.Go(func() { t.dial(w) })
}

func (t *Transport) dial(w *queuedExchange) {
	var nc net.Conn
	failure := &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultGateway, Err: exchange.ErrPanicked}
	t.eng.OnPanic.Do(func() {
		nc, failure = t.options.Connect(t.ctx, max(w.accept, t.options.ConnectTimeout), w.handshake, "h2")
	})
	if failure == nil {
		c := newUpstreamConn(t, nc)
		if !t.connected(c) {
			c.closeUnused()
		}
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sockets--
	t.connecting--
	if t.closed {
		failure = errClosed()
	}
	t.fail(failure)
}

// connected puts a new connection into use. It returns false if the transport is closed.
func (t *Transport) connected(c *upstreamConn) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.connecting--
	if t.closed {
		c.retired = true
		return false
	}
	if c.retired { // it has ended already
		t.connectionEnded(c)
		return true
	}
	t.conns = append(t.conns, c)
	t.assignSlots(connUsable)
	if c.reserved == 0 {
		c.flushPreface() // it is used once the endpoint has answered
	}
	return true
}

// fail fails all queued exchanges, unless another new connection may still take
// them. It is one event, so at most one of them returns it without Shared. mu
// is held.
func (t *Transport) fail(failure *exchange.Error) {
	if t.connecting+t.awaitingSettings() > 0 {
		return
	}
	t.assignSlots(connCongested)
	for _, w := range t.queue {
		shared := *failure
		shared.Shared = failure.Shared || t.failureReported
		t.failureReported = true
		w.resolve(nil, &shared)
	}
	t.queue = nil
}

// assignSlots gives free slots to the queued exchanges, first come, first
// served, on connections whose state is not worse than worst if others can be
// opened. mu is held.
func (t *Transport) assignSlots(worst connState) {
	for len(t.queue) > 0 {
		c := t.leastUsed(max(worst, t.queue[0].worst))
		if c == nil {
			return
		}
		t.reserve(c)
		t.queue[0].resolve(c, nil)
		t.queue = slices.Delete(t.queue, 0, 1)
	}
}

// serveQueue assigns slots after a connection's state has improved.
func (t *Transport) serveQueue() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.assignSlots(connUsable)
}

// setSlots records how many exchanges c may carry, by the endpoint's settings or
// by default, and serves the queue.
func (t *Transport) setSlots(c *upstreamConn, slots int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c.slotsKnown, c.slots = true, slots
	t.expected = max(slots, 1)
	t.assignSlots(connUsable)
	t.grow()
}

// leastUsed returns the connection with the fewest exchanges that has a free slot, or
// nil. It returns one whose state is worse than worst only if no other can be opened. A
// new connection on which the endpoint has not answered is used at once if all others are
// suspected. mu is held.
func (t *Transport) leastUsed(worst connState) *upstreamConn {
	var least *upstreamConn
	var state connState
	for _, c := range t.conns {
		if c.reserved >= int(c.capacity.Load()) {
			continue
		}
		if s := c.state(); least == nil || s < state || s == state && c.reserved < least.reserved {
			least, state = c, s
		}
	}
	if state > worst && state != connAwaitingSettings && !t.full() && !t.allowsNoStreams() && !t.hasSilentConn() {
		return nil
	}
	return least
}

// reserve takes a slot on a connection. mu is held.
func (t *Transport) reserve(c *upstreamConn) {
	c.reserved++
	t.inFlight++
}

// release frees a slot on a connection.
func (t *Transport) release(c *upstreamConn) {
	t.mu.Lock()
	c.reserved--
	t.inFlight--
	last := c.retired && c.reserved == 0
	t.assignSlots(connUsable)
	t.mu.Unlock()
	if last {
		c.closeUnused()
	}
}

// retire takes a connection out of use; it ends after its last exchange.
// failure is why it has already ended, or nil.
func (t *Transport) retire(c *upstreamConn, failure *exchange.Error) {
	t.mu.Lock()
	c.retired, c.failure = true, failure
	t.conns = slices.DeleteFunc(t.conns, func(other *upstreamConn) bool { return other == c })
	last := c.reserved == 0
	t.connectionEnded(c)
	t.mu.Unlock()
	if last {
		c.closeUnused()
	}
}

// connectionEnded serves the queue after a connection was taken out of use. If
// that ended before the endpoint's settings came, the queued exchanges fail. mu
// is held.
func (t *Transport) connectionEnded(c *upstreamConn) {
	if c.failure != nil && !c.slotsKnown {
		t.fail(c.failure)
		return
	}
	t.grow()
}

// retireUnused takes a connection out of use if it has no exchange.
func (t *Transport) retireUnused(c *upstreamConn) {
	t.mu.Lock()
	busy := c.reserved > 0
	t.mu.Unlock()
	if !busy {
		t.retire(c, nil)
	}
}

// connClosed stops counting a connection that has ended.
func (t *Transport) connClosed() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sockets--
}

// respondedRecently reports whether a response has arrived in the last minute.
func (t *Transport) respondedRecently() bool {
	last := t.responded.Load()
	return last != 0 && t.eng.Now()-last < int64(time.Minute)
}
