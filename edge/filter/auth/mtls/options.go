package mtls

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/netip"
	"regexp"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/federation"
)

// Options are the settings of mtls. A certificate needs one name that is listed.
type Options struct {
	URIs        []string       `key:"uris" doc:"Allowed URI SANs, such as SPIFFE IDs; a final /* stands for every path below."`
	DNSNames    []string       `key:"dns_names" doc:"Allowed DNS SANs; a leading *. stands for one label."`
	Emails      []string       `key:"emails" doc:"Allowed email SANs; a leading *@ stands for every user."`
	IPAddresses []netip.Prefix `key:"ip_addresses" doc:"Allowed IP SANs, as addresses or networks."`
	Subjects    []string       `key:"subjects" doc:"Allowed subjects, written as in RFC 2253, such as CN=billing,O=Example."`
	CA          filter.Secret  `key:"ca" otherwise:"every CA of the listener" doc:"Secret with CA certificates, one of which must be in the client's chain."`
}

var _ auth.MethodConfig = Options{}

func (o *Options) listsNames() bool {
	return len(o.URIs)+len(o.DNSNames)+len(o.Emails)+len(o.IPAddresses)+len(o.Subjects) > 0
}

// Build implements [auth.MethodConfig].
func (o Options) Build(auth.Env) (auth.Method, error) {
	m := &method{Options: o, judged: auth.NewCache[auth.Result](16 << 20)}
	var wrong federation.FieldErrors
	if !o.listsNames() && o.CA.Name == "" {
		wrong.Add("subjects", "no names and no ca", "at least one of uris, dns_names, emails, ip_addresses, subjects and ca")
	}
	check := func(key string, patterns []string, syntax, allowed string) {
		valid := regexp.MustCompile(syntax)
		for i, pattern := range patterns {
			if !valid.MatchString(pattern) {
				wrong.Add(fmt.Sprintf("%s[%d]", key, i), federation.Quote(pattern), allowed)
			}
		}
	}
	check("uris", o.URIs, `^[a-z][a-z0-9+.-]*:[^* ]*[^*/ ](/|/\*)?$`, "a URI, which may end with /*")
	check("dns_names", o.DNSNames, `^(\*\.)?[\w-]+(\.[\w-]+)*$`, "a DNS name, which may begin with *.")
	check("emails", o.Emails, `^(\*|[^*@]+)@[\w.-]+$`, "USER@DOMAIN or *@DOMAIN")
	check("subjects", o.Subjects, `^[A-Z0-9.]+=(\\.|[^\\,])+(,[A-Z0-9.]+=(\\.|[^\\,])+)*$`, "a subject such as CN=billing,O=Example, without spaces around = and commas")
	for block, rest := pem.Decode([]byte(o.CA.Value)); block != nil; block, rest = pem.Decode(rest) {
		issuer, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			m.issuers = nil
			break
		}
		m.issuers = append(m.issuers, issuer)
	}
	if o.CA.Loaded && m.issuers == nil {
		wrong.Add("ca", "something else in "+federation.Quote(o.CA.Name), "certificates in PEM")
	}
	return m, wrong.Err()
}
