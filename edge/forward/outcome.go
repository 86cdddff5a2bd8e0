package forward

import (
	"errors"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/grpcwire"
	"github.com/grayfed/grayfed/edge/health"
)

// outcome is the facts about an attempt, at its response header or at its end.
type outcome struct {
	failure   *exchange.Error // nil if nothing failed
	responded bool            // a response header arrived
	bad       bool            // see badResponse
	pending   bool            // the response's body is still to come
	longLived bool            // with pending: the breaker cannot wait for the body's end
	endless   bool            // the response has no known length, so it may be silent for long
	hurried   bool            // the attempt had less time than usual, and used it up
	relayed   bool            // a peer reported this about one of its endpoints
}

// evidence is what an outcome says about an endpoint. The table shows where it counts.
type evidence uint8

const (
	//                                  health   breaker  zone
	evidenceNone        evidence = iota // -        -        -
	evidenceResponding                  // later    later    up
	evidenceStreaming                   // later    success  up
	evidenceWorks                       // success  success  up
	evidenceBadResponse                 // failure  failure  up
	evidenceBroken                      // failure  failure  failure
	evidenceUnreachable                 // failure  failure  failure
	evidenceIdleClosed                  // -        -        failure
)

// evidence is the only function that decides what an attempt says about an endpoint or
// peer. Failures caused by the client, by this edge or by another request say nothing.
func (o *outcome) evidence() evidence {
	f := o.failure
	switch {
	case o.bad:
		return evidenceBadResponse
	case o.pending && o.longLived:
		return evidenceStreaming
	case o.pending:
		return evidenceResponding
	case f == nil:
		return evidenceWorks
	case f.Shared: // another request has reported the same event
		return evidenceNone
	case f.Fault != exchange.FaultUpstream && o.responded:
		return evidenceWorks
	case f.Fault != exchange.FaultUpstream, errors.Is(f.Err, errNoHopResult):
		return evidenceNone
	case o.relayed: // the zone was reached
		return evidenceBadResponse
	case o.hurried, f.Timeout && o.endless:
		return evidenceNone
	case f.Phase == exchange.PhaseConnect:
		return evidenceUnreachable
	case f.Reused && !f.Timeout && !o.responded:
		return evidenceIdleClosed // healthy endpoints do this, but so does a dying zone
	}
	return evidenceBroken
}

// headerOutcome returns the outcome of an attempt whose response header has arrived. A
// tunnel may last for hours, so its outcome is final at once.
func (r *Request) headerOutcome() outcome {
	return outcome{
		responded: true, bad: r.badResponse(), pending: r.x.Response.Tunnel == nil,
		longLived: r.at.permit.ticket.Trial() || r.streamEndpoint.Load() != nil,
	}
}

// endOutcome returns the outcome of an attempt whose response has ended.
func (r *Request) endOutcome(failure *exchange.Error, now time.Time) outcome {
	return outcome{failure: failure, responded: true, endless: r.at.endless, hurried: failure != nil && r.hurried(failure, now)}
}

// reportFailure records and reports an attempt that got no response.
func (r *Request) reportFailure(err error) *exchange.Error {
	failure, now := r.noteFailure(err), time.Now()
	r.report(outcome{failure: failure, hurried: r.hurried(failure, now)}, now)
	return failure
}

// badResponse reports whether the response is 502, 503, 504 or the gRPC status UNAVAILABLE.
func (r *Request) badResponse() bool {
	return isGatewayError(r.x.Response.Status) || r.grpcUnavailable()
}

func isGatewayError(status int) bool { return status >= 502 && status <= 504 }

// report passes an outcome's evidence to health tracker, breaker, peer and zone. Nothing
// else feeds them. If now is zero, report reads the clock only when it needs to.
func (r *Request) report(o outcome, now time.Time) {
	evidence, zone, peer := o.evidence(), r.endpointSlot.zone.Load(), r.at.permit.peer
	if peer != nil {
		zone = peer.asEndpoint.zone.Load()
	} else if o.responded && !r.at.responded {
		// Filters may change the response before endOutcome looks at it.
		r.at.responded, r.at.endless = true, r.x.Response.ContentLength < 0
		zone.responded()
	}
	if evidence == evidenceResponding {
		return
	}
	if now.IsZero() {
		now = time.Now()
	}
	r.reported = evidence != evidenceStreaming
	if evidence == evidenceUnreachable && o.failure.Timeout {
		r.endpointSlot.silentAt.Store(now.UnixNano())
	}
	if peer != nil {
		r.reportToPeer(peer, evidence, o.relayed, now)
	} else {
		r.reportToEndpoint(evidence, o.failure, now)
	}
	if evidence == evidenceBroken || evidence == evidenceUnreachable || evidence == evidenceIdleClosed {
		r.f.zoneFailed(zone, now)
	}
}

func (r *Request) reportToEndpoint(evidence evidence, failure *exchange.Error, now time.Time) {
	e, permit := r.endpointSlot, &r.at.permit
	switch evidence {
	case evidenceStreaming:
		permit.report(true, now)
	case evidenceWorks:
		permit.report(true, now)
		e.tracker.Success(now.UnixNano())
	case evidenceBadResponse:
		e.tracker.Failed(r.describeFailure(failure))
		r.countFailure(e.tracker.BadResponse, now)
	case evidenceBroken:
		e.tracker.Failed(r.describeFailure(failure))
		r.countFailure(e.tracker.GatewayFailure, now)
	case evidenceUnreachable:
		permit.report(false, now)
		e.tracker.Failed(r.describeFailure(failure))
		if ejected := e.tracker.ConnectFailure(now.UnixNano()); ejected {
			r.f.rerouteUnreachable(e)
		}
	default:
	}
}

// reportToPeer holds failed connections against the peer. The peer judges its endpoints
// itself: here their responses only serve as a comparison for the endpoints of other zones.
func (r *Request) reportToPeer(p *peer, evidence evidence, relayed bool, now time.Time) {
	if relayed {
		p.succeeded()
	}
	switch evidence {
	case evidenceWorks, evidenceBadResponse:
		failed := evidence == evidenceBadResponse
		r.retry.failedBefore = r.retry.failedBefore || failed
		r.endpointSlot.tracker.SiblingResponse(failed, now.UnixNano())
	case evidenceUnreachable:
		r.f.countAttempt(p, "unreachable")
		if ejected := p.failed(now); ejected {
			r.f.rerouteUnreachable(&p.asEndpoint)
		}
	case evidenceBroken:
		p.failed(now)
		fallthrough
	case evidenceIdleClosed:
		r.f.countAttempt(p, "reset-or-timeout")
		r.retry.avoidPeer = p // its other connections may be about to break too
	default:
	}
}

// countFailure counts a failure once per request, and once per session within a moment.
// Otherwise an endpoint of another zone would be judged only by the retries of requests
// that fail everywhere.
func (r *Request) countFailure(count func(now int64), now time.Time) {
	tracker := r.endpointSlot.tracker
	if r.retry.failedBefore {
		tracker.SiblingResponse(true, now.UnixNano())
		return
	}
	r.retry.failedBefore = true
	if !r.search.hashed || tracker.IsNewFailure(r.search.hash, now.UnixNano()) {
		r.at.permit.report(false, now)
		count(now.UnixNano())
	}
}

// describeFailure returns the failure as operators see it. nil stands for a bad response.
func (r *Request) describeFailure(failure *exchange.Error) health.Failure {
	switch {
	case failure == nil && r.grpcUnavailable():
		return health.FailureUnavailable
	case failure == nil:
		return health.Failure(r.x.Response.Status)
	case failure.Timeout:
		return health.FailureTimeout
	}
	return health.FailureOf(failure)
}

// grpcUnavailable reports whether the response is the gRPC status UNAVAILABLE without a body.
func (r *Request) grpcUnavailable() bool {
	return r.GRPC && r.x.Response.Body == nil && grpcwire.Status(&r.x.Response) == grpcwire.Unavailable
}
