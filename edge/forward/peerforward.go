package forward

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward/hop"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

const (
	// peerTries is how many edges of a zone one attempt may try.
	peerTries = 2
	// hopSlack is how much longer this edge waits than its peer, so that the peer can report
	// a timeout of the endpoint.
	hopSlack = 250 * time.Millisecond
	// hopTLS bounds the mutual TLS handshake with a peer.
	hopTLS = time.Second
)

var (
	errNotProcessed = errors.New("not processed") // the request has reached no endpoint
	errNoHopResult  = errors.New("response without a valid x-gray-hop")
)

// attemptThroughPeer sends the request to an edge in the endpoint's zone. That edge picks
// among its endpoints of the same subset. If it cannot be reached, a second edge is tried
// within the same attempt.
func (r *Request) attemptThroughPeer(to candidate) (failure *exchange.Error) {
	p, pool := to.permit.peer, to.permit.peer.pool()
	if p == r.retry.avoidPeer {
		p = cmp.Or(pool.next(p, true), p)
	}
	limit, timeouts := r.retry.unsent+r.unsentShare(), r.x.Timeouts
	for tries := 1; p != nil; tries++ {
		r.at.permit.peer = p
		if failure = r.sendToPeer(p, limit-r.retry.unsent); failure == nil {
			return nil
		}
		r.x.Timeouts = timeouts // no data race: the body is not being sent any more
		if failure.Wrote || failure == errRerouted {
			r.dropAttempt()
			return failure
		}
		r.retry.unsent++
		if tries == peerTries || r.retry.unsent >= limit || failure.Fault == exchange.FaultClient ||
			errors.Is(failure.Err, errNotProcessed) || r.x.Cause() != nil || r.timing.expired() {
			break
		}
		p = pool.next(p, true)
	}
	r.excludeGroup()
	r.dropAttempt()
	return failure
}

// hasOtherZone reports whether the lane of the current attempt has an endpoint in another zone.
func (r *Request) hasOtherZone() bool {
	return r.search.hasUntried(r.search.laneOf(r.at.rung), r.at.group)
}

// unsentShare returns how many unsent attempts the current zone may use, for its edges and
// endpoints together. If another zone can follow, that is one. If a fallback lane can follow,
// one is kept for it.
func (r *Request) unsentShare() int {
	left := r.unsentLimit() - r.retry.unsent
	switch {
	case r.hasOtherZone():
		left = 1
	case r.canFallBack():
		left--
	}
	return max(left, 1)
}

// excludeGroup excludes the current group from further attempts. It also reserves the lane's
// last attempt for a directly reachable endpoint, if there is one: further peers may have none.
func (r *Request) excludeGroup() {
	s := &r.search
	s.excluded = append(s.excluded, excludedGroup{r.at.group, r.at.rung == route.RungPanic})
	if r.retry.unsent != maxUnsent-1 {
		return
	}
	before := len(s.excluded)
	for _, group := range s.decision.Lane.Groups {
		if r.f.zone(group.Zone).peers != nil {
			s.excluded = append(s.excluded, excludedGroup{group: group})
		}
	}
	if !s.hasUntried(s.decision.Lane, nil) {
		s.excluded = s.excluded[:before]
	}
}

// sendToPeer sends the request to one edge, which may fail to reach up to tries endpoints.
func (r *Request) sendToPeer(p *peer, tries int) *exchange.Error {
	reroutable := r.startWaiting(&p.asEndpoint)
	// A reroute that ran just before has missed this request.
	if reroutable && (p.asEndpoint.zone.Load().demoted.Load() || p.retired.Load()) {
		r.stopWaiting()
		return r.rerouted()
	}
	r.setAttemptDeadline()
	r.x.Request.Header.Set(exchange.FieldXGrayHop, r.hopValue(tries))
	r.extendTimeouts()
	err := r.roundTrip(p)
	r.x.Request.Header.Del(exchange.FieldXGrayHop)
	switch {
	case reroutable && r.stopWaiting():
		r.f.countAttempt(p, "rerouted")
		return r.rerouted()
	case err != nil:
		return r.reportFailure(err)
	}
	return r.readHopResult(p)
}

// extendTimeouts gives the peer time to connect to its endpoints, and to queue the request,
// before it waits for the response header.
func (r *Request) extendTimeouts() {
	x, requestDeadline := r.x, r.timing.requestDeadline
	connect := cmp.Or(r.timing.connect, hopSlack)
	if p := r.at.endpoint.Protocol; p == federation.HTTPS || p == federation.H2 {
		connect += x.Timeouts.TLS
	}
	extra := hopSlack + maxUnsent*connect
	if !r.hasOtherZone() {
		extra += r.search.plan.policy.Queue.Wait
	}
	if x.Timeouts.Head > 0 {
		x.Timeouts.Head += extra
	}
	x.Timeouts.Connect, x.Timeouts.TLS = r.connectTimeout(r.at.group.Region, false), hopTLS
	switch {
	case x.Deadline.IsZero():
	case r.GRPC || x.Deadline.Equal(requestDeadline): // the peer has the same deadline
		x.Deadline = x.Deadline.Add(hopSlack)
	case requestDeadline.IsZero():
		x.Deadline = x.Deadline.Add(extra)
	default:
		x.Deadline = earlier(x.Deadline.Add(extra), requestDeadline.Add(hopSlack))
	}
}

// hopValue returns the request's x-gray-hop for the current attempt.
func (r *Request) hopValue(tries int) string {
	x, s, now := r.x, &r.search, time.Now()
	lane := s.laneOf(r.at.rung)
	h := hop.Request{
		From: r.f.opts.Edge, Hops: 1, Client: r.Client, Tries: tries,
		Service: r.Route.Service, SelectorHash: lane.SelectorHash, Hash: s.hash, Hashed: s.hashed,
		Panicking: r.at.rung == route.RungPanic, MayQueue: !r.hasOtherZone(),
		AutoHost: x.Request.Authority == "" || r.AutoHost,
		NewConn:  r.retry.newConn, Failed: r.retry.failedBefore, Short: r.timing.short, Timeouts: x.Timeouts,
		RequestTimeout: remaining(r.timing.requestDeadline, now), ClientTimeout: remaining(r.timing.clientDeadline, now),
	}
	h.Timeouts.Connect = r.timing.connect
	if r.Route.PerTry > 0 {
		h.Timeouts.Head = tighter(h.Timeouts.Head, remaining(x.Deadline, now))
	}
	if lane == s.decision.Lane {
		h.Release = s.decision.Release
	}
	var tried []string
	for _, e := range s.tried {
		if e.Zone == r.at.group.Zone && e != r.at.endpoint && federation.ValidName(e.ID) {
			tried = append(tried, e.ID)
		}
	}
	h.Tried = strings.Join(tried, ",")
	start := len(r.hopText)
	r.hopText = h.Append(r.hopText)
	return exchange.View(r.hopText[start:])
}

// readHopResult interprets a peer's response. It returns nil if an endpoint has served it.
func (r *Request) readHopResult(p *peer) *exchange.Error {
	x := r.x
	text, _ := x.Response.Header.Get(exchange.FieldXGrayHop)
	result, valid := hop.ParseResult(text)
	if result.Outcome == hop.Served {
		r.f.countAttempt(p, hop.Served)
		x.Response.Header.Del(exchange.FieldXGrayHop)
		r.setInstance(result.Instance)
		r.headerArrived(&p.asEndpoint)
		r.report(outcome{relayed: true, responded: true, bad: r.badResponse()}, time.Now())
		return nil
	}
	failure := &exchange.Error{
		Phase: exchange.PhaseAwait, Fault: exchange.FaultUpstream, Wrote: true,
		Timeout: result.Timeout, Reused: result.RetrySame, RetrySame: result.RetrySame,
	}
	switch status := x.Response.Status; {
	case result.Outcome == hop.NotProcessed:
		failure.Err = fmt.Errorf("edge %s: %w: %s", p.edge.ID, errNotProcessed, result.Reason)
		r.retry.unsent += max(result.Tried-1, 0) // the caller counts one more
		if result.Full {
			r.search.full = append(r.search.full, r.at.group)
		}
	case valid:
		failure.Err = fmt.Errorf("edge %s: its attempt failed", p.edge.ID)
		r.setInstance(result.Instance)
		if result.Gateway {
			failure.Fault = exchange.FaultGateway
		}
	case status >= 400 && status < 500: // the peer's codec has rejected the request
		failure.Err = fmt.Errorf("edge %s: %w: status %d", p.edge.ID, errNotProcessed, status)
	default:
		failure.Err = fmt.Errorf("edge %s: %w: status %d", p.edge.ID, errNoHopResult, status)
	}
	x.CloseResponse()
	if errors.Is(failure.Err, errNotProcessed) {
		// If the peer has received a part of the body, that part is lost.
		failure.Phase, failure.Fault, failure.Wrote = exchange.PhaseConnect, exchange.FaultGateway, !r.replayable()
	}
	if failure.Wrote {
		r.f.countAttempt(p, hop.Failed)
	} else {
		r.f.countAttempt(p, hop.NotProcessed)
	}
	x.Response.Reset()
	r.report(outcome{relayed: true, failure: failure}, time.Now())
	return r.noteFailure(failure)
}

// setInstance replaces the endpoint that was picked here with the one that the peer used.
func (r *Request) setInstance(id string) {
	e := r.f.snapshot.Load().Endpoint(federation.Key{Service: r.Route.Service, ID: id})
	if e == nil || e.Zone != r.at.group.Zone {
		r.at.endpoint = nil // it has registered too recently to be known here
		return
	}
	r.at.endpoint, r.search.tried[len(r.search.tried)-1] = e, e
}
