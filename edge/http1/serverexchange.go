package http1

import (
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/socket"
)

// exchange serves one request and reports whether another may follow.
func (c *serverConn) exchange() bool {
	s := c.sess
	s.x.Start = time.Now()
	reason := c.readHead()
	if reason == reasonGone {
		return false
	}
	if reason == codec.ReasonNone {
		reason = c.startBody()
	}
	if reason != codec.ReasonNone {
		c.reject(reason)
		return false
	}
	keepAlive := c.serve()
	if keepAlive {
		s.prepareNext(c.eng.Poison)
	}
	return keepAlive
}

// startBody prepares the request body. It validates the chunks that have already arrived.
func (c *serverConn) startBody() codec.Reason {
	s := c.sess
	req := &s.x.Request
	s.in.pace, s.in.control = c.srv.Options.Pace(), nil
	req.Body = nil
	switch {
	case req.ContentLength == 0:
		s.in.start(bodyNone, 0)
		return codec.ReasonNone
	case req.ContentLength > 0:
		s.in.start(bodyLength, req.ContentLength)
	default:
		s.in.start(bodyChunked, 0)
		if reason := s.in.decodeAhead(); reason != codec.ReasonNone {
			return reason
		}
	}
	s.body.start(c, s)
	req.Body = &s.body
	return codec.ReasonNone
}

// serve runs the handler and reports whether another request may follow.
func (c *serverConn) serve() bool {
	s := c.sess
	x := &s.x
	x.Begin(&c.info)
	if x.Request.Proto == exchange.HTTP11 {
		x.Interim = c
	}
	c.servingSince.Store(c.eng.Now())
	if c.stopped.Load() { // Abort may not have seen the exchange
		x.Cancel(errDrained)
	}
	keepAlive, failure, noPanic := c.handle(x)
	if !noPanic {
		keepAlive, failure = false, exchange.Cancelled(exchange.ErrPanicked, exchange.PhaseRespond, true)
		x.Cancel(exchange.ErrPanicked) // a transport may still be using it
	}
	return c.finish(noPanic, keepAlive, failure)
}

// handle calls the handler and writes its response.
func (c *serverConn) handle(x *exchange.Exchange) (keepAlive bool, failure *exchange.Error, noPanic bool) {
	defer c.eng.OnPanic.Recover()
	c.srv.Options.Handler.Serve(x)
	keepAlive, failure = c.respond(x)
	return keepAlive, failure, true
}

// finish ends an exchange after its response, and reports whether another may follow. It
// is a separate function to keep the stack small while the handler runs: an idle
// connection keeps the stack that its last exchange needed.
func (c *serverConn) finish(noPanic, keepAlive bool, failure *exchange.Error) bool {
	s := c.sess
	x := &s.x
	c.stopChecking()
	noPanic = c.eng.OnPanic.Each(
		func() { s.dropOut(c.eng); x.CloseResponse() },
		func() {
			if s.hasBody() {
				s.body.finish()
			}
		},
		func() { c.srv.Options.Handler.Done(x, failure.ErrorOrNil()) },
		func() { x.Release() },
	) && noPanic
	if failure != nil {
		c.resetIfUnframed(x)
	}
	if !noPanic {
		c.sess = nil // another goroutine may still be using it
	}
	if failure != nil || !noPanic {
		if noPanic && x.Response.Tunnel != nil && failure.Fault == exchange.FaultUpstream {
			c.linger() // the client may still send, and not have read the last bytes yet
		}
		return false
	}
	if keepAlive && s.hasBody() {
		keepAlive = s.body.discard()
	}
	if !keepAlive && x.Response.Tunnel == nil && c.hasUnreadInput() {
		c.linger()
	}
	return keepAlive
}

// stopChecking ends the sweeper's use of the exchange.
func (c *serverConn) stopChecking() {
	if c.servingSince.Swap(0) == beingChecked {
		// The sweeper is using the exchange: wait until it has finished.
		c.checking.Lock()
		c.servingSince.Store(0)
		c.checking.Unlock()
	}
}

// hasUnreadInput reports whether the client has sent, or is about to send, bytes that
// will not be read: the rest of a body, or more requests.
func (c *serverConn) hasUnreadInput() bool {
	in := &c.sess.in
	return !in.done || in.r < in.w || !c.quiet()
}

// resetIfUnframed resets the connection after a failed response that has neither a length
// nor chunks. After a normal close or TLS close_notify, the client would consider it
// complete.
func (c *serverConn) resetIfUnframed(x *exchange.Exchange) {
	if x.Response.ContentLength >= 0 || x.Request.Proto != exchange.HTTP10 {
		return
	}
	socket.Reset(c.nc)
}

// linger lets the client read a response that ends the connection while the client
// still sends.
func (c *serverConn) linger() {
	c.ending.Store(true) // before stopped is read, as in close
	if !c.stopped.Load() {
		socket.Linger(c.nc, c.sess.in.buf, socket.LingerTimeout)
	}
}
