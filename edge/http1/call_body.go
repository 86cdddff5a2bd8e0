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
func (call *upstreamRequest) Next() ([]byte, error) {
	if call.c == nil {
		if call.in.done {
			return nil, io.EOF
		}
		return nil, &exchange.Error{Phase: exchange.PhaseReceive, Fault: exchange.FaultGateway, Wrote: true, Err: exchange.ErrClosed}
	}
	late := call.over()
	piece, err := call.in.next()
	for errors.Is(err, exchange.ErrTimeout) && call.uploads() && !call.over() {
		piece, err = call.in.next()
	}
	if err == nil {
		if call.upload != nil { // an endpoint that responds may leave the rest of the request unread
			call.c.prolongWrite(call.writeIdle())
		}
		return piece, nil
	}
	if errors.Is(err, io.EOF) {
		if !call.endedByReset() {
			call.finish()
			return nil, err
		}
		err = io.ErrUnexpectedEOF
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = fmt.Errorf("response body: %w", err)
	}
	failure := call.failed(exchange.PhaseReceive, err)
	if late && failure.Timeout {
		// The client took its time for what came before: this wait says nothing
		// about the endpoint.
		failure.Fault = exchange.FaultGateway
	}
	call.keep = false
	call.finish()
	return nil, failure
}

// over reports whether the deadline has passed.
func (call *upstreamRequest) over() bool { return codec.Expired(call.deadline, call.t.eng.Now()) }

// uploads reports whether the endpoint has taken a part of the request within the
// idle time: it may then take its time to go on with its response.
func (call *upstreamRequest) uploads() bool {
	return call.upload != nil && call.t.eng.Now()-call.upload.moved.Load() < int64(call.in.pace.Idle)
}

// endedByReset reports whether a response without length ended because the
// connection was reset, which only the upload has noticed: see upload.reset.
func (call *upstreamRequest) endedByReset() bool {
	if call.in.kind != bodyUntilClose || call.upload == nil {
		return false
	}
	call.upload.abandon()
	return call.upload.reset
}

// Waits implements [exchange.Waiter].
func (call *upstreamRequest) Waits() bool { return call.in.waits() }

// Buffered implements [exchange.Body].
func (call *upstreamRequest) Buffered() ([]byte, bool) { return call.in.buffered() }

// Trailer implements [exchange.Body].
func (call *upstreamRequest) Trailer() *exchange.Fields { return call.in.receivedTrailer() }

// Close implements [exchange.Body].
func (call *upstreamRequest) Close() error {
	if call.c == nil {
		return nil
	}
	if _, all := call.in.buffered(); all {
		call.in.drop()
	}
	call.finish()
	return nil
}

// SetDeadline implements [exchange.DeadlineSetter].
func (call *upstreamRequest) SetDeadline(t time.Time) {
	if call.c != nil {
		call.deadline = call.t.eng.At(t)
		call.in.deadline = call.deadline
	}
}
