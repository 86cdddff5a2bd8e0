package api

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"syscall"
	"time"
)

// UnreachableError means that an edge could not be reached, disconnected or timed out. A write may
// or may not have taken effect.
type UnreachableError struct {
	URL     string        // of the edge
	Timeout time.Duration // of the call
	Err     error
}

// Unwrap returns the cause.
func (e *UnreachableError) Unwrap() error { return e.Err }

// Error names the edge and what to do.
func (e *UnreachableError) Error() string {
	return fmt.Sprintf("edge %s: %s", e.URL, e.advice())
}

func (e *UnreachableError) advice() string {
	var (
		certificate *tls.CertificateVerificationError
		unknownCA   x509.UnknownAuthorityError
		notTLS      tls.RecordHeaderError
		unknownHost *net.DNSError
	)
	switch {
	case errors.Is(e.Err, syscall.ECONNREFUSED):
		return "connection refused: is the edge running? Is this its admin.address?"
	case errors.As(e.Err, &unknownCA):
		return fmt.Sprintf("its certificate is not trusted: name the CA that signed it (%v)", unknownCA)
	case errors.As(e.Err, &certificate): // for another name, or expired
		return fmt.Sprintf("its certificate is not trusted: %v", certificate.Err)
	case errors.As(e.Err, &notTLS), errors.Is(e.Err, http.ErrSchemeMismatch):
		return "it does not speak TLS: use http:// instead of https://"
	case errors.As(e.Err, &unknownHost):
		return fmt.Sprintf("its host name is not known: %v", unknownHost)
	case errors.Is(e.Err, context.DeadlineExceeded), errors.Is(e.Err, os.ErrDeadlineExceeded):
		return fmt.Sprintf("no answer within %s: is it overloaded, or is the network in between down?", e.Timeout)
	}
	return e.Err.Error()
}
