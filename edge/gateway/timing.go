package gateway

import (
	"errors"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
)

// timing is how long a request may take.
type timing struct {
	// requestDeadline is when no further attempt is made, and no response is waited for any more;
	// zero: nothing bounds that.
	requestDeadline time.Time
	// clientDeadline is when a gRPC client's own timeout ends the exchange, whatever it
	// is; zero: it has none.
	clientDeadline time.Time
	// sending: the request is sent while it comes, so that the time for the response
	// begins when all of it has been sent.
	sending bool
	// connect is how long connecting to an endpoint may take; zero: nobody has said it.
	connect time.Duration
	// short: the current attempt has less time than the first one had.
	short bool
}

// patientConnect is how long connecting may take, at least, where a request has nowhere else
// to go: to the only endpoint that it may use and to a URL. A packet may be lost on the way: the
// kernel sends it again after a second. Elsewhere [Options.ConnectTimeout] has the request
// leave a dead endpoint for another one. (Envoy: 5 s.)
const patientConnect = 3 * time.Second

// connectTimeout returns how long connecting may take if the route does not say it. The way
// to another region and back takes up to about 350 ms, so it has twice the time. More would
// let users notice when a zone dies there.
func (g *Gateway) connectTimeout(region string, alone bool) time.Duration {
	switch {
	case alone:
		return max(patientConnect, g.opts.ConnectTimeout)
	case region != g.opts.Topology.Region:
		return 2 * g.opts.ConnectTimeout
	}
	return g.opts.ConnectTimeout
}

// silence is how long a stream may be silent on routes without an idle timeout.
const silence = 24 * time.Hour

// setTiming bounds the request as its route says.
//
// The route's total ends with the response's head. Bodies and tunnels are bounded by idle
// alone: one that moves is not cut. (Envoy's route timeout ends with the last byte, and has
// to be switched off by hand for streams.)
//
// The head, per-try and total timeouts of an upload begin when it has been sent completely,
// as Envoy's route timeout does. A gRPC request may be a stream, so that its client may be
// silent for the idle time. A grpc-timeout of the client bounds the whole.
func (c *activeRequest) setTiming() *localReply {
	x, r := c.x, c.route
	x.Timeouts = r.timeouts
	c.timing = timing{connect: r.timeouts.Connect}
	if r.total > 0 {
		c.requestDeadline = x.Start.Add(r.total)
	}
	if !c.grpc {
		return nil
	}
	timeout, ok := grpcTimeout(&x.Request.Header)
	if !ok {
		return &replyGRPCTimeout
	}
	if timeout > 0 {
		c.clientDeadline = x.Start.Add(timeout)
		c.requestDeadline = soonest(c.requestDeadline, c.clientDeadline)
	}
	c.boundSending()
	if !c.isGRPC() {
		return nil
	}
	if x.Timeouts.Body = r.timeouts.Idle; x.Timeouts.Body == 0 {
		x.Timeouts.Body = silence
	}
	return nil
}

// boundSending has the time for the response begin when the request has been sent.
func (c *activeRequest) boundSending() {
	c.sending = true
	head := &c.x.Timeouts.Head
	for _, bound := range [...]time.Duration{c.route.config.PerTry, c.route.total} {
		if bound > 0 && (*head == 0 || bound < *head) {
			*head = bound
		}
	}
}

// soonest is the earlier of two times, where zero is never.
func soonest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// startAttempt sets the deadline of an attempt, and forgets that the client kept the
// one before waiting.
func (c *activeRequest) startAttempt() {
	x := c.x
	c.upload.broken.Store(false)
	if c.sending {
		if x.Deadline = c.clientDeadline; !c.clientDeadline.IsZero() && (c.retries > 0 || c.queued) {
			c.renewTimeout()
		}
		return
	}
	x.Deadline = c.requestDeadline
	perTry := time.Duration(0)
	if c.route.seldom && c.route.config.PerTry > 0 {
		perTry = c.route.config.PerTry
		x.Deadline = soonest(c.requestDeadline, time.Now().Add(perTry))
	}
	if c.retries > 0 || c.queued {
		c.short = c.short || c.isShort(perTry)
	}
}

// isShort reports whether less than half is left of what the first attempt may take.
func (c *activeRequest) isShort(perTry time.Duration) bool {
	if c.requestDeadline.IsZero() {
		return false
	}
	whole := c.requestDeadline.Sub(c.x.Start)
	if perTry > 0 {
		whole = min(whole, perTry)
	}
	return time.Until(c.x.Deadline) < whole/2
}

// headCame sets what bounds the rest of an answer whose head is there.
func (c *activeRequest) headCame(e *endpoint) {
	x := c.x
	if x.Response.Tunnel != nil || isStream(x.Request.Method, &x.Response) {
		c.streamEndpoint.Store(e)
	}
	if !c.clientDeadline.Equal(x.Deadline) {
		x.Deadline = c.clientDeadline
		if body, ok := x.Response.Body.(exchange.DeadlineSetter); ok {
			body.SetDeadline(c.clientDeadline)
		}
	}
}

// isStream reports whether an answer lasts as long as it has something to say.
// One that may be followed by another attempt does not. Responses to HEAD, 204 and 304
// are no streams, even if Body is set.
func isStream(method string, resp *exchange.Response) bool {
	switch {
	case resp.ContentLength >= 0, resp.Body == nil, gatewayFailed(resp.Status), exchange.Bodyless(method, resp.Status):
		return false
	}
	contentType, _ := resp.Header.Get(exchange.FieldContentType)
	return isGRPC(contentType) || isEventStream(contentType)
}

func isEventStream(contentType string) bool {
	const name = "text/event-stream"
	if len(contentType) < len(name) || !exchange.EqualFold(contentType[:len(name)], name) {
		return false
	}
	rest := contentType[len(name):]
	return rest == "" || rest[0] == ';' || rest[0] == ' '
}

// late reports whether the time for all attempts is over.
func (c *activeRequest) late() bool {
	return !c.requestDeadline.IsZero() && !time.Now().Before(c.requestDeadline)
}

// overdue reports whether the time that a gRPC client gave is over: what fails
// after that speaks against no endpoint.
func (c *activeRequest) overdue(now time.Time) bool {
	return !c.clientDeadline.IsZero() && !now.Before(c.clientDeadline)
}

// settingBehind returns the setting that ended a wait, as people are to find it; empty: none did,
// or it is a setting of the edge that sent the request here, which names it.
func (c *activeRequest) settingBehind(f *exchange.Error) string {
	if !f.Timeout || c.route == nil || c.from != "" {
		return ""
	}
	r := c.route
	idle := setting("timeouts.idle", r.timeouts.Idle)
	switch {
	case c.overdue(time.Now()):
		return "grpc-timeout of the client"
	case f.Phase == exchange.PhaseRespond:
		return "listen.timeouts.write"
	case f.Phase > exchange.PhaseAwait:
		return idle
	case f.Fault == exchange.FaultClient && !c.isGRPC():
		return "listen.timeouts.body, listen.limits.min_body_rate"
	case f.Fault == exchange.FaultClient, f.Phase == exchange.PhaseSend && c.sending:
		return idle
	case c.late() && !c.sending:
		return setting("timeouts.request", r.total)
	case f.Phase == exchange.PhaseConnect && c.x.Timeouts.TLS > 0 && errors.Is(f.Err, exchange.ErrHandshake):
		return setting("timeouts.tls", c.x.Timeouts.TLS)
	case f.Phase == exchange.PhaseConnect:
		return setting("timeouts.connect", c.x.Timeouts.Connect)
	}
	// The shortest of those that were running.
	name, least := "timeouts.response_header", r.timeouts.Head
	if perTry := r.config.PerTry; perTry > 0 && (least == 0 || perTry < least) {
		name, least = "timeouts.per_try", perTry
	}
	if c.sending && r.total > 0 && (least == 0 || r.total < least) {
		name, least = "timeouts.request", r.total
	}
	if least == 0 {
		return idle
	}
	return setting(name, least)
}

// setting is a time limit as logs and responses name it: "timeouts.request of 15s".
func setting(name string, value time.Duration) string { return name + " of " + value.String() }
