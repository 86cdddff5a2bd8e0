package consultest

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Files are the paths of PEM files.
type Files struct {
	CA, ServerCert, ServerKey, ClientCert, ClientKey string
}

// Issue creates an authority, a client certificate, and a server certificate for the given
// addresses and for the name that Consul expects.
func Issue(t testing.TB, addresses ...string) (f Files) {
	t.Helper()
	dir := t.TempDir()
	write := func(name, kind string, der []byte) string {
		path := filepath.Join(dir, name)
		check(t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
		return path
	}
	authority := &x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	var authorityKey *ecdsa.PrivateKey
	issue := func(name string, c *x509.Certificate) (certFile, keyFile string) {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		check(t, err)
		authorityKey = cmp.Or(authorityKey, key) // the first certificate signs itself
		c.Subject.CommonName, c.NotBefore, c.NotAfter = name, time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour)
		der, err := x509.CreateCertificate(rand.Reader, c, authority, key.Public(), authorityKey)
		check(t, err)
		pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
		check(t, err)
		return write(name+".pem", "CERTIFICATE", der), write(name+"-key.pem", "PRIVATE KEY", pkcs8)
	}
	leaf := &x509.Certificate{
		DNSNames: []string{"server.dc1.consul"}, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, address := range addresses {
		leaf.IPAddresses = append(leaf.IPAddresses, net.ParseIP(address))
	}
	f.CA, _ = issue("ca", authority)
	f.ServerCert, f.ServerKey = issue("server", leaf)
	f.ClientCert, f.ClientKey = issue("client", leaf)
	return f
}
