package forward

import (
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/identity"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// Request is the forwarding state of one exchange. It is reused with the exchange, so a
// request allocates nothing.
//
// For each request, fill Input and call Decide and Send, or call ServePeer. After the
// response has been written, call Finish, read the results, and call Reset.
type Request struct {
	Input
	Result

	f *Forwarder
	x *exchange.Exchange

	// Other goroutines find and cancel the request by these two; see activeRequests.
	awaitedEndpoint atomic.Pointer[endpoint] // set while the request waits there and can be rerouted
	streamEndpoint  atomic.Pointer[endpoint] // set while a tunnel or stream is open there

	search  search
	timing  timing
	retry   retryState
	upload  upload
	inbound inbound

	at           candidate     // the endpoint of the last attempt
	hidFailure   bool          // see Request.VersionOutcome
	reported     bool          // the outcome of that attempt has been reported
	endpointSlot *endpoint     // counts this request as in flight
	serviceSlot  *serviceState // counts this request against its limit

	hopText  []byte         // memory for values of x-gray-hop
	verified verifiedSender // kept across requests
}

// Input is what the caller knows about a request.
type Input struct {
	Route  *Route // from a [Config] that was set
	Tag    route.RequestTag
	Client string // the client's IP address
	// Identity has the claims for hash keys. It may be nil.
	Identity *identity.Identity
	GRPC     bool // by the request's Content-Type
	// AutoHost sends each attempt with the endpoint's address as its host, like Envoy's
	// auto_host_rewrite.
	AutoHost bool
	// Waited means that time has passed since Route was looked up, in the caller or in a queue.
	// The route's plan may be outdated, and an endpoint gets less time than usual.
	Waited bool
	// Timed fills [Result.Latency], which costs two clock readings.
	Timed bool
}

// Result is what happened to a request so far.
type Result struct {
	From    string // the edge that sent the request here; empty for a client's
	Retries int
	// Failure ended the last attempt or the response. It is nil if nothing failed.
	Failure *exchange.Error
	// Limit names the setting that ended the last wait, such as "timeouts.request of 15s".
	Limit string
	// UpstreamDuration is how long the last attempt waited for the response header.
	UpstreamDuration time.Duration
	// Latency is the time from the end of the request until the response header, with queue and retries.
	Latency time.Duration
}

// NewRequest returns the state for all requests of an exchange.
func (f *Forwarder) NewRequest(x *exchange.Exchange) *Request {
	r := &Request{f: f, x: x}
	f.active.add(r)
	return r
}

// Decide starts the timeouts, waits for a small body, and makes the release decision.
func (r *Request) Decide() Reason {
	if !r.startTimeouts() {
		return MalformedTimeout
	}
	waited, err := r.receiveBody()
	if err != nil {
		return r.reasonFor(r.noteFailure(err))
	}
	s := &r.search
	s.plan = r.Route.service.current.Load()
	s.decision = s.plan.Decide(r.Tag)
	if waited || r.Waited {
		r.reloadPlan()
	}
	r.hashKey()
	return OK
}

// Send makes attempts until one has a response or no retry is allowed. With OK, the
// response header is in the exchange, and the caller pulls the body.
func (r *Request) Send() Reason {
	if !r.Timed {
		return r.send()
	}
	began := time.Now()
	reason := r.send()
	r.Latency = r.latency(began)
	return reason
}

func (r *Request) send() Reason {
	if r.Waited {
		r.reloadPlan()
	}
	r.Route.service.budget.Request()
	r.watchUpload()
	next, reason := r.pickFirst()
	if reason != OK {
		return reason
	}
	for {
		failure := r.attempt(next)
		why := r.shouldRetry(failure)
		if why == retryNone {
			return r.reasonFor(failure)
		}
		r.hidFailure = r.hidFailure || r.Timed && !r.fellBack() && (why == retryBadResponse || why == retryBroken && failure.Fault == exchange.FaultUpstream && !r.isExcused())
		r.leaveAbortedRelease()
		var ok bool
		if next, ok = r.pickRetry(why); !ok {
			return r.reasonFor(failure)
		}
		r.x.NewConn = r.retry.newConn
		r.Retries++
		r.f.metrics.retries[why].Inc()
	}
}

// reloadPlan repeats the release decision with the service's newest plan.
func (r *Request) reloadPlan() {
	service, s := r.f.service(r.Route.Service), &r.search
	if service == nil {
		return
	}
	plan := service.current.Load()
	if r.From == "" {
		s.plan, s.decision = plan, plan.Decide(r.Tag)
	} else if decision, ok := plan.Named(r.inbound.release); ok {
		s.plan, s.decision = plan, decision
	}
	s.hashed = s.hashed && s.plan.rings != nil // the algorithm may have changed
}

// Abort drops the attempt that a panic has interrupted. Finish must still follow.
func (r *Request) Abort() {
	r.detach(&r.awaitedEndpoint)
	r.x.CloseResponse()
	r.x.Release() // a transport may still be sending the request's body
	r.x.Response.Reset()
	r.Failure = &exchange.Error{Fault: exchange.FaultGateway, Err: exchange.ErrPanicked}
}

// Finish reports how the response ended and releases the request's slots. err is the
// argument of [exchange.Handler.Done].
func (r *Request) Finish(err error, now time.Time) {
	r.detach(&r.streamEndpoint)
	failure := exchange.AsError(err)
	if failure != nil {
		if r.clientStalled(failure) {
			failure.Fault = exchange.FaultClient
		}
		r.Failure, r.Limit = failure, r.expiredSetting(failure)
	}
	if r.endpointSlot != nil && !r.reported {
		r.report(r.endOutcome(failure, now), now)
	}
	r.releaseEndpoint()
	r.releaseService()
}

// Reset forgets the request and keeps its memory for the next one.
func (r *Request) Reset() {
	clear(r.search.tried)
	clear(r.search.excluded)
	r.search = search{tried: r.search.tried[:0], excluded: r.search.excluded[:0]}
	r.Input, r.Result = Input{}, Result{}
	r.hidFailure = false
	r.timing, r.retry, r.inbound = timing{}, retryState{}, inbound{}
	r.at, r.reported, r.upload.Body, r.hopText = candidate{}, false, nil, r.hopText[:0]
}

// Decision returns the release decision, or nil if the request did not get that far.
func (r *Request) Decision() *route.Decision {
	if r.search.decision.Lane == nil {
		return nil
	}
	return &r.search.decision
}

// Release returns the name of the release that was decided on, or "".
func (r *Request) Release() string { return r.search.decision.Release }

// Rung returns the rung of the last attempt, or [route.RungNone].
func (r *Request) Rung() route.Rung { return r.at.rung }

// Subset returns the name of the subset that the request went to, or "" without a decision.
func (r *Request) Subset() string {
	if lane := r.search.laneOf(r.at.rung); lane != nil {
		return lane.Subset
	}
	return ""
}

// Instance returns the instance of the last attempt, or nil if none is known.
func (r *Request) Instance() *federation.Instance {
	if r.at.endpoint == nil {
		return nil
	}
	return r.at.endpoint.Instance
}

// Through returns the edge that the last attempt went through, or "".
func (r *Request) Through() string { return r.at.permit.peer.id() }
