package http1

import (
	"errors"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// prepare writes the request into the out buffer, with its body if all of it has
// arrived.
func (ur *upstreamRequest) prepare() {
	req := &ur.x.Request
	ur.outBuffer = ur.t.eng.GetBuffer(codec.BufferLarge)
	kind, length := requestFraming(req)
	out := appendRequest(ur.outBuffer.B[:0], req, ur.t.options.Address, kind, length)
	ur.allBuffered = kind == bodyNone
	if kind != bodyNone {
		var piece []byte
		if piece, ur.allBuffered = req.BufferedBody(); ur.allBuffered {
			out = appendPiece(out, kind, piece)
			if kind == bodyChunked {
				out = appendLastChunk(out, req.Body.Trailer())
			}
		}
	}
	ur.out = out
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

// send writes the buffered part of the request. If that is all of it, send may also wait
// for the first bytes of the response.
func (ur *upstreamRequest) send() (failure *exchange.Error, retry bool) {
	c := ur.c
	if c.raw != nil {
		c.setReadLimit(ur.headUntil, nil)
		if err := c.rawRead(c.stepFn); err != nil {
			return ur.classify(exchange.PhaseAwait, err), false
		}
	} else {
		ur.dead = !c.quiet()
	}
	if ur.dead {
		if ur.reused {
			return nil, true
		}
		// A proxy at its connection limit may answer before it gets a request. That
		// response belongs to no request, and the next endpoint may be free.
		return ur.classify(exchange.PhaseSend, errBeforeRequest), false
	}
	if ur.sendErr != 0 {
		if ur.reused && ur.wrote == 0 {
			return nil, true
		}
		return ur.classify(exchange.PhaseSend, ur.sendErr), false
	}
	if ur.step != stepCheck {
		return nil, false
	}
	n, err := c.write(ur.out[ur.wrote:], ur.writeTimeout())
	ur.wrote += n
	if err != nil {
		return ur.classify(exchange.PhaseSend, err), false
	}
	ur.dropOut()
	return nil, false
}
