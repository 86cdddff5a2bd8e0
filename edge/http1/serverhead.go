package http1

import (
	"bytes"
	"errors"
	"math"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// reasonGone: the client has closed the connection, so no response is sent.
const reasonGone codec.Reason = math.MaxUint8

// readHead reads and parses a request head.
func (c *serverConn) readHead() codec.Reason {
	s := c.sess
	in := &s.in
	if in.r > 0 {
		in.w = copy(in.buf, in.buf[in.r:in.w])
		in.r = 0
	}
	var until int64
	s.x.Request.Method = "" // reject must not see the previous request's method
	for {
		s.x.Request.Header.Reset()
		s.head.reset()
		n, reason := parseRequest(in.buf[:in.w], &s.x.Request, &s.head, c.srv.limits)
		if n > c.srv.limits.bytes {
			return codec.ReasonFieldsTooLarge
		}
		if reason != codec.ReasonNone {
			return reason
		}
		if n != needMore {
			if len(in.buf)-n < headRoom && s.x.Request.ContentLength != 0 {
				c.growHead()
				continue
			}
			in.r = n
			return codec.ReasonNone
		}
		if until == 0 {
			until = c.eng.After(c.srv.Options.HeadTimeout)
		}
		if reason := c.readLine(until); reason != codec.ReasonNone {
			return reason
		}
	}
}

// readLine reads until another line end has arrived: before that, parsing
// again would find nothing new.
func (c *serverConn) readLine(until int64) codec.Reason {
	in := &c.sess.in
	for {
		if in.w >= c.srv.limits.bytes {
			if bytes.IndexByte(in.buf[:in.w], '\n') < 0 {
				return codec.ReasonTargetTooLong
			}
			return codec.ReasonFieldsTooLarge
		}
		if len(in.buf)-in.w < headRoom {
			c.growHead()
		}
		n, err := c.read(in.buf[in.w:], until, nil)
		if errors.Is(err, exchange.ErrTimeout) {
			return codec.ReasonHeadTimeout
		}
		if err != nil {
			return reasonGone
		}
		in.w += n
		if bytes.IndexByte(in.buf[in.w-n:in.w], '\n') >= 0 {
			return codec.ReasonNone
		}
	}
}

// growHead moves to a buffer that holds the largest head and a piece of a body.
func (c *serverConn) growHead() {
	in := &c.sess.in
	if larger := c.srv.limits.bytes + bufferSize; len(in.buf) < larger {
		buf := make([]byte, larger)
		copy(buf, in.buf[:in.w])
		in.buf = buf
	}
}
