package forward

import (
	"errors"
	"net/http"

	"github.com/grayfed/grayfed/edge/exchange"
)

// Reason is why a request got no response from an endpoint. The values appear in replies
// and logs, and are sent between edges.
type Reason string

// OK means that nothing has stopped the request.
const OK Reason = ""

// The reasons for any request. Package gateway has a status and a description for each.
const (
	NoEndpoint         Reason = "no-endpoint"
	ServiceLimit       Reason = "service-limit"
	EndpointLimit      Reason = "endpoint-limit"
	ConnectionLimit    Reason = "connection-limit"
	QueueFull          Reason = "queue-full"
	QueueTimeout       Reason = "queue-timeout"
	ConnectFailed      Reason = "connect-failed"
	UpstreamFailed     Reason = "upstream-failed"
	UpstreamTimeout    Reason = "upstream-timeout"
	UpgradeUnsupported Reason = "upgrade-unsupported"
	MalformedTimeout   Reason = "malformed-timeout"
	MalformedBody      Reason = "malformed-body"
	BodyTimeout        Reason = "body-timeout"
	ClientGone         Reason = "client-gone"
	Interrupted        Reason = "interrupted"
)

// The reasons that only requests from other edges get.
const (
	malformedHop        Reason = "malformed-hop"        // x-gray-hop is missing, repeated or invalid
	certificateMismatch Reason = "certificate-mismatch" // the certificate is not that of the edge in x-gray-hop
	hopLimit            Reason = "hop-limit"            // the request has passed too many edges
	unknownService      Reason = "unknown-service"      // no route here leads to the service
	unknownSubset       Reason = "unknown-subset"       // here the release is paused or lacks the service
	otherSubset         Reason = "other-subset"         // here the subset has another selector
	notReached          Reason = "not-reached"          // no endpoint could be connected to
)

// IsOverflow reports whether the request failed only because a request limit was reached.
func (r Reason) IsOverflow() bool {
	return r == ServiceLimit || r == EndpointLimit || r == QueueFull || r == QueueTimeout
}

// reasonFor returns the reason for the request's last failure, or OK for nil.
func (r *Request) reasonFor(failure *exchange.Error) Reason {
	switch {
	case failure == nil:
		return OK
	case errors.Is(failure.Err, exchange.ErrClientGone):
		return ClientGone
	case errors.Is(failure.Err, errNotProcessed) && !failure.Wrote:
		r.at = candidate{} // the other edge had no endpoint either
		return r.noEndpoint()
	case failure.Fault == exchange.FaultClient && (failure.Status == http.StatusRequestTimeout || failure.Timeout):
		return BodyTimeout
	case failure.Fault == exchange.FaultClient:
		return MalformedBody
	case failure.Status == http.StatusNotImplemented:
		return UpgradeUnsupported
	case failure.Timeout:
		return UpstreamTimeout
	case failure.Fault == exchange.FaultUpstream && failure.Phase == exchange.PhaseConnect:
		return ConnectFailed
	case failure.Fault == exchange.FaultUpstream:
		return UpstreamFailed
	case errors.Is(failure.Err, exchange.ErrPoolExhausted):
		return ConnectionLimit
	}
	return Interrupted
}

// noEndpoint returns the reason for a request that has run out of endpoints.
func (r *Request) noEndpoint() Reason {
	if len(r.search.full) > 0 {
		return EndpointLimit
	}
	return NoEndpoint
}

// cancelled returns the reason for a request that was cancelled before an attempt.
func cancelled(cause error) Reason {
	if errors.Is(cause, exchange.ErrClientGone) {
		return ClientGone
	}
	return Interrupted
}
