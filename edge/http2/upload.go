package http2

import (
	"errors"
	"io"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// upload sends a request's body while the response is awaited, and perhaps
// already passed on. There is a new one for each exchange.
type upload struct {
	call *upstreamRequest
	// claimed is set by whichever comes first: the worker, which then pulls the
	// body, or abandon, which leaves the body as it was.
	claimed atomic.Bool
	pulled  bool // a piece of the body, or its end, was pulled; valid once done is closed
	active  bool // the connection's mu
	whole   bool // call.kept is the whole body; valid once done is closed
	keeps   bool // call.kept is all that was pulled; valid once done is closed
	again   exchange.BytesBody
	rest    resumed
	// answered: the response has begun, so the request is not sent again.
	answered atomic.Bool
	done     chan struct{} // closed when the worker has ended; nil: there is none
}

var _ codec.Job = (*upload)(nil)

// start runs the upload on a worker. mu is held.
func (u *upload) start() {
	u.active, u.done = true, make(chan struct{})
	u.call.l.eng.Go(u)
}

// run implements [codec.Job].
func (u *upload) Run() {
	defer close(u.done)
	call := u.call
	var err error
	if u.claimed.CompareAndSwap(false, true) {
		if !call.l.eng.OnPanic.Do(func() { err = u.send() }) {
			err = exchange.Cancelled(exchange.ErrPanicked, exchange.PhaseSend, true)
			u.keeps = false
		}
	}
	u.end(err)
}

// end starts the time limit for the response's head. If err is an error of the
// body, it ends the exchange.
func (u *upload) end(err error) {
	call := u.call
	l := call.l
	l.mu.Lock()
	defer l.unlock()
	u.active = false
	if u.answered.Load() {
		call.dropKept()
	}
	if failure, ok := errors.AsType[*exchange.Error](err); ok {
		call.abort(http2.ErrCodeCancel, failure)
	}
	call.headUntil = codec.Sooner(l.eng.After(call.x.Timeouts.Head), call.deadline)
	wake(call.readable)
	l.flush()
}

// send sends the body. It returns an [*exchange.Error] if the body fails. The
// stream already knows of any other error.
func (u *upload) send() error {
	call := u.call
	req := &call.x.Request
	left, idle := req.ContentLength, call.writeIdle()
	if data, whole := bufferedBody(req); whole {
		return call.sendLast(data, idle) // it is not pulled, so it can be sent again, even after a 503
	}
	call.kept = call.kept[:0]
	u.keeps = true
	for {
		piece, err := req.Body.Next()
		u.pulled = u.pulled || err == nil || errors.Is(err, io.EOF)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return exchange.AsError(err)
		}
		if left >= 0 {
			if left -= int64(len(piece)); left < 0 {
				u.keeps = false
				break
			}
		}
		if u.keeps = u.keeps && !u.answered.Load() && len(call.kept)+len(piece) <= keptMost; u.keeps {
			call.kept = append(call.kept, piece...)
		} else {
			call.kept = nil // the upload may last for hours
		}
		u.whole = u.keeps && left == 0 && req.Trailer == "" // also if sending it fails
		if err := call.send(piece, false, true, idle); err != nil {
			return err
		}
	}
	if req.ContentLength >= 0 && left != 0 {
		return &exchange.Error{Phase: exchange.PhaseSend, Fault: exchange.FaultGateway, Wrote: true, Err: codec.ErrBodyLength}
	}
	u.whole = u.keeps && req.Body.Trailer() == nil
	return call.sendLast(nil, idle)
}

// sendLast sends the last piece of the body and the trailers, and ends the request.
func (call *upstreamRequest) sendLast(data []byte, idle time.Duration) error {
	trailer := call.trailerOf(&call.x.Request)
	if err := call.send(data, trailer == nil, true, idle); err != nil || trailer == nil {
		return err
	}
	call.encoded, _ = appendFields(call.encoded[:0], trailer)
	l := call.l
	l.mu.Lock()
	defer l.unlock()
	if err := call.sendable(); err != nil {
		return err
	}
	call.queueHeader(call.encoded, true) // end flushes
	return nil
}

// keptMost is how much of a body is kept until the response begins. An endpoint that
// sends GOAWAY refuses requests on their way, as nginx does after each 1000 requests,
// and every endpoint that is being replaced. Longer uploads have mostly been accepted
// by the time they have sent that much.
const keptMost = 128 << 10

// answer notes that the response has begun. The connection's mu is held.
func (u *upload) answer() {
	u.answered.Store(true)
	if !u.active { // else end does this
		u.call.dropKept()
	}
}

// dropKept drops the kept part of a body, unless it is small. The response may last for
// hours.
func (call *upstreamRequest) dropKept() {
	if cap(call.kept) > maxFrame {
		call.kept = nil
	}
}

// putBack gives the request its body again, for another attempt. It reports
// false if what was pulled was not kept. The upload must have ended.
func (u *upload) putBack() bool {
	x := u.call.x
	switch {
	case u.answered.Load():
		return false
	case u.whole:
		u.again.Set(u.call.kept)
		x.Request.Body = &u.again
	case u.keeps:
		u.rest = resumed{Body: x.Request.Body, kept: u.call.kept}
		x.Request.Body = &u.rest
	default:
		return false
	}
	return true
}

// resumed is a body of which the first part was pulled already.
type resumed struct {
	exchange.Body
	kept   []byte
	pulled atomic.Bool // since it was put back
}

var _ exchange.Restarter = (*resumed)(nil)

// Next implements [exchange.Body].
func (b *resumed) Next() ([]byte, error) {
	b.pulled.Store(true)
	if piece := b.kept; len(piece) > 0 {
		b.kept = nil
		return piece, nil
	}
	return b.Body.Next()
}

// Restarts implements [exchange.Restarter].
func (b *resumed) Restarts() bool { return !b.pulled.Load() }

// Buffered implements [exchange.Body].
func (b *resumed) Buffered() ([]byte, bool) { return nil, false }

// StopPulls implements [exchange.Stopper].
func (b *resumed) StopPulls(stop bool) {
	if body, ok := b.Body.(exchange.Stopper); ok {
		body.StopPulls(stop)
	}
}

// abandon ends the upload if it is still in progress.
func (u *upload) abandon() {
	if u.done == nil {
		return
	}
	if !u.claimed.CompareAndSwap(false, true) && u.stop() {
		if body, ok := u.call.x.Request.Body.(exchange.Stopper); ok {
			body.StopPulls(true)
			defer body.StopPulls(false)
		}
	}
	<-u.done
}

// stop resets the stream if the upload is in progress, and reports whether it
// is.
func (u *upload) stop() bool {
	l := u.call.l
	l.mu.Lock()
	defer l.unlock()
	if u.active {
		u.call.abort(http2.ErrCodeCancel, exchange.ErrInterrupted)
	}
	return u.active
}
