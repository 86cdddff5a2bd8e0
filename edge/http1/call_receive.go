package http1

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// receive reads response heads up to the final one.
func (call *upstreamRequest) receive() *exchange.Error {
	c, in, resp := call.c, &call.in, &call.x.Response
	if call.step == stepReceived {
		n, err := c.readResult()
		if err != nil {
			return call.failed(exchange.PhaseAwait, err)
		}
		in.w = n
	} else {
		call.takeIn()
	}
	for interim := (codec.InterimBudget{}); ; {
		resp.Reset()
		call.head.reset()
		n, proto, reason := parseResponse(in.buf[in.r:in.w], resp, &call.head, call.t.limits)
		if reason == codec.ReasonNone && n > call.t.limits.bytes {
			reason = codec.ReasonFieldsTooLarge
		}
		if reason != codec.ReasonNone {
			return call.malformed(reason)
		}
		if n == needMore {
			if failure := call.more(); failure != nil {
				return failure
			}
			continue
		}
		if resp.Status == 101 {
			return call.switchProtocol(n)
		}
		if resp.Status >= 200 {
			if len(in.buf)-in.r-n < headRoom {
				in.buf = append(make([]byte, 0, 2*bufferSize), in.buf[in.r:in.w]...)[:2*bufferSize]
				in.w, in.r = in.w-in.r, 0
				continue // parse again, so that the fields point into the new buffer
			}
			in.r += n
			return call.startBody(proto)
		}
		in.r += n
		if !interim.Spend(n, call.t.eng.Now()) {
			return call.failed(exchange.PhaseAwait, errManyInterim)
		}
		if resp.Status != 100 && call.x.Interim != nil {
			// A client that cannot be written to shows by the final response.
			_ = call.x.Interim.WriteInterim(resp.Status, &resp.Header)
		}
	}
}

var errManyInterim = errors.New("too many interim responses")

var errNoResponse = errors.New("connection ended before the response")

// malformed returns the failure for a response head that cannot be passed on. Most fields
// may repeat what the client has sent, so that they say nothing about the endpoint.
func (call *upstreamRequest) malformed(reason codec.Reason) *exchange.Error {
	failure := call.failed(exchange.PhaseAwait, fmt.Errorf("malformed response: %w", reason))
	switch reason {
	case codec.ReasonStatusLine, codec.ReasonContentLength, codec.ReasonTransferEncoding, codec.ReasonLengthAndEncoding, codec.ReasonConnection:
	default:
		failure.Shared = true
	}
	return failure
}

// more reads more of a response head.
func (call *upstreamRequest) more() *exchange.Error {
	in := &call.in
	if in.r > 0 {
		in.w = copy(in.buf, in.buf[in.r:in.w])
		in.r = 0
	}
	if in.w == len(in.buf) || in.w >= call.t.limits.bytes {
		return call.malformed(codec.ReasonFieldsTooLarge)
	}
	until, control := call.headUntil, (*readControl)(nil)
	if call.upload != nil {
		until, control = call.deadline, &call.upload.response // at its end the upload sets the limit for the head
	}
	n, err := call.c.read(in.buf[in.w:], until, control)
	if err != nil {
		return call.failed(exchange.PhaseAwait, err)
	}
	in.w += n
	return nil
}

// responseFraming is how a response's body is delimited, and the length that
// it announces, -1 for none: RFC 9112, section 6.3.
func responseFraming(method string, status int, h *head) (bodyKind, int64) {
	announced := int64(-1)
	if h.Lengths > 0 {
		announced = h.Length
	}
	switch {
	case exchange.Bodyless(method, status):
		return bodyNone, announced
	case h.codings > 0:
		return bodyChunked, announced
	case announced >= 0:
		return bodyLength, announced
	default:
		return bodyUntilClose, announced
	}
}

// startBody prepares the body that follows a final response's head.
func (call *upstreamRequest) startBody(proto exchange.Proto) *exchange.Error {
	in, resp := &call.in, &call.x.Response
	in.pace, in.deadline, in.control = codec.Pace{Idle: call.x.Timeouts.Idle}, call.deadline, nil
	call.keep = call.head.persistent(proto)
	kind, announced := responseFraming(call.x.Request.Method, resp.Status, &call.head)
	in.start(kind, announced)
	resp.ContentLength = announced
	switch kind {
	case bodyNone:
		if resp.Status == http.StatusNoContent {
			resp.ContentLength = 0
			// What is announced must not come; if it does, it is no response.
			call.keep = call.keep && announced <= 0 && call.head.codings == 0
		}
	case bodyChunked:
		if reason := in.decodeAhead(); reason != codec.ReasonNone {
			return call.failed(exchange.PhaseReceive, fmt.Errorf("malformed response: %w", reason))
		}
	case bodyUntilClose:
		call.keep = false
	default:
	}
	if in.kind == bodyNone || (in.kind == bodyLength && announced == 0) {
		call.finish()
	} else {
		resp.Body = call
	}
	return nil
}
