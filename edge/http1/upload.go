package http1

import (
	"errors"
	"io"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// failedUploadGrace is how long a response is still awaited from an endpoint that stopped
// reading the request: it may have answered before it closed.
const failedUploadGrace = time.Second

// lastWriteGrace is how long abandon waits for an upload that is writing its last
// bytes. The goroutine needs microseconds to notice that they were written.
const lastWriteGrace = 20 * time.Millisecond

// upload sends a request body while the response is awaited or forwarded.
type upload struct {
	c    *upstreamConn
	body exchange.Body
	kind bodyKind
	// claimed is set by whichever comes first: the goroutine, which then pulls the body, or
	// abandon, which leaves the body as it was.
	claimed atomic.Bool
	// last is set before the last bytes are written.
	last atomic.Bool
	// response limits the wait for the response's head. The time counts from the
	// end of the upload.
	response     readControl
	lastProgress atomic.Int64 // engine time at which it began or wrote the last piece
	// done is closed when the goroutine has ended. The fields below are valid from then on.
	done     chan struct{}
	complete bool
	// reset: a write failed because the connection was reset. Linux reports that
	// only once, so the next read returns io.EOF.
	reset bool
	// failure: the body failed, and with it the exchange.
	failure *exchange.Error
}

func (ur *upstreamRequest) startUpload() {
	kind, _ := requestFraming(&ur.x.Request)
	u := &upload{c: ur.c, body: ur.x.Request.Body, kind: kind, done: make(chan struct{})}
	u.lastProgress.Store(ur.t.eng.Now())
	ur.upload = u
	go u.start(ur.x.Request.ContentLength, ur.writeTimeout(), ur.x.Timeouts.Head)
}

// start sends the body, unless the upload has been abandoned already.
func (u *upload) start(left int64, idle, head time.Duration) {
	defer close(u.done)
	if !u.claimed.CompareAndSwap(false, true) {
		return
	}
	if !u.c.eng.OnPanic.Do(func() { u.run(left, idle, head) }) {
		u.fail(exchange.Cancelled(exchange.ErrPanicked, exchange.PhaseSend, true))
	}
}

// writeTimeout returns how long a write may go without progress.
func (ur *upstreamRequest) writeTimeout() time.Duration {
	return ur.x.Timeouts.IdleOr(ur.t.options.WriteTimeout)
}

// run sends the body; left is its length, unless it is chunked.
func (u *upload) run(left int64, idle, head time.Duration) {
	eng := u.c.eng
	buf := eng.GetBuffer(codec.BufferLarge)
	defer eng.PutBuffer(buf)
	for u.kind != bodyLength || left > 0 {
		piece, err := u.body.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			u.fail(exchange.AsError(err))
			return
		}
		if u.kind == bodyLength {
			if left -= int64(len(piece)); left < 0 {
				break
			}
			if left == 0 {
				u.last.Store(true)
			}
		}
		if !u.checkWrite(u.write(buf.B[:0], piece, idle)) {
			return
		}
		u.lastProgress.Store(eng.Now())
	}
	if u.kind == bodyChunked {
		u.last.Store(true)
		_, err := u.c.write(appendLastChunk(buf.B[:0], u.body.Trailer()), idle)
		if !u.checkWrite(err) {
			return
		}
	} else if left != 0 {
		u.fail(&exchange.Error{Phase: exchange.PhaseSend, Fault: exchange.FaultGateway, Wrote: true, Err: codec.ErrBodyLength})
		return
	}
	u.complete = true
	u.c.limitReads(&u.response, eng.After(head))
}

// fail records a failure of the request's body and ends the exchange.
func (u *upload) fail(failure *exchange.Error) {
	u.failure = failure
	u.c.Interrupt()
}

// write sends one piece.
func (u *upload) write(out []byte, piece []byte, idle time.Duration) error {
	if u.kind == bodyChunked && len(piece)+chunkOverhead <= cap(out) {
		_, err := u.c.write(appendPiece(out, u.kind, piece), idle)
		return err
	}
	return u.c.writePiece(out, u.kind, piece, idle)
}

// checkWrite reports whether a write succeeded. After a failure, it limits the wait for a
// response, which may explain the failure.
func (u *upload) checkWrite(err error) bool {
	if err == nil {
		return true
	}
	u.reset = errors.Is(err, syscall.ECONNRESET)
	if !errors.Is(err, exchange.ErrInterrupted) {
		u.c.limitReads(&u.response, u.c.eng.After(failedUploadGrace))
	}
	return false
}

// abandon ends the upload if it is still in progress, and reports whether it had
// sent everything.
func (u *upload) abandon() bool {
	select {
	case <-u.done:
		return u.complete
	default:
	}
	if !u.claimed.CompareAndSwap(false, true) && !u.awaitLastWrite() {
		u.c.Interrupt()
		if body, ok := u.body.(exchange.Stopper); ok {
			body.StopPulls(true)
			defer body.StopPulls(false)
		}
	}
	<-u.done
	return u.complete
}

// awaitLastWrite waits for an upload that is writing its last bytes, and reports
// whether it has ended. The endpoint may answer them before the goroutine has
// noticed that they were written. Interrupting it would cost the connection.
func (u *upload) awaitLastWrite() bool {
	if !u.last.Load() {
		return false
	}
	select {
	case <-u.done:
		return true
	case <-time.After(lastWriteGrace):
		return false
	}
}
