package forward

import (
	"errors"
	"net/http"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
)

var (
	errTransportClosed = &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultGateway, Err: exchange.ErrClosed}
	errRerouted        = &exchange.Error{Phase: exchange.PhaseConnect, Fault: exchange.FaultGateway, Err: exchange.ErrZoneDead}
	errUnreachable     = &exchange.Error{Phase: exchange.PhaseAwait, Fault: exchange.FaultUpstream, Wrote: true, Err: exchange.ErrUnreachable}
)

// attempt sends the request to one endpoint. If it returns nil, the response header has
// arrived, and the request still holds its slot at the endpoint.
func (r *Request) attempt(to candidate) *exchange.Error {
	e := runtimeOf(to.endpoint)
	r.at, r.endpointSlot, r.Failure = to, e, nil
	if to.permit.peer != nil {
		return r.attemptThroughPeer(to)
	}
	failure := r.sendDirect(e)
	if failure != nil {
		r.dropAttempt()
		if errors.Is(failure, exchange.ErrPoolExhausted) {
			r.learnLimit(e)
		}
	}
	return failure
}

// sendDirect sends the request over the endpoint's own transport.
func (r *Request) sendDirect(e *endpoint) *exchange.Error {
	to, decision := r.at.endpoint, &r.search.decision
	if r.AutoHost {
		r.x.Request.Authority = to.Address
	}
	transport, err := e.transport(to.Instance)
	if err != nil {
		return r.noteFailure(err)
	}
	reroutable := r.startWaiting(e)
	// A reroute that ran just before has missed this request.
	if reroutable && (e.zone.Load().demoted.Load() || e.tracker.Ejected()) {
		r.stopWaiting()
		return r.rerouted()
	}
	r.x.Timeouts.Connect = r.connectTimeout(to.Region, to.Local() || decision.Fallback == nil && decision.Lane.Single())
	r.setAttemptDeadline()
	err = r.roundTrip(transport)
	switch {
	case reroutable && r.stopWaiting():
		return r.rerouted() // even with a response, because its connection was closed
	case err != nil:
		return r.reportFailure(err)
	}
	r.headerArrived(e)
	r.report(r.headerOutcome(), time.Time{})
	return nil
}

func (r *Request) roundTrip(transport exchange.Transport) error {
	if !r.f.opts.TimeAttempts {
		return transport.RoundTrip(r.x)
	}
	began := time.Now()
	err := transport.RoundTrip(r.x)
	r.UpstreamDuration = time.Since(began)
	return err
}

// noteFailure records why an attempt failed.
func (r *Request) noteFailure(err error) *exchange.Error {
	failure := exchange.AsError(err)
	if r.clientStalled(failure) {
		failure.Fault, failure.Status = exchange.FaultClient, http.StatusRequestTimeout
	}
	r.Failure, r.Limit = failure, r.expiredSetting(failure)
	return failure
}

// dropAttempt discards the last attempt's response and releases its slot.
func (r *Request) dropAttempt() {
	r.x.CloseResponse()
	r.x.Response.Reset()
	r.reported = false
	r.releaseEndpoint()
}
