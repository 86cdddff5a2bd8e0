package http1

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// receive reads response heads up to the final one.
func (ur *upstreamRequest) receive() *exchange.Error {
	c, in, resp := ur.c, &ur.in, &ur.x.Response
	if ur.step == stepReceived {
		n, err := c.readResult()
		if err != nil {
			return ur.classify(exchange.PhaseAwait, err)
		}
		in.w = n
	} else {
		ur.takeIn()
	}
	for interim := (codec.InterimBudget{}); ; {
		resp.Reset()
		ur.head.reset()
		n, proto, reason := parseResponse(in.buf[in.r:in.w], resp, &ur.head, ur.t.limits)
		if reason == codec.ReasonNone && n > ur.t.limits.bytes {
			reason = codec.ReasonFieldsTooLarge
		}
		if reason != codec.ReasonNone {
			return ur.malformed(reason)
		}
		if n == needMore {
			if failure := ur.readMoreHead(); failure != nil {
				return failure
			}
			continue
		}
		if resp.Status == 101 {
			return ur.switchProtocol(n)
		}
		if resp.Status >= 200 {
			if len(in.buf)-in.r-n < headRoom {
				in.buf = append(make([]byte, 0, 2*bufferSize), in.buf[in.r:in.w]...)[:2*bufferSize]
				in.w, in.r = in.w-in.r, 0
				continue // parse again, so that the fields point into the new buffer
			}
			in.r += n
			return ur.startBody(proto)
		}
		in.r += n
		if !interim.Spend(n, ur.t.eng.Now()) {
			return ur.classify(exchange.PhaseAwait, errTooManyInterim)
		}
		if resp.Status != 100 && ur.x.Interim != nil {
			// After a failure, writing the final response fails too.
			_ = ur.x.Interim.WriteInterim(resp.Status, &resp.Header)
		}
	}
}

var errTooManyInterim = errors.New("too many interim responses")

var errNoResponse = errors.New("connection ended before the response")

// malformed returns the failure for an invalid response head. Most fields may echo the
// client's input, so errors in them do not count against the endpoint.
func (ur *upstreamRequest) malformed(reason codec.Reason) *exchange.Error {
	failure := ur.classify(exchange.PhaseAwait, fmt.Errorf("malformed response: %w", reason))
	switch reason {
	case codec.ReasonStatusLine, codec.ReasonContentLength, codec.ReasonTransferEncoding, codec.ReasonLengthAndEncoding, codec.ReasonConnection:
	default:
		failure.Shared = true
	}
	return failure
}

// readMoreHead reads more of a response head.
func (ur *upstreamRequest) readMoreHead() *exchange.Error {
	in := &ur.in
	if in.r > 0 {
		in.w = copy(in.buf, in.buf[in.r:in.w])
		in.r = 0
	}
	if in.w == len(in.buf) || in.w >= ur.t.limits.bytes {
		return ur.malformed(codec.ReasonFieldsTooLarge)
	}
	until, control := ur.headUntil, (*readControl)(nil)
	if ur.upload != nil {
		until, control = ur.deadline, &ur.upload.response // at its end the upload sets the limit for the head
	}
	n, err := ur.c.read(in.buf[in.w:], until, control)
	if err != nil {
		return ur.classify(exchange.PhaseAwait, err)
	}
	in.w += n
	return nil
}

// responseFraming returns how a response's body is delimited, and the length that it
// announces, -1 for none: RFC 9112, section 6.3.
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
func (ur *upstreamRequest) startBody(proto exchange.Proto) *exchange.Error {
	in, resp := &ur.in, &ur.x.Response
	in.pace, in.deadline, in.control = codec.Pace{Idle: ur.x.Timeouts.Idle}, ur.deadline, nil
	ur.reusable = ur.head.persistent(proto)
	kind, announced := responseFraming(ur.x.Request.Method, resp.Status, &ur.head)
	in.start(kind, announced)
	resp.ContentLength = announced
	switch kind {
	case bodyNone:
		if resp.Status == http.StatusNoContent {
			resp.ContentLength = 0
			// If the announced body did arrive, it would be mistaken for the next response.
			ur.reusable = ur.reusable && announced <= 0 && ur.head.codings == 0
		}
	case bodyChunked:
		if reason := in.decodeAhead(); reason != codec.ReasonNone {
			return ur.classify(exchange.PhaseReceive, fmt.Errorf("malformed response: %w", reason))
		}
	case bodyUntilClose:
		ur.reusable = false
	default:
	}
	if in.kind == bodyNone || (in.kind == bodyLength && announced == 0) {
		ur.finish()
	} else {
		resp.Body = ur
	}
	return nil
}
