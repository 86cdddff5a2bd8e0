package http2

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// upstreamRequest is one request on an upstream stream, and its response body.
type upstreamRequest struct {
	stream
	attempt
	upload upload

	// The fields below are memory that the next exchange reuses.
	encoded []byte // scratch space for header sections
	replay  []byte // the request body that an upload has sent; see maxReplayBytes
	header  exchange.Fields
}

// attempt is a request's state for one exchange, except for its stream. It is replaced as
// a whole, so that nothing of one exchange reaches the next.
type attempt struct {
	t      *Transport
	conn   *upstreamConn
	x      *exchange.Exchange
	method string

	headAt   int64 // link.queued before the request was queued
	sentAt   int64 // engine time at which it was queued
	opened   bool  // the request was queued
	finished bool
	held     bool // the body waits until the endpoint asks for it; see codec.TransportOptions.HoldBodies
	deadline int64

	// The connection's mu guards these: the reader sets them.
	refused       bool // the endpoint's GOAWAY says that it has not processed the request
	continued     bool // 100 (Continue) has arrived
	status        int
	announced     int64
	interims      []interim // not yet forwarded to the client
	interimSize   int       // their bytes
	interimBudget codec.InterimBudget
	headUntil     int64 // engine time at which the response must have begun
}

var (
	_ exchange.Interrupter = (*upstreamRequest)(nil)
	_ exchange.Releaser    = (*upstreamRequest)(nil)
)

// newRequest returns a pooled upstreamRequest for x, which has a slot on c. finish frees
// the slot, and x.Release the request.
func (t *Transport) newRequest(c *upstreamConn, x *exchange.Exchange) *upstreamRequest {
	ur, _ := t.eng.HTTP2Requests.Get().(*upstreamRequest)
	if ur == nil {
		ur = new(upstreamRequest)
		ur.init()
		ur.request = ur
	}
	ur.begin(&c.link)
	ur.attempt = attempt{t: t, conn: c, x: x, method: x.Request.Method, deadline: t.eng.At(x.Deadline)}
	ur.upload = upload{request: ur}
	x.Keep(ur)
	return ur
}

// Interrupt implements [exchange.Interrupter].
func (ur *upstreamRequest) Interrupt() { ur.interrupt(exchange.ErrInterrupted) }

// roundTrip sends the request and receives the response head. After a failure, the caller
// must call finish.
func (ur *upstreamRequest) roundTrip() *exchange.Error {
	x, t := ur.x, ur.t
	if cause := x.Await(ur); cause != nil {
		return exchange.Cancelled(cause, exchange.PhaseConnect, false)
	}
	if x.Request.Upgrade != "" {
		if failure := ur.awaitConnectSetting(); failure != nil {
			return failure
		}
	}
	ur.encoded = appendRequest(ur.encoded[:0], &x.Request, t)
	if err := ur.sendRequest(); err != nil {
		if !errors.Is(err, exchange.ErrInterrupted) {
			t.retire(ur.conn, nil)
		}
		return ur.classify(exchange.PhaseSend, err)
	}
	if err := ur.awaitHead(); err != nil {
		return ur.classify(exchange.PhaseAwait, err)
	}
	ur.fillResponse()
	return nil
}

// sendRequest opens the stream and sends the header section, together with the
// body if all of it has arrived and fits one frame and the windows. Any other
// body is left to the upload.
func (ur *upstreamRequest) sendRequest() error {
	l, req := ur.l, &ur.x.Request
	var data []byte
	var trailer *exchange.Fields
	hasBody, whole := req.Body != nil && req.ContentLength != 0, false
	if hasBody {
		if data, whole = req.BufferedBody(); whole {
			trailer = ur.trailerOf(req)
		}
	}
	l.mu.Lock()
	defer l.unlock()
	switch {
	case ur.err != nil:
		return ur.err
	case l.err != nil:
		return l.err
	case l.gotGoAway || l.nextID > maxStreamID:
		return errGoneAway
	}
	ur.open(l.nextID)
	l.nextID += 2
	ur.headAt, ur.sentAt, ur.opened = l.queued, l.eng.Now(), true
	l.budget.refill(budgetStream)
	whole = whole && len(data) <= ur.sendQuota()
	if ur.held = hasBody && !whole && ur.t.options.HoldBodies; ur.held {
		ur.encoded = appendField(ur.encoded, "expect", "100-continue")
	}
	ur.queueHeader(ur.encoded, !hasBody && req.Upgrade == "")
	ur.conn.probe()
	if whole {
		ur.queue(data, trailer == nil)
		if trailer != nil {
			ur.encoded, _ = appendFields(ur.encoded[:0], trailer)
			ur.queueHeader(ur.encoded, true)
		}
	}
	ur.headUntil = codec.Sooner(l.eng.After(ur.x.Timeouts.Head), ur.deadline)
	l.flush()
	if hasBody && !whole && !ur.held {
		ur.upload.start()
	}
	return nil
}

// trailerOf returns the trailer fields that follow a body that has ended. It
// drops those that were not announced, because servers ignore them: see
// Transport.trailers.
func (ur *upstreamRequest) trailerOf(req *exchange.Request) *exchange.Fields {
	if ur.t.trailers != nil {
		return nil
	}
	return req.Body.Trailer()
}

// awaitHead waits for the response's head and passes interim ones on.
func (ur *upstreamRequest) awaitHead() error {
	l := ur.l
	l.mu.Lock()
	defer l.unlock()
	for {
		switch {
		case len(ur.interims) > 0:
			next := ur.interims[0]
			ur.interims = append(ur.interims[:0], ur.interims[1:]...)
			ur.interimSize -= next.size
			ur.forwardInterim(&next)
			continue
		case ur.held && (ur.continued || ur.gotHeaders && !ur.peerEnded):
			ur.held = false
			ur.upload.start()
			continue
		case ur.gotHeaders:
			ur.readUntil, ur.readTimedOut = 0, false
			ur.upload.onResponse()
			return nil
		case ur.err != nil:
			return ur.err
		case ur.readTimedOut:
			return exchange.ErrTimeout
		}
		ur.readUntil = ur.headUntil
		if ur.upload.active {
			ur.readUntil = ur.deadline
		}
		l.mu.Unlock()
		<-ur.readable
		l.mu.Lock()
	}
}

// forwardInterim gives an interim response to the client. mu is held, but not while it
// writes.
func (ur *upstreamRequest) forwardInterim(next *interim) {
	if ur.x.Interim == nil {
		return
	}
	ur.l.mu.Unlock()
	defer ur.l.mu.Lock()
	// If the client cannot be written to, the final response fails too.
	_ = ur.x.Interim.WriteInterim(next.status, &next.header)
}

// fillResponse puts the head into the exchange's response.
func (ur *upstreamRequest) fillResponse() {
	x := ur.x
	resp := &x.Response
	ended, trailers := ur.endedEmpty()
	none := exchange.Bodyless(ur.method, ur.status)
	resp.Reset()
	resp.Status, resp.ContentLength = ur.status, ur.announced
	resp.Header, ur.header = ur.header, resp.Header
	switch {
	case x.Request.Upgrade != "" && ur.status < 300:
		ur.switchProtocol()
	case ended && none:
		ur.finish()
	case ended && !trailers:
		resp.ContentLength = 0
		ur.finish()
	default:
		resp.Body = ur
	}
}

// endedEmpty reports whether the response has ended without a body, and whether
// it has trailers.
func (ur *upstreamRequest) endedEmpty() (ended, trailers bool) {
	ur.l.mu.Lock()
	defer ur.l.unlock()
	return ur.peerEnded && !ur.hasPiece(), ur.trailer.Len() > 0
}

// classify converts an error of the stream to an exchange error. It ends the upload
// before it checks whether the body was pulled.
func (ur *upstreamRequest) classify(phase exchange.Phase, err error) *exchange.Error {
	if failure, ok := errors.AsType[*exchange.Error](err); ok {
		return failure // the request's body failed
	}
	ur.upload.abandon()
	reset, wasReset := errors.AsType[resetError](err)
	refused := wasReset && reset.code == http2.ErrCodeRefusedStream
	failure := &exchange.Error{Phase: phase, Fault: exchange.FaultUpstream, Err: err}
	unsent := ur.inspectConn(failure, &refused)
	whole := !ur.upload.pulled || ur.upload.putBack()
	wrote := !unsent && !refused || !whole
	failure.Wrote = wrote
	switch {
	case errors.Is(err, exchange.ErrInterrupted):
		if cause := ur.x.Cause(); cause != nil {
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
func (ur *upstreamRequest) inspectConn(failure *exchange.Error, refused *bool) (unsent bool) {
	l := ur.l
	l.mu.Lock()
	defer l.unlock()
	*refused = *refused || ur.refused
	// GOAWAY with an error code may be about one request, for example a header
	// that is too large. It counts only if the endpoint responds to no others.
	working := ur.t.respondedRecently()
	failure.Reused = *refused && (working || !ur.conn.errorGoAway)
	failure.RetrySame = *refused
	if l.err != nil && errors.Is(failure.Err, l.err) {
		failure.Shared, l.errReported = l.errReported || ur.conn.errorGoAway && working, true
		failure.Reused = failure.Reused || l.closedIdle
		failure.RetrySame = *refused || failure.Shared || l.wasIdle || l.responded
	}
	if errors.Is(failure.Err, errWindow) && ur.sendWindow > 0 && l.peer.window-ur.sendWindow < l.share.widest/2 {
		failure.Shared = true // other uploads have used most of the connection's window
	}
	if l.err == nil && ur.opened && (errors.Is(failure.Err, exchange.ErrTimeout) || errors.Is(failure.Err, exchange.ErrInterrupted)) {
		ur.conn.suspect(ur.sentAt)
	}
	return !ur.opened || l.broken && ur.headAt >= l.taken
}

// finish ends the stream, discards the rest of the response and releases the
// connection's slot.
func (ur *upstreamRequest) finish() {
	if ur.finished {
		return
	}
	ur.finished = true
	ur.upload.abandon()
	_ = ur.x.Await(nil) // Await(nil) cannot fail
	ur.closeStream()
	ur.t.release(ur.conn)
}

// closeStream takes the stream off the connection.
func (ur *upstreamRequest) closeStream() {
	l := ur.l
	l.mu.Lock()
	defer l.unlock()
	if ur.opened {
		ur.abort(http2.ErrCodeCancel, errEnded)
		ur.remove()
	}
	l.flush()
}

// Release implements [exchange.Releaser].
func (ur *upstreamRequest) Release() {
	ur.finish()
	eng := ur.t.eng
	ur.attempt, ur.upload, ur.l = attempt{}, upload{}, nil
	ur.header.Reset()
	ur.dropReplay()
	eng.HTTP2Requests.Put(ur)
}

// writeTimeout returns how long a write may go without progress.
func (ur *upstreamRequest) writeTimeout() time.Duration {
	return ur.x.Timeouts.IdleOr(ur.t.options.WriteTimeout)
}
