package gateway

import (
	"cmp"
	"errors"
	"net/http"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/route"
)

// retryReason is why a failed attempt may be followed by another.
type retryReason uint8

const (
	retryNone retryReason = iota
	// retryUnsent: it wrote no byte. Any method; outside count and budget.
	retryUnsent
	// retryRerouted: its zone was demoted while it waited. It was this edge that
	// ended it, so outside count and budget as well.
	retryRerouted
	// retryIdleClosed: its connection had been idle and was closed. The next attempts open
	// new ones, so that this happens once: outside count and budget.
	retryIdleClosed
	// retryBroken: it broke off, and the request can be sent again.
	retryBroken
	// retryUnreachable: nobody could connect to the endpoint any more while it
	// waited. It counts, and the budget has been asked; see unreachable.
	retryUnreachable
	// retryBadResponse: it was answered with 502, 503 or 504, and can be sent again.
	retryBadResponse
	repeatCount
)

var repeatNames = [repeatCount]string{"none", "unwritten", "zone-lost", "idle-closed", "broken-off", "unreachable", "gateway-answer"}

const (
	// maxUnsent is how many endpoints, and edges on the way to them, a request
	// may fail to reach; see mostUnwritten.
	maxUnsent = 3
	// maxReloads bounds how often a request that met closed transports looks
	// at a newer plan.
	maxReloads = 3
)

var (
	errTransportClosed = &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultGateway, Err: exchange.ErrClosed}
	errMove            = &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultGateway, Err: exchange.ErrZoneLost}

	errUnreachable = &exchange.Error{Phase: exchange.PhaseAwait, Fault: exchange.FaultUpstream, Wrote: true, Err: exchange.ErrUnreachable}
)

// forward has an endpoint answer the request, as many as it may take.
func (g *Gateway) forward(c *activeRequest) *localReply {
	waited, refusal := c.receiveBody()
	if refusal != nil {
		return refusal
	}
	s := c.route.service
	s.budget.request()
	c.plan = s.current.Load()
	c.decision = c.plan.Decide(route.RequestTag{Value: c.tag, Accepted: c.counts})
	if waited {
		c.reload(g)
	}
	c.takeHash()
	c.rewriteRequest()
	c.watchUpload()
	next, refusal := g.first(c)
	if refusal != nil {
		return refusal
	}
	for {
		var ok bool
		failure := g.attempt(c, next)
		why := g.repeatable(c, failure)
		if why == retryNone {
			return c.conclude(failure)
		}
		if next, ok = g.pickAgain(c, why); !ok {
			return c.conclude(failure)
		}
		c.x.NewConn = c.stale
		c.retries++
		g.metrics.repeats[why].Inc()
	}
}

// pick takes the next endpoint of the walk and a place in its count, in these lanes.
func (g *Gateway) pick(c *activeRequest, in lanes) (candidate, bool) {
	w := walk{
		plan: c.plan, decision: c.decision, rnd: g.opts.Rand(), hash: c.hash, hashed: c.hashed, avoid: c.avoid,
		panicking: in == allLanes && c.plan.panicking, tried: c.tried, failed: len(c.tried), excluded: c.excluded, full: c.full,
	}
	switch in {
	case allLanes:
	case firstLane:
		w.decision.Fallback = nil
	case lastLane:
		w.decision = route.Decision{Lane: c.decision.Fallback}
	}
	for {
		next, ok := w.next()
		if !ok {
			c.tried = c.tried[:w.failed]
			return next, false
		}
		c.tried = append(c.tried, next.endpoint)
		var entered bool
		if next.permit, entered = next.endpoint.Runtime.(*endpoint).acquire(c.asUpload()); entered {
			c.tried = append(c.tried[:w.failed], next.endpoint)
			return next, true
		}
		w.tried = c.tried
	}
}

// pickAgain picks the endpoint of a further attempt, and lets go of the attempt
// before.
func (g *Gateway) pickAgain(c *activeRequest, why retryReason) (candidate, bool) {
	budget, counts := &c.route.service.budget, why == retryBroken || why == retryBadResponse
	if counts && !budget.take() {
		g.metrics.noBudget.Inc()
		return candidate{}, false
	}
	next, ok := g.pickOrWait(c, c.lanesFor(why))
	if !ok && why == retryRerouted {
		// There is nothing but the lost zone.
		clear(c.tried)
		c.tried, c.allowDemotedZone = c.tried[:0], true
		next, ok = g.pick(c, allLanes)
	}
	if !ok {
		if counts {
			budget.giveBack()
		}
		return next, false
	}
	if counts || why == retryUnreachable {
		c.counted++
	}
	c.drop()
	return next, true
}

// lanes are those of a request's lanes in which an endpoint is looked for.
type lanes uint8

const (
	allLanes  lanes = iota // the first, then the one to fall back to
	firstLane              // and no other
	lastLane               // the one to fall back to, and no other
)

// lanesFor says where the next attempt may go. An endpoint that responded is usable, so
// that its lane is not left for the response. One that broke off is not, for this request,
// and its lane may have nothing but such: the last attempt is for the lane to fall back to.
func (c *activeRequest) lanesFor(why retryReason) lanes {
	switch {
	case !c.fallsBack(c.at):
		return allLanes
	case why == retryBadResponse:
		return firstLane
	case c.unwritten == maxUnsent, why == retryBroken && c.counted == int(c.route.retries):
		return lastLane
	}
	return allLanes
}

// mostUnwritten is how many endpoints a request may fail to reach: maxUnwritten in its
// lane, and one more in the lane that it may fall back to.
func (c *activeRequest) mostUnwritten() int {
	if c.decision.Fallback != nil {
		return maxUnsent + 1
	}
	return maxUnsent
}

// drop gives up the answer of the attempt before.
func (c *activeRequest) drop() {
	c.x.CloseResponse()
	c.x.Response.Reset()
	c.reported = false
	if c.holds != nil {
		c.leave()
	}
}

// attempt sends the request to one endpoint. Without a failure the response's
// head is there, and the endpoint still counts the request.
func (g *Gateway) attempt(c *activeRequest, to candidate) *exchange.Error {
	if to.permit.peer != nil {
		return g.through(c, to)
	}
	x, e := c.x, to.endpoint.Runtime.(*endpoint)
	c.at, c.holds, c.failure = to, e, nil
	c.rewriteHost(to.endpoint.Address)
	u, err := e.transport(to.endpoint.Instance)
	if err != nil {
		return c.fail(err)
	}
	moveable := c.moveable(to)
	if moveable && c.await(e) {
		return c.fail(c.settle())
	}
	x.Timeouts.Connect = cmp.Or(c.connect, g.connectTimeout(to.endpoint.Region, to.endpoint.Local() || c.decision.Fallback == nil && c.decision.Lane.Single()))
	c.startAttempt()
	var began time.Time
	if g.opts.AccessLog != nil {
		began = time.Now()
	}
	err = u.RoundTrip(x)
	if g.opts.AccessLog != nil {
		c.headTook = time.Since(began)
	}
	if moveable && c.arrive() {
		// Even an answer that came meanwhile is lost: its connection was ended.
		return c.fail(c.settle())
	}
	if err != nil {
		failure, now := c.noteFailure(err), time.Now()
		o := c.outcomeOf(failure, false, now)
		c.learn(o.evidence(), failure, now)
		c.drop()
		if errors.Is(err, exchange.ErrPoolExhausted) {
			c.learnLimit(e)
		}
		return failure
	}
	c.headCame(e)
	e.zone.Load().responded()
	switch {
	case c.failed():
		c.learn(evidenceBadResponse, nil, time.Now())
		c.reported = true
	case x.Response.Tunnel != nil:
		// It may last for hours; that it stands is the evidence.
		c.learn(evidenceWorks, nil, x.Start)
		c.reported = true
	case c.at.permit.ticket.Trial(), c.streamEndpoint.Load() != nil:
		// Whether the endpoint is used again waits for this.
		c.judge(true, time.Now())
	}
	return nil
}

// moveable records whether all of the request has come, and reports whether the
// request may be sent elsewhere while it waits for the candidate's response.
func (c *activeRequest) moveable(to candidate) bool {
	c.upload.whole = c.complete()
	return c.upload.whole && idempotent(c.x.Request.Method) && !to.group.Demoted && to.rung != route.RungPanic && !c.allowDemotedZone
}

// settle takes back the cancellation of a request that was moved. Another cause
// that came first stays.
func (c *activeRequest) settle() *exchange.Error {
	cause := c.x.Cause()
	switch {
	case cause == nil || errors.Is(cause, exchange.ErrZoneLost):
		c.drop()
		c.x.ClearCancel()
		return errMove
	case errors.Is(cause, exchange.ErrUnreachable):
		c.drop()
		c.x.ClearCancel()
		return errUnreachable
	}
	fault := exchange.FaultGateway
	if errors.Is(cause, exchange.ErrClientGone) {
		fault = exchange.FaultClient
	}
	return &exchange.Error{Phase: exchange.PhaseAwait, Fault: fault, Wrote: true, Err: cause}
}

// fail ends an attempt that failed through no fault of the endpoint.
func (c *activeRequest) fail(err error) *exchange.Error {
	failure := c.noteFailure(err)
	c.drop()
	return failure
}

// noteFailure notes why an attempt failed.
func (c *activeRequest) noteFailure(err error) *exchange.Error {
	failure := exchange.AsError(err)
	if c.stalled(failure) {
		failure.Fault, failure.Status = exchange.FaultClient, 408
	}
	c.failure, c.limit = failure, c.settingBehind(failure)
	return failure
}

// repeatable says why, if at all, the attempt may be followed by another.
func (g *Gateway) repeatable(c *activeRequest, failure *exchange.Error) retryReason {
	if failure == nil {
		if c.failed() && c.mayReplayAnswer() && !c.late() {
			c.avoid = cmp.Or(c.avoid, c.at.group.Zone)
			return retryBadResponse
		}
		return retryNone
	}
	if failure.Fault == exchange.FaultClient || c.late() || c.x.Cause() != nil || !c.replayable(false) {
		return retryNone
	}
	if errors.Is(failure.Err, exchange.ErrClosed) && !failure.Wrote && c.reloads < maxReloads {
		c.reloads++
		c.reload(g)
		return retryUnsent
	}
	// A zone that refuses a connection is there, and its other endpoints may well respond.
	// Other failures may be those of all its endpoints.
	closed := failure.RetrySame && failure.Reused && !failure.Timeout && !c.stale
	refused := !failure.Wrote && !failure.Timeout && failure != errMove
	if c.avoid == "" && !closed && (!refused || len(c.tried) > 1) {
		c.avoid = c.at.group.Zone
	}
	switch {
	case failure == errMove:
		return retryRerouted
	case failure == errUnreachable:
		if q := c.at.permit.peer; q != nil {
			// It was the edge: through another one the endpoint is as good as any.
			c.tried, c.left = c.tried[:len(c.tried)-1], q
		}
		return retryUnreachable
	case !failure.Wrote:
		if c.at.permit.peer == nil {
			c.unwritten++ // hop counts for itself
		}
		if c.unwritten < maxUnsent || c.unwritten < c.mostUnwritten() && c.fallsBack(c.at) {
			return retryUnsent
		}
	case c.mayReplay(failure):
		if failure.RetrySame && !failure.Timeout { // the service may have no other endpoint
			c.tried = c.tried[:len(c.tried)-1]
		}
		if closed {
			c.stale = true
			return retryIdleClosed
		}
		c.stale = c.stale || failure.Reused
		return retryBroken
	}
	return retryNone
}

// mayReplay reports whether the request may be processed twice, and the route allows
// one more attempt after such a failure. One beyond the route's retries is allowed in
// the lane to fall back to.
func (c *activeRequest) mayReplay(failure *exchange.Error) bool {
	on := RetryReset
	if failure.Timeout {
		on = RetryTimeout
	}
	retries := int(c.route.retries)
	return (c.counted < retries || c.counted == retries && retries > 0 && c.fallsBack(c.at)) &&
		c.route.retryOn&on != 0 && idempotent(c.x.Request.Method)
}

// mayReplayAnswer reports the same of an answer that speaks against the
// endpoint. A session stays where it is: another endpoint would begin a new one. A
// gRPC request, always a POST, is sent again only where the route says so.
func (c *activeRequest) mayReplayAnswer() bool {
	if c.hashed || c.counted >= int(c.route.retries) {
		return false
	}
	if c.unavailable() {
		return c.route.retryOn&RetryUnavailable != 0 && c.replayable(true)
	}
	return c.route.retryOn&RetryGatewayError != 0 && c.replayable(true) && idempotent(c.x.Request.Method)
}

// failed reports whether the answer speaks against the endpoint.
func (c *activeRequest) failed() bool { return gatewayFailed(c.x.Response.Status) || c.unavailable() }

// reload takes the newest plan, because the endpoint that was picked is gone.
func (c *activeRequest) reload(g *Gateway) {
	s := g.routing.Load().services[c.route.service.name]
	if s == nil {
		return
	}
	plan := s.current.Load()
	decision, known := plan.Named(c.ask.release)
	if c.from == "" {
		decision, known = plan.Decide(route.RequestTag{Value: c.tag, Accepted: c.counts}), true
	}
	if known {
		c.plan, c.decision = plan, decision
	}
	c.hashed = c.hashed && c.plan.rings != nil // the service may be balanced another way by now
}

// gatewayFailed reports whether a status says that the endpoint itself, or what
// is behind it, is not there.
func gatewayFailed(status int) bool { return status >= 502 && status <= 504 }

// idempotent reports whether a request may be sent again after a part of it was
// sent, and so be processed twice: RFC 9110, section 9.2.2.
func idempotent(method string) bool {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodPut, http.MethodDelete, http.MethodTrace:
		return true
	default:
		return false
	}
}
