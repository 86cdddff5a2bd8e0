// Package wait lets background loops sleep, back off and be woken up, until their context ends.
package wait

import (
	"context"
	"math/rand/v2"
	"time"
)

// Sleep waits for d. It reports false if ctx ended first.
func Sleep(ctx context.Context, d time.Duration) bool { return For(ctx, time.After(d)) }

// For receives one value from a channel. It reports false if ctx ended first.
func For[T any](ctx context.Context, c <-chan T) bool {
	select {
	case <-ctx.Done():
		return false
	case <-c:
		return true
	}
}

// Wake signals a channel that has a buffer of one. It does not block.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Jitter returns a random duration between half of d and d, so that edges which fail together do
// not retry together. d must not be negative.
func Jitter(d time.Duration) time.Duration { return d/2 + rand.N(d/2+1) }

// Backoff is a jittered delay that begins at First and doubles up to Max.
type Backoff struct {
	First, Max time.Duration
	last       time.Duration
}

// Reset makes First the next delay.
func (b *Backoff) Reset() { b.last = 0 }

// Next returns the next delay.
func (b *Backoff) Next() time.Duration {
	b.last = min(max(2*b.last, b.First), b.Max)
	return Jitter(b.last)
}

// Sleep waits for the next delay. It reports false if ctx ended first.
func (b *Backoff) Sleep(ctx context.Context) bool { return Sleep(ctx, b.Next()) }
