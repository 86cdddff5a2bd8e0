package gateway

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter/rewrite"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// hopSlack is how much longer an answer of another edge is waited for than that
// edge waits for the endpoint's: it is to say itself that the endpoint is late.
const hopSlack = 250 * time.Millisecond

// hopTLS bounds the handshake with another edge, which has to sign as well.
const hopTLS = time.Second

var (
	// errNotProcessed: the other edge says that the request has reached nobody.
	errNotProcessed = errors.New("not processed")
	errNoVerdict    = errors.New("answer without a word on what became of the request")
)

// excludedGroup is a group that a request has no way into any more, on the rungs or
// on that of panic.
type excludedGroup struct {
	group     *route.Group
	panicking bool
}

// through sends the request to an edge of the endpoint's zone, which picks among
// the endpoints of the same subset there. What that edge's endpoints are like is
// that edge's to judge: nothing of what happens here is held against them. Only
// edges of the zone stand between an attempt and the next group of the ladder,
// so that a second one is tried within the attempt.
func (g *Gateway) through(c *activeRequest, to candidate) *exchange.Error {
	c.at, c.holds, c.failure = to, to.endpoint.Runtime.(*endpoint), nil
	passage := to.permit.peer.asEndpoint.zone.Load().peers
	if c.left == to.permit.peer {
		if other := passage.next(c.left, true); other != nil {
			c.at.permit.peer = other
		}
	}
	var failure *exchange.Error
	end := c.unwritten + c.share(to)
	for tried := 1; ; tried++ {
		if failure = g.hop(c, to, end-c.unwritten); failure == nil {
			return nil
		}
		if tried == peerTries || c.unwritten >= end || failure.Wrote || failure == errMove || failure.Fault == exchange.FaultClient ||
			errors.Is(failure.Err, errNotProcessed) || c.x.Cause() != nil || c.late() {
			break
		}
		other := passage.next(c.at.permit.peer, true)
		if other == nil {
			break
		}
		c.at.permit.peer = other
	}
	if !failure.Wrote && failure != errMove {
		c.shutOut(to)
	}
	c.drop()
	return failure
}

// share is how many of the attempts that may write nothing are for the zone of
// a candidate, its edges and its endpoints together: one where the lane has
// another zone, which comes next, and all but the last lane's where there is a lane
// to fall back to.
func (c *activeRequest) share(to candidate) int {
	left := c.mostUnwritten() - c.unwritten
	switch {
	case c.hasOther(c.laneOf(to), to.group):
		left = 1
	case c.fallsBack(to):
		left--
	}
	return max(left, 1)
}

// fallsBack reports whether another lane than a candidate's may yet answer.
func (c *activeRequest) fallsBack(to candidate) bool {
	return c.laneOf(to) == c.decision.Lane && c.hasOther(c.decision.Fallback, nil)
}

// shutOut notes that there is no way into a candidate's group, and that the lane's last
// attempt is for an endpoint that this edge reaches itself, if the lane has one: further
// edges, which may know of no endpoint, must not keep the request from it.
func (c *activeRequest) shutOut(to candidate) {
	c.excluded = append(c.excluded, excludedGroup{to.group, to.rung == route.RungPanic})
	if c.unwritten != maxUnsent-1 {
		return
	}
	before := len(c.excluded)
	for _, group := range c.decision.Lane.Groups {
		if c.g.zone(group.Zone).peers != nil {
			c.excluded = append(c.excluded, excludedGroup{group: group})
		}
	}
	if !c.hasOther(c.decision.Lane, nil) {
		c.excluded = c.excluded[:before]
	}
}

// hop sends the request to the edge that was picked, for which so many attempts
// may write nothing, and counts those.
func (g *Gateway) hop(c *activeRequest, to candidate, tries int) *exchange.Error {
	timeouts := c.x.Timeouts
	failure := g.sendHop(c, to, tries)
	if failure == nil {
		return nil
	}
	// Nobody else looks at them: the body is not being sent any more.
	c.x.Timeouts = timeouts
	if !failure.Wrote && failure != errMove {
		c.unwritten++
	}
	return failure
}

func (g *Gateway) sendHop(c *activeRequest, to candidate, tries int) *exchange.Error {
	x, q := c.x, c.at.permit.peer
	moveable := c.moveable(to)
	if moveable && c.awaitPeer(q) {
		return c.noteFailure(c.settle())
	}
	c.startAttempt()
	x.Request.Header.Set(exchange.FieldXGrayHop, c.hopValue(to, tries))
	c.stretch(to)
	began := time.Now()
	err := q.roundTrip(x)
	c.headTook = time.Since(began)
	x.Request.Header.Del(exchange.FieldXGrayHop)
	if moveable && c.arrive() {
		g.sent(q, "moved")
		return c.noteFailure(c.settle())
	}
	if err != nil {
		return g.unreached(c, q, c.noteFailure(err))
	}
	return g.answered(c, q, to)
}

// awaitPeer is await for another edge.
func (c *activeRequest) awaitPeer(q *peer) (lost bool) {
	c.awaitedEndpoint.Store(&q.asEndpoint)
	if !q.asEndpoint.zone.Load().demoted.Load() && !q.gone.Load() {
		return false
	}
	c.arrive()
	return true
}

// stretch has this edge wait a little longer than the other one, which also has
// to connect to an endpoint, or to several, before it counts the time for the
// answer's head. What bounds the request as a whole it is told.
func (c *activeRequest) stretch(to candidate) {
	x := c.x
	reach := cmp.Or(c.connect, hopSlack)
	if p := to.endpoint.Protocol; p == federation.HTTPS || p == federation.H2 {
		reach += x.Timeouts.TLS
	}
	reach = hopSlack + maxUnsent*reach
	if !c.hasOther(c.laneOf(c.at), c.at.group) {
		reach += c.plan.wait // the request may wait for a place there
	}
	if x.Timeouts.Head > 0 {
		x.Timeouts.Head += reach
	}
	x.Timeouts.Connect, x.Timeouts.TLS = cmp.Or(c.connect, c.g.connectTimeout(to.group.Region, false)), hopTLS
	switch {
	case x.Deadline.IsZero():
	case c.grpc || x.Deadline.Equal(c.requestDeadline):
		x.Deadline = x.Deadline.Add(hopSlack)
	default: // by the route's time for one try
		x.Deadline = x.Deadline.Add(reach)
		if !c.requestDeadline.IsZero() {
			x.Deadline = soonest(x.Deadline, c.requestDeadline.Add(hopSlack))
		}
	}
}

// hopValue says what the other edge has to know.
func (c *activeRequest) hopValue(to candidate, tries int) string {
	x := c.x
	h := hop{
		from: c.g.opts.Edge, hops: 1, service: c.route.service.name, panicking: to.rung == route.RungPanic,
		client: c.client, hash: c.hash, hashed: c.hashed, tries: tries, timeouts: x.Timeouts,
		newConn: c.stale, short: c.short, failed: c.failedBefore,
	}
	h.timeouts.Connect = c.connect
	lane := c.laneOf(to)
	h.selects, h.waits = lane.SelectorHash, !c.hasOther(lane, to.group)
	if lane == c.decision.Lane && c.decision.Canary {
		h.release = c.decision.Release
	}
	w := c.rewriter()
	h.host = x.Request.Authority == "" || w != nil && w.Host == rewrite.HostUpstream
	now := time.Now()
	if c.route.seldom && c.route.config.PerTry > 0 && !x.Deadline.IsZero() {
		if left := max(1, x.Deadline.Sub(now)); h.timeouts.Head == 0 || left < h.timeouts.Head {
			h.timeouts.Head = left
		}
	}
	if !c.requestDeadline.IsZero() {
		h.requestTimeout = max(1, c.requestDeadline.Sub(now))
	}
	if !c.clientDeadline.IsZero() {
		h.clientTimeout = max(1, c.clientDeadline.Sub(now))
	}
	for _, e := range c.tried {
		if e.Zone != to.group.Zone || e == to.endpoint || !federation.ValidName(e.ID) {
			continue
		}
		if h.not != "" {
			h.not += ","
		}
		h.not += e.ID
	}
	start := len(c.text)
	c.text = h.append(c.text)
	return view(c.text[start:])
}

// laneOf is the lane that a candidate was found in.
func (c *activeRequest) laneOf(to candidate) *route.Lane {
	if to.rung == route.RungBaselineLocal || to.rung == route.RungBaselineCrossZone {
		if c.decision.Fallback != nil {
			return c.decision.Fallback
		}
	}
	return c.decision.Lane
}

// unreached judges an edge that gave no answer.
func (g *Gateway) unreached(c *activeRequest, q *peer, failure *exchange.Error) *exchange.Error {
	now := time.Now()
	o := c.outcomeOf(failure, false, now)
	switch o.evidence() {
	case evidenceUnreachable:
		g.sent(q, "unreachable")
		if q.failed(now) {
			g.unreachable(q.isAt)
		}
	case evidenceBroken:
		q.failed(now)
		fallthrough
	case evidenceIdleClosed:
		g.sent(q, "broken-off")
		c.left = q // its other connections may be about to break off, too
	default:
		return failure
	}
	g.zoneFailed(q.asEndpoint.zone.Load(), now)
	return failure
}

// answered takes the other edge's word on what became of the request.
func (g *Gateway) answered(c *activeRequest, q *peer, to candidate) *exchange.Error {
	x := c.x
	q.succeeded()
	text, _ := x.Response.Header.Get(exchange.FieldXGrayHop)
	v, ok := parseHopResult(text)
	status := x.Response.Status
	if ok && v.outcome == hopServed {
		g.sent(q, hopServed)
		x.Response.Header.Del(exchange.FieldXGrayHop)
		c.reported = true // to the other edge's trackers
		c.metInstance(to, v.instance)
		c.headCame(&q.asEndpoint)
		c.failedBefore = c.failedBefore || c.failed()
		to.endpoint.Runtime.(*endpoint).tracker.SiblingResponse(c.failed(), time.Now().UnixNano())
		return nil
	}
	failure := &exchange.Error{
		Phase: exchange.PhaseAwait, Fault: exchange.FaultUpstream, Timeout: v.timeout, Reused: v.retrySame, RetrySame: v.retrySame, Wrote: true,
	}
	switch {
	case ok && v.outcome == hopNotProcessed:
		failure.Phase, failure.Fault = exchange.PhaseConnect, exchange.FaultGateway
		failure.Err = fmt.Errorf("edge %s: %w: %s", q.edge.ID, errNotProcessed, v.reason)
		c.unwritten += max(v.tried-1, 0) // beside this attempt itself
		if v.full {
			c.full = append(c.full, to.group)
		}
	case ok:
		if v.gateway {
			failure.Fault = exchange.FaultGateway
		} else {
			c.failedBefore = true
			to.endpoint.Runtime.(*endpoint).tracker.SiblingResponse(true, time.Now().UnixNano())
		}
		c.metInstance(to, v.instance)
		failure.Err = fmt.Errorf("edge %s: its attempt failed", q.edge.ID)
	case status >= 400 && status < 500:
		// Refused for its form, before anything looked at it as a request.
		failure.Phase, failure.Fault = exchange.PhaseConnect, exchange.FaultGateway
		failure.Err = fmt.Errorf("edge %s: %w: status %d", q.edge.ID, errNotProcessed, status)
	default:
		failure.Err = fmt.Errorf("edge %s: %w: status %d", q.edge.ID, errNoVerdict, status)
	}
	x.CloseResponse()
	// That edge's word gives nobody back what it has been sent of a body.
	if errors.Is(failure.Err, errNotProcessed) && c.replayable(false) {
		failure.Wrote = false
		g.sent(q, hopNotProcessed)
	} else {
		g.sent(q, hopFailed)
	}
	x.Response.Reset()
	return c.noteFailure(failure)
}

// metInstance puts the instance that the other edge took in the place of the one
// that was picked here, which stood for the subset.
func (c *activeRequest) metInstance(to candidate, id string) {
	snap := c.g.snapshot.Load()
	e := snap.Endpoint(federation.Key{Service: c.route.service.name, ID: id})
	if e == nil || e.Zone != to.group.Zone {
		c.at.endpoint = nil // registered so lately that it is not known here
		return
	}
	c.at.endpoint = e
	c.tried[len(c.tried)-1] = e
}
