package mtls

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"net"
	"net/netip"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	. "github.com/grayfed/grayfed/edge/filter/auth/methodtest"
)

type holder struct {
	chain []*x509.Certificate
	key   ed25519.PrivateKey
}

// issue signs a certificate. The zero holder makes a root.
func (h holder) issue(t *testing.T, c x509.Certificate, lifetime time.Duration) holder {
	public, key, _ := ed25519.GenerateKey(nil)
	c.NotAfter = time.Now().Add(lifetime)
	parent := &c
	if h.key == nil {
		h.key = key
	} else {
		parent = h.chain[0]
	}
	der, err := x509.CreateCertificate(rand.Reader, &c, parent, public, h.key)
	if err != nil {
		t.Fatal(err)
	}
	parsed, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return holder{append([]*x509.Certificate{parsed}, h.chain...), key}
}

func (h holder) request() *filter.Request {
	r := Request("")
	r.Conn.TLS = &tls.ConnectionState{PeerCertificates: h.chain, VerifiedChains: [][]*x509.Certificate{h.chain}}
	return r
}

func (h holder) secret() filter.Secret {
	return Secret(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: h.chain[0].Raw})))
}

func named(name string) x509.Certificate {
	return x509.Certificate{Subject: pkix.Name{CommonName: name}}
}

func TestNames(t *testing.T) {
	root := holder{}.issue(t, named("root"), time.Hour)
	m := Build(t, Options{
		URIs: []string{"spiffe://td/ns/prod/*", "urn:one"}, DNSNames: []string{"*.svc.test", "api.test"}, Emails: []string{"*@staff.test", "ada@x.test"},
		IPAddresses: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8")}, Subjects: []string{"CN=billing,O=Example"},
	})
	kinds := map[string]func(*x509.Certificate, string){
		"uri":   func(c *x509.Certificate, s string) { u, _ := url.Parse(s); c.URIs = []*url.URL{u} },
		"dns":   func(c *x509.Certificate, s string) { c.DNSNames = []string{"first.test", s} },
		"email": func(c *x509.Certificate, s string) { c.EmailAddresses = []string{s} },
		"ip":    func(c *x509.Certificate, s string) { c.IPAddresses = []net.IP{net.ParseIP(s)} },
		"cn":    func(c *x509.Certificate, s string) { c.Subject.CommonName = s },
		"dn": func(c *x509.Certificate, s string) {
			for part := range strings.SplitSeq(s, ",") {
				key, value, _ := strings.Cut(part, "=")
				first := pkix.AttributeTypeAndValue{Type: asn1.ObjectIdentifier{2, 5, 4, map[string]int{"CN": 3, "O": 10}[key]}, Value: value}
				c.Subject.ExtraNames = append([]pkix.AttributeTypeAndValue{first}, c.Subject.ExtraNames...)
			}
		},
	}
	for allowed, names := range map[bool]string{
		true: `uri spiffe://td/ns/prod/sa/a uri urn:one dns a.SVC.test dns api.test email bob@staff.test email ada@X.test ip 10.1.2.3 dn CN=billing,O=Example`,
		false: `uri spiffe://td/ns/production/a uri spiffe://td/ns/prod/ uri spiffe://td/ns/prod/../dev uri spiffe://td/ns/prod/%2e%2e/dev uri urn:one:more
			dns a.b.svc.test dns svc.test dns xsvc.test dns *.test dns urn:one email a@staff.test.evil email bob@x.test email a@staff.test@evil ip 11.0.0.1
			cn api.test cn billing,O=Example dn CN=billing,CN=eve,O=Example dn O=Example,CN=billing dn CN=billing`,
	} {
		for words := strings.Fields(names); len(words) > 0; words = words[2:] {
			var c x509.Certificate
			kinds[words[0]](&c, words[1])
			got := m.Authenticate(root.issue(t, c, time.Hour).request())
			if allowed && got.Identity.Claim("sub") != words[1] || !allowed && got.Outcome != auth.Forbidden {
				t.Errorf("%v: got %+v with the subject %q", words[:2], got, got.Identity.Claim("sub"))
			}
		}
	}
}

func TestCANarrowsTheIssuer(t *testing.T) {
	root := holder{}.issue(t, named("root"), time.Hour)
	ours, namesake := root.issue(t, named("partners"), time.Hour), root.issue(t, named("partners"), time.Hour)
	m, client := Build(t, Options{CA: ours.secret()}), ours.issue(t, named("acme"), time.Hour)
	r := client.request()
	if id := m.Authenticate(r).Identity; id.Claim("sub") != "CN=acme" || id.Claim("issuer") != "CN=partners" || len(id.Claim("sha256")) != 64 {
		t.Errorf("got the claims %v", id.Map())
	}
	if n := testing.AllocsPerRun(10, func() { m.Authenticate(r) }); n > 0 {
		t.Errorf("%v allocations per request", n)
	}
	stranger := namesake.issue(t, named("acme"), time.Hour).request()
	stranger.Conn.TLS.PeerCertificates = append(stranger.Conn.TLS.PeerCertificates, ours.chain[0]) // anybody can send that
	if got := m.Authenticate(stranger); got.Outcome != auth.Invalid {
		t.Errorf("a client of another CA got %+v", got)
	}
	if got := Build(t, Options{CA: filter.Secret{Name: "unread"}}).Authenticate(r); got.Outcome != auth.Invalid {
		t.Errorf("without the secret's value: %+v", got)
	}
	if r.Conn.TLS.VerifiedChains = nil; m.Authenticate(r).Outcome != auth.Missing {
		t.Error("a certificate counts that nobody has verified")
	}
}

func TestCertificateExpiresDuringAConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := Build(t, Options{Subjects: []string{"CN=acme"}})
		for _, lifetimes := range [][2]time.Duration{{time.Hour, time.Minute}, {time.Minute, time.Hour}} {
			r := holder{}.issue(t, named("root"), lifetimes[0]).issue(t, named("acme"), lifetimes[1]).request()
			for _, want := range []auth.Outcome{auth.Accepted, auth.Invalid} {
				if got := m.Authenticate(r); got.Outcome != want {
					t.Errorf("%v: got %+v, want %v", lifetimes, got, want)
				}
				time.Sleep(2 * time.Minute)
			}
		}
	})
}

func TestInvalidSettings(t *testing.T) {
	for want, o := range map[string]Options{
		"no names": {}, "PEM": {CA: Secret("x")}, "uris[0]": {URIs: []string{"spiffe://td*"}}, "uris[1]": {URIs: []string{"a:b", "spiffe://*"}},
		"dns_names[0]": {DNSNames: []string{"*"}}, "emails[0]": {Emails: []string{"a"}}, "subjects[0]": {Subjects: []string{"CN=a, O=b"}},
	} {
		Rejected(t, o, want)
	}
}

func TestLogSaysWhyThereIsNoCertificate(t *testing.T) {
	m := Build(t, Options{Subjects: []string{"CN=acme"}})
	for want, conn := range map[string]*exchange.Conn{
		"no TLS": {}, "tls.client_auth": {TLS: new(tls.ConnectionState)}, "client sent no": {TLS: new(tls.ConnectionState), CertificateRequested: true},
	} {
		r := Request("")
		if r.Conn = conn; !strings.Contains(m.Authenticate(r).Reason, want) {
			t.Errorf("got %+v, want %q", m.Authenticate(r), want)
		}
	}
}
