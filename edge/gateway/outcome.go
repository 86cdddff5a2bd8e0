package gateway

import (
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/health"
)

// evidence is what the end of an attempt says about the endpoint, and about its zone.
type evidence uint8

const (
	// evidenceNone: the client, this edge, a time limit or another request ended the
	// attempt.
	evidenceNone evidence = iota
	// evidenceWorks: it responded.
	evidenceWorks
	// evidenceBadResponse: it responded with 502, 503, 504 or the gRPC status
	// UNAVAILABLE. That counts against the endpoint, but its zone is reached.
	evidenceBadResponse
	// evidenceBroken: it did not respond in time, or broke off.
	evidenceBroken
	// evidenceUnreachable: it could not be connected to.
	evidenceUnreachable
	// evidenceIdleClosed: it closed a connection that had been idle. New connections
	// show what the endpoint is like, but a lost zone closes all of them.
	evidenceIdleClosed
)

// outcome is how an attempt ended.
type outcome struct {
	failure *exchange.Error // nil: with a complete response, or with its head
	// responded: the head of a response came.
	responded bool
	bad       bool // that response is a gateway's error
	endless   bool // its length is unknown, so that it may be silent for long
	// hurried: the attempt had less time than others have, and used it up.
	hurried bool
}

// evidence is the one place that decides what counts against an endpoint.
func (o *outcome) evidence() evidence {
	f := o.failure
	switch {
	case o.bad:
		return evidenceBadResponse
	case f == nil:
		return evidenceWorks
	case f.Shared:
		return evidenceNone // it has been counted
	case f.Fault != exchange.FaultUpstream:
		if o.responded {
			return evidenceWorks
		}
		return evidenceNone
	case o.hurried, f.Timeout && o.endless:
		return evidenceNone
	case f.Phase == exchange.PhaseConnect:
		return evidenceUnreachable
	case f.Reused && !f.Timeout && !o.responded:
		return evidenceIdleClosed
	default:
		return evidenceBroken
	}
}

// outcomeOf is how the current attempt ended. responded says whether there is a
// response.
func (c *activeRequest) outcomeOf(failure *exchange.Error, responded bool, now time.Time) outcome {
	o := outcome{failure: failure, responded: responded}
	if responded {
		o.bad, o.endless = c.failed(), c.x.Response.ContentLength < 0
	}
	deadline := c.x.Deadline
	o.hurried = failure != nil && (c.overdue(now) || failure.Timeout && c.short && !deadline.IsZero() && !now.Before(deadline))
	return o
}

// blame counts a failure against the endpoint, unless the same request has failed at
// another one before, or the same session here a moment ago. Requests that fail everywhere
// would otherwise be all that an endpoint of another zone gets from this edge.
func (c *activeRequest) blame(report func(now int64), now time.Time) {
	if c.failedBefore {
		c.holds.tracker.SiblingResponse(true, now.UnixNano())
		return
	}
	c.failedBefore = true
	if c.hashed && !c.holds.tracker.IsNewFailure(c.hash, now.UnixNano()) {
		return
	}
	c.judge(false, now)
	report(now.UnixNano())
}

// learn tells the endpoint's tracker and breaker, and its zone, what an attempt says that
// ended with a failure or, if that is nil, with a response.
func (c *activeRequest) learn(what evidence, failure *exchange.Error, now time.Time) {
	e, g := c.holds, c.g
	switch what {
	case evidenceNone:
		return
	case evidenceWorks:
		c.judge(true, now)
		e.tracker.Success(now.UnixNano())
		return
	case evidenceBadResponse:
		how := health.Failure(c.x.Response.Status)
		if c.unavailable() {
			how = health.FailureUnavailable
		}
		e.tracker.Failed(how)
		c.blame(e.tracker.BadResponse, now)
		return
	case evidenceBroken:
		e.tracker.Failed(failureOf(failure))
		c.blame(e.tracker.GatewayFailure, now)
	case evidenceUnreachable:
		c.judge(false, now)
		e.tracker.Failed(failureOf(failure))
		if e.tracker.ConnectFailure(now.UnixNano()) {
			g.unreachable(func(at *endpoint) bool { return at == e })
		}
	case evidenceIdleClosed:
	}
	g.zoneFailed(e.zone.Load(), now)
}

func failureOf(err *exchange.Error) health.Failure {
	if err.Timeout {
		return health.FailureTimeout
	}
	return health.FailureOf(err)
}
