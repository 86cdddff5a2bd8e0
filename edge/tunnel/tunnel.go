// Package tunnel carries the bytes of an upgraded connection, for example a WebSocket,
// between a client and an endpoint.
package tunnel

import (
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/federation/guard"
)

// lingerTimeout is the idle timeout after one side has failed, whose last bytes may still
// be in flight. nginx's lingering_timeout has the same value.
const lingerTimeout = 5 * time.Second

// Client is the client's side of a tunnel. One goroutine reads and one writes. Waits
// end with [exchange.ErrTimeout] or [exchange.ErrInterrupted].
type Client interface {
	// Read returns bytes that are valid until the next call. It waits for at most idle, unless that is 0.
	Read(idle time.Duration) ([]byte, error)
	// Write writes p. It fails after idle without progress, unless that is 0.
	Write(p []byte, idle time.Duration) (int, error)
	// CloseWrite closes the sending direction.
	CloseWrite(idle time.Duration) error
	// StopReads ends Read, even if it is waiting.
	StopReads()
	// Interrupt ends both directions because of err.
	Interrupt(err error)
}

// Options configure [Carry].
type Options struct {
	// Idle ends a tunnel without traffic in either direction. 0 or less means no limit.
	Idle time.Duration
	// Buffer is for the bytes that the endpoint sends.
	Buffer []byte
	// OnPanic gets the panics of either direction, which end the tunnel.
	OnPanic guard.Handler
}

// Carry carries bytes between the client and x.Response.Tunnel until both sides have
// ended, one has failed, or nothing has moved for the idle time. It closes the tunnel
// and counts the bytes in x.
func Carry(x *exchange.Exchange, client Client, options Options) *exchange.Error {
	c := &pump{
		Options: options, x: x, client: client, endpoint: x.Response.Tunnel, began: time.Now(),
		upEnded: make(chan struct{}), downEnded: make(chan struct{}),
	}
	go c.run(c.down, c.downEnded)
	c.run(c.up, c.upEnded)
	// down has no deadline of its own. Without this one, it would wait forever for a silent
	// endpoint after the client has closed its side.
	c.await(c.downEnded, c.Idle)
	_ = c.endpoint.Close() // any failure is already recorded
	return c.failure.Load()
}

type pump struct {
	Options
	x            *exchange.Exchange
	client       Client
	endpoint     exchange.Tunnel
	began        time.Time
	lastActivity atomic.Int64 // the time since began at which a byte last moved
	failure      atomic.Pointer[exchange.Error]
	finishing    atomic.Bool // a direction waits for the other one's last bytes
	upStopped    atomic.Bool // down has stopped up
	// upEnded and downEnded are closed when the direction has ended.
	upEnded, downEnded chan struct{}
}

// run runs one direction. A panic ends both, so that no goroutine still uses the
// exchange when it is over.
func (c *pump) run(direction func(), ended chan<- struct{}) {
	defer close(ended)
	if !c.OnPanic.Do(direction) {
		c.fail(exchange.FaultGateway, exchange.ErrPanicked)
	}
}

func (c *pump) touch() { c.lastActivity.Store(int64(time.Since(c.began))) }

// remaining returns how much longer the tunnel may go without moving a byte if idle is
// the limit.
func (c *pump) remaining(idle time.Duration) time.Duration {
	return time.Duration(c.lastActivity.Load()) + idle - time.Since(c.began)
}

// await waits for ended, and ends both directions when nothing has moved for idle.
func (c *pump) await(ended <-chan struct{}, idle time.Duration) {
	if idle <= 0 {
		<-ended
		return
	}
	timer := time.NewTimer(c.remaining(idle))
	defer timer.Stop()
	for {
		select {
		case <-ended:
			return
		case <-timer.C:
		}
		if left := c.remaining(idle); left > 0 {
			timer.Reset(left)
			continue
		}
		c.fail(exchange.FaultClient, exchange.ErrTimeout)
		<-ended
		return
	}
}

// recordFailure keeps the first failure.
func (c *pump) recordFailure(fault exchange.Fault, err error) {
	if errors.Is(err, exchange.ErrInterrupted) {
		fault = exchange.FaultGateway // if this is the first failure, a drain has caused it
	}
	c.failure.CompareAndSwap(nil, &exchange.Error{
		Phase: exchange.PhaseTunnel, Fault: fault, Wrote: true, Timeout: errors.Is(err, exchange.ErrTimeout), Err: err,
	})
}

// fail ends both directions.
func (c *pump) fail(fault exchange.Fault, err error) {
	c.recordFailure(fault, err)
	_ = c.endpoint.Close()
	c.client.Interrupt(err)
}

// mayFinish records a failed write. The receiver may have sent its last bytes and closed.
// mayFinish then returns true, and the caller waits until the other direction has
// delivered them.
func (c *pump) mayFinish(fault exchange.Fault, err error) bool {
	if errors.Is(err, exchange.ErrTimeout) || errors.Is(err, exchange.ErrInterrupted) {
		c.fail(fault, err) // that side has not closed
		return false
	}
	c.recordFailure(fault, err)
	c.touch()
	return !c.finishing.Swap(true) // otherwise the other direction waits for this one
}

// up copies from the client to the endpoint.
func (c *pump) up() {
	for {
		var wait time.Duration
		if c.Idle > 0 {
			wait = max(c.remaining(c.Idle), 1)
		}
		piece, err := c.client.Read(wait)
		switch {
		case c.upStopped.Load():
			return
		case errors.Is(err, exchange.ErrTimeout) && c.remaining(c.Idle) > 0:
			continue // the other direction is alive
		case errors.Is(err, io.EOF):
			if err = c.endpoint.CloseWrite(); err != nil && c.mayFinish(exchange.FaultUpstream, err) {
				c.await(c.downEnded, lingerTimeout)
			}
			return
		case err != nil:
			c.fail(exchange.FaultClient, err)
			return
		}
		c.touch()
		n, err := c.endpoint.Write(piece)
		c.x.RequestBytes += int64(n)
		if err != nil {
			if !c.upStopped.Load() && c.mayFinish(exchange.FaultUpstream, err) {
				c.await(c.downEnded, lingerTimeout)
			}
			return
		}
		c.touch() // the write may have been slow
	}
}

// down copies from the endpoint to the client.
func (c *pump) down() {
	for {
		n, err := c.endpoint.Read(c.Buffer)
		if n > 0 {
			c.touch()
			written, err := c.client.Write(c.Buffer[:n], c.Idle)
			c.x.ResponseBytes += int64(written)
			if err != nil {
				if c.mayFinish(exchange.FaultClient, err) {
					c.discardResponse()
				}
				return
			}
			c.touch() // the write may have been slow
		}
		switch {
		case err == nil:
			continue
		case errors.Is(err, io.EOF):
			if err = c.client.CloseWrite(c.Idle); err != nil && c.mayFinish(exchange.FaultClient, err) {
				c.await(c.upEnded, lingerTimeout)
			}
		case errors.Is(err, exchange.ErrInterrupted):
			c.fail(exchange.FaultUpstream, err)
		default:
			// Only up is stopped: bytes already written to the client must still reach it.
			c.recordFailure(exchange.FaultUpstream, err)
			c.upStopped.Store(true)
			c.client.StopReads()
			_ = c.endpoint.Close()
		}
		return
	}
}

// discardResponse reads what the endpoint sends to a client that is gone. The endpoint may have to
// write before it reads the client's last bytes.
func (c *pump) discardResponse() {
	select {
	case <-c.upEnded:
		return // they have been delivered
	default:
	}
	ended := make(chan struct{})
	go c.run(func() {
		for {
			if _, err := c.endpoint.Read(c.Buffer); err != nil {
				return
			}
		}
	}, ended)
	c.await(c.upEnded, lingerTimeout)
	c.touch()
	c.await(ended, lingerTimeout)
}
