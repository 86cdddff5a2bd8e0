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

// reasonPause is how long other edges keep the reason of an endpoint whose status stays,
// although the reason has changed: an endpoint that fails in another way each time would
// send them a record for each probe.
const reasonPause = 30 * time.Second

// reason is why an endpoint is not healthy.
type reason struct {
	text   string
	sent   string // the text in the last record for other edges
	sentAt moment
}

// explain says why the endpoint is not healthy.
func (s *state) explain(text string) {
	if s.reason == nil {
		s.reason = new(reason)
	}
	s.reason.text = text
}

// Failure is how a request failed: the status of an HTTP response, or one of the
// following. 0 is unknown.
type Failure uint32

// The failures that are no HTTP status.
const (
	FailureUnavailable Failure = 1    // the gRPC status UNAVAILABLE
	FailureTimeout     Failure = 2    // the endpoint did not respond in time
	FailureBroken      Failure = 3    // it closed the connection, or its response was malformed
	failureErrno       Failure = 1000 // added to the number of an error of the operating system
)

// FailureOf returns the failure that an error of the operating system, such as "connection
// refused", has caused. Any other error is a [FailureBroken].
func FailureOf(err error) Failure {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return failureErrno + Failure(errno)
	}
	return FailureBroken
}

// String is what came back.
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

// reason says what requests experienced of an endpoint that they have ejected.
func (t *Tracker) reason(c cause, now int64) string {
	h, e := t.experienced(), &t.monitor.opts.OutlierDetection
	text := ""
	switch c {
	case causeConnect:
		text = fmt.Sprintf("%d consecutive connections failed", e.ConsecutiveConnectFailures)
	case causeGateway:
		text = fmt.Sprintf("%d consecutive requests failed", max(t.streak.Load()>>32, uint64(e.ConsecutiveGatewayFailures)))
	case causeWindow:
		failures, total := h.sums(now)
		text = fmt.Sprintf("%d%% of %d requests failed in %ds", 100*failures/max(total, 1), total, int(windowSpan.Seconds()))
	case causeNone, causeProbe: // no ejection
	}
	if last := Failure(h.lastFailure.Load()); last != 0 {
		text += ", last: " + last.String()
	}
	return shorten(text, federation.MaxReason)
}

// failedProbe is what was asked, and what came back.
type failedProbe struct {
	asked, got string
	err        error // nil: the response itself
}

// Error fits into a record. What came back is kept whole, if at all possible.
func (f *failedProbe) Error() string {
	got := shorten(f.got, federation.MaxReason-len("GET /...: "))
	return shorten(f.asked, federation.MaxReason-len(": ")-len(got)) + ": " + got
}

// Unwrap returns what ended the probe.
func (f *failedProbe) Unwrap() error { return f.err }

// isAnswer reports whether a probe with this outcome got a response, be it an error.
func isAnswer(err error) bool {
	failed, ok := errors.AsType[*failedProbe](err)
	return err == nil || ok && failed.err == nil
}

// noAnswer is the failure of a probe that got no response at all.
func noAnswer(asked string, timeout time.Duration, err error) *failedProbe {
	f := &failedProbe{asked: asked, err: err}
	if _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); untrusted {
		f.asked = "TLS handshake"
	}
	timedOut, ok := errors.AsType[net.Error](err)
	switch {
	case errors.Is(err, context.DeadlineExceeded), ok && timedOut.Timeout():
		f.got = "no response within " + timeout.String()
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		f.got = "connection closed without a response"
	default:
		// The innermost error says what happened, and the others where.
		for next := errors.Unwrap(err); next != nil; next = errors.Unwrap(err) {
			err = next
		}
		f.got = err.Error()
		// What net/http says of HTTP/2 frames where it expects HTTP/1, and the other way round.
		for _, text := range []string{"malformed HTTP response", "http2: frame too large", "http2: client conn could not be established"} {
			if strings.HasPrefix(f.got, text) {
				f.got = federation.OtherProtocol
			}
		}
	}
	return f
}

// shorten cuts a text to a number of bytes, and shows that. What is not printable ASCII,
// such as a name in a certificate, is replaced.
func shorten(text string, most int) string {
	text = strings.Map(func(c rune) rune {
		if c < ' ' || c > '~' {
			return '?'
		}
		return c
	}, text)
	if len(text) <= most {
		return text
	}
	return text[:most-len("...")] + "..."
}
