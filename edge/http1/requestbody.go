package http1

import (
	"errors"
	"io"
	"sync"
	"sync/atomic"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// requestBody is the body of a client's request. A transport may pull it on another
// goroutine while the response is being written.
type requestBody struct {
	c *serverConn
	s *session
	// pulled: a transport has begun; ended: the whole body has been received.
	pulled, ended atomic.Bool
	control       readControl // ends a pull that waits

	mu         sync.Mutex
	continued  bool // mu; 100 (Continue) was sent or is not needed
	responding bool // mu; the final response has begun
}

var (
	_ exchange.Body     = (*requestBody)(nil)
	_ exchange.Receiver = (*requestBody)(nil)
	_ exchange.Stopper  = (*requestBody)(nil)
	_ exchange.Interim  = (*serverConn)(nil)
)

// start resets b to the body of the request that s holds.
func (b *requestBody) start(c *serverConn, s *session) {
	*b = requestBody{c: c, s: s, continued: !s.x.Request.ExpectContinue}
	s.in.control = &b.control
}

// Next implements [exchange.Body].
func (b *requestBody) Next() ([]byte, error) {
	b.pulled.Store(true)
	if err := b.sendContinue(); err != nil {
		return nil, err
	}
	in := &b.s.in
	if idle := b.s.x.Timeouts.Body; idle > 0 {
		in.pace = codec.Pace{Idle: idle}
	}
	piece, err := in.next()
	for errors.Is(err, exchange.ErrTimeout) && b.responseStarted() {
		// A client that stops sending its request still gets the whole response, so
		// nothing bounds the body from here on.
		in.pace = codec.Pace{}
		piece, err = in.next()
	}
	b.s.x.RequestBytes += int64(len(piece))
	if in.done {
		b.ended.Store(true)
	}
	if err == nil {
		b.c.extendWrite(b.c.srv.Options.WriteTimeout) // the client may send all before it reads
	}
	if err == nil || errors.Is(err, io.EOF) {
		return piece, err
	}
	return nil, b.classify(err)
}

// Receive implements [exchange.Receiver]. A body that fits after the head needs no additional memory.
func (b *requestBody) Receive() error {
	in := &b.s.in
	if in.kind != bodyLength || in.taken || in.left > int64(len(in.buf)-in.floor) {
		return nil
	}
	if err := b.sendContinue(); err != nil {
		return err
	}
	for int64(in.w-in.r) < in.left {
		if err := in.fill(); err != nil {
			return b.classify(unexpectedEOF(err))
		}
	}
	return nil
}

// classify counts an error of receiving the body and converts it to an exchange error.
func (b *requestBody) classify(err error) *exchange.Error {
	failure := &exchange.Error{Phase: exchange.PhaseSend, Fault: exchange.FaultClient, Wrote: true, Status: 400, Err: err}
	switch reason, malformed := errors.AsType[codec.Reason](err); {
	case malformed:
		b.c.srv.Rejected[reason].Add(1)
	case errors.Is(err, exchange.ErrTimeout):
		b.c.srv.Rejected[codec.ReasonBodyTimeout].Add(1)
		failure.Timeout, failure.Status = true, codec.ReasonBodyTimeout.Status()
	case errors.Is(err, exchange.ErrInterrupted):
		failure.Fault, failure.Status = exchange.FaultGateway, 0
	default:
		b.c.srv.Rejected[codec.ReasonBodyShort].Add(1)
	}
	return failure
}

// sendContinue sends 100 (Continue) to a client that waits for it.
func (b *requestBody) sendContinue() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.continued {
		return nil
	}
	b.continued = true
	if b.responding {
		return nil // too late for 100; the client may send the body anyway, or leave it out
	}
	if b.s.in.r < b.s.in.w || len(b.s.in.ready) > 0 || b.s.in.done {
		return nil // the client did not wait
	}
	if _, err := b.c.write([]byte("HTTP/1.1 100 Continue\r\n\r\n"), b.c.srv.Options.WriteTimeout); err != nil {
		return b.classify(err)
	}
	return nil
}

// responseStarted reports whether the final response has begun.
func (b *requestBody) responseStarted() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.responding
}

// startResponse records that the final response begins: it is too late for 100. It
// reports whether the connection can be reused despite the body.
//
// If the endpoint may still read the body, a client that waits for 100 gets it first.
// Otherwise client and endpoint could wait for each other.
func (b *requestBody) startResponse(x *exchange.Exchange) bool {
	if x.Request.ExpectContinue && x.Response.MayReadRequest() {
		_ = b.sendContinue() // after a failure, writing the response fails too
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.responding = true
	if b.ended.Load() {
		return true
	}
	if b.pulled.Load() {
		return false // a pull may still be in progress
	}
	if _, all := b.s.in.buffered(); all {
		return true
	}
	return b.continued && b.s.in.kind == bodyLength && b.s.in.left <= maxDiscard
}

// maxDiscard is how much of an unwanted body is read to keep a connection.
const maxDiscard = 64 << 10

// finish counts a body that was forwarded without being pulled.
func (b *requestBody) finish() {
	if piece, all := b.s.in.buffered(); all {
		b.s.x.RequestBytes = int64(len(piece))
		b.s.in.drop()
		b.ended.Store(true)
	}
}

// discard reads the rest of the body and reports whether it has ended.
func (b *requestBody) discard() bool {
	b.s.in.control, b.s.in.pace = nil, b.c.srv.Options.Pace()
	for !b.s.in.done {
		if _, err := b.s.in.next(); err != nil {
			return errors.Is(err, io.EOF)
		}
	}
	return true
}

// Buffered implements [exchange.Body].
func (b *requestBody) Buffered() ([]byte, bool) { return b.s.in.buffered() }

// Trailer implements [exchange.Body].
func (b *requestBody) Trailer() *exchange.Fields { return b.s.in.receivedTrailer() }

// Close implements [exchange.Body].
func (b *requestBody) Close() error { return nil }

// StopPulls implements [exchange.Stopper].
func (b *requestBody) StopPulls(stop bool) {
	if stop {
		b.c.stopReads(&b.control)
	} else {
		b.control.stopped.Store(false)
	}
}
