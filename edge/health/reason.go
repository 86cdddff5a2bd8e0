package health

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// reasonPause is the minimum time between two gossiped records that differ only in their
// reason. Without it, an endpoint that fails differently each time would cause a message per
// probe.
const reasonPause = 30 * time.Second

// reason is why an endpoint is not healthy.
type reason struct {
	text   string
	sent   string // the text in the last record for other edges
	sentAt moment
}

func (s *state) setReason(text string) {
	if s.reason == nil {
		s.reason = new(reason)
	}
	s.reason.text = text
}

// Failure is how a request failed: the status of an HTTP response, or one of the
// following. 0 is unknown.
type Failure uint32

// The failures that are not an HTTP status.
const (
	FailureUnavailable Failure = 1    // the gRPC status UNAVAILABLE
	FailureTimeout     Failure = 2    // the endpoint did not respond in time
	FailureBroken      Failure = 3    // it closed the connection, or its response was malformed
	failureErrno       Failure = 1000 // added to the number of an error of the operating system
)

// FailureOf returns the failure for an error of the operating system, such as "connection
// refused". Any other error is a [FailureBroken].
func FailureOf(err error) Failure {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return failureErrno + Failure(errno)
	}
	return FailureBroken
}

// String describes the failure.
func (f Failure) String() string {
	switch {
	case f == FailureUnavailable:
		return "UNAVAILABLE"
	case f == FailureTimeout:
		return "no response in time"
	case f == FailureBroken:
		return "connection closed"
	case f >= failureErrno:
		return syscall.Errno(f - failureErrno).Error()
	}
	return strconv.Itoa(int(f))
}

// reason describes the failed requests that ejected the endpoint.
func (t *Tracker) reason(c cause, now int64) string {
	h, e := t.ensureHistory(), &t.monitor.opts.OutlierDetection
	text := ""
	switch c {
	case causeConnect:
		text = fmt.Sprintf("%d consecutive connections failed", e.ConsecutiveConnectFailures)
	case causeGateway:
		text = fmt.Sprintf("%d consecutive requests failed", max(t.streak.Load()>>32, uint64(e.ConsecutiveGatewayFailures)))
	case causePercentage:
		failures, total := h.sums(now)
		text = fmt.Sprintf("%d%% of %d requests failed in %ds", 100*failures/max(total, 1), total, int(windowSpan.Seconds()))
	case causeNone, causeProbe: // no ejection
	}
	if last := Failure(h.lastFailure.Load()); last != 0 {
		text += ", last: " + last.String()
	}
	return shorten(text, federation.MaxReason)
}

// probeError describes a failed probe.
type probeError struct {
	request, outcome string
	err              error // nil if there was a response
}

// Error returns a text that fits into a record. It shortens the request before the outcome.
func (f *probeError) Error() string {
	outcome := shorten(f.outcome, federation.MaxReason-len("GET /...: "))
	return shorten(f.request, federation.MaxReason-len(": ")-len(outcome)) + ": " + outcome
}

// Unwrap returns what ended the probe.
func (f *probeError) Unwrap() error { return f.err }

// isAnswer reports whether a probe with this outcome got a response, even an error.
func isAnswer(err error) bool {
	failed, ok := errors.AsType[*probeError](err)
	return err == nil || ok && failed.err == nil
}

// noAnswer returns the error for a probe that got no response.
func noAnswer(request string, timeout time.Duration, err error) *probeError {
	f := &probeError{request: request, err: err}
	if _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); untrusted {
		f.request = "TLS handshake"
	}
	timedOut, ok := errors.AsType[net.Error](err)
	switch {
	case errors.Is(err, context.DeadlineExceeded), ok && timedOut.Timeout():
		f.outcome = "no response within " + timeout.String()
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		f.outcome = "connection closed without a response"
	default:
		// The innermost error says what happened, and the others where.
		for next := errors.Unwrap(err); next != nil; next = errors.Unwrap(err) {
			err = next
		}
		f.outcome = err.Error()
		// These are net/http's errors for HTTP/2 where it expects HTTP/1, and the reverse.
		for _, text := range []string{"malformed HTTP response", "http2: frame too large", "http2: client conn could not be established"} {
			if strings.HasPrefix(f.outcome, text) {
				f.outcome = federation.OtherProtocol
			}
		}
	}
	return f
}

// shorten cuts a text to limit bytes, ending in "...". It replaces characters other than
// printable ASCII, which a name in a certificate may have.
func shorten(text string, limit int) string {
	text = strings.Map(func(c rune) rune {
		if c < ' ' || c > '~' {
			return '?'
		}
		return c
	}, text)
	if len(text) <= limit {
		return text
	}
	return text[:limit-len("...")] + "..."
}
