package exchange

import (
	"errors"
	"fmt"
)

// Phase is the step in which an exchange failed.
type Phase uint8

// The phases, in order.
const (
	PhaseUnknown Phase = iota
	PhaseParse         // reading the client's request head
	PhaseConnect       // reaching the endpoint, TLS included
	PhaseSend          // sending the request, body included
	PhaseAwait         // waiting for the response head
	PhaseReceive       // reading the response's body or trailers
	PhaseRespond       // writing the response to the client
	PhaseTunnel        // after 101
)

var phaseNames = [...]string{"unknown", "parse", "connect", "send", "await", "receive", "respond", "tunnel"}

// String returns the name used in logs.
func (p Phase) String() string { return nameOf(phaseNames[:], p) }

// Fault is the party that caused a failure. Only FaultUpstream counts against an endpoint's health.
type Fault uint8

// The parties.
const (
	FaultUnknown  Fault = iota
	FaultClient         // malformed, too slow, gone
	FaultUpstream       // refused, reset, malformed, too slow
	FaultGateway        // a limit, a shutdown, a cancellation by the gateway
)

var faultNames = [...]string{"unknown", "client", "upstream", "gateway"}

// String returns the name used in logs.
func (f Fault) String() string { return nameOf(faultNames[:], f) }

func nameOf[T ~uint8](names []string, value T) string {
	if int(value) >= len(names) {
		return "unknown"
	}
	return names[value]
}

// Error is a failure of one attempt or of the exchange.
type Error struct {
	Phase   Phase
	Fault   Fault
	Timeout bool
	// Wrote: at least one byte of the request may have reached the endpoint. If it is false,
	// the attempt can be retried for any method.
	Wrote bool
	// Reused: the connection had been idle before this exchange, or an HTTP/2 endpoint
	// refused the stream. With Wrote and without a response, the likely cause is that the
	// endpoint closed the idle connection just as the request was sent.
	Reused bool
	// RetrySame: the request may be retried on another connection to the same endpoint,
	// because this connection has worked before.
	RetrySame bool
	// Shared: the error does not count against the endpoint. There are three cases. One event
	// (a broken connection, a failed dial) failed several exchanges, and another has reported
	// it. The endpoint closed the connection because of a single request. Or the response has
	// invalid fields, which may echo the client's input.
	Shared bool
	// Status is the status for the client (400, 408, 413, 431, ...), or 0 if the handler chooses it.
	Status int
	Err    error
}

// Error returns the phase, the party at fault and the cause.
func (e *Error) Error() string {
	return fmt.Sprintf("%s (%s's fault): %v", e.Phase, e.Fault, e.Err)
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// ErrorOrNil returns e as an error, which equals nil if e is nil.
func (e *Error) ErrorOrNil() error {
	if e == nil {
		return nil
	}
	return e
}

// Errors that end a codec's waits, including the reads and writes of a [Tunnel].
var (
	ErrTimeout     = errors.New("timed out")
	ErrInterrupted = errors.New("interrupted")
)

// Causes that the gateway distinguishes.
var (
	// ErrClientGone: the client closed its connection or reset its stream.
	ErrClientGone = errors.New("client went away")
	// ErrUnreachable: the endpoint stopped accepting connections while the request waited for its response.
	ErrUnreachable = errors.New("endpoint unreachable")
	// ErrZoneDead: the endpoint's zone was declared dead during the request.
	ErrZoneDead = errors.New("zone dead")
	// ErrDrained: the exchange outlasted the endpoint's drain timeout.
	ErrDrained = errors.New("endpoint drained")
	// ErrPoolExhausted: the endpoint's connection limit is reached.
	ErrPoolExhausted = errors.New("connection limit reached")
	// ErrPanicked: the gateway panicked while it handled the exchange.
	ErrPanicked = errors.New("the gateway panicked while handling this request")
	// ErrHandshake: the TCP connection was established, but the TLS handshake failed.
	ErrHandshake = errors.New("tls handshake")
	// ErrClosed: the transport has been closed.
	ErrClosed = errors.New("transport closed")
)

// Cancelled returns the error of a cancelled attempt. wrote is [Error.Wrote].
func Cancelled(cause error, phase Phase, wrote bool) *Error {
	fault := FaultGateway
	if errors.Is(cause, ErrClientGone) {
		fault = FaultClient
	}
	return &Error{Phase: phase, Fault: fault, Wrote: wrote, Err: cause}
}

// AsError returns the [*Error] in err's chain. It wraps any other error as the gateway's fault.
func AsError(err error) *Error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	return &Error{Fault: FaultGateway, Wrote: true, Err: err}
}
