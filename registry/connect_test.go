package registry

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"log/slog"
	"math/big"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"

	"github.com/grayfed/grayfed/edge/certs"
	"github.com/grayfed/grayfed/registry/etcd"
	"github.com/grayfed/grayfed/registry/etcdtest"
)

// A user's client is made while etcd is down, and works once it is back.
func TestConnectWithUserDoesNotWaitForEtcd(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	// To check passwords at the default cost takes seconds under the race detector.
	server := startEtcd(t, t.TempDir(), func(c *embed.Config) { c.BcryptCost = 4 })
	t.Cleanup(server.Close)
	admin := connect(t, etcdtest.Address(server))
	for _, step := range []func() error{
		func() error { _, err := admin.UserAdd(ctx, "root", "s3cret"); return err },
		func() error { _, err := admin.UserGrantRole(ctx, "root", "root"); return err },
		func() error { _, err := admin.AuthEnable(ctx); return err },
	} {
		if err := step(); err != nil {
			t.Fatal(err)
		}
	}
	g := newGate(t, etcdtest.Address(server))
	g.shut()
	o := etcd.Options{Endpoints: []string{"http://" + g.addr()}, Username: "root", Password: password("s3cret")}
	client, err := etcd.Connect(o)
	if err != nil {
		t.Fatalf("without etcd: %v", err)
	}
	t.Cleanup(func() { _ = client.Close() })
	g.reopen(etcdtest.Address(server))

	r := newRigAt(t, etcdtest.Address(server))
	a := r.node("a", "az1", "east", func(o *Options) { o.Client = client })
	a.run()
	eventually(t, "registered and synced", func() bool { s := a.Status(); return s.Registered && s.Synced })
	a.put(instance("u1", "az1"))
	eventually(t, "watched", a.has("u1"))

	o.Password = password("wrong")
	stranger, err := etcd.Connect(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = stranger.Close() })
	if _, err := stranger.Get(ctx, "x"); err == nil {
		t.Error("a wrong password was let in")
	}
}

func password(text string) func() (string, error) {
	return func() (string, error) { return text, nil }
}

func TestChangedPasswordIsReadAgain(t *testing.T) {
	t.Parallel()
	server := startEtcd(t, t.TempDir(), nil)
	t.Cleanup(server.Close)
	admin := connect(t, etcdtest.Address(server))
	ctx := t.Context()
	for _, step := range []func() error{
		func() error { _, err := admin.UserAdd(ctx, "root", "before"); return err },
		func() error { _, err := admin.UserGrantRole(ctx, "root", "root"); return err },
		func() error { _, err := admin.AuthEnable(ctx); return err },
	} {
		if err := step(); err != nil {
			t.Fatal(err)
		}
	}
	now := "before"
	client, err := etcd.Connect(etcd.Options{
		Endpoints: []string{"http://" + etcdtest.Address(server)}, Username: "root", Password: func() (string, error) { return now, nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	if _, err := client.UserChangePassword(ctx, "root", "after"); err != nil {
		t.Fatal(err)
	}
	now = "after"
	if _, err := client.Get(ctx, "x"); err != nil {
		t.Error(err)
	}
}

// While one member of three stands still, writes reach the others in time.
func TestWritesLeaveASilentMember(t *testing.T) {
	t.Parallel()
	members := startCluster(t, func(*embed.Config) {})
	var endpoints []string
	for _, m := range members {
		endpoints = append(endpoints, "http://"+m.clients.addr())
	}
	client, err := etcd.Connect(etcd.Options{Endpoints: endpoints})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	r := newRigAt(t, members[0].clients.addr())
	r.raw.SetEndpoints(endpoints...)
	a := r.start("a", "az1", "east", lasting, func(o *Options) { o.Client, o.Timing.Write = client, 9*time.Second })
	a.put(instance("u0", "az1"))
	r.mark()
	members[1].clients.silence()
	for _, id := range []string{"u1", "u2", "u3"} {
		if i := a.put(instance(id, "az1")); i.Revision == 0 {
			t.Errorf("%s is queued", id)
		}
	}
	// This client does not limit its calls: one to the silent member would never end.
	eventually(t, "no call goes to the silent member", func() bool {
		etcd.ReconnectSilent(r.raw)
		for range members {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			_, err := r.raw.Get(ctx, "x")
			cancel()
			if err != nil {
				return false
			}
		}
		return true
	})
}

// A client certificate that has expired is replaced while the edge runs, and so is
// etcd's authority.
func TestCertificatesForEtcdChange(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	etcds, edges := newAuthority(t, filepath.Join(dir, "etcd-ca.pem")), newAuthority(t, filepath.Join(dir, "edge-ca.pem"))
	serverCert, serverKey := filepath.Join(dir, "etcd.pem"), filepath.Join(dir, "etcd.key")
	etcds.issue(serverCert, serverKey, "127.0.0.1", time.Hour)
	server := startEtcd(t, t.TempDir(), func(c *embed.Config) {
		secure := []url.URL{{Scheme: "https", Host: "127.0.0.1:0"}}
		c.ListenClientUrls, c.AdvertiseClientUrls = secure, secure
		c.ClientTLSInfo.CertFile, c.ClientTLSInfo.KeyFile = serverCert, serverKey
		c.ClientTLSInfo.TrustedCAFile, c.ClientTLSInfo.ClientCertAuth = edges.file, true
	})
	t.Cleanup(server.Close)

	caFile, pair := filepath.Join(dir, "ca.pem"), certs.Pair{CertFile: filepath.Join(dir, "edge.pem"), KeyFile: filepath.Join(dir, "edge.key")}
	edges.issue(pair.CertFile, pair.KeyFile, "127.0.0.1", -time.Minute)
	newAuthority(t, caFile)
	readFiles := func() *certs.Client {
		files, err := certs.NewClient(certs.ClientOptions{Name: "etcd", CAFile: caFile, Pair: pair, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		return files
	}
	newClient := func(files *certs.Client) *clientv3.Client {
		client, err := etcd.Connect(etcd.Options{Endpoints: []string{"https://" + etcdtest.Address(server)}, TLS: files.Config})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = client.Close() })
		return client
	}
	files := readFiles()
	client := newClient(files)
	refused := func(why string) {
		t.Helper()
		// A handshake of the client above may have begun before the last change, and leave a
		// session behind.
		if _, err := newClient(readFiles()).Get(shortly(t), "x"); err == nil {
			t.Errorf("connected with %s", why)
		}
	}
	if _, err := client.Get(shortly(t), "x"); err == nil {
		t.Error("connected with an authority that is not etcd's")
	}
	if err := os.Rename(etcds.file, caFile); err != nil {
		t.Fatal(err)
	}
	files.Reload()
	refused("an expired certificate")
	etcds.issue(serverCert, serverKey, "127.0.0.2", time.Hour)
	edges.issue(pair.CertFile, pair.KeyFile, "127.0.0.1", time.Hour)
	files.Reload()
	refused("an etcd whose certificate is for another address")
	etcds.issue(serverCert, serverKey, "127.0.0.1", time.Hour)
	eventually(t, "connected", func() bool {
		_, err := client.Get(shortly(t), "x")
		return err == nil
	})
}

// authority issues certificates. Its own is in file.
type authority struct {
	t    *testing.T
	file string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newAuthority(t *testing.T, file string) *authority {
	t.Helper()
	a := &authority{t: t, file: file, key: newKey(t), cert: &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: file}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), KeyUsage: x509.KeyUsageCertSign,
	}}
	a.sign(a.cert, a.key, file)
	return a
}

func newKey(t *testing.T) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// issue writes a certificate for an IP address that expires after a time, and its key.
func (a *authority) issue(certFile, keyFile, address string, life time.Duration) {
	a.t.Helper()
	key := newKey(a.t)
	a.sign(&x509.Certificate{
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: address},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(life),
		IPAddresses: []net.IP{net.ParseIP(address)}, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, key, certFile)
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		a.t.Fatal(err)
	}
	writePEM(a.t, keyFile, "EC PRIVATE KEY", der)
}

func (a *authority) sign(cert *x509.Certificate, key *ecdsa.PrivateKey, file string) {
	a.t.Helper()
	der, err := x509.CreateCertificate(rand.Reader, cert, a.cert, &key.PublicKey, a.key)
	if err != nil {
		a.t.Fatal(err)
	}
	writePEM(a.t, file, "CERTIFICATE", der)
}

func writePEM(t *testing.T, file, kind string, der []byte) {
	t.Helper()
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
}
