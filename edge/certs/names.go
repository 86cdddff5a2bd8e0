package certs

import (
	"crypto/tls"
	"crypto/x509"
	"slices"
	"strings"
)

// names is an immutable index of certificates by server name (SNI).
type names struct {
	// byName has DNS names in lower case, exact or "*.example.com". Elliptic-curve certificates
	// come first: their signatures cost the server a fraction of RSA's.
	byName map[string][]*tls.Certificate
	// fallback is for clients that send no name or an unknown one.
	fallback []*tls.Certificate
}

// newNames indexes certificates. The first one and others for its name are the fallback.
func newNames(certificates []*tls.Certificate) *names {
	byName := make(map[string][]*tls.Certificate)
	for _, certificate := range certificates {
		for _, name := range certificate.Leaf.DNSNames {
			name = strings.ToLower(name)
			byName[name] = append(byName[name], certificate)
		}
	}
	n := sortedNames(byName)
	if len(certificates) == 0 {
		return n
	}
	n.fallback = certificates[:1]
	if own := certificates[0].Leaf.DNSNames; len(own) > 0 {
		n.fallback = n.byName[strings.ToLower(own[0])]
	}
	return n
}

func sortedNames(byName map[string][]*tls.Certificate) *names {
	n := &names{byName: make(map[string][]*tls.Certificate, len(byName))}
	for name, list := range byName {
		n.byName[name] = slices.SortedStableFunc(slices.Values(list), func(a, b *tls.Certificate) int { return keyRank(a) - keyRank(b) })
	}
	return n
}

func keyRank(c *tls.Certificate) int {
	if c.Leaf.PublicKeyAlgorithm == x509.RSA {
		return 1
	}
	return 0
}

// find returns the certificates for the exact server name, else for its wildcard, else nil.
func (n *names) find(serverName string) []*tls.Certificate {
	name := strings.ToLower(strings.TrimSuffix(serverName, "."))
	list := n.byName[name]
	if dot := strings.IndexByte(name, '.'); list == nil && dot > 0 {
		list = n.byName["*"+name[dot:]]
	}
	return list
}

// pick returns the first certificate whose key type the client supports, or nil if there are none.
func pick(list []*tls.Certificate, hello *tls.ClientHelloInfo) *tls.Certificate {
	if len(list) == 0 {
		return nil // the client gets the alert unrecognized_name
	}
	if len(list) > 1 {
		// The name is already matched. Only check which key types the client supports.
		nameless := *hello
		nameless.ServerName = ""
		for _, certificate := range list {
			if nameless.SupportsCertificate(certificate) == nil {
				return certificate
			}
		}
	}
	return list[0] // the handshake fails if the client cannot verify it
}
