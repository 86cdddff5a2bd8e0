// Package jwt authenticates requests by JSON Web Tokens, as RFC 7515, 7519 and 8725 say.
package jwt

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/federation"
)

// Options are the settings of the method jwt.
type Options struct {
	Issuer      string   `key:"issuer" doc:"Value that the claim iss must have; needed unless any_issuer is set."`
	AnyIssuer   bool     `key:"any_issuer" doc:"Accepts every iss, and none."`
	Audiences   []string `key:"audiences" doc:"Values of which the claim aud must have one; needed unless any_audience is set."`
	AnyAudience bool     `key:"any_audience" doc:"Accepts every aud, and none, so also the tokens that the issuer made for others."`

	URL     string        `key:"jwks_url" otherwise:"found by OpenID discovery from issuer" doc:"URL of the issuer's JWK set, with TLS unless it is on loopback."`
	CA      filter.Secret `key:"ca" otherwise:"the system's CAs" doc:"Secret with the CA certificates of the issuer's server."`
	Refresh time.Duration `key:"refresh" default:"5m" min:"1s" max:"24h" doc:"Longest time between two fetches of the JWK set."`
	File    filter.Secret `key:"jwks_file" doc:"Secret with a JWK set or with public keys in PEM, instead of a URL."`

	Algorithms []string      `key:"algorithms" otherwise:"each key's own alg; without one RS256, HS256 or that of its curve" doc:"Allowed signature algorithms; a key without an alg of its own is pinned to the first that fits it."`
	Types      []string      `key:"types" otherwise:"JWT, JOSE, at+jwt, or no typ" doc:"Values of which the header typ must be one, such as at+jwt."`
	Leeway     time.Duration `key:"leeway" default:"1m" min:"0s" max:"10m" doc:"Tolerance for clocks that differ, for exp, nbf and iat."`
	Required   []string      `key:"required_claims" doc:"Claims that must be present and not empty, in addition to exp."`

	Header     string `key:"header" default:"Authorization" doc:"Header with the token; Authorization needs the scheme Bearer, and any other header may have it."`
	Cookie     string `key:"cookie" doc:"Cookie that may have the token instead."`
	Query      string `key:"query" doc:"Query parameter that may have the token instead; the upstream never gets it."`
	StripToken bool   `key:"strip_token" doc:"Removes the token from the request that the upstream gets."`
	CacheMiB   int    `key:"cache_mib" default:"64" min:"0" max:"4096" doc:"Most memory for verified tokens, in MiB; 0 checks the signature of each request."`
}

var _ auth.MethodConfig = Options{}

// Build implements [auth.MethodConfig].
func (o Options) Build(env auth.Env) (auth.Method, error) {
	if o.Header == "" {
		o.Header = "Authorization"
	}
	if err := o.validate(); err != nil {
		return nil, err
	}
	keys, err := o.keys(env)
	if err != nil {
		return nil, err
	}
	m := &method{
		options: o,
		verifier: NewVerifier(VerifierOptions{
			Keys: keys, Issuer: o.Issuer, AnyIssuer: o.AnyIssuer, Audiences: o.Audiences, AnyAudience: o.AnyAudience,
			Algorithms: o.Algorithms, Types: o.Types, Leeway: o.Leeway, Required: o.Required,
		}),
		cache:  auth.NewCache[cached](o.CacheMiB << 20),
		misses: metricsOf(env.Host).cacheMisses.WithLabelValues(env.Name),
	}
	if exchange.EqualFold(o.Header, "Authorization") {
		m.scheme = "Bearer"
	}
	return m, nil
}

func (o Options) keys(env auth.Env) (*KeySet, error) {
	if o.File.Name == "" {
		return SharedKeySet(env, o.URL, o.Issuer, o.CA, o.Refresh)
	}
	if !o.File.Loaded {
		return fixedKeys(nil), nil
	}
	allowed := o.Algorithms
	if len(allowed) == 0 {
		allowed = algorithms
	}
	keys, err := parseKeyFile([]byte(o.File.Value), allowed)
	if err != nil {
		field := "jwks_file"
		if errors.Is(err, errNoAlgorithm) {
			field = "algorithms"
		}
		return nil, federation.FieldErrors{{
			Field: field, Found: fmt.Sprintf("%s, in which %v", federation.Quote(o.File.Name), err),
			Allowed: "a JWK set or public keys in PEM, each with an algorithm that fits it",
		}}
	}
	return fixedKeys(keys), nil
}

func (o Options) validate() error {
	var wrong federation.FieldErrors
	if (o.Issuer == "") != o.AnyIssuer {
		wrong.Add("issuer", neitherOrBoth(o.AnyIssuer, "issuer", "any_issuer"), "the tokens' iss, or else any_issuer: true")
	}
	if (len(o.Audiences) == 0) != o.AnyAudience {
		wrong.Add("audiences", neitherOrBoth(o.AnyAudience, "audiences", "any_audience"), "the names of this API in the tokens' aud, or else any_audience: true")
	}
	switch {
	case o.File.Name != "" && o.URL != "":
		wrong.Add("jwks_file", "jwks_file and jwks_url", "one of them")
	case o.File.Name != "" && o.CA.Name != "":
		wrong.Add("ca", "ca with jwks_file", "ca only for keys from a URL")
	case o.URL != "" && !filter.IsSecureURL(o.URL):
		wrong.Add("jwks_url", federation.Quote(o.URL), filter.SecureURLRule)
	case o.File.Name != "" || o.URL != "":
	case o.AnyIssuer:
		wrong.Add("any_issuer", "no keys", "jwks_url or jwks_file")
	case o.Issuer != "" && (!filter.IsSecureURL(o.Issuer) || strings.Contains(o.Issuer, "?")):
		wrong.Add("issuer", federation.Quote(o.Issuer)+" without jwks_url or jwks_file", "for discovery "+filter.SecureURLRule+", without a query")
	}
	for i, algorithm := range o.Algorithms {
		if field := fmt.Sprintf("algorithms[%d]", i); !slices.Contains(algorithms, algorithm) {
			wrong.Add(field, federation.Quote(algorithm), strings.Join(algorithms, ", "))
		} else if strings.HasPrefix(algorithm, "HS") && o.File.Name == "" {
			wrong.Add(field, algorithm+" with keys from a URL, which are public", "HMAC only with jwks_file")
		}
	}
	for i, list := range [][]string{o.Audiences, o.Types, o.Required} {
		if slices.Contains(list, "") {
			wrong.Add([]string{"audiences", "types", "required_claims"}[i], "an empty item", "names")
		}
	}
	if rule := filter.HeaderRule(o.Header); rule != "" {
		wrong.Add("header", federation.Quote(o.Header), rule)
	} else if exchange.EqualFold(o.Header, "Cookie") {
		wrong.Add("header", federation.Quote(o.Header), "another header; the key cookie names a cookie")
	}
	if o.Cookie != "" && !codec.IsToken(o.Cookie) {
		wrong.Add("cookie", federation.Quote(o.Cookie), "the name of a cookie")
	}
	if o.Query != "" && (!codec.IsToken(o.Query) || strings.ContainsAny(o.Query, "#%&+")) {
		wrong.Add("query", federation.Quote(o.Query), "the name of a parameter, such as access_token")
	}
	return wrong.Err()
}

func neitherOrBoth(both bool, a, b string) string {
	if both {
		return a + " and " + b
	}
	return "no " + a
}
