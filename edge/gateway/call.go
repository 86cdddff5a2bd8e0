package gateway

import (
	"crypto/x509"
	"net/netip"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// activeRequest is a request on its way through the pipeline. It belongs to an exchange
// and is used again with it, memory included.
type activeRequest struct {
	// awaitedEndpoint is the endpoint whose answer is awaited, while the request can be
	// moved away from it; see waiting.
	awaitedEndpoint atomic.Pointer[endpoint]
	// streamEndpoint is where its tunnel or stream is, which ends when that has drained.
	streamEndpoint atomic.Pointer[endpoint]

	g      *Gateway
	x      *exchange.Exchange
	header func(name string) (string, bool) // of the request; made once

	identity
	loop
	timing
	rewriting
	input route.Input
	path  []byte // scratch of route.NormalisePath

	series *seriesSet
	route  *compiledRoute // nil: none
	tag    string
	counts bool // the tag does

	plan     *servicePlan // nil until the release decision
	decision route.Decision
	at       candidate // the last that was picked
	hash     uint64
	hashed   bool      // hash counts
	holds    *endpoint // in whose count of requests in flight this one is
	reported bool      // the endpoint's tracker knows
	// failedBefore: an endpoint failed the request after it had been connected to.
	failedBefore     bool
	tried            []*federation.Endpoint
	stale            bool // an idle connection has failed the request, others may be as dead: a firewall has forgotten them
	excluded         []excludedGroup
	full             []*route.Group // of shut, those that lacked nothing but room, as other edges said
	left             *peer          // the edge that broke off
	avoid            string         // the zone of the first failure
	retries          int
	counted          int // of them, those that count
	unwritten        int // attempts that wrote nothing
	reloads          int
	allowDemotedZone bool           // goes to a lost zone, for want of another
	inside           *serviceMemory // within whose limit this request is
	queued           bool           // it waited for a place
	upload           upload
	from             string          // the edge that sent it here; empty: a client did
	ask              peerAsk         // with from
	failure          *exchange.Error // the last one
	limit            string          // the setting that ended the last wait; empty: none did
	headTook         time.Duration   // of the last attempt; only with an access log

	remaining    []byte // value of X-RateLimit-Remaining; empty: none
	retryAfter   time.Duration
	allow        string
	problem      []byte
	body         exchange.BytesBody
	refused      *localReply
	remainingBuf [20]byte
}

// candidate is an endpoint and where on the ladder it was found.
type candidate struct {
	endpoint *federation.Endpoint
	group    *route.Group
	rung     route.Rung
	permit   permit
}

func (g *Gateway) newCall(x *exchange.Exchange) *activeRequest {
	c := &activeRequest{g: g, x: x}
	c.header = func(name string) (string, bool) { return c.x.Request.Header.GetName(name) }
	x.State = c
	g.active.add(c)
	return c
}

// end forgets the request and what it held on to.
func (c *activeRequest) end() {
	clear(c.tried)
	c.tried = c.tried[:0]
	clear(c.excluded)
	c.excluded, c.left, c.stale, c.from = c.excluded[:0], nil, false, ""
	c.full, c.ask = nil, peerAsk{}
	c.input = route.Input{}
	c.tag, c.counts = "", false
	c.series, c.route, c.plan = nil, nil, nil
	c.decision, c.at = route.Decision{}, candidate{}
	c.holds, c.reported, c.failedBefore, c.avoid = nil, false, false, ""
	c.retries, c.counted, c.unwritten, c.reloads, c.allowDemotedZone = 0, 0, 0, 0, false
	c.upload.body = nil
	c.hashed, c.queued, c.grpc, c.timing = false, false, false, timing{}
	c.failure, c.refused, c.headTook, c.limit = nil, nil, 0, ""
	c.remaining, c.retryAfter, c.allow = nil, 0, ""
	c.body.Set(nil)
	c.endRewriting()
}

// subset is the label of the lane that the request took.
func (c *activeRequest) subset() string {
	switch c.at.rung {
	case route.RungBaselineLocal, route.RungBaselineCrossZone:
		return route.Baseline
	default:
		if c.plan == nil {
			return subsetNone
		}
		return c.decision.Lane.Subset
	}
}

// reason is why it took its lane and rung, or did not come that far.
func (c *activeRequest) reason() string {
	switch {
	case c.plan != nil:
		return c.decision.ReasonAt(c.at.rung).String()
	case c.refused != nil:
		return c.refused.reason
	}
	return ""
}

// status is what the client was told, 499 when it left before (nginx's number).
func (c *activeRequest) status() int {
	if c.refused != nil {
		return c.refused.status
	}
	return c.x.Response.Status
}

// report tells how the response ended that was passed on.
func (c *activeRequest) report(failure *exchange.Error, now time.Time) {
	if c.reported {
		return
	}
	o := c.outcomeOf(failure, true, now)
	c.learn(o.evidence(), failure, now)
}

// identity is whom a request comes from.
type identity struct {
	peer     netip.Addr // of what follows
	trusted  bool
	peerText string
	client   string // whom the request is attributed to
	id       string
	explain  bool
	grpc     bool   // by its Content-Type
	tags     int    // fields that carry a tag
	tagField string // the first

	// sender is the last edge whose certificate, shown, had to be compared with its host.
	sender *peer
	shown  *x509.Certificate

	peerBuf   [len("ffff:ffff:ffff:ffff:ffff:ffff:255.255.255.255")]byte
	idBuf     [32]byte
	forwarded []byte // value of X-Forwarded-For
	chain     int    // of it, what was there before
	element   []byte // value of Forwarded
}

// view is a string over b, good as long as b is not written.
func view(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
