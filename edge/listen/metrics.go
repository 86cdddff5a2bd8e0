package listen

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"
)

// The stages of a handshake.
const (
	stageProxy   = "proxy"
	stageTLS     = "tls"
	stagePreface = "preface"
)

// newFailureCounter returns the counter of failed handshakes, with all possible series at 0.
func newFailureCounter(listener string) *prometheus.CounterVec {
	counter := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name:        "grayfed_listener_handshake_failures_total",
		Help:        "Connections that failed during the PROXY header, the TLS handshake or protocol detection, by stage and reason.",
		ConstLabels: prometheus.Labels{"listener": listener},
	}, []string{"stage", "reason"})
	for stage, reasons := range map[string][]string{
		stageProxy:   {"untrusted", "malformed"},
		stageTLS:     {"malformed", "certificate", "rejected"},
		stagePreface: nil,
	} {
		for _, reason := range append(reasons, "timeout", "closed", "protocol") {
			counter.WithLabelValues(stage, reason)
		}
	}
	return counter
}

// countFailure counts a connection that did not reach a codec.
func (l *Listener) countFailure(stage string, err error) {
	reason := "protocol" // for example no common version, cipher suite or protocol
	op, isOp := errors.AsType[*net.OpError](err)
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		reason = "timeout"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, net.ErrClosed),
		errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		reason = "closed" // by the client or by the listener
	case errors.Is(err, errUntrusted):
		reason = "untrusted"
	case errors.Is(err, errMalformed), errors.As(err, new(tls.RecordHeaderError)):
		reason = "malformed"
	case errors.As(err, new(*tls.CertificateVerificationError)):
		reason = "certificate"
	case isOp && op.Op == "remote error": // the client sent a TLS alert
		reason = "rejected"
	}
	l.failures.WithLabelValues(stage, reason).Inc()
}
