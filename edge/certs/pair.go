package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// Pair names the PEM files of a certificate, followed by its chain, and of its key.
type Pair struct {
	CertFile string
	KeyFile  string
}

// pair is a certificate that is kept up to date.
type pair struct {
	source[*tls.Certificate]
	status atomic.Pointer[Status] // as of the last poll
	now    func() time.Time
}

// newPair returns a pair whose validity is checked against now, which defaults to time.Now.
func newPair(files Pair, now func() time.Time) *pair {
	if now == nil {
		now = time.Now
	}
	p := &pair{now: now, source: source[*tls.Certificate]{
		files: []string{files.CertFile, files.KeyFile},
		parse: func(contents [][]byte) (*tls.Certificate, error) {
			certificate, err := tls.X509KeyPair(contents[0], contents[1])
			if err != nil {
				return nil, fmt.Errorf("certificate %s with key %s: %w", files.CertFile, files.KeyFile, err)
			}
			return &certificate, nil
		},
	}}
	p.check = p.checkReplacement
	return p
}

// checkReplacement returns an error if next must not replace current, because next is not valid
// now. If neither is valid, the one that expires later wins: peers whose clocks differ may accept it.
func (p *pair) checkReplacement(next, current *tls.Certificate) error {
	if current == nil || p.checkValidity(current) != nil && !next.Leaf.NotAfter.Before(current.Leaf.NotAfter) {
		return nil
	}
	return p.checkValidity(next)
}

// checkValidity returns an error if a certificate has expired or is not valid yet.
func (p *pair) checkValidity(c *tls.Certificate) error {
	switch now := p.now(); {
	case now.Before(c.Leaf.NotBefore):
		return fmt.Errorf("certificate %s is not valid before %s", p.files[0], c.Leaf.NotBefore.Format(time.RFC3339))
	case now.After(c.Leaf.NotAfter):
		return fmt.Errorf("certificate %s has expired at %s", p.files[0], c.Leaf.NotAfter.Format(time.RFC3339))
	}
	return nil
}

// newAuthorities returns the source for a CA file.
func newAuthorities(file string) *source[*x509.CertPool] {
	return &source[*x509.CertPool]{
		files: []string{file},
		parse: func(contents [][]byte) (*x509.CertPool, error) {
			pool := x509.NewCertPool()
			if !pool.AppendCertsFromPEM(contents[0]) {
				return nil, fmt.Errorf("certificate authorities %s: %w", file, errNoCertificate)
			}
			return pool, nil
		},
	}
}

var errNoCertificate = errors.New("the file holds no PEM certificate")
