package filter

import (
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
)

// Body passes every call on to another body, including those of the optional interfaces. To
// wrap a body, embed Body in the filter's [State] and override what changes.
//
// A body that has arrived completely may be read by Buffered instead of Next. A wrapper that
// needs the bytes must therefore override both. One that changes their number must also set
// the message's ContentLength, to -1 if it is unknown. Buffered is called repeatedly and must
// consume nothing. If it always reports false, the request counts as an upload and is not retried
// after it was sent.
//
// A message without a body has a nil Body, which must not be wrapped. A request's body may be
// pulled on another goroutine, even while Response runs. Its wrapper must therefore not use the
// [Request], nor share state with Response without a lock.
type Body struct{ exchange.Body }

var _ interface {
	exchange.Receiver
	exchange.Stopper
	exchange.Restarter
	exchange.DeadlineSetter
	exchange.Waiter
} = Body{}

// Receive implements [exchange.Receiver].
func (b Body) Receive() error {
	if inner, ok := b.Body.(exchange.Receiver); ok {
		return inner.Receive()
	}
	return nil
}

// StopPulls implements [exchange.Stopper].
func (b Body) StopPulls(stop bool) {
	if inner, ok := b.Body.(exchange.Stopper); ok {
		inner.StopPulls(stop)
	}
}

// Restarts implements [exchange.Restarter].
func (b Body) Restarts() bool {
	inner, ok := b.Body.(exchange.Restarter)
	return ok && inner.Restarts()
}

// SetDeadline implements [exchange.DeadlineSetter].
func (b Body) SetDeadline(t time.Time) {
	if inner, ok := b.Body.(exchange.DeadlineSetter); ok {
		inner.SetDeadline(t)
	}
}

// Waits implements [exchange.Waiter].
func (b Body) Waits() bool { return exchange.MayWait(b.Body) }
