package http2

import (
	"errors"
	"fmt"
	"io"
	"net/http"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// respond writes the response. It ignores CloseConnection, because other streams share the connection.
func (ss *serverStream) respond() *exchange.Error {
	x := &ss.exchange
	resp := &x.Response
	ss.body.startResponse(x)
	switch {
	case resp.Tunnel != nil:
		return ss.serveTunnel()
	case resp.Status < 200 || resp.Status > 599:
		ss.replace(500)
	case x.Request.Upgrade != "" && resp.Status < 300:
		// To this client a 2xx means that the tunnel is open: RFC 8441, section 5.
		ss.replace(502)
	}
	body := resp.Body
	if exchange.Bodyless(x.Request.Method, resp.Status) {
		body = nil
	}
	out, hasDate := appendFields(appendStatus(ss.encoded[:0], resp.Status), &resp.Header)
	if !hasDate {
		out = appendNamed(out, indexDate, ss.conn.eng.Date())
	}
	if resp.ContentLength == 0 && body != nil || resp.ContentLength > 0 && resp.Status != 204 {
		out = appendContentLength(out, resp.ContentLength)
	}
	ss.encoded = out
	if body == nil {
		failure := ss.sendHead(true, true)
		if failure == nil && resp.Body != nil {
			exchange.AwaitEnd(resp.Body)
		}
		return failure
	}
	return ss.sendBody(body)
}

// replace replaces the response by one that has only a status.
func (ss *serverStream) replace(status int) {
	resp := &ss.exchange.Response
	if resp.Body != nil {
		_ = resp.Body.Close()
	}
	resp.Reset()
	resp.Status = status
}

// sendHead queues the encoded header section. With write, it also flushes.
func (ss *serverStream) sendHead(end, write bool) *exchange.Error {
	l := ss.l
	l.mu.Lock()
	defer l.unlock()
	ss.sendingHeaders = true
	defer func() { ss.sendingHeaders = false; ss.unblock() }()
	for {
		if err := ss.sendable(); err != nil {
			return ss.respondFailed(err)
		}
		if len(l.out) < outLimit {
			break
		}
		ss.wait(ss.conn.srv.Options.WriteTimeout, 0)
	}
	ss.writeUntil, ss.answered = 0, true
	ss.queueHeader(ss.encoded, end)
	if write {
		l.flush()
	}
	return nil
}

func brokenBody(err error) *exchange.Error {
	return &exchange.Error{Phase: exchange.PhaseReceive, Fault: exchange.FaultUpstream, Wrote: true, Err: err}
}

// sendBody pulls the response's body and writes it, the first piece together
// with the head if it is there.
func (ss *serverStream) sendBody(body exchange.Body) *exchange.Error {
	left := ss.exchange.Response.ContentLength
	piece, all := body.Buffered()
	if failure := ss.sendHead(false, !all && exchange.MayWait(body)); failure != nil {
		return failure
	}
	if all {
		if left >= 0 && int64(len(piece)) != left {
			return brokenBody(codec.ErrBodyLength)
		}
		return ss.endBody(body, piece)
	}
	for {
		piece, err := body.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return exchange.AsError(err)
		}
		if left >= 0 {
			if left -= int64(len(piece)); left < 0 {
				return brokenBody(codec.ErrBodyLength)
			}
		}
		// Flush only before a wait, so that buffered pieces and the end share a write.
		if failure := ss.sendPiece(piece, false, exchange.MayWait(body)); failure != nil {
			return failure
		}
	}
	if left > 0 {
		return brokenBody(codec.ErrBodyLength)
	}
	return ss.endBody(body, nil)
}

// sendPiece sends a piece of the body.
func (ss *serverStream) sendPiece(piece []byte, end, write bool) *exchange.Error {
	if err := ss.send(piece, end, write, ss.conn.srv.Options.WriteTimeout); err != nil {
		return ss.respondFailed(err)
	}
	ss.exchange.ResponseBytes += int64(len(piece))
	return nil
}

// endBody sends the last piece, and the trailers if there are any.
func (ss *serverStream) endBody(body exchange.Body, piece []byte) *exchange.Error {
	trailer := body.Trailer()
	if trailer == nil {
		return ss.sendPiece(piece, true, true)
	}
	if len(piece) > 0 {
		if failure := ss.sendPiece(piece, false, false); failure != nil {
			return failure
		}
	}
	ss.encoded, _ = appendFields(ss.encoded[:0], trailer)
	return ss.sendHead(true, true)
}

// respondFailed converts an error of sending the response to an exchange error.
func (ss *serverStream) respondFailed(err error) *exchange.Error {
	failure := ss.requestFailed(err)
	failure.Phase, failure.Status = exchange.PhaseRespond, 0
	return failure
}

var _ exchange.Interim = (*serverStream)(nil)

// WriteInterim implements [exchange.Interim]. The status must be from 102 to 199.
func (ss *serverStream) WriteInterim(status int, header *exchange.Fields) error {
	if status < 102 || status > 199 {
		return fmt.Errorf("http2: %d is not an interim response", status)
	}
	ss.body.mu.Lock()
	defer ss.body.mu.Unlock()
	if ss.body.responding {
		return errEnded
	}
	return ss.interim(status, header)
}

func (ss *serverStream) interim(status int, header *exchange.Fields) error {
	out := appendStatus(nil, status)
	if header != nil {
		out, _ = appendFields(out, header)
	}
	l := ss.l
	l.mu.Lock()
	defer l.unlock()
	if err := ss.sendable(); err != nil {
		return ss.respondFailed(err)
	}
	if status != 100 && len(l.out) >= outLimit {
		return nil // the client does not read, and does not depend on it
	}
	ss.queueHeader(out, false)
	l.flush()
	return nil
}

// rejectRequest answers an invalid request with a status or a reset, depending on reason. mu is held.
func (c *serverConn) rejectRequest(id uint32, end bool, reason codec.Reason) *connError {
	status := reason.Status()
	if reason.Resets() {
		return c.rejectStream(id, http2.ErrCodeProtocol, reason)
	}
	c.srv.Rejected[reason].Add(1)
	c.closed.add(id, closedByUs)
	problem := reason.Problem()
	if c.block.method == http.MethodHead {
		problem = nil
	}
	fits := len(problem) > 0 && int64(len(problem)) <= min(c.sendWindow, c.peer.window)
	block := appendField(appendStatus(nil, status), "content-type", "application/problem+json")
	block = appendNamed(block, indexDate, c.eng.Date())
	if status == http.StatusMethodNotAllowed {
		block = appendField(block, "allow", "GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS")
	}
	out := c.appendHeader(block, id, !fits)
	if fits {
		c.sendWindow -= int64(len(problem))
		out = appendFrameHeader(out, len(problem), http2.FrameData, http2.FlagDataEndStream, id)
		out = append(out, problem...)
	}
	if !end {
		out = appendReset(out, id, http2.ErrCodeNo)
	}
	return c.queueReply(out)
}
