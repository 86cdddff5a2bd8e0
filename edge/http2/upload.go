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

// upload sends the request body of one exchange while the response is awaited or forwarded.
type upload struct {
	request *upstreamRequest
	// claimed is set by whichever comes first: the worker, which then pulls the
	// body, or abandon, which leaves the body as it was.
	claimed     atomic.Bool
	pulled      bool // a piece of the body, or its end, was pulled; valid once done is closed
	active      bool // the connection's mu
	whole       bool // request.replay is the whole body; valid once done is closed
	replayable  bool // request.replay is all that was pulled; valid once done is closed
	wholeBody   exchange.BytesBody
	partialBody replayBody
	// answered: the response has begun, so the request is not sent again.
	answered atomic.Bool
	done     chan struct{} // closed when the worker has ended; nil: there is none
}

var _ codec.Job = (*upload)(nil)

// start runs the upload on a worker. mu is held.
func (u *upload) start() {
	u.active, u.done = true, make(chan struct{})
	u.request.l.eng.Go(u)
}

// Run implements [codec.Job].
func (u *upload) Run() {
	defer close(u.done)
	ur := u.request
	var err error
	if u.claimed.CompareAndSwap(false, true) {
		if !ur.l.eng.OnPanic.Do(func() { err = u.send() }) {
			err = exchange.Cancelled(exchange.ErrPanicked, exchange.PhaseSend, true)
			u.replayable = false
		}
	}
	u.end(err)
}

// end starts the time limit for the response's head. If err is an error of the
// body, it ends the exchange.
func (u *upload) end(err error) {
	ur := u.request
	l := ur.l
	l.mu.Lock()
	defer l.unlock()
	u.active = false
	if u.answered.Load() {
		ur.dropReplay()
	}
	if failure, ok := errors.AsType[*exchange.Error](err); ok {
		ur.abort(http2.ErrCodeCancel, failure)
	}
	ur.headUntil = codec.Sooner(l.eng.After(ur.x.Timeouts.Head), ur.deadline)
	wake(ur.readable)
	l.flush()
}

// send sends the body. It returns an [*exchange.Error] if the body fails. The
// stream already knows of any other error.
func (u *upload) send() error {
	ur := u.request
	req := &ur.x.Request
	left, idle := req.ContentLength, ur.writeTimeout()
	if data, whole := req.BufferedBody(); whole {
		return ur.sendLast(data, idle) // it is not pulled, so it can be sent again, even after a 503
	}
	ur.replay = ur.replay[:0]
	u.replayable = true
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
				u.replayable = false
				break
			}
		}
		if u.replayable = u.replayable && !u.answered.Load() && len(ur.replay)+len(piece) <= maxReplayBytes; u.replayable {
			ur.replay = append(ur.replay, piece...)
		} else {
			ur.replay = nil // the upload may last for hours
		}
		u.whole = u.replayable && left == 0 && req.Trailer == "" // also if sending it fails
		if err := ur.send(piece, false, true, idle); err != nil {
			return err
		}
	}
	if req.ContentLength >= 0 && left != 0 {
		return &exchange.Error{Phase: exchange.PhaseSend, Fault: exchange.FaultGateway, Wrote: true, Err: codec.ErrBodyLength}
	}
	u.whole = u.replayable && req.Body.Trailer() == nil
	return ur.sendLast(nil, idle)
}

// sendLast sends the last piece of the body and the trailers, and ends the request.
func (ur *upstreamRequest) sendLast(data []byte, idle time.Duration) error {
	trailer := ur.trailerOf(&ur.x.Request)
	if err := ur.send(data, trailer == nil, true, idle); err != nil || trailer == nil {
		return err
	}
	ur.encoded, _ = appendFields(ur.encoded[:0], trailer)
	l := ur.l
	l.mu.Lock()
	defer l.unlock()
	if err := ur.sendable(); err != nil {
		return err
	}
	ur.queueHeader(ur.encoded, true) // end flushes
	return nil
}

// maxReplayBytes is how much of a body is kept for a retry until the response begins.
// GOAWAY refuses requests in flight. nginx sends it after every 1000 requests, and so
// does every endpoint that shuts down. Longer uploads have usually been accepted by the
// time they have sent that much.
const maxReplayBytes = 128 << 10

// onResponse records that the response has begun. The connection's mu is held.
func (u *upload) onResponse() {
	u.answered.Store(true)
	if !u.active { // otherwise end does this
		u.request.dropReplay()
	}
}

// dropReplay drops the kept part of a body, unless it is small. The response may last for
// hours.
func (ur *upstreamRequest) dropReplay() {
	if cap(ur.replay) > maxFrame {
		ur.replay = nil
	}
}

// putBack restores the request's body for a retry. It returns false if the pulled bytes
// were not kept. The upload must have ended.
func (u *upload) putBack() bool {
	x := u.request.x
	switch {
	case u.answered.Load():
		return false
	case u.whole:
		u.wholeBody.Set(u.request.replay)
		x.Request.Body = &u.wholeBody
	case u.replayable:
		u.partialBody = replayBody{Body: x.Request.Body, kept: u.request.replay}
		x.Request.Body = &u.partialBody
	default:
		return false
	}
	return true
}

// replayBody replays the bytes that were already pulled, and then continues with Body.
type replayBody struct {
	exchange.Body
	kept   []byte
	pulled atomic.Bool // since it was put back
}

var _ exchange.Restarter = (*replayBody)(nil)

// Next implements [exchange.Body].
func (b *replayBody) Next() ([]byte, error) {
	b.pulled.Store(true)
	if piece := b.kept; len(piece) > 0 {
		b.kept = nil
		return piece, nil
	}
	return b.Body.Next()
}

// Restarts implements [exchange.Restarter].
func (b *replayBody) Restarts() bool { return !b.pulled.Load() }

// Buffered implements [exchange.Body].
func (b *replayBody) Buffered() ([]byte, bool) { return nil, false }

// StopPulls implements [exchange.Stopper].
func (b *replayBody) StopPulls(stop bool) {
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
		if body, ok := u.request.x.Request.Body.(exchange.Stopper); ok {
			body.StopPulls(true)
			defer body.StopPulls(false)
		}
	}
	<-u.done
}

// stop resets the stream if the upload is in progress, and reports whether it
// is.
func (u *upload) stop() bool {
	l := u.request.l
	l.mu.Lock()
	defer l.unlock()
	if u.active {
		u.request.abort(http2.ErrCodeCancel, exchange.ErrInterrupted)
	}
	return u.active
}
