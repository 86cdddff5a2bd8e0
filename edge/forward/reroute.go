package forward

import (
	"errors"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/route"
)

// startWaiting reports whether the request may be rerouted while it waits for e's response.
// If so, it publishes e, and stopWaiting must follow.
func (r *Request) startWaiting(e *endpoint) (reroutable bool) {
	r.upload.complete = r.bodyBuffered()
	reroutable = r.upload.complete && idempotent(r.x.Request.Method) &&
		!r.at.group.Demoted && r.at.rung != route.RungPanic && !r.retry.allowDemotedZone
	if reroutable {
		r.awaitedEndpoint.Store(e)
	}
	return reroutable
}

// stopWaiting reports whether the request was rerouted since startWaiting.
func (r *Request) stopWaiting() (rerouted bool) { return !r.detach(&r.awaitedEndpoint) }

// rerouted ends a rerouted attempt and clears its cancellation. If another cause came
// first, the request stays cancelled.
func (r *Request) rerouted() *exchange.Error {
	failure := errRerouted
	switch cause := r.x.Cause(); {
	case errors.Is(cause, exchange.ErrUnreachable):
		failure = errUnreachable
	case cause != nil && !errors.Is(cause, exchange.ErrZoneDead):
		return r.noteFailure(exchange.Cancelled(cause, exchange.PhaseAwait, true))
	}
	r.dropAttempt()
	r.x.ClearCancel()
	return r.noteFailure(failure)
}

// rerouteUnreachable cancels requests that wait at an endpoint to which new connections fail:
// its old connections will not respond either. So a silent zone is left a second before
// gossip is sure of it. Only requests that will be retried are cancelled, because an endpoint
// that is too busy to accept may still answer the others. (Envoy has
// close_connections_on_host_health_failure, off by default and without the retry.)
func (f *Forwarder) rerouteUnreachable(e *endpoint) {
	n := f.active.reroute(exchange.ErrUnreachable, func(at *endpoint) bool { return at == e }, (*Request).reserveRetry)
	f.metrics.rerouted.Add(float64(n))
}

// reserveRetry reports whether a waiting request would be retried after a reset, and charges
// the budget. For a request from another edge, that edge applies its own rules and budget.
func (r *Request) reserveRetry() bool {
	return r.hasAlternative(nil) &&
		(r.From != "" || r.retry.counted < r.Route.Retries && r.Route.RetryOn&policy.RetryReset != 0 && r.Route.service.budget.Take())
}

// rerouteDead cancels requests that wait in a zone or at a peer that gossip considers dead,
// and returns their number. A request stays at its peer if it has nowhere else to go,
// because a busy edge may look dead for a moment.
func (f *Forwarder) rerouteDead(affected func(*endpoint) bool) int {
	n := f.active.reroute(exchange.ErrZoneDead, affected, func(r *Request) bool {
		return r.at.permit.peer == nil || r.hasAlternative(r.at.group)
	})
	f.metrics.rerouted.Add(float64(n))
	return n
}

// hasAlternative reports whether the request can go to another endpoint outside of a group,
// or to the same endpoint through another edge.
func (r *Request) hasAlternative(except *route.Group) bool {
	s, p := &r.search, r.at.permit.peer
	return s.hasUntried(s.decision.Lane, except) || s.hasUntried(s.decision.Fallback, nil) ||
		p != nil && r.endpointSlot.admitsIgnoringLimits() && p.pool().hasOther(p)
}
