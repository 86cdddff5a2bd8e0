package api

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"sync/atomic"
)

// ReadAuthorities returns the certificates that a PEM file holds, to verify edges with.
func ReadAuthorities(file string) (*x509.CertPool, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s: found no certificate, allowed PEM", file)
	}
	return roots, nil
}

// verifyingConfig returns a TLS configuration that verifies host with the CAs in a file. Each
// connection reads the file, so the CAs can be replaced without a restart.
func verifyingConfig(file, host string) (*tls.Config, error) {
	roots, err := ReadAuthorities(file)
	if err != nil {
		return nil, err
	}
	var last atomic.Pointer[x509.CertPool]
	last.Store(roots)
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		// RootCAs cannot be reloaded, so VerifyConnection does the verification.
		InsecureSkipVerify: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			if next, err := ReadAuthorities(file); err == nil { // else it is being replaced
				last.Store(next)
			}
			opts := x509.VerifyOptions{Roots: last.Load(), DNSName: host, Intermediates: x509.NewCertPool()}
			for _, certificate := range state.PeerCertificates[1:] {
				opts.Intermediates.AddCert(certificate)
			}
			if _, err := state.PeerCertificates[0].Verify(opts); err != nil {
				return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
			}
			return nil
		},
	}, nil
}
