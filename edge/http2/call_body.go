package http2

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
)

// Next implements [exchange.Body].
func (call *upstreamRequest) Next() ([]byte, error) {
	if call.finished {
		if call.peerEnded || call.whole() {
			return nil, io.EOF
		}
		return nil, &exchange.Error{Phase: exchange.PhaseReceive, Fault: exchange.FaultGateway, Wrote: true, Err: exchange.ErrClosed}
	}
	late := codec.Expired(call.deadline, call.t.eng.Now())
	piece, err := call.pull(call.x.Timeouts.Idle, call.deadline)
	if err == nil {
		return piece, nil
	}
	if errors.Is(err, io.EOF) {
		call.finish()
		return nil, err
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = fmt.Errorf("response body: %w", err)
	}
	failure := call.failed(exchange.PhaseReceive, err)
	failure.Wrote = true
	if late && failure.Timeout {
		// The client took its time for what came before: this wait says nothing
		// about the endpoint.
		failure.Fault = exchange.FaultGateway
	}
	call.finish()
	return nil, failure
}

// whole reports whether all announced bytes of the response have come. If its
// stream then ends in any other way than with END_STREAM, or not in time, the
// response is still whole. The head must have come, and mu is held unless the call
// is finished.
func (call *upstreamRequest) whole() bool {
	return exchange.Bodyless(call.method, call.status) || call.announced >= 0 && call.left == 0
}

// Waits implements [exchange.Waiter].
func (call *upstreamRequest) Waits() bool { return !call.finished && !call.drained && call.waits() }

// Buffered implements [exchange.Body].
func (call *upstreamRequest) Buffered() ([]byte, bool) {
	if call.finished {
		return nil, false
	}
	return call.buffered()
}

// Trailer implements [exchange.Body].
func (call *upstreamRequest) Trailer() *exchange.Fields {
	if !call.finished {
		call.l.mu.Lock()
		defer call.l.unlock()
	}
	if !call.peerEnded || call.trailer.Len() == 0 {
		return nil
	}
	return &call.trailer
}

// Close implements [exchange.Body].
func (call *upstreamRequest) Close() error {
	call.finish()
	return nil
}

// SetDeadline implements [exchange.DeadlineSetter].
func (call *upstreamRequest) SetDeadline(t time.Time) {
	if call.finished {
		return
	}
	call.l.mu.Lock()
	defer call.l.unlock()
	call.deadline = call.t.eng.At(t)
}
