// Package mtls authenticates clients by the certificate that their listener has verified.
package mtls

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/identity"
)

type method struct {
	Options
	issuers []*x509.Certificate
	judged  *auth.Cache[auth.Result] // by the certificate; chains differ between connections
}

// Describe implements [auth.Method].
func (*method) Describe() auth.Description { return auth.Description{} }

// Authenticate implements [auth.Method].
func (m *method) Authenticate(r *filter.Request) auth.Result {
	switch state := r.Conn.TLS; {
	case state == nil:
		return auth.Result{Reason: "the connection has no TLS, and so no client certificate"}
	case len(state.VerifiedChains) == 0 && !r.Conn.CertificateRequested:
		return auth.Result{Reason: "the listener asks for no client certificates; set its tls.client_auth and tls.client_ca_file"}
	case len(state.VerifiedChains) == 0:
		return auth.Result{Reason: "the client sent no certificate"}
	}
	chains, now := r.Conn.TLS.VerifiedChains, time.Now()
	if reason := m.checkChains(chains, now); reason != "" {
		return auth.Result{Outcome: auth.Invalid, Reason: reason}
	}
	leaf := chains[0][0]
	result, ok := m.judged.Get(exchange.View(leaf.Raw), now)
	if !ok {
		result = m.judge(leaf)
		m.judged.Put(exchange.View(leaf.Raw), result, result.Identity.Size()+len(result.Reason), leaf.NotAfter)
	}
	return result
}

// checkChains returns why none of the chains counts now, or "". A connection may outlast its certificates.
func (m *method) checkChains(chains [][]*x509.Certificate, now time.Time) (reason string) {
	reason = "the certificate is not issued by a CA in ca"
	for _, chain := range chains {
		// The client's own certificate can be an issuer only if the listener trusts it directly.
		if m.CA.Name != "" && !slices.ContainsFunc(chain[min(1, len(chain)-1):], m.isIssuer) {
			continue
		}
		if !slices.ContainsFunc(chain, func(c *x509.Certificate) bool { return now.After(c.NotAfter) }) {
			return ""
		}
		reason = "the certificate or its issuer has expired since the handshake"
	}
	return reason
}

// isIssuer compares name and key, which stay the same when a CA's certificate is renewed.
func (m *method) isIssuer(c *x509.Certificate) bool {
	return slices.ContainsFunc(m.issuers, func(issuer *x509.Certificate) bool {
		return bytes.Equal(issuer.RawSubjectPublicKeyInfo, c.RawSubjectPublicKeyInfo) && bytes.Equal(issuer.RawSubject, c.RawSubject)
	})
}

func (m *method) judge(c *x509.Certificate) auth.Result {
	subject, uris, addresses := distinguishedName(c.RawSubject), texts(c.URIs), texts(c.IPAddresses)
	sub := cmp.Or(
		find(uris, m.URIs, matchesURI), find(c.DNSNames, m.DNSNames, matchesDNSName), find(c.EmailAddresses, m.Emails, matchesEmail),
		find(addresses, m.IPAddresses, matchesAddress), find([]string{subject}, m.Subjects, func(a, b string) bool { return a == b }),
	)
	names := slices.Concat(uris, c.DNSNames, c.EmailAddresses, addresses, []string{subject})
	if !m.listsNames() {
		sub = cmp.Or(names...)
	}
	if sub == "" {
		return auth.Result{Outcome: auth.Forbidden, Reason: fmt.Sprintf("no name of the certificate is allowed: %.500s", strings.Join(names, "; "))}
	}
	claims := map[string]any{
		"sub": sub, "subject": subject, "issuer": distinguishedName(c.RawIssuer), "common_name": c.Subject.CommonName,
		"serial": c.SerialNumber.Text(16), "sha256": fmt.Sprintf("%x", sha256.Sum256(c.Raw)),
	}
	for name, list := range map[string][]string{
		"uris": uris, "dns_names": c.DNSNames, "emails": c.EmailAddresses, "ip_addresses": addresses,
		"organizations": c.Subject.Organization, "organizational_units": c.Subject.OrganizationalUnit,
	} {
		if len(list) > 0 {
			claims[name] = list
		}
	}
	id, _ := identity.New(claims) // strings can always be encoded
	return auth.Result{Outcome: auth.Accepted, Identity: id}
}

// distinguishedName formats a name by RFC 2253. [pkix.Name] would sort its parts and drop
// a repeated CN, so that different names look the same.
func distinguishedName(raw []byte) string {
	var name pkix.RDNSequence
	if _, err := asn1.Unmarshal(raw, &name); err != nil {
		return ""
	}
	return name.String()
}

func texts[T fmt.Stringer](values []T) (all []string) {
	for _, value := range values {
		all = append(all, value.String())
	}
	return all
}

// find returns the first name that a pattern matches, or "".
func find[P any](names []string, patterns []P, matches func(pattern P, name string) bool) string {
	for _, name := range names {
		if slices.ContainsFunc(patterns, func(pattern P) bool { return matches(pattern, name) }) {
			return name
		}
	}
	return ""
}

func matchesURI(pattern, uri string) bool {
	prefix, isWild := strings.CutSuffix(pattern, "*")
	rest, isBelow := strings.CutPrefix(uri, prefix)
	return pattern == uri || isWild && isBelow && rest != "" && !strings.Contains(rest, "%") && !strings.Contains("/"+rest+"/", "/../")
}

func matchesDNSName(pattern, name string) bool {
	if domain, isWild := strings.CutPrefix(pattern, "*."); isWild {
		label, rest, _ := strings.Cut(name, ".")
		return label != "" && exchange.EqualFold(domain, rest)
	}
	return exchange.EqualFold(pattern, name)
}

func matchesEmail(pattern, email string) bool {
	wantedUser, wantedDomain, _ := strings.Cut(pattern, "@")
	user, domain, _ := strings.Cut(email, "@")
	return (wantedUser == "*" || wantedUser == user) && exchange.EqualFold(wantedDomain, domain)
}

func matchesAddress(network netip.Prefix, address string) bool {
	addr, _ := netip.ParseAddr(address)
	return network.Contains(addr)
}
