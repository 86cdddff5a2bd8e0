package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"time"
)

// cipherSuite is used by all proxies. Go's servers prefer it and cannot be configured.
const cipherSuite = tls.TLS_AES_128_GCM_SHA256

// protocol is what clients speak to a proxy. Proxies always speak HTTP/1.1 to the origins.
type protocol struct{ TLS, HTTP2 bool }

func (p protocol) String() string {
	return map[protocol]string{{}: "h1", {TLS: true}: "h1 over TLS", {TLS: true, HTTP2: true}: "h2 over TLS", {HTTP2: true}: "h2c"}[p]
}

// Scheme returns the URL scheme.
func (p protocol) Scheme() string {
	if p.TLS {
		return "https"
	}
	return "http"
}

// only returns the setting that restricts net/http to p.
func (p protocol) only() *http.Protocols {
	var only http.Protocols
	only.SetHTTP1(!p.HTTP2)
	only.SetHTTP2(p.HTTP2 && p.TLS)
	only.SetUnencryptedHTTP2(p.HTTP2 && !p.TLS)
	return &only
}

// check returns an error if a response came over another protocol or cipher suite.
func (p protocol) check(r *http.Response) error {
	if got := (protocol{TLS: r.TLS != nil, HTTP2: r.ProtoMajor == 2}); got != p {
		return fmt.Errorf("the proxy speaks %s, want %s", got, p)
	}
	if p.TLS && (r.TLS.Version != tls.VersionTLS13 || r.TLS.CipherSuite != cipherSuite) {
		return fmt.Errorf("the proxy chose %s with %s, want TLS 1.3 with %s",
			tls.VersionName(r.TLS.Version), tls.CipherSuiteName(r.TLS.CipherSuite), tls.CipherSuiteName(cipherSuite))
	}
	return nil
}

// certificate is served by all proxies of a run.
type certificate struct {
	PairFile string // PEM with the certificate and its key
	roots    *x509.CertPool
}

// newCertificate writes a self-signed P-256 certificate for loadHost and 127.0.0.1.
func newCertificate(file string) (certificate, error) {
	c := certificate{PairFile: file, roots: x509.NewCertPool()}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return c, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: loadHost}, DNSNames: []string{loadHost}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(30 * 24 * time.Hour),
	}
	der, certErr := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	keyDER, keyErr := x509.MarshalPKCS8PrivateKey(key)
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	c.roots.AppendCertsFromPEM(text)
	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})...)
	return c, errors.Join(certErr, keyErr, os.WriteFile(file, text, 0o600))
}
