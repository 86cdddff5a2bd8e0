package lab

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"time"
)

// authority signs the certificates of one lab.
type authority struct {
	folder      string // of its own certificate, ca.crt
	certificate *x509.Certificate
	key         *ecdsa.PrivateKey
	pool        *x509.CertPool
}

// keyPair are the PEM files of one certificate.
type keyPair struct{ CertFile, KeyFile string }

// newAuthority makes an authority for a day, and its ca.crt in the folder.
func newAuthority(folder string) (*authority, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("make the lab's CA: %w", err)
	}
	now := time.Now()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "grayfed lab"},
		NotBefore: now.Add(-time.Hour), NotAfter: now.Add(24 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("make the lab's CA: %w", err)
	}
	certificate, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("make the lab's CA: %w", err)
	}
	a := &authority{folder: folder, certificate: certificate, key: key, pool: x509.NewCertPool()}
	a.pool.AddCert(certificate)
	return a, writePEM(a.file(), "CERTIFICATE", der)
}

func (a *authority) file() string { return filepath.Join(a.folder, "ca.crt") }

// pair names the files of a certificate.
func (a *authority) pair(name string) keyPair {
	base := filepath.Join(a.folder, name)
	return keyPair{CertFile: base + ".crt", KeyFile: base + ".key"}
}

// issue writes a key, where there is none yet, and a certificate of it for some
// names and addresses: for servers and clients alike.
func (a *authority) issue(name string, notBefore, notAfter time.Time, hosts ...string) (keyPair, error) {
	files := a.pair(name)
	key, err := a.keyOf(files)
	if err != nil {
		return files, fmt.Errorf("certificate %s: %w", name, err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: name},
		NotBefore: notBefore, NotAfter: notAfter, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, host := range hosts {
		if address := net.ParseIP(host); address != nil {
			template.IPAddresses = append(template.IPAddresses, address)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.certificate, key.Public(), a.key)
	if err != nil {
		return files, fmt.Errorf("certificate %s: %w", name, err)
	}
	return files, writePEM(files.CertFile, "CERTIFICATE", der)
}

// keyOf keeps a key that is there: a new certificate alone is one file, which
// is replaced in one step.
func (a *authority) keyOf(files keyPair) (*ecdsa.PrivateKey, error) {
	if text, err := os.ReadFile(files.KeyFile); err == nil {
		block, _ := pem.Decode(text)
		if block == nil {
			return nil, fmt.Errorf("%s is no PEM", files.KeyFile)
		}
		return x509.ParseECPrivateKey(block.Bytes)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return nil, err
	}
	return key, writePEM(files.KeyFile, "EC PRIVATE KEY", der)
}

func writePEM(path, kind string, der []byte) error {
	return writeAtomically(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// writeAtomically writes a file in one step: who follows it reads no half of it.
func writeAtomically(path string, content []byte) error {
	part := path + ".part"
	if err := os.WriteFile(part, content, 0o600); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	if err := os.Rename(part, path); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}
