// Package exchange represents one request and its response, independent of the protocol:
// heads, pull bodies, trailers, interim responses and tunnels.
//
// A downstream codec parses a request into an [Exchange], calls [Handler.Serve], writes
// the response found there and calls [Handler.Done]. The handler fills the response,
// usually by giving the exchange to the [Transport] of an endpoint. Neither side knows
// the other's protocol.
//
// Bodies are pulled: the transport pulls the request's body from the downstream codec,
// the codec pulls the response's body from the transport. Bytes are read from the wire
// only as they are pulled, so memory stays bounded and back pressure reaches the sender.
package exchange

import (
	"crypto/tls"
	"net/netip"
	"time"
)

// Proto is the HTTP version that carried a message.
type Proto uint8

// The protocol versions.
const (
	ProtoUnknown Proto = iota
	HTTP10
	HTTP11
	HTTP2
)

var protoNames = [...]string{"unknown", "HTTP/1.0", "HTTP/1.1", "HTTP/2"}

// String returns the version as written in access logs, such as "HTTP/1.1".
func (p Proto) String() string { return nameOf(protoNames[:], p) }

// Request is the client's request. Strings may be views into a buffer of the
// codec, valid until [Handler.Done] returns.
type Request struct {
	Method    string // as received; never CONNECT
	Scheme    string // "http" or "https", as the client used it
	Authority string // host with optional port, as received
	Path      string // begins with "/", or is "*" for OPTIONS; not decoded
	Query     string // the part after the first "?"
	HasQuery  bool   // the target has a "?", even if Query is empty
	Proto     Proto

	// Header excludes the framing and hop-by-hop fields, which the codecs handle: Connection
	// and the fields it names, Keep-Alive, Transfer-Encoding, TE, Trailer, Upgrade, Proxy-*,
	// Content-Length, Host and Expect.
	Header Fields

	// Body is nil if the request has none. If Next may wait, the body also implements
	// [Stopper], so that a transport can abandon a pull in progress. Wrappers must forward
	// StopPulls.
	Body Body
	// ContentLength is the body's length in bytes: 0 without a body, -1 if unknown.
	ContentLength int64
	// ExpectContinue: the client waits for 100 (Continue) before it sends
	// the body; the codec sends it at the first pull.
	ExpectContinue bool
	// Upgrade is the protocol that the client requests ("websocket"), or empty.
	Upgrade string
	// TETrailers: the client said that it accepts trailers ("TE: trailers").
	TETrailers bool
	// Trailer is the value of the Trailer field, which announces trailers, or empty.
	Trailer string
}

// BufferedBody returns the body, and whether all of it has arrived and it matches
// ContentLength. Body must not be nil.
func (r *Request) BufferedBody() (data []byte, whole bool) {
	data, whole = r.Body.Buffered()
	return data, whole && (r.ContentLength < 0 || int64(len(data)) == r.ContentLength)
}

// Response is the response for the client. The handler or a transport fills it in.
type Response struct {
	Status int // 200 to 599, or 101 with a Tunnel
	// Header excludes framing and hop-by-hop fields, as in Request.
	Header Fields
	// Body is nil when the response has none. If [Exchange.Deadline] limits it, it also
	// implements [DeadlineSetter].
	//
	// The codec pulls it to io.EOF even if all announced bytes have arrived: until then the
	// endpoint may still be at work, which Close would cancel. A response to HEAD, a 204 or a
	// 304 therefore has a Body, without bytes, if the endpoint has not ended it yet.
	Body Body
	// ContentLength is the body's length in bytes, or -1 if unknown. For HEAD and status 304,
	// it is the length that the endpoint announced, or -1.
	ContentLength int64
	// Tunnel is set with status 101: from then on bytes flow both ways
	// until both sides have ended.
	Tunnel Tunnel
	// Upgrade is the protocol switched to, with status 101.
	Upgrade string
	// CloseConnection asks the codec to end the client's connection after
	// this response.
	CloseConnection bool
}

// Reset empties the response for another attempt, keeping memory. It does not
// close Body or Tunnel.
func (r *Response) Reset() {
	r.Header.Reset()
	*r = Response{Header: r.Header}
}

// Bodyless reports whether a response has no body whatever its fields say.
func Bodyless(method string, status int) bool {
	return status < 200 || status == 204 || status == 304 || method == "HEAD"
}

// MayReadRequest reports whether the endpoint may still read the request's body: it has
// accepted the request, and its response has not ended.
func (r *Response) MayReadRequest() bool {
	if r.Status >= 300 || r.Body == nil {
		return false
	}
	_, ended := r.Body.Buffered()
	return !ended
}

// Body is a message body that is pulled piece by piece. It is not safe for
// concurrent use.
type Body interface {
	// Next returns the next piece, which is valid until the next call of any
	// method. At the end it returns io.EOF and no bytes; any other error is
	// an [*Error] and final. A piece may be empty, which does not end the body.
	Next() ([]byte, error)
	// Buffered returns the whole body without consuming it, and true, when
	// it has been received completely and nothing was pulled yet: such a
	// body can be sent again after a failed attempt. Trailer is known then.
	Buffered() ([]byte, bool)
	// Trailer returns the trailer fields after Next has returned io.EOF; nil
	// when there are none.
	Trailer() *Fields
	// Close ends the use of the body and frees what it holds. Closing before
	// io.EOF abandons the rest. It may be called more than once.
	Close() error
}

// Receiver is a request body that can be buffered before the request is forwarded.
type Receiver interface {
	// Receive waits for the whole body if that needs no additional memory. [Body.Buffered]
	// then returns it. Other bodies are left unchanged. An error is an [*Error] and final.
	Receive() error
}

// Stopper is a request body whose pulls another goroutine can stop.
type Stopper interface {
	// StopPulls(true) makes pulls fail, including one that waits. StopPulls(false) allows
	// them again: if no piece was pulled, the body can go to another endpoint.
	StopPulls(stop bool)
}

// Restarter is a request body that knows whether it can be sent from its beginning:
// a transport may have put back what it had pulled.
type Restarter interface {
	// Restarts reports whether the next pull returns the body's first bytes.
	Restarts() bool
}

// DeadlineSetter is a response body whose deadline the handler may change before the
// first pull, for example because the response turns out to be a stream.
type DeadlineSetter interface {
	// SetDeadline replaces the exchange's deadline; the zero time is none.
	SetDeadline(t time.Time)
}

// Waiter is a body that knows whether its next piece, or its end, has arrived. Codecs use
// it to flush only before a pull that would wait.
type Waiter interface {
	// Waits reports whether Next would wait.
	Waits() bool
}

// MayWait reports whether a pull may wait. It returns true if body is not a [Waiter].
func MayWait(body Body) bool {
	waiter, ok := body.(Waiter)
	return !ok || waiter.Waits()
}

// AwaitEnd pulls the body of a [Bodyless] response, so that the endpoint can finish. It stops
// at the first byte or error, because the response is complete either way.
func AwaitEnd(body Body) {
	for {
		if piece, err := body.Next(); err != nil || len(piece) > 0 {
			return
		}
	}
}

// Tunnel is the upstream's side of an upgraded connection (WebSocket). Read and Write may
// be used by two goroutines at once; Close ends both.
type Tunnel interface {
	Read(p []byte) (int, error)
	Write(p []byte) (int, error)
	// CloseWrite closes the sending direction.
	CloseWrite() error
	Close() error
}

// Timeouts limit one attempt at an endpoint. A value of 0 is unset.
type Timeouts struct {
	Connect time.Duration // until a connection is established
	TLS     time.Duration // until its TLS handshake is over; 0: Connect includes it
	Head    time.Duration // from the request sent to the response head
	Idle    time.Duration // without a piece of a body or a tunnel in either direction
	// Body limits the time between two pieces of the request body, for clients that may be
	// silent for long. Defaults to the server's body timeout.
	Body time.Duration
}

// IdleOr returns Idle, or fallback if Idle is not set.
func (t *Timeouts) IdleOr(fallback time.Duration) time.Duration {
	if t.Idle > 0 {
		return t.Idle
	}
	return fallback
}

// Conn describes the client's connection.
type Conn struct {
	ID     uint64         // unique per listener
	Remote netip.AddrPort // the peer, or the client that PROXY protocol names
	Local  netip.AddrPort
	TLS    *tls.ConnectionState // nil on cleartext
	// CertificateRequested is whether the listener has asked the client for a certificate.
	CertificateRequested bool
}

// Interim sends an interim response (103 Early Hints) ahead of the final one.
// Codecs implement it.
type Interim interface {
	WriteInterim(status int, header *Fields) error
}

// Exchange is one request and its response. A codec owns it and reuses it for later requests.
type Exchange struct {
	Request  Request
	Response Response
	Conn     *Conn
	Timeouts Timeouts
	// Deadline limits every wait up to the response's last byte. Zero means none. It does not
	// apply to tunnels, and a [DeadlineSetter] can replace it.
	Deadline time.Time
	// NewConn makes an HTTP/1 transport open a connection, because an idle one has failed the
	// exchange and the others may be dead too.
	NewConn bool
	// Start is when the first byte of the request was seen.
	Start time.Time
	// Interim is nil when the client cannot take interim responses (HTTP/1.0).
	Interim Interim
	// State belongs to the handler. Codecs keep it when they reuse the Exchange, on any
	// connection, so that the handler can reuse its memory.
	State any

	// RequestBytes and ResponseBytes count body bytes read from and written
	// to the client, complete when Done is called.
	RequestBytes  int64
	ResponseBytes int64

	kept []Releaser

	cancellation
}

// Begin prepares x for the request whose head is in x.Request. Only memory and
// State remain of the previous request. The request's scheme depends only on whether
// conn uses TLS.
func (x *Exchange) Begin(conn *Conn) {
	x.Conn, x.Request.Scheme, x.Interim = conn, "http", nil
	if conn.TLS != nil {
		x.Request.Scheme = "https"
	}
	x.Response.Reset()
	x.Timeouts, x.Deadline, x.NewConn = Timeouts{}, time.Time{}, false
	x.RequestBytes, x.ResponseBytes = 0, 0
	x.ClearCancel()
}

// CloseResponse closes the response's body and tunnel, if it has any.
func (x *Exchange) CloseResponse() {
	if x.Response.Body != nil {
		_ = x.Response.Body.Close() // any failure has been returned before
	}
	if x.Response.Tunnel != nil {
		_ = x.Response.Tunnel.Close() // as above
	}
}

// Releaser is memory that an exchange's strings are views into.
type Releaser interface {
	Release()
}

// Keep defers the release of r until the exchange is over. A transport uses it for the
// buffer that the response's fields point into.
func (x *Exchange) Keep(r Releaser) { x.kept = append(x.kept, r) }

// Release releases everything passed to Keep, latest first. The codec calls it after
// [Handler.Done]. A handler calls it only if it drops every response so far.
func (x *Exchange) Release() {
	for i := len(x.kept) - 1; i >= 0; i-- {
		x.kept[i].Release()
		x.kept[i] = nil
	}
	x.kept = x.kept[:0]
}

// Transport sends an exchange to one endpoint.
type Transport interface {
	// RoundTrip sends x.Request and fills x.Response with the response head. The body is
	// pulled later. x.Deadline, x.Timeouts and cancellation limit all waits.
	//
	// A non-nil error is an [*Error]. Its Wrote says whether a byte of the request was
	// written. While that is false, the request can be sent again: its body has not been
	// pulled, or x.Request.Body is now a copy or a [Restarter].
	RoundTrip(x *Exchange) error
}

// Handler answers requests.
type Handler interface {
	// Serve fills x.Response. It runs on the goroutine of the connection (or
	// stream) and must not keep x or anything in it after Done.
	Serve(x *Exchange)
	// Done is called exactly once after each Serve. err is nil if the response was written
	// completely, and an [*Error] otherwise. The response's body and tunnel are already
	// closed.
	Done(x *Exchange, err error)
}
