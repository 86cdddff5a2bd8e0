package gateway

import (
	"cmp"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/observe"
)

// localReply is an answer of the edge's own.
type localReply struct {
	status int
	// reason is for programs; empty: that of the release decision.
	reason string
	detail string // for people
}

// The edge's own answers.
var (
	replyPath    = localReply{400, "malformed-path", "the path has no single meaning"}
	replyRewrite = localReply{400, "malformed-rewrite", "the path has no normal form behind the rewrite of its route"}
	replyTag     = localReply{400, "malformed-tag", "x-release-tag is repeated or not 1 to 128 of a-z A-Z 0-9 . _ -, beginning with a letter or digit"}
	replyNoRoute = localReply{404, "no-route", "no route takes this request"}
	replyMethod  = localReply{405, "method-not-allowed", "routes take this path, but not with this method"}
	replyRate    = localReply{429, "rate-limited", "the rate limit of the route is reached"}

	replyUnusable = localReply{503, "", "no endpoint that may answer this request is usable"}
	replyClosing  = localReply{503, "interrupted", "the gateway gave the request up"}
	replyBusy     = localReply{503, "connection-limit", "all connections to the endpoints are in use (upstream.max_connections)"}
	replyConnect  = localReply{502, "connect-failed", "no endpoint could be reached"}
	replyBroken   = localReply{502, "upstream-failed", "the endpoint broke off, or its answer was malformed"}
	replyTimeout  = localReply{504, "upstream-timeout", "the endpoint did not answer in time"}

	replyUpgrade = localReply{501, "upgrade-unsupported", "the endpoint does not switch to this protocol on its HTTP/2 connections"}

	replyPanic = localReply{500, "gateway-failed", "the gateway failed over this request"}

	replyBody = localReply{400, "malformed-body", "the body is malformed or incomplete"}
	replySlow = localReply{408, "body-timeout", "the body did not arrive in time"}
	// replyGone is seen by nobody but the access log: nginx's number.
	replyGone = localReply{499, "client-gone", "the client went away"}
)

// retryIn is what Retry-After says where nothing knows better: plans are made
// again as soon as something changes.
const retryIn = time.Second

// unusable answers a request that got no endpoint at all.
func (c *activeRequest) unusable() *localReply {
	c.retryAfter = retryIn
	if len(c.full) > 0 {
		return &replyEndpointFull
	}
	return &replyUnusable
}

// conclude ends the attempts: with the answer that is there, or with what the
// last failure amounts to.
func (c *activeRequest) conclude(failure *exchange.Error) *localReply {
	switch {
	case failure == nil:
		return nil
	case errors.Is(failure.Err, exchange.ErrClientGone):
		return &replyGone
	case errors.Is(failure.Err, errNotProcessed) && !failure.Wrote:
		// To the client that is the same as no endpoint.
		c.at = candidate{}
		return c.unusable()
	case failure.Fault == exchange.FaultClient:
		if failure.Status == 408 || failure.Timeout {
			return &replySlow
		}
		return &replyBody
	case failure.Status == http.StatusNotImplemented:
		return &replyUpgrade
	case failure.Timeout:
		return &replyTimeout
	case failure.Fault == exchange.FaultUpstream && failure.Phase == exchange.PhaseConnect:
		return &replyConnect
	case failure.Fault == exchange.FaultUpstream:
		return &replyBroken
	}
	c.retryAfter = retryIn
	if errors.Is(failure.Err, exchange.ErrPoolExhausted) {
		return &replyBusy
	}
	return &replyClosing
}

// refuse answers with a problem document (RFC 9457).
func (c *activeRequest) refuse(r *localReply) {
	x := c.x
	c.refused = r
	x.Response.Reset()
	if c.grpc {
		c.refuseGRPC(r)
		c.decorate()
		return
	}
	x.Response.Status = r.status
	h := &x.Response.Header
	h.Append(exchange.Field{Name: "Content-Type", Value: "application/problem+json", ID: exchange.FieldContentType})
	h.Append(exchange.Field{Name: "X-Request-ID", Value: c.id, ID: exchange.FieldXRequestID})
	if c.retryAfter > 0 {
		// Whole seconds, rounded up: a client that comes back too early is
		// refused again.
		seconds := int64((c.retryAfter + time.Second - 1) / time.Second)
		h.Append(exchange.Field{Name: "Retry-After", Value: strconv.FormatInt(seconds, 10), ID: exchange.FieldRetryAfter})
	}
	if c.allow != "" {
		h.Add("Allow", c.allow)
	}
	b := append(c.problem[:0], `{"type":"about:blank","title":"`...)
	b = append(b, title(r.status)...)
	b = append(b, `","status":`...)
	b = strconv.AppendInt(b, int64(r.status), 10)
	b = append(b, `,"detail":"`...)
	b = append(b, c.detailOf(r)...)
	b = append(b, `","reason":"`...)
	b = append(b, cmp.Or(r.reason, c.reason())...)
	c.problem = append(b, "\"}\n"...)
	c.body.Set(c.problem)
	x.Response.ContentLength = int64(len(c.problem))
	if x.Request.Method != http.MethodHead {
		x.Response.Body = &c.body
	}
	// The rest of a body that is not wanted, or not understood, is not waited
	// for.
	x.Response.CloseConnection = c.failure != nil && c.failure.Fault == exchange.FaultClient
	c.decorate()
}

// detailOf returns what people are told about an answer of the edge's own. If a time limit
// is the reason, it names the setting.
func (c *activeRequest) detailOf(r *localReply) string {
	if c.limit == "" || r != &replyTimeout && r != &replySlow && r != &replyQueueTimeout {
		return r.detail
	}
	return r.detail + " (" + c.limit + ")"
}

func title(status int) string {
	if status == replyGone.status {
		return "Client Closed Request"
	}
	return http.StatusText(status)
}

// decorate adds to an answer, whoever gave it, what is the edge's to say.
func (c *activeRequest) decorate() {
	c.rewriteResponse()
	h := &c.x.Response.Header
	if len(c.remaining) > 0 {
		h.Set(exchange.FieldRateLimitRemaining, view(c.remaining))
	}
	if c.explain && c.route != nil && c.route.explain && c.plan != nil {
		h.Set(exchange.FieldXGrayDecision, c.explanation())
	}
}

// explanation is the value of x-gray-decision.
func (c *activeRequest) explanation() string {
	text := "rung=" + c.at.rung.String() + "; reason=" + c.reason()
	if c.decision.Release != "" {
		text += "; release=" + c.decision.Release
	}
	if e := c.at.endpoint; e != nil {
		text += "; zone=" + e.Zone + "; instance=" + e.ID
	}
	if q := c.at.permit.peer; q != nil {
		text += "; through=" + q.edge.ID
	}
	return text
}

func (c *activeRequest) setRemaining(n int) {
	c.remaining = strconv.AppendInt(c.remainingBuf[:0], int64(n), 10)
}

// log writes the request's line of the access log. Log copies what it is given.
func (c *activeRequest) log(out *observe.AccessLog, took time.Duration) {
	x := c.x
	// Field by field: a literal would be on the stack twice.
	var r observe.Record
	r.Time, r.ID, r.PeerAddress, r.ClientIP, r.From = x.Start, c.id, x.Conn.Remote, c.client, c.from
	r.Method, r.Scheme, r.Query, r.Proto = x.Request.Method, x.Request.Scheme, x.Request.Query, x.Request.Proto.String()
	r.Host, r.Path = c.asked()
	r.Subset, r.Rung, r.Reason, r.Release = c.subset(), c.at.rung.String(), c.reason(), c.decision.Release
	r.Status, r.RequestBytes, r.ResponseBytes = c.status(), x.RequestBytes, x.ResponseBytes
	r.Duration, r.UpstreamDuration, r.Retries, r.GRPCStatus = took, c.headTook, c.retries, c.grpcEnd()
	if c.route != nil {
		r.Route, r.Service = c.route.config.ID, c.route.config.Service
	}
	if e := c.at.endpoint; e != nil {
		r.Instance, r.InstanceAddress, r.Zone = e.ID, e.Address, e.Zone
	}
	if q := c.at.permit.peer; q != nil {
		r.Through = q.edge.ID
	}
	switch {
	case c.failure != nil:
		failure := c.failure
		r.Error, r.Phase, r.Fault = failure.Err.Error(), failure.Phase.String(), failure.Fault.String()
		if c.limit != "" {
			r.Error += " (" + c.limit + ")"
		}
	case c.refused != nil && c.refused.isFull():
		r.Error = c.detailOf(c.refused)
	}
	for _, field := range x.Request.Header.All() {
		switch field.ID {
		case exchange.FieldTraceparent:
			r.TraceID = traceID(field.Value)
		case exchange.FieldOther:
			if exchange.EqualFold(field.Name, "User-Agent") {
				r.UserAgent = field.Value
			}
		default:
		}
	}
	out.Log(&r)
}

// traceID is the trace-id of a traceparent (W3C Trace Context, section 3.2).
func traceID(traceparent string) string {
	const at, length = len("00-"), 32
	if len(traceparent) < at+length+1 || traceparent[at-1] != '-' || traceparent[at+length] != '-' {
		return ""
	}
	return traceparent[at : at+length]
}
