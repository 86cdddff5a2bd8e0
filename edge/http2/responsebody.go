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
func (ur *upstreamRequest) Next() ([]byte, error) {
	if ur.finished {
		if ur.peerEnded || ur.bodyComplete() {
			return nil, io.EOF
		}
		return nil, &exchange.Error{Phase: exchange.PhaseReceive, Fault: exchange.FaultGateway, Wrote: true, Err: exchange.ErrClosed}
	}
	late := codec.Expired(ur.deadline, ur.t.eng.Now())
	piece, err := ur.pull(ur.x.Timeouts.Idle, ur.deadline)
	if err == nil {
		return piece, nil
	}
	if errors.Is(err, io.EOF) {
		ur.finish()
		return nil, err
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = fmt.Errorf("response body: %w", err)
	}
	failure := ur.classify(exchange.PhaseReceive, err)
	failure.Wrote = true
	if late && failure.Timeout {
		// A slow client used up the time before this pull, so the endpoint is not at fault.
		failure.Fault = exchange.FaultGateway
	}
	ur.finish()
	return nil, failure
}

// bodyComplete reports whether all announced bytes of the response have arrived. If its
// stream then ends in any other way than with END_STREAM, or not in time, the response is
// still whole. The head must have arrived, and mu is held unless the request is finished.
func (ur *upstreamRequest) bodyComplete() bool {
	return exchange.Bodyless(ur.method, ur.status) || ur.announced >= 0 && ur.left == 0
}

// Waits implements [exchange.Waiter].
func (ur *upstreamRequest) Waits() bool { return !ur.finished && !ur.drained && ur.waits() }

// Buffered implements [exchange.Body].
func (ur *upstreamRequest) Buffered() ([]byte, bool) {
	if ur.finished {
		return nil, false
	}
	return ur.buffered()
}

// Trailer implements [exchange.Body].
func (ur *upstreamRequest) Trailer() *exchange.Fields {
	if !ur.finished {
		ur.l.mu.Lock()
		defer ur.l.unlock()
	}
	if !ur.peerEnded || ur.trailer.Len() == 0 {
		return nil
	}
	return &ur.trailer
}

// Close implements [exchange.Body].
func (ur *upstreamRequest) Close() error {
	ur.finish()
	return nil
}

// SetDeadline implements [exchange.DeadlineSetter].
func (ur *upstreamRequest) SetDeadline(t time.Time) {
	if ur.finished {
		return
	}
	ur.l.mu.Lock()
	defer ur.l.unlock()
	ur.deadline = ur.t.eng.At(t)
}
