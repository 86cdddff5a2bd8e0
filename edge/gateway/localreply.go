package gateway

import (
	"net/http"
	"strconv"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/grpcwire"
	"github.com/grayfed/grayfed/edge/observe"
)

// The gateway's own replies.
var (
	replyPath    = newReply(400, "malformed-path", "the path is malformed or ambiguous")
	replyTag     = newReply(400, "malformed-tag", "x-release-tag is repeated or not a list of names: 1 to 128 of a-z A-Z 0-9 . _ -, beginning with a letter or digit")
	replyNoCORS  = newReply(403, "cors-route", "the route for this method does not allow other origins (cors)")
	replyNoRoute = newReply(404, "no-route", "no route matches this request")
	replyMethod  = newReply(405, "method-not-allowed", "a route matches this path, but not this method")
	replyPanic   = newReply(500, "gateway-failed", "")
)

// forwardReplies has the reply for each reason that forwarding can give a client's request.
var forwardReplies = []*filter.LocalReply{
	newReply(503, forward.NoEndpoint, "no usable endpoint can serve this request"),
	newReply(503, forward.ServiceLimit, "the service has reached its limit of requests in flight (limits.max_requests_per_service)"),
	newReply(503, forward.EndpointLimit, "every healthy endpoint has reached its limit of requests in flight (limits.max_requests_per_endpoint, upstream.max_connections)"),
	newReply(503, forward.ConnectionLimit, "all connections to the endpoints are in use (upstream.max_connections)"),
	newReply(503, forward.QueueFull, "the request queue of the service is full (limits.queue.size)"),
	newReply(503, forward.QueueTimeout, "the request timed out in the queue"),
	newReply(502, forward.ConnectFailed, "no endpoint could be reached"),
	newReply(502, forward.UpstreamFailed, "the endpoint closed the connection or sent a malformed response"),
	newReply(504, forward.UpstreamTimeout, "the endpoint did not answer in time"),
	newReply(501, forward.UpgradeUnsupported, "the endpoint does not support this upgrade over HTTP/2"),
	newReply(400, forward.MalformedTimeout, "grpc-timeout is repeated or not 1 to 8 digits and a unit"),
	newReply(400, forward.MalformedBody, "the body is malformed or incomplete"),
	newReply(408, forward.BodyTimeout, "the body did not arrive in time"),
	filter.ClientGone,
	filter.Interrupted,
}

func newReply(status int, reason forward.Reason, detail string) *filter.LocalReply {
	return &filter.LocalReply{Status: status, Reason: string(reason), Detail: detail}
}

// replyFor returns the reply for a result of forwarding, or nil for [forward.OK].
func (r *activeRequest) replyFor(reason forward.Reason) *filter.LocalReply {
	if r.reason = reason; reason == forward.OK {
		return nil
	}
	for _, reply := range forwardReplies {
		if reply.Reason == string(reason) {
			return reply
		}
	}
	return newReply(503, reason, "") // only other edges get these
}

// replyText returns reason and detail of the local reply, with what is known about this request.
func (r *activeRequest) replyText() (reason, detail string) {
	reason, detail = r.reply.Reason, r.reply.Detail
	switch r.reason {
	case forward.NoEndpoint:
		reason = r.routingReason()
	case forward.UpstreamTimeout, forward.BodyTimeout, forward.QueueTimeout:
		detail = r.withLimit(detail)
	default:
	}
	return reason, detail
}

// withLimit adds the setting that ended the last wait to text, if there is one.
func (r *activeRequest) withLimit(text string) string {
	if r.forward.Limit == "" {
		return text
	}
	return text + " (" + r.forward.Limit + ")"
}

// writeReply makes a local reply the response.
func (r *activeRequest) writeReply(reply *filter.LocalReply) {
	r.reply = reply
	response := &r.x.Response
	response.Reset()
	response.Status = reply.Status
	switch reason, detail := r.replyText(); {
	case r.forward.GRPC:
		status := grpcwire.FromHTTP(reply.Status)
		if r.forward.ClientDeadlinePassed() { // then endpoints and uploads fail in many ways
			status = grpcwire.DeadlineExceeded
		} else if reply.Status == http.StatusTooManyRequests { // clients retry UNAVAILABLE at once
			status = grpcwire.ResourceExhausted
		}
		grpcwire.Respond(response, status, detail+" ("+reason+")")
	case reply.Body != nil:
		r.setReplyBody(reply.Body)
	case detail != "":
		r.writeProblem(reason, detail)
	}
	if r.ID != "" {
		response.Header.Set(exchange.FieldXRequestID, r.ID)
	}
	for _, field := range r.ReplyHeader.All() {
		response.Header.Append(field)
	}
}

// writeProblem gives the response a problem document (RFC 9457).
func (r *activeRequest) writeProblem(reason, detail string) {
	response, start := &r.x.Response, len(r.Text)
	response.Header.Set(exchange.FieldContentType, "application/problem+json")
	if response.Status == http.StatusServiceUnavailable && r.reason != forward.OK {
		r.ReplyHeader.Set(exchange.FieldRetryAfter, "1") // endpoints and slots can return at any time
	}
	b := observe.AppendJSONString(append(r.Text, `{"type":"about:blank","title":`...), http.StatusText(response.Status))
	b = strconv.AppendInt(append(b, `,"status":`...), int64(response.Status), 10)
	b = observe.AppendJSONString(append(b, `,"detail":`...), detail)
	b = observe.AppendJSONString(append(b, `,"reason":`...), reason)
	r.Text = append(b, "}\n"...)
	r.setReplyBody(r.Text[start:])
	// Do not wait for the rest of a body that is malformed or too slow.
	response.CloseConnection = r.forward.Failure != nil && r.forward.Failure.Fault == exchange.FaultClient
}

func (r *activeRequest) setReplyBody(body []byte) {
	r.replyBody.Set(body)
	r.x.Response.ContentLength = int64(len(body))
	if r.x.Request.Method != http.MethodHead && len(body) > 0 {
		r.x.Response.Body = &r.replyBody
	}
}
