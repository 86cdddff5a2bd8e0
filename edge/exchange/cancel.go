package exchange

import "sync"

// Interrupter ends a wait from another goroutine, for example the wait for a response.
// Interrupt may be called more than once. It runs under the exchange's lock, so it must
// not block or call the exchange.
type Interrupter interface {
	Interrupt()
}

// cancellation cancels an exchange without the allocations of a context.
type cancellation struct {
	mu          sync.Mutex
	cause       error       // mu
	interrupter Interrupter // mu; the current wait
}

// Cancel ends the exchange from another goroutine, for example because the client has
// gone. Only the first cause is kept. It may be called at any time between Serve and
// Done.
func (c *cancellation) Cancel(cause error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cause != nil {
		return
	}
	c.cause = cause
	// The lock stays held: after Await(nil), the connection may serve another exchange, which
	// must not get a late interruption.
	if c.interrupter != nil {
		c.interrupter.Interrupt()
	}
}

// Cause returns why the exchange was cancelled, or nil.
func (c *cancellation) Cause() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cause
}

// Await registers w to be interrupted by a cancellation. Await(nil) unregisters it. If
// the exchange is already cancelled, Await does not register w and returns the cause.
func (c *cancellation) Await(w Interrupter) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if w != nil && c.cause != nil {
		return c.cause
	}
	c.interrupter = w
	return nil
}

// ClearCancel resets the cancellation for another attempt or the next request.
func (c *cancellation) ClearCancel() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cause, c.interrupter = nil, nil
}
