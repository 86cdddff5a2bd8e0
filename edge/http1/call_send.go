package http1

import (
	"errors"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// prepare writes the request into the out buffer, with its body if all of it has
// arrived.
func (call *upstreamRequest) prepare() {
	req := &call.x.Request
	call.outBuffer = call.t.eng.GetBuffer(codec.BufferLarge)
	kind, length := requestFraming(req)
	out := appendRequest(call.outBuffer.B[:0], req, call.t.options.Address, kind, length)
	call.whole = kind == bodyNone
	if kind != bodyNone {
		var piece []byte
		if piece, call.whole = req.Body.Buffered(); call.whole {
			out = appendPiece(out, kind, piece)
			if kind == bodyChunked {
				out = appendLastChunk(out, req.Body.Trailer())
			}
		}
	}
	call.out = out
}

func requestFraming(req *exchange.Request) (bodyKind, int64) {
	switch {
	case req.Body == nil || req.ContentLength == 0:
		return bodyNone, 0
	case req.ContentLength > 0:
		return bodyLength, req.ContentLength
	default:
		return bodyChunked, 0
	}
}

var errBeforeRequest = errors.New("endpoint answered or closed before the request was sent")

// send writes the request as far as it is known, and waits for the response
// if it is known completely.
func (call *upstreamRequest) send() (failure *exchange.Error, again bool) {
	c := call.c
	if c.raw != nil {
		c.limit(call.headUntil, nil)
		if err := c.rawRead(c.stepFn); err != nil {
			return call.failed(exchange.PhaseAwait, err), false
		}
	} else {
		call.dead = !c.quiet()
	}
	if call.dead {
		if call.reused {
			return nil, true
		}
		// A proxy at its connection limit may answer before it gets a request. That
		// response belongs to no request, and the next endpoint may be free.
		return call.failed(exchange.PhaseSend, errBeforeRequest), false
	}
	if call.sendErr != 0 {
		if call.reused && call.wrote == 0 {
			return nil, true
		}
		return call.failed(exchange.PhaseSend, call.sendErr), false
	}
	if call.step != stepCheck {
		return nil, false
	}
	n, err := c.write(call.out[call.wrote:], call.writeIdle())
	call.wrote += n
	if err != nil {
		return call.failed(exchange.PhaseSend, err), false
	}
	call.dropOut()
	return nil, false
}
