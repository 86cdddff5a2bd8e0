package http1

import (
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// respond writes the response and reports whether the connection can be reused.
func (c *serverConn) respond(x *exchange.Exchange) (keepAlive bool, failure *exchange.Error) {
	s := c.sess
	req, resp := &x.Request, &x.Response
	if resp.Status < 100 || resp.Status > 599 || (resp.Status < 200 && resp.Tunnel == nil) {
		resp.Reset()
		resp.Status = 500
	}
	if resp.Tunnel != nil {
		return false, c.serveTunnel(x)
	}
	keepAlive = s.head.persistent(req.Proto) && !resp.CloseConnection && !c.srv.Closing.Due(c.info.ID, c.eng.Now())
	if s.hasBody() {
		keepAlive = s.body.startResponse(x) && keepAlive
	}
	kind, length := bodyNone, int64(0)
	switch {
	case exchange.Bodyless(req.Method, resp.Status):
		length = resp.ContentLength
		if resp.Status == 204 || (resp.Status == 304 && length == 0) {
			length = -1
		}
	case resp.Body == nil:
	case resp.ContentLength >= 0:
		kind, length = bodyLength, resp.ContentLength
	case req.Proto == exchange.HTTP11:
		kind = bodyChunked
	default:
		kind, keepAlive = bodyUntilClose, false
	}

	out := append(s.takeOut(c.eng), statusLines[resp.Status]...)
	out, hasDate := appendFields(out, &resp.Header)
	if !hasDate {
		out = append(out, c.eng.DateLine()...)
	}
	switch {
	case kind == bodyChunked:
		out = append(out, "Transfer-Encoding: chunked\r\n"...)
	case kind != bodyUntilClose && length >= 0:
		out = appendContentLength(out, length)
	}
	switch {
	case !keepAlive:
		out = append(out, "Connection: close\r\n"...)
	case req.Proto == exchange.HTTP10:
		out = append(out, "Connection: keep-alive\r\n"...)
	}
	out = append(out, "\r\n"...)
	s.out = out
	if kind == bodyNone {
		failure = c.flush()
		if failure == nil && resp.Body != nil {
			exchange.AwaitEnd(resp.Body)
		}
		return keepAlive, failure
	}
	return keepAlive, c.streamBody(x, kind)
}

// flush writes the session's out buffer.
func (c *serverConn) flush() *exchange.Error {
	s := c.sess
	_, err := c.write(s.out, c.srv.Options.WriteTimeout)
	s.out = s.out[:0]
	if err != nil {
		return c.writeFailed(err)
	}
	return nil
}

func (c *serverConn) writeFailed(err error) *exchange.Error {
	failure := &exchange.Error{Phase: exchange.PhaseRespond, Fault: exchange.FaultClient, Wrote: true, Timeout: errors.Is(err, exchange.ErrTimeout), Err: err}
	if errors.Is(err, exchange.ErrInterrupted) {
		failure.Fault = exchange.FaultGateway
	}
	return failure
}

// streamBody pulls the response's body and writes it, the first piece together
// with the head.
func (c *serverConn) streamBody(x *exchange.Exchange, kind bodyKind) *exchange.Error {
	s := c.sess
	body, left := x.Response.Body, x.Response.ContentLength
	piece, all := body.Buffered()
	if kind != bodyLength && all && len(s.out)+len(piece)+chunkOverhead < cap(s.out) {
		c.put(x, kind, piece)
		return c.endBody(x, kind)
	}
	if !all && exchange.MayWait(body) {
		// The client may wait for the head before it sends more.
		if failure := c.flush(); failure != nil {
			return failure
		}
	}
	// A body of a known length is pulled to its end, too: the endpoint may still be
	// at work, and to close the body would cancel that.
	for kind != bodyLength || left > 0 || exchange.MayWait(body) {
		piece, err := body.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return exchange.AsError(err)
		}
		if kind == bodyLength {
			if left -= int64(len(piece)); left < 0 {
				return &exchange.Error{Phase: exchange.PhaseReceive, Fault: exchange.FaultUpstream, Wrote: true, Err: codec.ErrBodyLength}
			}
		}
		if len(s.out)+len(piece)+chunkOverhead > cap(s.out) || (kind != bodyChunked && len(s.out) == 0) {
			x.ResponseBytes += int64(len(piece))
			if err := c.writePiece(s.out, kind, piece, c.srv.Options.WriteTimeout); err != nil {
				return c.writeFailed(err)
			}
			s.out = s.out[:0]
			continue
		}
		c.put(x, kind, piece)
		if kind == bodyLength && left == 0 && !exchange.MayWait(body) {
			break
		}
		if failure := c.flush(); failure != nil {
			return failure
		}
	}
	if left > 0 {
		return &exchange.Error{Phase: exchange.PhaseReceive, Fault: exchange.FaultUpstream, Wrote: true, Err: codec.ErrBodyLength}
	}
	return c.endBody(x, kind)
}

// put appends a piece to the out buffer.
func (c *serverConn) put(x *exchange.Exchange, kind bodyKind, piece []byte) {
	x.ResponseBytes += int64(len(piece))
	c.sess.out = appendPiece(c.sess.out, kind, piece)
}

// endBody terminates a chunked body. It releases the upstream connection before the last
// write, so that another request can use it sooner.
func (c *serverConn) endBody(x *exchange.Exchange, kind bodyKind) *exchange.Error {
	s := c.sess
	if kind == bodyChunked {
		s.out = appendLastChunk(s.out, x.Response.Body.Trailer())
	}
	if err := x.Response.Body.Close(); err != nil {
		return exchange.AsError(err)
	}
	return c.flush()
}

// WriteInterim implements [exchange.Interim]. The status must be from 102 to 199.
func (c *serverConn) WriteInterim(status int, header *exchange.Fields) error {
	if status < 102 || status > 199 {
		return fmt.Errorf("http1: %d is not an interim response", status)
	}
	body := &c.sess.body
	body.mu.Lock()
	defer body.mu.Unlock()
	c.sess.out = appendSection(append(c.sess.takeOut(c.eng), statusLines[status]...), header)
	return c.flush().ErrorOrNil()
}

// reject answers an invalid request without calling the handler, and ends the connection.
func (c *serverConn) reject(reason codec.Reason) {
	c.srv.Rejected[reason].Add(1)
	s := c.sess
	status := reason.Status()
	problem := reason.Problem()
	out := append(s.takeOut(c.eng), statusLines[status]...)
	out = append(out, c.eng.DateLine()...)
	if status == http.StatusMethodNotAllowed {
		out = append(out, "Allow: GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS\r\n"...)
	}
	out = append(out, "Content-Type: application/problem+json\r\nConnection: close\r\n"...)
	out = append(appendContentLength(out, int64(len(problem))), "\r\n"...)
	if s.x.Request.Method != http.MethodHead {
		out = append(out, problem...)
	}
	s.out = out
	if c.flush() == nil {
		c.linger()
	}
}
