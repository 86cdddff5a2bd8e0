package lab

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"
)

// authority issues the certificates of one lab. They all share the key in leaf.key, so a renewal
// replaces a single file.
type authority struct {
	folder       string
	certificate  *x509.Certificate
	key, leafKey *ecdsa.PrivateKey
	pool         *x509.CertPool
}

// newAuthority creates an authority that is valid for a day, and writes ca.crt and leaf.key.
func newAuthority(folder string) (a *authority, err error) {
	a = &authority{folder: folder, pool: x509.NewCertPool()}
	if a.key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
		return nil, err
	}
	if a.leafKey, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "grayfed lab"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, a.key.Public(), a.key)
	if err != nil {
		return nil, err
	}
	if a.certificate, err = x509.ParseCertificate(der); err != nil {
		return nil, err
	}
	a.pool.AddCert(a.certificate)
	leafKey, err := x509.MarshalECPrivateKey(a.leafKey)
	return a, errors.Join(err, a.writePEM("ca.crt", "CERTIFICATE", der), a.writePEM("leaf.key", "EC PRIVATE KEY", leafKey))
}

// issue writes NAME.crt, a server and client certificate for an IP address and DNS names.
func (a *authority) issue(name string, notBefore, notAfter time.Time, ip string, dnsNames ...string) error {
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, IPAddresses: []net.IP{net.ParseIP(ip)}, DNSNames: dnsNames,
		NotBefore: notBefore, NotAfter: notAfter, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.certificate, a.leafKey.Public(), a.key)
	if err != nil {
		return fmt.Errorf("issue certificate %s: %w", name, err)
	}
	return a.writePEM(name+".crt", "CERTIFICATE", der)
}

func (a *authority) writePEM(file, kind string, der []byte) error {
	return writeAtomically(filepath.Join(a.folder, file), pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// writeAtomically writes a private file so that a reader never sees a part of it.
func writeAtomically(path string, content []byte) error {
	if err := os.WriteFile(path+".part", content, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".part", path)
}
