package gateway

import (
	"runtime/debug"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/federation/guard"
)

// recoverPanic is deferred where a request is decided on and forwarded. A panic costs
// the one request: it is answered with 500, its places are given back as usual,
// and the log has the stack. What a transport was doing ends with the exchange.
// (net/http recovers as well; Envoy dies.)
func (c *activeRequest) recoverPanic() {
	if c.g.opts.OnPanic == nil {
		return
	}
	cause := recover()
	if cause == nil {
		return
	}
	c.panicked(cause)
	c.detach(&c.awaitedEndpoint) // an attempt may have been waited for
	x := c.x
	x.CloseResponse()
	x.Release() // a transport may still be sending the request's body
	x.Response.Reset()
	x.Response.Status, x.Response.CloseConnection = 500, true
	c.refused = &replyPanic
	c.failure = &exchange.Error{Phase: exchange.PhaseUnknown, Fault: exchange.FaultGateway, Err: exchange.ErrPanicked}
	if c.series == nil {
		c.series = &c.g.routing.Load().unrouted
	}
	if c.decision.Lane == nil {
		c.plan = nil
	}
}

// recoverPanicInDone is deferred where a request is accounted for. What that left
// behind is not used again.
func (c *activeRequest) recoverPanicInDone() {
	if c.g.opts.OnPanic == nil {
		return
	}
	if cause := recover(); cause != nil {
		c.panicked(cause)
		c.x.State = nil
	}
}

func (c *activeRequest) panicked(cause any) {
	route := ""
	if c.route != nil {
		route = c.route.config.ID
	}
	c.g.opts.OnPanic(&guard.Panic{Value: cause, Stack: debug.Stack(), Context: []any{"request_id", c.id, "route", route}})
}
