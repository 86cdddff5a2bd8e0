package config

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/federation"
)

// Certificate is a document that names a TLS certificate for listeners with tls.from_documents.
type Certificate struct {
	Name   string
	Hosts  []string // sorted, in lower case
	Secret string
}

func (doc *draft) readCertificate() {
	const rule = "host names, such as api.example.com or *.example.com"
	o, c := doc.spec, &Certificate{Name: doc.Name}
	validName := func(host string) bool {
		_, isIP := parseIP(host)
		return !isIP && validHost(strings.TrimPrefix(canonicalName(host), "*."))
	}
	o.texts("hosts", &c.Hosts, maxList).required(rule).notEmpty("no host", rule).check(validName, rule).
		doc("Server names (SNI) that get this certificate, which must be valid for them; *.example.com stands for one more label.")
	k := o.identifier("secret", &c.Secret).doc("Secret with the certificate, its chain and its private key, all in PEM.")
	for i, host := range c.Hosts {
		c.Hosts[i] = canonicalName(host)
	}
	c.Hosts = slices.Compact(slices.Sorted(slices.Values(c.Hosts)))
	doc.certificate, doc.secrets = c, []secretUse{{c.Secret, k.place()}}
}

// linkCertificate rejects a certificate for a host that another workspace has one for.
func (b *setBuilder) linkCertificate(doc *decoded) {
	for _, host := range doc.certificate.Hosts {
		label, domain, _ := strings.Cut(host, ".")
		for _, other := range b.hosts[domain] {
			if other.doc.workspace != doc.workspace && (label == other.label || label == "*" || other.label == "*") {
				b.problems.add(doc.name.problem(fmt.Sprintf("a certificate for %s, which overlaps certificate %s of workspace %s",
					host, federation.Quote(other.doc.Name), other.doc.workspace), "the certificates for a host in one workspace"))
				break
			}
		}
		b.hosts[domain] = append(b.hosts[domain], certifiedHost{label, doc})
	}
	b.set.Certificates = append(b.set.Certificates, doc.certificate)
}

// certifiedHost is the first label of a host, and its certificate.
type certifiedHost struct {
	label string
	doc   *decoded
}

// keyPair parses the value of the certificate's secret. The error says what is allowed.
func (c *Certificate) keyPair(value string) (*tls.Certificate, error) {
	pair, err := tls.X509KeyPair([]byte(value), []byte(value))
	if err != nil { // it may quote the value
		return nil, errors.New("a certificate and its private key, both in PEM")
	}
	for _, host := range c.Hosts {
		if pair.Leaf.VerifyHostname(host) != nil {
			return nil, fmt.Errorf("a certificate that is valid for %s; this one is for %.200s", host, cmp.Or(strings.Join(pair.Leaf.DNSNames, ", "), "no name"))
		}
	}
	return &pair, nil
}
