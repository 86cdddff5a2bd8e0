package forward

import (
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
)

// WaitUntil replaces the route's timeouts for the response with one deadline, and turns its retries off.
// It is for requests that may wait for a debugger. Call it before Decide or SendOnce.
func (r *Request) WaitUntil(deadline time.Time) {
	route, left := *r.Route, max(time.Until(deadline), time.Second)
	route.RequestTimeout, route.Timeouts.Idle, route.Timeouts.Head, route.PerTry, route.Retries = left, left, 0, 0, 0
	r.Route = &route
}

// SendOnce replaces Decide and Send for a destination that is no endpoint. It makes one attempt, which
// takes no slot and says nothing about anybody's health.
func (r *Request) SendOnce(to exchange.Transport) Reason {
	if !r.startTimeouts() {
		return MalformedTimeout
	}
	r.setAttemptDeadline()
	if err := r.roundTrip(to); err != nil {
		return r.reasonFor(r.noteFailure(err))
	}
	return OK
}
