package http2

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// call is one exchange on a stream to the endpoint, and the response's body.
type upstreamRequest struct {
	stream
	attempt
	upload upload

	// The fields below are memory that the next exchange reuses.
	encoded []byte // scratch of header sections
	kept    []byte // the request body that an upload has sent; see keptMost
	header  exchange.Fields
}

// attempt is a call's state for one exchange, except for its stream. It is
// replaced as a whole, so that nothing of one exchange reaches the next.
type attempt struct {
	t      *Transport
	conn   *upstreamConn
	x      *exchange.Exchange
	method string

	headAt   int64 // link.queued before the request was queued
	sentAt   int64 // the engine's time at which it was queued
	queuedIt bool  // the request was queued
	finished bool
	held     bool // the body waits until the endpoint asks for it; see codec.TransportOptions.HoldBodies
	deadline int64

	// The connection's mu guards these: the reader sets them.
	refused       bool // the endpoint's GOAWAY says that it has not processed the request
	continued     bool // 100 (Continue) has come
	status        int
	announced     int64
	interims      []interim // those that the client has not been sent yet
	interimSize   int       // their bytes
	interimBudget codec.InterimBudget
	headUntil     int64 // the engine's time at which the response must have begun
}

var (
	_ exchange.Interrupter = (*upstreamRequest)(nil)
	_ exchange.Releaser    = (*upstreamRequest)(nil)
)

// newCall returns a call for x on c, where x has a slot. The slot is released
// when the call finishes, the call itself when x is over.
func (t *Transport) newCall(c *upstreamConn, x *exchange.Exchange) *upstreamRequest {
	call, _ := t.eng.HTTP2Requests.Get().(*upstreamRequest)
	if call == nil {
		call = new(upstreamRequest)
		call.init()
		call.call = call
	}
	call.begin(&c.link)
	call.attempt = attempt{t: t, conn: c, x: x, method: x.Request.Method, deadline: t.eng.At(x.Deadline)}
	call.upload = upload{call: call}
	x.Keep(call)
	return call
}

// Interrupt implements [exchange.Interrupter].
func (call *upstreamRequest) Interrupt() { call.interrupt(exchange.ErrInterrupted) }

// roundTrip sends the request and receives the response head. After a failure, the caller
// must call finish.
func (call *upstreamRequest) roundTrip() *exchange.Error {
	x, t := call.x, call.t
	if cause := x.Await(call); cause != nil {
		return exchange.Cancelled(cause, exchange.PhaseConnect, false)
	}
	if x.Request.Upgrade != "" {
		if failure := call.mayConnect(); failure != nil {
			return failure
		}
	}
	call.encoded = appendRequest(call.encoded[:0], &x.Request, t)
	if err := call.sendRequest(); err != nil {
		if !errors.Is(err, exchange.ErrInterrupted) {
			t.retire(call.conn, nil)
		}
		return call.failed(exchange.PhaseSend, err)
	}
	if err := call.awaitHead(); err != nil {
		return call.failed(exchange.PhaseAwait, err)
	}
	call.fill()
	return nil
}

// sendRequest opens the stream and sends the header section, together with the
// body if all of it has arrived and fits one frame and the windows. Any other
// body is left to the upload.
func (call *upstreamRequest) sendRequest() error {
	l, req := call.l, &call.x.Request
	var data []byte
	var trailer *exchange.Fields
	hasBody, whole := req.Body != nil && req.ContentLength != 0, false
	if hasBody {
		if data, whole = bufferedBody(req); whole {
			trailer = call.trailerOf(req)
		}
	}
	l.mu.Lock()
	defer l.unlock()
	switch {
	case call.err != nil:
		return call.err
	case l.err != nil:
		return l.err
	case l.gone || l.nextID > maxStreamID:
		return errGoneAway
	}
	call.open(l.nextID)
	l.nextID += 2
	call.headAt, call.sentAt, call.queuedIt = l.queued, l.eng.Now(), true
	l.budget.earn(budgetStream)
	whole = whole && len(data) <= call.room()
	if call.held = hasBody && !whole && call.t.options.HoldBodies; call.held {
		call.encoded = appendField(call.encoded, "expect", "100-continue")
	}
	call.queueHeader(call.encoded, !hasBody && req.Upgrade == "")
	call.conn.probe()
	if whole {
		call.queue(data, trailer == nil)
		if trailer != nil {
			call.encoded, _ = appendFields(call.encoded[:0], trailer)
			call.queueHeader(call.encoded, true)
		}
	}
	call.headUntil = codec.Sooner(l.eng.After(call.x.Timeouts.Head), call.deadline)
	l.flush()
	if hasBody && !whole && !call.held {
		call.upload.start()
	}
	return nil
}

// bufferedBody returns the request's body, and whether all of it has arrived.
func bufferedBody(req *exchange.Request) (data []byte, whole bool) {
	data, whole = req.Body.Buffered()
	return data, whole && (req.ContentLength < 0 || int64(len(data)) == req.ContentLength)
}

// trailerOf returns the trailer fields that follow a body that has ended. It
// drops those that were not announced, because servers ignore them: see
// Transport.trailers.
func (call *upstreamRequest) trailerOf(req *exchange.Request) *exchange.Fields {
	if call.t.trailers != nil {
		return nil
	}
	return req.Body.Trailer()
}

// awaitHead waits for the response's head and passes interim ones on.
func (call *upstreamRequest) awaitHead() error {
	l := call.l
	l.mu.Lock()
	defer l.unlock()
	for {
		switch {
		case len(call.interims) > 0:
			next := call.interims[0]
			call.interims = append(call.interims[:0], call.interims[1:]...)
			call.interimSize -= next.size
			call.passOn(&next)
			continue
		case call.held && (call.continued || call.headed && !call.peerEnded):
			call.held = false
			call.upload.start()
			continue
		case call.headed:
			call.readUntil, call.late = 0, false
			call.upload.answer()
			return nil
		case call.err != nil:
			return call.err
		case call.late:
			return exchange.ErrTimeout
		}
		call.readUntil = call.headUntil
		if call.upload.active {
			call.readUntil = call.deadline
		}
		l.mu.Unlock()
		<-call.readable
		l.mu.Lock()
	}
}

// passOn gives an interim response to the client. mu is held, but not while it
// writes.
func (call *upstreamRequest) passOn(next *interim) {
	if call.x.Interim == nil {
		return
	}
	call.l.mu.Unlock()
	defer call.l.mu.Lock()
	// If the client cannot be written to, the final response fails too.
	_ = call.x.Interim.WriteInterim(next.status, &next.header)
}

// fill puts the head into the exchange's response.
func (call *upstreamRequest) fill() {
	x := call.x
	resp := &x.Response
	ended, trailers := call.endedEmpty()
	none := exchange.Bodyless(call.method, call.status)
	resp.Reset()
	resp.Status, resp.ContentLength = call.status, call.announced
	resp.Header, call.header = call.header, resp.Header
	switch {
	case x.Request.Upgrade != "" && call.status < 300:
		call.switchProtocol()
	case ended && none:
		call.finish()
	case ended && !trailers:
		resp.ContentLength = 0
		call.finish()
	default:
		resp.Body = call
	}
}

// endedEmpty reports whether the response has ended without a body, and whether
// it has trailers.
func (call *upstreamRequest) endedEmpty() (ended, trailers bool) {
	call.l.mu.Lock()
	defer call.l.unlock()
	return call.peerEnded && !call.hasPiece(), call.trailer.Len() > 0
}

// failed converts an error of the stream into one of the exchange. It ends the
// upload before it checks whether the body was pulled.
func (call *upstreamRequest) failed(phase exchange.Phase, err error) *exchange.Error {
	if failure, ok := errors.AsType[*exchange.Error](err); ok {
		return failure // the request's body failed
	}
	call.upload.abandon()
	reset, wasReset := errors.AsType[resetError](err)
	refused := wasReset && reset.code == http2.ErrCodeRefusedStream
	failure := &exchange.Error{Phase: phase, Fault: exchange.FaultUpstream, Err: err}
	unsent := call.inspectConn(failure, &refused)
	whole := !call.upload.pulled || call.upload.putBack()
	wrote := !unsent && !refused || !whole
	failure.Wrote = wrote
	switch {
	case errors.Is(err, exchange.ErrInterrupted):
		if cause := call.x.Cause(); cause != nil {
			return exchange.Cancelled(cause, phase, wrote)
		}
		failure.Fault = exchange.FaultGateway
	case errors.Is(err, exchange.ErrPanicked):
		failure.Fault = exchange.FaultGateway
	case errors.Is(err, exchange.ErrTimeout):
		failure.Timeout = true
	}
	if reason, ok := errors.AsType[codec.Reason](err); ok {
		failure.Err = fmt.Errorf("malformed response: %w", reason)
		switch reason {
		case codec.ReasonFieldName, codec.ReasonFieldValue, codec.ReasonFieldsTooLarge, codec.ReasonTooManyFields:
			failure.Shared = true // fields may repeat what the client has sent
		default:
		}
	}
	return failure
}

// inspectConn reports whether nothing of the request was written. It sets refused
// when the endpoint's GOAWAY excluded the stream. It sets failure.Shared and
// failure.Reused when the failure does not count against the endpoint: the end of
// the connection was already reported, or the endpoint closed it after an idle
// time, or refused the stream.
func (call *upstreamRequest) inspectConn(failure *exchange.Error, refused *bool) (unsent bool) {
	l := call.l
	l.mu.Lock()
	defer l.unlock()
	*refused = *refused || call.refused
	// GOAWAY with an error code may be about one request, for example a header
	// that is too large. It counts only if the endpoint responds to no others.
	working := call.t.respondedRecently()
	failure.Reused = *refused && (working || !call.conn.accused)
	failure.RetrySame = *refused
	if l.err != nil && errors.Is(failure.Err, l.err) {
		failure.Shared, l.errReported = l.errReported || call.conn.accused && working, true
		failure.Reused = failure.Reused || l.closedIdle
		failure.RetrySame = *refused || failure.Shared || l.wasIdle || l.responded
	}
	if errors.Is(failure.Err, errWindow) && call.sendWindow > 0 && l.peer.window-call.sendWindow < l.share.widest/2 {
		failure.Shared = true // other uploads have used most of the connection's window
	}
	if l.err == nil && call.queuedIt && (errors.Is(failure.Err, exchange.ErrTimeout) || errors.Is(failure.Err, exchange.ErrInterrupted)) {
		call.conn.suspect(call.sentAt)
	}
	return !call.queuedIt || l.broken && call.headAt >= l.taken
}

// finish ends the stream, discards the rest of the response and releases the
// connection's slot.
func (call *upstreamRequest) finish() {
	if call.finished {
		return
	}
	call.finished = true
	call.upload.abandon()
	_ = call.x.Await(nil) // it fails for a non-nil argument only
	call.leave()
	call.t.release(call.conn)
}

// leave takes the stream off the connection.
func (call *upstreamRequest) leave() {
	l := call.l
	l.mu.Lock()
	defer l.unlock()
	if call.queuedIt {
		call.abort(http2.ErrCodeCancel, errEnded)
		call.remove()
	}
	l.flush()
}

// Release implements [exchange.Releaser]: nobody looks at the response any
// more.
func (call *upstreamRequest) Release() {
	call.finish()
	eng := call.t.eng
	call.attempt, call.upload, call.l = attempt{}, upload{}, nil
	call.header.Reset()
	call.dropKept()
	eng.HTTP2Requests.Put(call)
}

// writeIdle returns how long a write may go without progress.
func (call *upstreamRequest) writeIdle() time.Duration {
	return call.x.Timeouts.IdleOr(call.t.options.WriteTimeout)
}
