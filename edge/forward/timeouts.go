package forward

import (
	"cmp"
	"errors"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/grpcwire"
)

// timing holds a request's deadlines. A zero time means none.
type timing struct {
	requestDeadline time.Time     // ends attempts and the wait for the response header
	clientDeadline  time.Time     // from grpc-timeout; ends the whole exchange
	connect         time.Duration // the route's connect timeout; 0 if it has none
	// streaming means that the request is sent while it arrives. The timeouts for the
	// response then start when it has been sent completely.
	streaming bool
	short     bool // the current attempt has less than half of the time that a first one gets
}

// expired reports whether the time for attempts is over.
func (t *timing) expired() bool { return passed(t.requestDeadline, time.Now()) }

// ClientDeadlinePassed reports whether the time that a gRPC client has allowed is over.
func (r *Request) ClientDeadlinePassed() bool { return passed(r.timing.clientDeadline, time.Now()) }

func passed(deadline, now time.Time) bool { return !deadline.IsZero() && !now.Before(deadline) }

// deadline returns the end of a timeout, or the zero time for 0.
func deadline(start time.Time, timeout time.Duration) time.Time {
	if timeout <= 0 {
		return time.Time{}
	}
	return start.Add(timeout)
}

// remaining is the inverse of deadline. A deadline that has passed leaves 1 ns.
func remaining(deadline, now time.Time) time.Duration {
	if deadline.IsZero() {
		return 0
	}
	return max(1, deadline.Sub(now))
}

func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

const (
	// onlyEndpointConnectTimeout is the least connect timeout for a URL or the only endpoint
	// that a request may use. It outlasts a lost packet, which the kernel resends after a
	// second. (Envoy: 5 s.)
	onlyEndpointConnectTimeout = 3 * time.Second
	// maxStreamSilence is how long a gRPC client may be silent on a route without an idle timeout.
	maxStreamSilence = 24 * time.Hour
)

// connectTimeout returns how long connecting may take. A round trip to another region takes
// up to about 350 ms, so it gets twice the time. With more, users would notice when a zone
// dies there.
func (r *Request) connectTimeout(region string, onlyEndpoint bool) time.Duration {
	switch opts := &r.f.opts; {
	case r.timing.connect != 0:
		return r.timing.connect
	case onlyEndpoint:
		return max(onlyEndpointConnectTimeout, opts.ConnectTimeout)
	case region != opts.Topology.Region:
		return 2 * opts.ConnectTimeout
	default:
		return opts.ConnectTimeout
	}
}

// startTimeouts applies the route's timeouts. It reports false if grpc-timeout is malformed.
//
// The request timeout ends with the response header. Only the idle timeout bounds bodies and
// tunnels, so one that moves is never cut. (Envoy's route timeout ends with the last byte,
// and must be switched off for streams.) A gRPC request may be a stream, so its client may
// be silent for the idle timeout.
func (r *Request) startTimeouts() bool {
	x, t := r.x, &r.timing
	x.Timeouts = r.Route.Timeouts
	t.connect, t.requestDeadline = x.Timeouts.Connect, deadline(x.Start, r.Route.RequestTimeout)
	if !r.GRPC {
		return true
	}
	timeout, ok := grpcwire.Timeout(&x.Request.Header)
	if !ok {
		return false
	}
	t.clientDeadline = deadline(x.Start, timeout)
	t.requestDeadline = earlier(t.requestDeadline, t.clientDeadline)
	r.setStreaming()
	if r.isGRPCCall() {
		x.Timeouts.Body = cmp.Or(x.Timeouts.Idle, maxStreamSilence)
	}
	return true
}

// setStreaming starts the timeouts for the response only when the request has been sent, as
// Envoy's route timeout does.
func (r *Request) setStreaming() {
	r.timing.streaming = true
	r.x.Timeouts.Head = tighter(r.x.Timeouts.Head, tighter(r.Route.PerTry, r.Route.RequestTimeout))
}

// setAttemptDeadline sets the exchange's deadline for the next attempt.
func (r *Request) setAttemptDeadline() {
	x, t := r.x, &r.timing
	r.upload.stalled.Store(false)
	delayed := r.Retries > 0 || r.Waited
	if t.streaming {
		if x.Deadline = t.clientDeadline; delayed && !x.Deadline.IsZero() {
			grpcwire.ReplaceTimeout(&x.Request.Header, time.Until(x.Deadline))
		}
		return
	}
	x.Deadline = t.requestDeadline
	if r.Route.PerTry > 0 {
		x.Deadline = earlier(x.Deadline, time.Now().Add(r.Route.PerTry))
	}
	if delayed && !t.short && !t.requestDeadline.IsZero() {
		t.short = time.Until(x.Deadline) < tighter(t.requestDeadline.Sub(x.Start), r.Route.PerTry)/2
	}
}

// hurried reports whether an attempt failed after the client's deadline, or timed out with
// little time.
func (r *Request) hurried(failure *exchange.Error, now time.Time) bool {
	return passed(r.timing.clientDeadline, now) || failure.Timeout && r.timing.short && passed(r.x.Deadline, now)
}

// headerArrived lifts the attempt's deadline, and registers a tunnel or stream for draining.
func (r *Request) headerArrived(e *endpoint) {
	x := r.x
	if x.Response.Tunnel != nil || isStream(x.Request.Method, &x.Response) {
		r.streamEndpoint.Store(e)
	}
	if !r.timing.clientDeadline.Equal(x.Deadline) {
		x.Deadline = r.timing.clientDeadline
		if body, ok := x.Response.Body.(exchange.DeadlineSetter); ok {
			body.SetDeadline(x.Deadline)
		}
	}
}

// expiredSetting names the setting that caused a timeout. It returns "" for other failures,
// and for a request from another edge, which names its own setting.
func (r *Request) expiredSetting(f *exchange.Error) string {
	if !f.Timeout || r.Route == nil || r.From != "" {
		return ""
	}
	route, streaming := r.Route, r.timing.streaming
	idle := setting("timeouts.idle", route.Timeouts.Idle)
	switch {
	case r.ClientDeadlinePassed():
		return "grpc-timeout of the client"
	case f.Phase == exchange.PhaseRespond:
		return "listen.timeouts.write"
	case f.Phase > exchange.PhaseAwait:
		return idle
	case f.Fault == exchange.FaultClient && !r.isGRPCCall():
		return "listen.timeouts.body, listen.limits.min_body_rate"
	case f.Fault == exchange.FaultClient, f.Phase == exchange.PhaseSend && streaming:
		return idle
	case r.timing.expired() && !streaming:
		return setting("timeouts.request", route.RequestTimeout)
	case f.Phase == exchange.PhaseConnect && r.x.Timeouts.TLS > 0 && errors.Is(f.Err, exchange.ErrHandshake):
		return setting("timeouts.tls", r.x.Timeouts.TLS)
	case f.Phase == exchange.PhaseConnect:
		return setting("timeouts.connect", r.x.Timeouts.Connect)
	}
	shortest := tighter(route.Timeouts.Head, route.PerTry)
	if streaming {
		shortest = tighter(shortest, route.RequestTimeout)
	}
	switch shortest {
	case 0:
		return idle
	case route.Timeouts.Head:
		return setting("timeouts.response_header", shortest)
	case route.PerTry:
		return setting("timeouts.per_try", shortest)
	default:
		return setting("timeouts.request", shortest)
	}
}

func setting(name string, value time.Duration) string { return name + " of " + value.String() }
