package forward

import (
	"cmp"
	"errors"
	"net/http"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward/hop"
	"github.com/grayfed/grayfed/edge/forward/policy"
)

// retryReason is why an attempt may be followed by another. The first three after retryNone
// count neither against the route's retries nor against the budget.
type retryReason uint8

const (
	retryNone        retryReason = iota
	retryUnsent                  // no byte was written, so any method may be retried
	retryRerouted                // this edge ended the attempt because its zone was demoted
	retryIdleClosed              // an idle connection was closed; happens once, see retryState.newConn
	retryBroken                  // the connection broke or timed out
	retryUnreachable             // see rerouteUnreachable, which has already charged the budget
	retryBadResponse             // see badResponse
	retryReasons
)

var retryNames = [retryReasons]string{"none", "unsent", "zone-demoted", "idle-closed", "reset-or-timeout", "unreachable", "gateway-error"}

const (
	// maxUnsent is how many endpoints and peers of its lane a request may fail to reach.
	maxUnsent = hop.MaxTries
	// maxReloads is how often a request that meets a closed transport takes a newer plan.
	maxReloads = 3
)

// retryState is what earlier attempts mean for the next one.
type retryState struct {
	counted int // retries that count against the route's limit
	unsent  int // attempts that wrote nothing
	reloads int
	// newConn is set when an idle connection has failed. The others may be dead too, for
	// example because a firewall has forgotten them.
	newConn bool
	// failedBefore is set when an endpoint has received the request and failed it.
	failedBefore     bool
	allowDemotedZone bool  // no other zone has an endpoint
	avoidPeer        *peer // the edge whose connection broke
}

// shouldRetry returns why the last attempt may be retried, or retryNone. failure is nil if
// the attempt has a response. It also notes where the retry should not go.
func (r *Request) shouldRetry(failure *exchange.Error) retryReason {
	s, state := &r.search, &r.retry
	if failure == nil {
		if r.badResponse() && r.mayRetryResponse() && !r.timing.expired() {
			s.avoidZone = cmp.Or(s.avoidZone, r.at.group.Zone)
			return retryBadResponse
		}
		return retryNone
	}
	if failure.Fault == exchange.FaultClient || r.timing.expired() || r.x.Cause() != nil || !r.replayable() {
		return retryNone
	}
	if errors.Is(failure.Err, exchange.ErrClosed) && !failure.Wrote && state.reloads < maxReloads {
		state.reloads++
		r.reloadPlan()
		return retryUnsent
	}
	// A zone that refuses a connection is up, and its other endpoints may respond. Other
	// failures may affect the whole zone.
	idleClosed := failure.RetrySame && failure.Reused && !failure.Timeout && !state.newConn
	refused := !failure.Wrote && !failure.Timeout && failure != errRerouted
	if s.avoidZone == "" && !idleClosed && (!refused || len(s.tried) > 1) {
		s.avoidZone = r.at.group.Zone
	}
	switch peer := r.at.permit.peer; {
	case failure == errRerouted:
		return retryRerouted
	case failure == errUnreachable:
		if peer != nil { // the endpoint may work through another edge
			s.allowLastAgain()
			state.avoidPeer = peer
		}
		return retryUnreachable
	case !failure.Wrote:
		if peer == nil { // attemptThroughPeer counts its own
			state.unsent++
		}
		if state.unsent < maxUnsent || state.unsent < r.unsentLimit() && r.canFallBack() {
			return retryUnsent
		}
	case r.mayRetryFailure(failure):
		if failure.RetrySame && !failure.Timeout { // the service may have no other endpoint
			s.allowLastAgain()
		}
		state.newConn = state.newConn || failure.Reused
		if idleClosed {
			return retryIdleClosed
		}
		return retryBroken
	}
	return retryNone
}

// mayRetryFailure reports whether method and route allow a retry of a request that was sent.
// The fallback lane gets one retry more than the route allows.
func (r *Request) mayRetryFailure(failure *exchange.Error) bool {
	on := policy.RetryReset
	if failure.Timeout {
		on = policy.RetryTimeout
	}
	used, allowed := r.retry.counted, r.Route.Retries
	return (used < allowed || used == allowed && allowed > 0 && r.canFallBack()) &&
		r.Route.RetryOn&on != 0 && idempotent(r.x.Request.Method)
}

// mayRetryResponse reports whether a bad response may be retried. A hashed request may not,
// because another endpoint would begin a new session. Nor may a request whose body was
// incomplete, because the transport may still be sending it.
func (r *Request) mayRetryResponse() bool {
	switch {
	case r.search.hashed || r.retry.counted >= r.Route.Retries || !r.upload.complete:
		return false
	case r.grpcUnavailable():
		return r.Route.RetryOn&policy.RetryUnavailable != 0
	}
	return r.Route.RetryOn&policy.RetryGatewayError != 0 && idempotent(r.x.Request.Method)
}

// pickRetry picks the endpoint for a retry. If there is one, it drops the last attempt.
func (r *Request) pickRetry(why retryReason) (candidate, bool) {
	budget, budgeted := &r.Route.service.budget, why == retryBroken || why == retryBadResponse
	if budgeted && !budget.Take() {
		r.f.metrics.budgetExhausted.Inc()
		return candidate{}, false
	}
	next, ok := r.pickOrWait(r.lanesFor(why))
	if !ok && why == retryRerouted {
		clear(r.search.tried)
		r.search.tried, r.retry.allowDemotedZone = r.search.tried[:0], true
		next, ok = r.pick(allLanes)
	}
	if !ok {
		if budgeted {
			budget.Refund()
		}
		return next, false
	}
	if budgeted || why == retryUnreachable {
		r.retry.counted++
	}
	r.dropAttempt()
	return next, true
}

// lanesFor returns where a retry may go. An endpoint that responded is usable, so a bad
// response never leads to the fallback. After other failures the whole lane may be down,
// so the last attempt is reserved for the fallback.
func (r *Request) lanesFor(why retryReason) lanes {
	switch {
	case !r.canFallBack():
		return allLanes
	case why == retryBadResponse:
		return firstLane
	case r.retry.unsent == maxUnsent, why == retryBroken && r.retry.counted == r.Route.Retries:
		return fallbackLane
	}
	return allLanes
}

// canFallBack reports whether the last attempt was in the first lane, and the fallback lane
// has an endpoint.
func (r *Request) canFallBack() bool {
	s := &r.search
	return s.laneOf(r.at.rung) == s.decision.Lane && s.hasUntried(s.decision.Fallback, nil)
}

// unsentLimit returns maxUnsent, plus one if the request has a fallback lane.
func (r *Request) unsentLimit() int {
	if r.search.decision.Fallback != nil {
		return maxUnsent + 1
	}
	return maxUnsent
}

// idempotent reports whether a request may be processed twice (RFC 9110, section 9.2.2).
func idempotent(method string) bool {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodPut, http.MethodDelete, http.MethodTrace:
		return true
	}
	return false
}
