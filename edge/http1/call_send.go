package http1

import (
	"errors"
	"net/http"
	"strconv"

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

// appendRequest writes a request head.
func appendRequest(out []byte, req *exchange.Request, address string, kind bodyKind, length int64) []byte {
	out = append(out, req.Method...)
	out = append(out, ' ')
	out = append(out, req.Path...)
	if req.HasQuery {
		out = append(out, '?')
		out = append(out, req.Query...)
	}
	out = append(out, " HTTP/1.1\r\nHost: "...)
	if req.Authority != "" {
		out = append(out, req.Authority...)
	} else {
		out = append(out, address...)
	}
	out = append(out, "\r\n"...)
	out, _ = appendFields(out, &req.Header)
	switch kind {
	case bodyLength:
		out = append(out, "Content-Length: "...)
		out = strconv.AppendInt(out, length, 10)
		out = append(out, "\r\n"...)
	case bodyChunked:
		out = append(out, "Transfer-Encoding: chunked\r\n"...)
	default:
		if req.Method == http.MethodPost || req.Method == http.MethodPut || req.Method == http.MethodPatch {
			out = append(out, "Content-Length: 0\r\n"...)
		}
	}
	switch {
	case req.Upgrade != "":
		out = append(out, "Connection: Upgrade\r\nUpgrade: "...)
		out = append(out, req.Upgrade...)
		out = append(out, "\r\n"...)
	case req.TETrailers:
		out = append(out, "Connection: TE\r\nTE: trailers\r\n"...)
	}
	return append(out, "\r\n"...)
}

func appendLastChunk(out []byte, trailer *exchange.Fields) []byte {
	out = append(out, "0\r\n"...)
	if trailer != nil {
		out, _ = appendFields(out, trailer)
	}
	return append(out, "\r\n"...)
}

var errBeforeRequest = errors.New("endpoint answered or closed before the request was sent")

// send writes the request as far as it is known, and waits for the response
// if it is known completely.
func (call *upstreamRequest) send() (failure *exchange.Error, again bool) {
	c := call.c
	if c.raw != nil {
		c.limit(call.headUntil, nil)
		if err := c.rawRead(c.stepFn); err != nil {
			call.wroteAny = call.wrote > 0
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
	call.wroteAny = call.wrote > 0
	if call.sendErr != 0 {
		if call.reused && !call.wroteAny {
			return nil, true
		}
		return call.failed(exchange.PhaseSend, call.sendErr), false
	}
	if call.step != stepCheck {
		return nil, false
	}
	n, err := c.write(call.out[call.wrote:], call.writeIdle())
	call.wroteAny = call.wroteAny || n > 0
	if err != nil {
		return call.failed(exchange.PhaseSend, err), false
	}
	call.dropOut()
	return nil, false
}
