package exchange

import (
	"errors"
	"fmt"
)

// Phase is how far an exchange had come when it failed.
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

// String is the name used in logs.
func (p Phase) String() string { return nameOf(phaseNames[:], p) }

// Fault is whose failure it was. Only FaultUpstream counts against an
// endpoint's health.
type Fault uint8

// Whose failure it was.
const (
	FaultUnknown  Fault = iota
	FaultClient         // malformed, too slow, gone
	FaultUpstream       // refused, reset, malformed, too slow
	FaultGateway        // ours: a limit, a shutdown, a cancellation by the gateway
)

var faultNames = [...]string{"unknown", "client", "upstream", "gateway"}

// String is the name used in logs.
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
	// Wrote: at least one byte of the request may have reached the endpoint.
	// While false, the attempt may be repeated for any method.
	Wrote bool
	// Reused: the connection had been idle before this exchange, or an HTTP/2
	// endpoint refused the stream. Together with Wrote and no byte of a response,
	// the endpoint has mostly closed an idle connection at the wrong moment.
	Reused bool
	// RetrySame: the request may be sent to the same endpoint again, over another
	// connection, because the endpoint has worked on this one.
	RetrySame bool
	// Shared: one event (a broken connection, a failed dial) failed several
	// exchanges, and another exchange has already reported it. Or the endpoint
	// ended the connection because of one request on it, or its response has fields
	// that cannot be passed on and may repeat what the client sent. Errors with this
	// mark do not count against the endpoint.
	Shared bool
	// Status is what the client is to be told, when this error decides it
	// (400, 408, 413, 431, ...); 0 otherwise.
	Status int
	Err    error
}

// Error says what failed, in which phase and whose fault it was.
func (e *Error) Error() string {
	return fmt.Sprintf("%s (%s's fault): %v", e.Phase, e.Fault, e.Err)
}

// Unwrap is the cause.
func (e *Error) Unwrap() error { return e.Err }

// ErrorOrNil returns e as an error, which equals nil if e is nil.
func (e *Error) ErrorOrNil() error {
	if e == nil {
		return nil
	}
	return e
}

// How a codec's waits end. Reads and writes of a [Tunnel] return these, too.
var (
	ErrTimeout     = errors.New("timed out")
	ErrInterrupted = errors.New("interrupted")
)

// Causes that a gateway decides on.
var (
	// ErrClientGone: the client closed its connection or reset its stream.
	ErrClientGone = errors.New("client went away")
	// ErrUnreachable: nobody could connect to the endpoint any more while the
	// request waited for its answer.
	ErrUnreachable = errors.New("endpoint unreachable")
	// ErrZoneLost: the endpoint's zone was declared dead while it worked.
	ErrZoneLost = errors.New("zone lost")
	// ErrDrained: the endpoint drains, and the exchange lasted for longer than
	// it was granted.
	ErrDrained = errors.New("endpoint drained")
	// ErrPoolExhausted: the endpoint's connection limit is reached.
	ErrPoolExhausted = errors.New("connection limit reached")
	// ErrPanicked: the gateway panicked while it handled the exchange.
	ErrPanicked = errors.New("the gateway panicked over this request")
	// ErrHandshake: the endpoint was connected to, but the TLS handshake failed.
	ErrHandshake = errors.New("tls handshake")
	// ErrClosed: the transport has been closed.
	ErrClosed = errors.New("transport closed")
)

// Cancelled is the error of an attempt that a cancellation ended; wrote is
// [Error.Wrote].
func Cancelled(cause error, phase Phase, wrote bool) *Error {
	fault := FaultGateway
	if errors.Is(cause, ErrClientGone) {
		fault = FaultClient
	}
	return &Error{Phase: phase, Fault: fault, Wrote: wrote, Err: cause}
}

// AsError returns the [*Error] in err's chain; an error of any other kind
// becomes one of the gateway's own, with nothing known about it.
func AsError(err error) *Error {
	if err == nil {
		return nil
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	return &Error{Fault: FaultGateway, Wrote: true, Err: err}
}
