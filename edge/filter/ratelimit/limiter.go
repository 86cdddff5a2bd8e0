// Package ratelimit limits a route's request rate with a token bucket on each edge.
package ratelimit

import (
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Bounds of [Options]. They keep the bucket's integer arithmetic exact.
const (
	MaxRPM   = 100_000_000
	MaxBurst = 10_000_000
)

// Options describe a token bucket.
type Options struct {
	RPM   int `key:"rpm" min:"1" max:"100000000" required:"a whole number, 1 to 100000000" doc:"Requests per minute."`
	Burst int `key:"burst" min:"1" max:"10000000" otherwise:"the requests of one second" doc:"Requests that may arrive at once after a pause."`
}

// Validate returns nil or a [federation.FieldErrors].
func (o Options) Validate() error {
	var wrong federation.FieldErrors
	if o.RPM < 1 || o.RPM > MaxRPM {
		wrong = append(wrong, federation.FieldError{
			Field: "rpm", Found: strconv.Itoa(o.RPM), Allowed: fmt.Sprintf("1 to %d requests a minute", MaxRPM),
		})
	}
	if o.Burst < 0 || o.Burst > MaxBurst {
		wrong = append(wrong, federation.FieldError{
			Field: "burst", Found: strconv.Itoa(o.Burst), Allowed: fmt.Sprintf("1 to %d requests", MaxBurst),
		})
	}
	if len(wrong) > 0 {
		return wrong
	}
	return nil
}

// unitsPerToken is the price of one request. Each nanosecond brings RPM units,
// so that a token is one RPM-th of a minute exactly, whatever RPM is.
const unitsPerToken = int64(time.Minute)

// Limiter is a token bucket: full at first, it loses a token per request
// admitted and gains RPM tokens a minute up to Burst. It is safe for
// concurrent use and never allocates.
type Limiter struct {
	rpm      int64
	capacity int64         // units
	fill     time.Duration // from empty to full, rounded up

	mu    sync.Mutex
	units int64     // guarded by mu
	last  time.Time // guarded by mu; the zero time before the first request
}

// NewLimiter returns a full bucket. The options must be valid.
func NewLimiter(o Options) *Limiter {
	burst := int64(o.Burst)
	if burst == 0 {
		burst = (int64(o.RPM) + 59) / 60
	}
	l := &Limiter{rpm: int64(o.RPM), capacity: burst * unitsPerToken}
	l.fill = l.timeFor(l.capacity)
	l.units = l.capacity
	return l
}

// timeFor returns how long the bucket takes to gain units, rounded up to a nanosecond.
func (l *Limiter) timeFor(units int64) time.Duration {
	return time.Duration((units + l.rpm - 1) / l.rpm)
}

// Allow takes a token if there is one, and returns how many remain. Otherwise retryAfter is the
// time until the next token. If now goes backwards, the latest time seen is used.
func (l *Limiter) Allow(now time.Time) (remaining int, retryAfter time.Duration, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last.IsZero() {
		l.last = now
	}
	if elapsed := now.Sub(l.last); elapsed > 0 {
		l.last = now
		if elapsed >= l.fill {
			l.units = l.capacity
		} else {
			l.units = min(l.capacity, l.units+int64(elapsed)*l.rpm)
		}
	}
	if l.units < unitsPerToken {
		return 0, l.timeFor(unitsPerToken - l.units), false
	}
	l.units -= unitsPerToken
	return int(l.units / unitsPerToken), 0, true
}
