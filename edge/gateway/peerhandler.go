package gateway

import (
	"cmp"
	"errors"
	"net"
	"slices"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter/rewrite"
	"github.com/grayfed/grayfed/edge/route"
)

// PeerHandler answers what other edges send here. An edge's certificate must prove which
// edge it is. What it says about its clients, in "x-gray-hop" and other fields, cannot be
// checked and is believed. So only edges may be able to connect to PeerHandler.
//
// It serves from this zone's endpoints of the one subset that is named and has
// no other way, so that no request can go round in circles. It tries again only
// what has not reached an endpoint; anything else is the sender's to decide. A
// request waits for a place if the sender knows of no other zone that has one. A
// request that came to nothing here is answered with 503 and the word
// "not-processed", without a body: the sender has all of it still and goes on
// down its ladder.
type PeerHandler struct{ g *Gateway }

var _ exchange.Handler = PeerHandler{}

// PeerHandler is for the listener for other edges; Options.Peers must be set.
func (g *Gateway) PeerHandler() PeerHandler { return PeerHandler{g} }

// peeredService is a service as other edges ask for it.
type peeredService struct {
	// routes stand in for those of the senders: the second has requests sent
	// with the endpoint's address as their host.
	routes [2]compiledRoute
}

// peerRoute is what logs and metrics call the route of such requests; no route
// of the configuration can be called so.
func peerRoute(service string) string { return "peer/" + service }

// compilePeered prepares the services for other edges.
func (g *Gateway) compilePeered(r *routing, subsets map[string][]string) error {
	r.peered = make(map[string]*peeredService, len(r.services))
	for name, s := range r.services {
		id := peerRoute(name)
		rule := rewrite.Rule{Host: rewrite.HostUpstream}
		hosted, err := rule.Compile()
		if err != nil {
			return err
		}
		series := g.seriesOf(id, subsets[name])
		config := Route{Route: route.Route{ID: id, Service: name}}
		withHost := config
		withHost.rewriter = hosted
		r.peered[name] = &peeredService{routes: [2]compiledRoute{
			{service: s, series: series, config: &config},
			{service: s, series: series, config: &withHost, seldom: true},
		}}
	}
	return nil
}

// Why a request is not processed, and what of its answer is for people.
var (
	notWellFormed = localReply{503, "malformed-hop", "the request does not say what it was sent here for"}
	notThatEdge   = localReply{503, "certificate-mismatch", "the sender's certificate is not valid for the edge that it says it is"}
	notFurther    = localReply{503, "hop-limit", "the request has been sent on before"}
	notService    = localReply{503, "unknown-service", "no route here leads to the service"}
	notSubset     = localReply{503, "unknown-subset", "the release does not cover the service here, or is paused"}
	notTheSame    = localReply{503, "other-subset", "the documents here select other instances by that name"}
	notUsable     = localReply{503, "no-endpoint", "no endpoint of the subset is usable in this zone"}
	notReached    = localReply{503, "not-reached", "no endpoint of the subset could be reached"}
)

// Serve implements [exchange.Handler].
func (p PeerHandler) Serve(x *exchange.Exchange) {
	g := p.g
	c, ok := x.State.(*activeRequest)
	if !ok {
		c = g.newCall(x)
	}
	defer c.recoverPanic()
	h, refused := g.receive(c)
	if refused == nil {
		refused = g.serveHop(c, &h)
	}
	if refused != nil {
		c.notProcessed(refused)
	}
}

// Done implements [exchange.Handler].
func (p PeerHandler) Done(x *exchange.Exchange, err error) { p.g.Done(x, err) }

// receive reads what the other edge says of the request and finds the subset
// that it names.
func (g *Gateway) receive(c *activeRequest) (hop, *localReply) {
	r := g.routing.Load()
	c.series = &r.unrouted
	text, twice := c.identifyHop()
	h, ok := parseHop(text)
	if !ok || twice {
		return h, &notWellFormed
	}
	if !c.comesFrom(h.from) {
		return h, &notThatEdge
	}
	c.client, c.from = h.client, h.from
	if h.hops > maxHops {
		return h, &notFurther
	}
	s := r.peered[h.service]
	if s == nil {
		return h, &notService
	}
	c.route = &s.routes[0]
	if h.host {
		c.route = &s.routes[1]
	}
	c.series = &c.route.series
	plan := c.route.service.current.Load()
	decision, known := plan.Named(h.release)
	switch {
	case !known:
		return h, &notSubset
	case decision.Lane.SelectorHash != h.selects:
		return h, &notTheSame
	}
	c.plan, c.decision = plan, decision
	c.hash, c.hashed = h.hash, h.hashed && plan.rings != nil
	c.failedBefore = h.failed
	x := c.x
	x.Timeouts, x.NewConn, c.timing = h.timeouts, h.newConn, timing{short: h.short, connect: h.timeouts.Connect}
	if h.requestTimeout > 0 {
		c.requestDeadline = x.Start.Add(h.requestTimeout)
	}
	if h.clientTimeout > 0 {
		c.clientDeadline = x.Start.Add(h.clientTimeout)
	}
	return h, nil
}

// comesFrom reports whether the other side of the connection is the edge that it says it
// is. Its certificate must bear the edge's id, as common name or DNS name, or be valid for
// the host at which that edge takes requests.
func (c *activeRequest) comesFrom(id string) bool {
	conn := c.x.Conn
	if conn.TLS == nil || len(conn.TLS.PeerCertificates) == 0 {
		return false
	}
	certificate := conn.TLS.PeerCertificates[0]
	if certificate.Subject.CommonName == id || slices.Contains(certificate.DNSNames, id) {
		return true
	}
	edge := c.g.peersByID()[id]
	if edge == nil {
		return false
	}
	if edge != c.sender || certificate != c.shown {
		host, _, err := net.SplitHostPort(edge.edge.Peer)
		if err != nil || certificate.VerifyHostname(host) != nil {
			return false
		}
		c.sender, c.shown = edge, certificate // the next request has the same, as a rule
	}
	return true
}

// identifyHop says whom the request comes from. All fields but the other edge's
// word stay as that edge has set them.
func (c *activeRequest) identifyHop() (text string, twice bool) {
	x := c.x
	if remote := x.Conn.Remote.Addr(); remote != c.peer || c.peerText == "" {
		c.takePeer(c.g, remote)
	}
	c.tags, c.tagField, c.explain, c.grpc = 0, "", false, false
	c.client, c.id = c.peerText, ""
	header := &x.Request.Header
	for _, field := range header.All() {
		switch field.ID {
		case exchange.FieldXGrayHop:
			twice = twice || text != ""
			text = field.Value
		case exchange.FieldXRequestID:
			c.id = field.Value
		case exchange.FieldContentType:
			c.grpc = c.grpc || isGRPC(field.Value)
		default:
		}
	}
	header.Del(exchange.FieldXGrayHop)
	return text, twice
}

// peerAsk is where the request of another edge may go.
type peerAsk struct {
	release          string
	panicking, waits bool // see hop
}

// serveHop has an endpoint of this zone answer the request.
func (g *Gateway) serveHop(c *activeRequest, h *hop) *localReply {
	here := hereOf(c.decision.Lane)
	if here == nil {
		return &notUsable
	}
	if h.not != "" {
		for _, e := range slices.Concat(here.Endpoints, here.Unhealthy) {
			if h.refuses(e.ID) {
				c.tried = append(c.tried, e)
			}
		}
	}
	c.ask = peerAsk{release: h.release, panicking: h.panicking, waits: h.waits}
	c.watchUpload()
	next, refused := g.first(c)
	if refused == &replyUnusable {
		return &notUsable
	}
	if refused != nil {
		return refused
	}
	for {
		failure := g.attempt(c, next)
		if failure == nil {
			g.verdict(c, &hopResult{outcome: hopServed, instance: c.at.endpoint.ID})
			return nil
		}
		if failure.Wrote || failure.Fault == exchange.FaultClient || c.x.Cause() != nil {
			g.failHop(c, failure)
			return nil
		}
		if c.unwritten++; c.unwritten >= cmp.Or(h.tries, maxUnsent) || c.late() {
			return &notReached
		}
		var ok bool
		if next, ok = g.pickHere(c); !ok {
			return &notReached
		}
		c.retries++
		g.metrics.repeats[retryUnsent].Inc()
	}
}

// hereOf is this zone's group of a lane, nil for none.
func hereOf(lane *route.Lane) *route.Group {
	for _, group := range lane.Groups {
		if group.Local {
			return group
		}
	}
	return nil
}

// pickHere takes an endpoint of this zone and a place in its count. What an
// instance declares as its capacity holds for what other zones send.
func (g *Gateway) pickHere(c *activeRequest) (candidate, bool) {
	here := hereOf(c.decision.Lane)
	if here == nil { // since the request came
		return candidate{}, false
	}
	w := walk{plan: c.plan, decision: c.decision, rnd: g.opts.Rand(), hash: c.hash, hashed: c.hashed}
	to := candidate{group: here, rung: route.RungBaselineLocal}
	if c.decision.Canary {
		to.rung = route.RungCanaryLocal
	}
	for failed := len(c.tried); ; {
		w.tried = c.tried
		if to.endpoint = w.pick(here); to.endpoint == nil && c.ask.panicking {
			to.rung = route.RungPanic
			to.endpoint = w.open(here)
		}
		if to.endpoint == nil {
			c.tried = c.tried[:failed] // the others had no room
			return to, false
		}
		c.tried = append(c.tried, to.endpoint)
		rt := to.endpoint.Runtime.(*endpoint)
		if limit := int64(to.endpoint.Capacity); limit > 0 && rt.inFlight.Load() >= limit {
			continue
		}
		var entered bool
		if to.permit, entered = rt.acquire(c.asUpload()); entered {
			if to.permit.peer == nil {
				c.tried = append(c.tried[:failed], to.endpoint)
				return to, true
			}
			rt.release(to.permit) // its instance has just moved to another zone
		}
	}
}

// verdict tells the other edge what became of the request.
func (g *Gateway) verdict(c *activeRequest, v *hopResult) {
	if g.peersByID()[c.from] == nil {
		g.metrics.received.WithLabelValues("unknown", v.outcome).Inc()
	} else {
		g.countEdge(g.metrics.received, c.from, v.outcome)
	}
	start := len(c.text)
	c.text = v.append(c.text)
	c.x.Response.Header.Set(exchange.FieldXGrayHop, view(c.text[start:]))
}

// notProcessed answers that the request has reached nobody. The head alone says
// it: a body would have the sender give up its own.
func (c *activeRequest) notProcessed(r *localReply) {
	c.drop()
	c.leaveService()
	c.refused, c.plan, c.at = r, nil, candidate{}
	c.x.Response.Status = r.status
	c.g.verdict(c, &hopResult{outcome: hopNotProcessed, reason: r.reason, full: r.isFull(), tried: min(c.unwritten, maxUnsent)})
}

// failHop answers that the attempt failed behind its first byte.
func (g *Gateway) failHop(c *activeRequest, failure *exchange.Error) {
	c.refused = &replyBroken
	switch {
	case errors.Is(failure.Err, exchange.ErrClientGone):
		c.refused = &replyGone
	case failure.Timeout:
		c.refused = &replyTimeout
	}
	v := hopResult{
		outcome: hopFailed, timeout: failure.Timeout, retrySame: failure.RetrySame, gateway: failure.Fault != exchange.FaultUpstream,
	}
	if e := c.at.endpoint; e != nil {
		v.instance = e.ID
	}
	c.x.Response.Reset()
	c.x.Response.Status = c.refused.status
	g.verdict(c, &v)
}
