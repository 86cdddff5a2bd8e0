package http1

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

var (
	_ exchange.Body           = (*upstreamRequest)(nil)
	_ exchange.DeadlineSetter = (*upstreamRequest)(nil)
	_ exchange.Waiter         = (*upstreamRequest)(nil)
	_ exchange.Releaser       = (*upstreamRequest)(nil)
)

// Next implements [exchange.Body].
func (ur *upstreamRequest) Next() ([]byte, error) {
	if ur.c == nil {
		if ur.in.done {
			return nil, io.EOF
		}
		return nil, &exchange.Error{Phase: exchange.PhaseReceive, Fault: exchange.FaultGateway, Wrote: true, Err: exchange.ErrClosed}
	}
	late := ur.deadlinePassed()
	piece, err := ur.in.next()
	for errors.Is(err, exchange.ErrTimeout) && ur.uploadProgresses() && !ur.deadlinePassed() {
		piece, err = ur.in.next()
	}
	if err == nil {
		if ur.upload != nil { // an endpoint that responds may leave the rest of the request unread
			ur.c.extendWrite(ur.writeTimeout())
		}
		return piece, nil
	}
	if errors.Is(err, io.EOF) {
		if !ur.endedByReset() {
			ur.finish()
			return nil, err
		}
		err = io.ErrUnexpectedEOF
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = fmt.Errorf("response body: %w", err)
	}
	failure := ur.classify(exchange.PhaseReceive, err)
	if late && failure.Timeout {
		// A slow client used up the time before this pull, so the endpoint is not at fault.
		failure.Fault = exchange.FaultGateway
	}
	ur.reusable = false
	ur.finish()
	return nil, failure
}

func (ur *upstreamRequest) deadlinePassed() bool {
	return codec.Expired(ur.deadline, ur.t.eng.Now())
}

// uploadProgresses reports whether the endpoint has read part of the request within the
// idle timeout. Its response may then pause.
func (ur *upstreamRequest) uploadProgresses() bool {
	return ur.upload != nil && ur.t.eng.Now()-ur.upload.lastProgress.Load() < int64(ur.in.pace.Idle)
}

// endedByReset reports whether a response without length ended because the
// connection was reset, which only the upload has noticed: see upload.reset.
func (ur *upstreamRequest) endedByReset() bool {
	if ur.in.kind != bodyUntilClose || ur.upload == nil {
		return false
	}
	ur.upload.abandon()
	return ur.upload.reset
}

// Waits implements [exchange.Waiter].
func (ur *upstreamRequest) Waits() bool { return ur.in.waits() }

// Buffered implements [exchange.Body].
func (ur *upstreamRequest) Buffered() ([]byte, bool) { return ur.in.buffered() }

// Trailer implements [exchange.Body].
func (ur *upstreamRequest) Trailer() *exchange.Fields { return ur.in.receivedTrailer() }

// Close implements [exchange.Body].
func (ur *upstreamRequest) Close() error {
	if ur.c == nil {
		return nil
	}
	if _, all := ur.in.buffered(); all {
		ur.in.drop()
	}
	ur.finish()
	return nil
}

// SetDeadline implements [exchange.DeadlineSetter].
func (ur *upstreamRequest) SetDeadline(t time.Time) {
	if ur.c != nil {
		ur.deadline = ur.t.eng.At(t)
		ur.in.deadline = ur.deadline
	}
}
