package forward

import (
	"cmp"
	"crypto/x509"
	"errors"
	"net"
	"slices"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward/hop"
	"github.com/grayfed/grayfed/edge/route"
)

// inbound is where a request from another edge may go; see [hop.Request].
type inbound struct {
	release             string
	panicking, mayQueue bool
}

// verifiedSender caches the last successful comparison of a certificate with a peer's host.
type verifiedSender struct {
	peer        *peer
	certificate *x509.Certificate
}

// ServePeer forwards a request that another edge has sent here. It takes route and client
// from x-gray-hop, and sets x-gray-hop in the response. Unless it returns OK, the caller sets
// the status. The caller must add no body, or the sender would give up the request's body.
//
// The sender's certificate must prove which edge it is. What the sender says about its client
// cannot be checked, so only edges may be able to reach this function.
//
// Only this zone's endpoints of the named subset are used, so requests cannot loop. Only
// unsent attempts are retried: everything else is the sender's decision.
func (r *Request) ServePeer() Reason {
	h, reason := r.acceptHop()
	if reason == OK {
		reason = r.sendLocal(&h)
	}
	result := hop.Result{Outcome: hop.Served}
	switch failure := r.Failure; reason {
	case OK:
		result.Instance = r.at.endpoint.ID
	case UpstreamFailed:
		result = hop.Result{
			Outcome: hop.Failed, Instance: r.at.endpoint.ID,
			Timeout: failure.Timeout, RetrySame: failure.RetrySame, Gateway: failure.Fault != exchange.FaultUpstream,
		}
		if errors.Is(failure.Err, exchange.ErrClientGone) {
			reason = ClientGone
		} else if failure.Timeout {
			reason = UpstreamTimeout
		}
	default:
		r.dropAttempt()
		r.releaseService()
		r.search.decision.Lane, r.at = nil, candidate{} // logs show the reason instead
		result = hop.Result{Outcome: hop.NotProcessed, Reason: string(reason), Full: reason.IsOverflow(), Tried: min(r.retry.unsent, maxUnsent)}
	}
	if p := r.f.peer(r.From); p == nil {
		r.f.metrics.peerRequests.WithLabelValues("unknown", result.Outcome).Inc()
	} else {
		r.f.countForPeer(r.f.metrics.peerRequests, p.edge.ID, result.Outcome)
	}
	r.hopText = result.Append(r.hopText[:0])
	r.x.Response.Header.Set(exchange.FieldXGrayHop, exchange.View(r.hopText))
	return reason
}

// acceptHop checks and removes the request's x-gray-hop, and adopts the sender's decision.
func (r *Request) acceptHop() (hop.Request, Reason) {
	x := r.x
	text, _ := x.Request.Header.Get(exchange.FieldXGrayHop)
	h, valid := hop.Parse(text)
	switch {
	case !valid || x.Request.Header.Count(exchange.FieldXGrayHop) > 1:
		return h, malformedHop
	case !r.senderIs(h.From):
		return h, certificateMismatch
	}
	x.Request.Header.Del(exchange.FieldXGrayHop)
	r.Client, r.From = h.Client, h.From
	service := r.f.service(h.Service)
	switch {
	case h.Hops > hop.MaxHops:
		return h, hopLimit
	case service == nil:
		return h, unknownService
	}
	r.Route, r.AutoHost = &service.peerRoute, h.AutoHost
	plan := service.current.Load()
	decision, known := plan.Named(h.Release)
	switch {
	case !known:
		return h, unknownSubset
	case decision.Lane.SelectorHash != h.SelectorHash:
		return h, otherSubset
	}
	s := &r.search
	s.plan, s.decision, s.hash, s.hashed = plan, decision, h.Hash, h.Hashed && plan.rings != nil
	r.inbound = inbound{release: h.Release, panicking: h.Panicking, mayQueue: h.MayQueue}
	r.retry.failedBefore, x.Timeouts, x.NewConn = h.Failed, h.Timeouts, h.NewConn
	r.timing = timing{
		short: h.Short, connect: h.Timeouts.Connect,
		requestDeadline: deadline(x.Start, h.RequestTimeout), clientDeadline: deadline(x.Start, h.ClientTimeout),
	}
	return h, OK
}

// senderIs reports whether the connection's certificate belongs to an edge. It must have the
// edge's id as common name or DNS name, or be valid for the host of the edge's peer listener.
func (r *Request) senderIs(id string) bool {
	conn := r.x.Conn
	if conn.TLS == nil || len(conn.TLS.PeerCertificates) == 0 {
		return false
	}
	certificate := conn.TLS.PeerCertificates[0]
	if certificate.Subject.CommonName == id || slices.Contains(certificate.DNSNames, id) {
		return true
	}
	sender := verifiedSender{r.f.peer(id), certificate}
	if sender.peer == nil {
		return false
	}
	if sender != r.verified {
		host, _, err := net.SplitHostPort(sender.peer.edge.Peer)
		if err != nil || certificate.VerifyHostname(host) != nil {
			return false
		}
		r.verified = sender
	}
	return true
}

// sendLocal tries this zone's endpoints. It returns UpstreamFailed for any failure after which
// the sender cannot treat the request as unsent.
func (r *Request) sendLocal(h *hop.Request) Reason {
	group := localGroup(r.search.decision.Lane)
	if group == nil {
		return NoEndpoint
	}
	if h.Tried != "" {
		for _, e := range slices.Concat(group.Endpoints, group.Unhealthy) {
			if h.HasTried(e.ID) {
				r.search.tried = append(r.search.tried, e)
			}
		}
	}
	r.watchUpload()
	next, reason := r.pickFirst()
	if reason != OK {
		return reason
	}
	for {
		failure := r.attempt(next)
		if failure == nil {
			return OK
		}
		if failure.Wrote || failure.Fault == exchange.FaultClient || r.x.Cause() != nil {
			return UpstreamFailed
		}
		if r.retry.unsent++; r.retry.unsent >= cmp.Or(h.Tries, maxUnsent) || r.timing.expired() {
			return notReached
		}
		var ok bool
		if next, ok = r.pickLocal(); !ok {
			return notReached
		}
		r.Retries++
		r.f.metrics.retries[retryUnsent].Inc()
	}
}

// localGroup returns this zone's group of a lane, or nil.
func localGroup(lane *route.Lane) *route.Group {
	for _, group := range lane.Groups {
		if group.Local {
			return group
		}
	}
	return nil
}

// pickLocal picks an endpoint of this zone and acquires a slot there. The request comes
// from another zone, so the instance's declared capacity applies.
func (r *Request) pickLocal() (to candidate, ok bool) {
	s := &r.search
	if to.group = localGroup(s.decision.Lane); to.group == nil { // the plan has changed
		return to, false
	}
	to.rung, _ = rungsOf(s.decision.Canary)
	for w := s.newWalk(r.f.opts.Rand()); ; s.tried = append(s.tried, to.endpoint) {
		if to.endpoint = w.pickHealthy(to.group); to.endpoint == nil && r.inbound.panicking {
			to.rung, to.endpoint = route.RungPanic, w.pickIgnoringHealth(to.group)
		}
		if to.endpoint == nil {
			s.tried = s.tried[:w.failed]
			return to, false
		}
		e := runtimeOf(to.endpoint)
		if limit := int64(to.endpoint.Capacity); limit > 0 && e.inFlight.Load() >= limit {
			continue
		}
		if to.permit, ok = e.acquire(r.asUpload()); !ok {
			continue
		}
		if to.permit.peer == nil {
			s.tried = append(s.tried[:w.failed], to.endpoint)
			return to, true
		}
		e.release(to.permit) // the instance has just moved to another zone
	}
}

// rungsOf returns the two rungs of a canary or baseline lane.
func rungsOf(canary bool) (local, crossZone route.Rung) {
	if canary {
		return route.RungCanaryLocal, route.RungCanaryCrossZone
	}
	return route.RungBaselineLocal, route.RungBaselineCrossZone
}
