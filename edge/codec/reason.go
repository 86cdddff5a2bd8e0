package codec

import (
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
)

// Reason is why a message, a stream or a connection was rejected.
type Reason uint8

// The reasons. ReasonNone means that nothing is wrong.
const (
	ReasonNone Reason = iota
	ReasonMethod
	ReasonConnect
	ReasonTarget
	ReasonTargetTooLong
	ReasonFieldName
	ReasonFieldValue
	ReasonFieldsTooLarge
	ReasonTooManyFields
	ReasonContentLength
	ReasonConnection
	ReasonExpect
	ReasonTrailer
	ReasonHeadTimeout
	ReasonBodyTimeout

	// HTTP/1 only.
	ReasonRequestLine
	ReasonVersion
	ReasonStatusLine
	ReasonBareCR
	ReasonBareLF
	ReasonFolded
	ReasonHost
	ReasonTransferEncoding
	ReasonLengthAndEncoding
	ReasonChunk
	ReasonBodyShort

	// HTTP/2 only.
	ReasonPreface
	ReasonFrame
	ReasonFrameSize
	ReasonCompression
	ReasonFlowControl
	ReasonStreamClosed
	ReasonPseudo
	ReasonAuthority
	ReasonUpgrade
	ReasonTooManyStreams
	ReasonDraining
	ReasonHeaderFlood
	ReasonControlFlood
	ReasonResetFlood
	ReasonQueue
	ReasonWriteTimeout
	ReasonWindowTimeout
	ReasonMemory
	reasonCount
)

var reasons = [reasonCount]struct {
	name   string
	status int
	resets bool
	detail string
}{
	ReasonNone:              {"none", 0, false, ""},
	ReasonMethod:            {"method", 400, false, "the method is not a token"},
	ReasonConnect:           {"connect", 405, false, "CONNECT is not supported"},
	ReasonTarget:            {"target", 400, false, "the request target is not a valid absolute path or, in HTTP/1, absolute URI"},
	ReasonTargetTooLong:     {"target-too-long", 414, false, "the request target is too long"},
	ReasonFieldName:         {"field-name", 400, true, "a field name is not a token (HTTP/1: directly followed by a colon; HTTP/2: in lower case)"},
	ReasonFieldValue:        {"field-value", 400, true, "a field value has a control character or, in HTTP/2, whitespace at an end"},
	ReasonFieldsTooLarge:    {"fields-too-large", 431, false, "the header section is too large"},
	ReasonTooManyFields:     {"too-many-fields", 431, false, "the header section has too many fields"},
	ReasonContentLength:     {"content-length", 400, true, "Content-Length is repeated, is not a decimal number, or differs from the body's length"},
	ReasonConnection:        {"connection", 400, true, "Connection is malformed, or an HTTP/2 message has a connection-specific field"},
	ReasonExpect:            {"expect", 417, false, "the only supported expectation is 100-continue"},
	ReasonTrailer:           {"trailer", 400, true, "the trailer section is malformed or too large, or the message ended too early"},
	ReasonHeadTimeout:       {"head-timeout", 408, true, "the header section did not arrive in time (listen.timeouts.read_header)"},
	ReasonBodyTimeout:       {"body-timeout", 408, false, "the request body did not arrive in time"},
	ReasonRequestLine:       {"request-line", 400, false, "the request line is not METHOD SP target SP HTTP-version"},
	ReasonVersion:           {"version", 400, false, "the version is neither HTTP/1.1 nor HTTP/1.0"},
	ReasonStatusLine:        {"status-line", 502, false, "the status line is malformed"},
	ReasonBareCR:            {"bare-cr", 400, false, "a CR is not followed by LF"},
	ReasonBareLF:            {"bare-lf", 400, false, "a line ends in LF without CR"},
	ReasonFolded:            {"obs-fold", 400, false, "a field line begins with whitespace"},
	ReasonHost:              {"host", 400, false, "Host is missing, repeated or malformed"},
	ReasonTransferEncoding:  {"transfer-encoding", 400, false, "Transfer-Encoding is not exactly chunked, or is used with HTTP/1.0"},
	ReasonLengthAndEncoding: {"length-and-encoding", 400, false, "both Content-Length and Transfer-Encoding are given"},
	ReasonChunk:             {"chunk", 400, false, "the chunked body is malformed"},
	ReasonBodyShort:         {"body-short", 400, false, "the connection ended within the request body"},
	ReasonPreface:           {"preface", 0, true, "the connection does not start with the HTTP/2 preface"},
	ReasonFrame:             {"frame", 0, true, "a frame is malformed or unexpected"},
	ReasonFrameSize:         {"frame-size", 0, true, "a frame has an invalid size"},
	ReasonCompression:       {"compression", 0, true, "a header block is malformed"},
	ReasonFlowControl:       {"flow-control", 0, true, "the flow-control window was exceeded"},
	ReasonStreamClosed:      {"stream-closed", 0, true, "a frame arrived on a closed stream"},
	ReasonPseudo:            {"pseudo", 0, true, "a pseudo-header field is unknown, repeated, missing, misplaced or malformed"},
	ReasonAuthority:         {"authority", 400, false, "the authority is missing, is malformed or differs from Host"},
	ReasonUpgrade:           {"upgrade", 501, false, "an upgrade to this protocol is not supported"},
	ReasonTooManyStreams:    {"too-many-streams", 0, true, "more streams are open than allowed"},
	ReasonDraining:          {"draining", 0, true, "the connection accepts no new streams"},
	ReasonHeaderFlood:       {"header-flood", 0, true, "a header block does not end, or there are too many interim responses"},
	ReasonControlFlood:      {"control-flood", 0, true, "too many control frames or empty frames"},
	ReasonResetFlood:        {"reset-flood", 0, true, "too many streams were reset before their response"},
	ReasonQueue:             {"queue", 0, true, "the peer does not read the replies to its control frames"},
	ReasonWriteTimeout:      {"write-timeout", 0, true, "a write made no progress for too long"},
	ReasonWindowTimeout:     {"window-timeout", 0, true, "the flow-control window stayed closed for too long"},
	ReasonMemory:            {"memory", 0, true, "memory is low, and too much of this client's data is buffered"},
}

// String returns the reason as a metric label, such as "bare-lf".
func (r Reason) String() string { return reasons[r].name }

// Error describes what is wrong.
func (r Reason) Error() string { return reasons[r].detail }

// Status returns the status of the response to a rejected request, or 0 if there is none.
func (r Reason) Status() int { return reasons[r].status }

// Resets reports whether HTTP/2 answers with an error code instead of a response.
func (r Reason) Resets() bool { return reasons[r].resets }

// Problem returns the body of the response to a rejected request: RFC 9457.
func (r Reason) Problem() []byte {
	return fmt.Appendf(nil, `{"type":"about:blank","title":%q,"status":%d,"detail":%q}`+"\n",
		http.StatusText(r.Status()), r.Status(), r.Error())
}

// Rejections counts rejections by reason.
type Rejections [reasonCount]atomic.Int64

// Snapshot returns the counts that are not 0.
func (r *Rejections) Snapshot() map[Reason]int64 {
	counts := make(map[Reason]int64)
	for reason := range reasonCount {
		if n := r[reason].Load(); n > 0 {
			counts[reason] = n
		}
	}
	return counts
}

// Failures that both codecs detect.
var (
	ErrBodyLength         = errors.New("body length differs from Content-Length")
	ErrUnrequestedUpgrade = errors.New("protocol upgrade that the client did not request")
)
