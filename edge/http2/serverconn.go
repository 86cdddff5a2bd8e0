package http2

import (
	"errors"
	"net"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// goAwayTimeout is how long the first GOAWAY may take to reach the client when it does
// not answer the PING after it (Envoy's drain_timeout).
const goAwayTimeout = 5 * time.Second

// serverConn is one client's connection.
type serverConn struct {
	link
	srv  *Server
	info exchange.Conn

	// ready are the streams opened by the received frames that are being processed. Their
	// handlers start after the last of these frames, so that a small body has arrived
	// already.
	ready []*serverStream
	now   time.Time // of these frames

	draining bool // mu; the first GOAWAY is sent
	closing  bool // mu; the last GOAWAY is sent: the connection ends after its streams
	handlers int  // mu; handlers that are not done
}

var _ side = (*serverConn)(nil)

func newServerConn(s *Server, nc net.Conn, info exchange.Conn) *serverConn {
	c := &serverConn{srv: s, info: info}
	c.init(nc, s.Options.Engine, c, &s.link)
	// The settings come first: a server that is draining queues GOAWAY next.
	o := c.opts
	c.queueSettings(
		http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: uint32(o.streams)},
		http2.Setting{ID: http2.SettingInitialWindowSize, Val: uint32(c.startWindow())},
		http2.Setting{ID: http2.SettingMaxHeaderListSize, Val: uint32(o.headerBytes)},
		http2.Setting{ID: http2.SettingEnableConnectProtocol, Val: 1},
	)
	return c
}

// serve serves the connection until it has ended and all handlers are done.
func (c *serverConn) serve() {
	err := c.readPreface()
	if err == nil {
		err = c.read()
	}
	c.dropReady()
	c.cancelAll()
	c.shutdown(err)
	c.mu.Lock()
	defer c.unlock()
	for c.handlers > 0 {
		c.changed.Wait()
	}
}

// readPreface reads the client's connection preface.
func (c *serverConn) readPreface() error {
	c.limitRead()
	for {
		if in := c.in; in != nil {
			n := min(in.W-in.R, len(preface))
			if string(in.B[in.R:in.R+n]) != preface[:n] {
				return &connError{http2.ErrCodeProtocol, codec.ReasonPreface}
			}
			if n == len(preface) {
				in.R += n
				return nil
			}
		}
		if err := c.fill(); err != nil {
			return err
		}
	}
}

// cancelAll cancels the exchanges of all streams.
func (c *serverConn) cancelAll() {
	cause := exchange.ErrClientGone
	c.mu.Lock()
	defer c.unlock()
	if errors.Is(c.err, errDrained) {
		cause = errDrained
	}
	list := make([]*stream, 0, len(c.streams))
	for _, st := range c.streams {
		if st.x != nil {
			st.cancelling++
			list = append(list, st)
		}
	}
	for _, st := range list {
		st.cancelling--
		st.cancel(cause)
	}
}

// onBatchEnd implements [side].
func (c *serverConn) onBatchEnd() {
	c.startReady()
	c.dropReady()
	c.now = time.Time{}
	c.mu.Lock()
	defer c.unlock()
	c.maybeEnd()
	c.flushAsync()
}

// startReady starts handlers for the requests in ready, except for those that
// were already reset.
func (c *serverConn) startReady() {
	if len(c.ready) == 0 {
		return
	}
	c.mu.Lock()
	defer c.unlock()
	for i, ss := range c.ready {
		if ss.err == nil {
			c.handlers++
			ss.x = &ss.exchange
			c.ready[i] = nil
			c.eng.Go(ss)
		}
	}
}

// dropReady removes the streams in ready for which no handler was started.
func (c *serverConn) dropReady() {
	for i, ss := range c.ready {
		if ss != nil {
			c.ready[i] = nil
			ss.removeUnserved()
			ss.recycle()
		}
	}
	c.ready = c.ready[:0]
}

// maybeEnd ends the connection if the last GOAWAY is sent and no stream is
// left. mu is held.
func (c *serverConn) maybeEnd() {
	if c.closing && len(c.streams) == 0 && !c.ending {
		c.end()
	}
}

// handlerDone counts a handler that is done.
func (c *serverConn) handlerDone() {
	c.mu.Lock()
	defer c.unlock()
	if c.handlers--; c.handlers == 0 {
		c.changed.Broadcast()
	}
}

// onGoAway implements [side]: a client that sends GOAWAY still gets its
// responses.
func (c *serverConn) onGoAway(uint32, http2.ErrCode) {}

// Drain begins to end the connection: RFC 9113, section 6.8.
func (c *serverConn) Drain() {
	c.mu.Lock()
	defer c.unlock()
	c.firstGoAway()
	c.flushAsync()
}

// firstGoAway asks the client to open no more streams. Streams in flight are still served. mu is held.
func (c *serverConn) firstGoAway() {
	if c.draining {
		return
	}
	c.draining = true
	c.drainUntil = c.eng.After(goAwayTimeout)
	out := appendGoAway(c.output(), maxStreamID, http2.ErrCodeNo)
	c.setOutput(appendPing(out, 0, pingDrain))
}

// lastGoAway sends the last GOAWAY: new streams are refused from now on. mu is
// held.
func (c *serverConn) lastGoAway() {
	if c.closing || c.err != nil {
		return
	}
	c.draining, c.closing, c.drainUntil = true, true, 0
	c.setOutput(appendGoAway(c.output(), c.peerMax, http2.ErrCodeNo))
	c.maybeEnd()
}

// Abort ends the connection at once, with its streams.
func (c *serverConn) Abort() { c.kill(errDrained) }

// Sweep implements [codec.Sweepable].
func (c *serverConn) Sweep(now int64) {
	if !c.sweepLink(now) {
		return
	}
	c.mu.Lock()
	defer c.unlock()
	if c.srv.Closing.Due(c.info.ID, now) {
		c.firstGoAway()
	}
	if codec.Expired(c.drainUntil, now) {
		c.lastGoAway()
	}
	if idle := c.srv.Options.IdleTimeout; idle > 0 && c.idleSince != 0 && now-c.idleSince > int64(idle) {
		c.lastGoAway()
	}
	c.flushAsync()
}

func (c *serverConn) streamCount() int {
	c.mu.Lock()
	defer c.unlock()
	return len(c.streams)
}

// onHeaders implements [side].
func (c *serverConn) onHeaders(id uint32, end bool) *connError {
	c.mu.Lock()
	defer c.unlock()
	if st := c.streams[id]; st != nil {
		return c.trailers(st, end)
	}
	switch {
	case id%2 == 0:
		return errFrame
	case id <= c.peerMax:
		switch c.closed.find(id) {
		case closedByUs:
			return c.spendLate(id)
		case closedUnknown:
			return errFrame
		default:
			return errStreamClosed
		}
	}
	c.peerMax = id
	c.budget.opened++
	switch {
	case c.closing:
		return c.rejectStream(id, http2.ErrCodeRefusedStream, codec.ReasonDraining)
	case c.active >= c.opts.streams || c.handlers >= 2*c.opts.streams:
		if bad := c.countReset(); bad != nil {
			return bad
		}
		return c.rejectStream(id, http2.ErrCodeRefusedStream, codec.ReasonTooManyStreams)
	}
	c.budget.refill(budgetStream)
	ss := c.srv.streams.Get().(*serverStream)
	ss.begin(&c.link)
	if reason := ss.parseRequest(c, end); reason != codec.ReasonNone {
		ss.recycle()
		return c.rejectRequest(id, end, reason)
	}
	ss.open(id)
	ss.gotHeaders, ss.peerEnded = true, end
	if !end && ss.exchange.Request.Upgrade == "" {
		ss.left = ss.exchange.Request.ContentLength
	}
	c.ready = append(c.ready, ss)
	return nil
}

// trailers handles a second header section of a stream. mu is held.
func (c *serverConn) trailers(st *stream, end bool) *connError {
	if st.reset == closedByPeer || st.peerEnded && st.reset == closedUnknown {
		return errStreamClosed
	}
	if st.err == nil { // otherwise frames for it are ignored
		if reason := st.parseTrailer(&c.block, end); reason != codec.ReasonNone {
			return c.rejectStream(st.id, http2.ErrCodeProtocol, reason)
		}
		st.trailer.KeepTrailers()
	}
	return nil
}
