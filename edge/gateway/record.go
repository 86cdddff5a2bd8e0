package gateway

import (
	"cmp"
	"net/http"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/grpcwire"
	"github.com/grayfed/grayfed/edge/lane"
	"github.com/grayfed/grayfed/edge/observe"
)

// none is the label for a request without a route or subset.
const none = "none"

// record counts and logs a finished request.
func (r *activeRequest) record(duration time.Duration) {
	f := r.forward
	if limit := r.limitReached(); limit != "" && f.Route != nil {
		r.g.limitLog.count(limitKey{f.Route.ID, f.Route.Service, limit})
	}
	if series := r.series().of(r.subset()); series != nil {
		series.Observe(uint8(f.Rung()), r.resultStatus(), duration)
		if f.Retries > 0 {
			series.Retried(f.Retries)
		}
	}
	if r.g.opts.AccessLog != nil {
		r.log(duration)
	}
}

// analyse counts a forwarded request for the analysis of its service's release, once. The time of retries
// is left out, because the loss of a zone causes it too.
func (r *activeRequest) analyse(now time.Time) {
	f := r.forward
	outcome := f.VersionOutcome(r.reason)
	o := lane.Outcome{Release: f.Release(), Failed: outcome == forward.VersionFailed || r.resultStatus() >= 500, Abandoned: outcome == forward.VersionAbandoned}
	if f.Retries == 0 {
		o.Latency = f.Latency
	}
	if f.Timed = false; outcome != forward.VersionUnknown {
		r.g.opts.Lanes.Observe(&r.lane, o, now)
	}
}

// resultStatus is like status, but returns the HTTP status that a gRPC status stands for.
func (r *activeRequest) resultStatus() int {
	status := r.status()
	if r.forward.GRPC && status == http.StatusOK {
		return grpcwire.ToHTTP(grpcwire.Status(&r.x.Response))
	}
	return status
}

func (r *activeRequest) series() seriesSet {
	switch {
	case r.route != nil:
		return r.route.series
	case r.forward.Route != nil:
		return r.routing.series[r.forward.Route.ID]
	}
	return r.routing.series[none]
}

func (r *activeRequest) subset() string {
	if r.preview != nil {
		return r.previewName // it has no series, so it counts for no route
	}
	return cmp.Or(r.forward.Subset(), none)
}

// status returns the HTTP status. For a local reply to a gRPC client that is not the 200 sent.
func (r *activeRequest) status() int {
	if r.reply != nil {
		return r.reply.Status
	}
	return r.x.Response.Status
}

// routingReason returns why the request took its lane and rung, or why it was not forwarded.
func (r *activeRequest) routingReason() string {
	if decision := r.forward.Decision(); decision != nil && (r.reply == nil || r.reason != forward.OK) {
		return decision.ReasonAt(r.forward.Rung()).String()
	}
	if r.reply == nil {
		return reasonPreview
	}
	return r.reply.Reason
}

// limitReached describes the limit that ended the request, or returns "".
func (r *activeRequest) limitReached() (limit string) {
	if r.reason != forward.OK && r.reason.IsOverflow() {
		_, limit = r.replyText()
	} else if r.forward.Failure != nil {
		limit = r.forward.Limit
	}
	return limit
}

// addDecision sets x-gray-decision if the client has asked for it and the route allows it.
func (r *activeRequest) addDecision() {
	if !r.explain || !r.route.explain || r.forward.Decision() == nil && r.preview == nil {
		return
	}
	text := "rung=" + r.forward.Rung().String() + "; reason=" + r.routingReason()
	if r.Release != "" {
		text += "; release=" + r.Release
	}
	if r.Instance != nil {
		text += "; zone=" + r.Instance.Zone + "; instance=" + r.Instance.ID
	}
	if through := r.forward.Through(); through != "" {
		text += "; through=" + through
	}
	r.x.Response.Header.Set(exchange.FieldXGrayDecision, text)
}

// log writes the request's line of the access log.
func (r *activeRequest) log(duration time.Duration) {
	x, f := r.x, r.forward
	r.noteResult()
	var l observe.Record // a literal would be on the stack twice
	l.Time, l.ID, l.PeerAddress, l.ClientIP, l.From = x.Start, r.ID, x.Conn.Remote, r.Client, f.From
	l.Method, l.Scheme, l.Proto = x.Request.Method, x.Request.Scheme, x.Request.Proto.String()
	l.Host, l.Path, l.Query = r.Authority, r.Path, x.Request.Query
	l.Release, l.Subset, l.Rung, l.Reason = r.Release, r.subset(), f.Rung().String(), r.routingReason()
	l.Status, l.RequestBytes, l.ResponseBytes = r.status(), x.RequestBytes, x.ResponseBytes
	l.Duration, l.UpstreamDuration, l.Retries, l.Through = duration, f.UpstreamDuration, f.Retries, f.Through()
	l.RejectedTag, l.RejectedTagReason = r.lane.Refused()
	if r.Identity != nil {
		l.User = r.Identity.Claim("sub")
	}
	if f.GRPC {
		l.GRPCStatus = grpcwire.Status(&x.Response)
	}
	if f.Route != nil {
		l.Route, l.Service = f.Route.ID, f.Route.Service
	}
	if i := r.Instance; i != nil {
		l.Instance, l.InstanceAddress, l.Zone = i.ID, i.Address, i.Zone
	}
	if failure := f.Failure; failure != nil {
		l.Error, l.Phase, l.Fault = r.withLimit(failure.Err.Error()), failure.Phase.String(), failure.Fault.String()
	} else {
		l.Error = cmp.Or(r.Refusal, r.limitReached())
	}
	for _, field := range x.Request.Header.All() {
		if field.ID == exchange.FieldTraceparent {
			l.TraceID = traceID(field.Value)
		} else if field.ID == exchange.FieldOther && exchange.EqualFold(field.Name, "User-Agent") {
			l.UserAgent = field.Value
		}
	}
	r.g.opts.AccessLog.Log(&l)
}

// traceID returns the trace-id of a traceparent (W3C Trace Context, section 3.2).
func traceID(traceparent string) string {
	const at, length = len("00-"), 32
	if len(traceparent) < at+length+1 || traceparent[at-1] != '-' || traceparent[at+length] != '-' {
		return ""
	}
	return traceparent[at : at+length]
}
