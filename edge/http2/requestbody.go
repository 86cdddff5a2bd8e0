package http2

import (
	"errors"
	"io"
	"sync"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// requestBody is the body of a client's request. A transport may pull it on another
// goroutine while the response is being written.
type requestBody struct {
	ss     *serverStream
	pace   codec.Pace
	length int64 // as the client announced it; the handler may change Request.ContentLength

	mu         sync.Mutex
	continued  bool // mu; 100 (Continue) was sent or is not needed
	responding bool // mu; the final response has begun
}

var (
	_ exchange.Body     = (*requestBody)(nil)
	_ exchange.Receiver = (*requestBody)(nil)
	_ exchange.Stopper  = (*requestBody)(nil)
)

// Next implements [exchange.Body].
func (b *requestBody) Next() ([]byte, error) {
	b.sendContinue()
	ss := b.ss
	if idle := ss.exchange.Timeouts.Body; idle > 0 {
		b.pace = codec.Pace{Idle: idle}
	}
	began := ss.l.eng.Now()
	piece, err := ss.pull(b.pace.Left(), 0)
	b.pace.Received(len(piece), time.Duration(ss.l.eng.Now()-began))
	if errors.Is(err, exchange.ErrTimeout) && b.responseStarted() {
		// The response has begun: a client that stops sending its request still gets
		// all of it.
		piece, err = ss.pull(0, 0)
	}
	ss.exchange.RequestBytes += int64(len(piece))
	if err == nil || errors.Is(err, io.EOF) {
		return piece, err
	}
	return nil, b.classify(err)
}

// classify counts an error of receiving the body and converts it to an exchange error.
func (b *requestBody) classify(err error) *exchange.Error {
	if errors.Is(err, exchange.ErrTimeout) {
		b.ss.conn.srv.Rejected[codec.ReasonBodyTimeout].Add(1)
	}
	return b.ss.requestFailed(err)
}

// maxReceiveBytes is the length of the longest body that Receive waits for, in bytes. It
// fits one buffer, and the window of a new stream even when memory is short.
const maxReceiveBytes = lowMemoryWindow

// Receive implements [exchange.Receiver]. When memory is short, it waits for no body:
// those of other streams could have used the connection's window.
func (b *requestBody) Receive() error {
	ss := b.ss
	if b.length < 0 || b.length > maxReceiveBytes || ss.l.window == lowMemoryWindow {
		return nil
	}
	b.sendContinue()
	for had := int64(0); ; {
		began := ss.l.eng.Now()
		has, err := ss.receive(had, b.pace.Left())
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return b.classify(err)
		}
		b.pace.Received(int(has-had), time.Duration(ss.l.eng.Now()-began))
		had = has
	}
}

// sendContinue sends 100 (Continue) to a client that waits for it.
func (b *requestBody) sendContinue() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.continued {
		return
	}
	b.continued = true
	if !b.responding && b.ss.waits() {
		_ = b.ss.interim(100, nil) // if the stream has ended, the pull fails too
	}
}

// responseStarted reports whether the final response has begun.
func (b *requestBody) responseStarted() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.responding
}

// startResponse records that the final response begins: it is too late for 100. If the
// endpoint may still read the body, a client that waits for 100 gets it first. Otherwise
// client and endpoint could wait for each other.
func (b *requestBody) startResponse(x *exchange.Exchange) {
	if x.Request.ExpectContinue && x.Response.MayReadRequest() {
		b.sendContinue()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.responding = true
}

// Buffered implements [exchange.Body].
func (b *requestBody) Buffered() ([]byte, bool) { return b.ss.buffered() }

// Trailer implements [exchange.Body].
func (b *requestBody) Trailer() *exchange.Fields {
	b.ss.l.mu.Lock()
	defer b.ss.l.unlock()
	if !b.ss.peerEnded || b.ss.trailer.Len() == 0 {
		return nil
	}
	return &b.ss.trailer
}

// Close implements [exchange.Body].
func (b *requestBody) Close() error { return nil }

// StopPulls implements [exchange.Stopper].
func (b *requestBody) StopPulls(stop bool) { b.ss.stopPulls(stop) }
