package observe

import (
	"net/netip"
	"time"
)

// Record is one finished request in the access log. Its strings may point into buffers that
// are reused: [AccessLog.Log] copies them before it returns.
type Record struct {
	Time        time.Time // when the request's first byte arrived
	ID          string
	PeerAddress netip.AddrPort // the other end of the connection
	ClientIP    string         // the client behind trusted proxies; defaults to the peer's IP
	User        string         // the claim sub, if the route's auth has let the request pass
	From        string         // the edge that forwarded the request to this one, if any

	Request
	Decision
	LastAttempt

	Status                      int           // sent to the client; 0 if none was sent
	GRPCStatus                  string        // the numeric status that ended a gRPC call, if any
	RequestBytes, ResponseBytes int64         // sizes of the bodies
	Duration                    time.Duration // from the request's first byte to the response's last
	Retries                     int

	// Error, Phase and Fault say what failed, how far the request had come, and which side
	// caused the failure. They are empty if nothing failed.
	Error, Phase, Fault string
}

// Request is what the client asked for. Query is logged only with AccessLogOptions.Query.
type Request struct {
	Method, Scheme, Host, Path, Query, Proto, UserAgent, TraceID string
}

// Decision is where the edge routed a request, and why.
type Decision struct {
	Route, Service, Release, Subset, Zone, Rung, Reason string
	// RejectedTag is a release whose name was removed from the request's tag, and RejectedTagReason says why.
	RejectedTag, RejectedTagReason string
}

// LastAttempt is the last attempt to forward a request. It is zero if there was none.
type LastAttempt struct {
	Instance, InstanceAddress string        // id and host:port
	Through                   string        // the edge that the attempt went through, if any
	UpstreamDuration          time.Duration // from sending the request to the response's header
}

// texts returns all strings of the record, for copying.
func (r *Record) texts() [28]*string {
	return [...]*string{
		&r.ID, &r.ClientIP, &r.User, &r.From, &r.GRPCStatus, &r.Error, &r.Phase, &r.Fault,
		&r.Method, &r.Scheme, &r.Host, &r.Path, &r.Query, &r.Proto, &r.UserAgent, &r.TraceID,
		&r.Route, &r.Service, &r.Release, &r.Subset, &r.Zone, &r.Rung, &r.Reason, &r.RejectedTag, &r.RejectedTagReason,
		&r.Instance, &r.InstanceAddress, &r.Through,
	}
}
