package jwt

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/filter/auth/authtest"
	"github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

func protectedBy(o Options) []filter.Config {
	version := o.Leeway.String() // the only setting that a test changes
	return []filter.Config{auth.Options{Any: []string{"sso"}, Authenticators: []*auth.Authenticator{{Name: "sso", Method: o, Version: version}}}}
}

func configure(rig *gatewaytest.Rig, o Options) {
	c := gatewaytest.UsersConfig(federation.Permissive)
	c.Routes[0].Filters = protectedBy(o)
	rig.Configure(c)
}

func newRig(t *testing.T, o Options) (*gatewaytest.Rig, *gatewaytest.Origin) {
	rig := gatewaytest.NewRig(t, nil)
	origins := rig.Stage(gatewaytest.Backend{ID: "a", Zone: "az1", Version: "v1", Script: gatewaytest.Answering("a")})
	configure(rig, o)
	return rig, origins["a"]
}

const path = "/api/v1/users/17"

func TestRealProvider(t *testing.T) {
	provider := authtest.NewProvider(t, authtest.Options{TLS: true})
	bearer := "Authorization: Bearer " + provider.AccessToken("alice", "openid")
	o := Options{Issuer: provider.Issuer, Audiences: []string{authtest.ClientID}, CacheMiB: 1, Leeway: time.Minute}

	untrusting, _ := newRig(t, o)
	untrusting.Ask("GET", path, bearer).Expect(t, 503, "auth-unavailable")

	o.CA = filter.Secret{Name: "ca", Value: provider.CA, Loaded: true}
	rig, origin := newRig(t, o)
	// A request waits only fetchWait for the keys, and a busy machine may take longer.
	gatewaytest.Eventually(t, "the token is accepted", func() bool { return rig.Ask("GET", path, bearer).StatusCode == http.StatusOK })
	if got := gatewaytest.Field(origin.Last(), "X-User-ID"); got != "alice" {
		t.Errorf("X-User-ID is %q", got)
	}

	provider.Intercept(authtest.Down)
	o.Leeway *= 2
	configure(rig, o)
	rig.Ask("GET", path, bearer).Expect(t, 200, "")
	rig.Ask("GET", path, bearer+"AAAA").Expect(t, 401, "invalid-credentials")
	gatewaytest.Eventually(t, "the log has the reason", func() bool { return strings.Contains(rig.Log.String(), string(ErrSignature)) })
}

func TestPlacesOfTheToken(t *testing.T) {
	s := newSigner("key-1", "HS256")
	expand := strings.NewReplacer("GOOD", s.token(), "BAD", s.impostor().token()).Replace
	everywhere := func(o *Options) { o.Cookie, o.Query = "token", "access_token" }
	for _, c := range []struct {
		name           string
		change         func(*Options)
		query, fields  string
		status         int
		passed, hidden string // in the upstream's request
	}{
		{name: "header", fields: "authorization: bEARER  GOOD", status: 200, passed: "GOOD"},
		{name: "nothing", status: 401},
		{name: "no scheme", fields: "Authorization: GOOD", status: 401},
		{name: "two headers", fields: "Authorization: Bearer GOOD|Authorization: Bearer BAD", status: 400},
		{name: "places that are off", query: "?access_token=GOOD", fields: "Cookie: token=GOOD", status: 401},
		{name: "stripped", change: func(o *Options) { o.StripToken = true }, fields: "Authorization: Bearer GOOD", status: 200, hidden: "GOOD"},
		{name: "other header", change: func(o *Options) { o.Header = "X-Token" }, fields: "X-Token: GOOD", status: 200},
		{name: "other header with scheme", change: func(o *Options) { o.Header = "X-Token" }, fields: "X-Token: Bearer GOOD", status: 200},
		{name: "other header twice", change: func(o *Options) { o.Header = "X-Token" }, fields: "X-Token: GOOD|X_Token: BAD", status: 400},
		{name: "cookie", change: everywhere, fields: "Cookie: a=1|Cookie: mytoken=x; token=GOOD", status: 200, passed: "token=GOOD"},
		{name: "bad cookie", change: everywhere, fields: "Cookie: token=BAD", status: 401},
		{name: "two cookies", change: everywhere, fields: "Cookie: token=GOOD; %74oken=BAD", status: 400},
		{name: "cookie and header agree", change: everywhere, fields: "Cookie: token=GOOD|Authorization: Bearer GOOD", status: 200},
		{name: "cookie and header differ", change: everywhere, fields: "Cookie: token=BAD|Authorization: Bearer GOOD", status: 400},
		{name: "cookie and strange header", change: everywhere, fields: "Cookie: token=GOOD|Authorization: Bearer\tBAD", status: 200, hidden: "BAD"},
		{
			name: "stripped cookie", change: func(o *Options) { o.Cookie, o.StripToken = "token", true },
			fields: "Cookie: token=GOOD; a=1; b=2", status: 200, passed: "Cookie: a=1; b=2\r", hidden: "GOOD",
		},
		{name: "query", change: everywhere, query: "?a=1&access_token=GOOD&b=%20", status: 200, passed: "17?a=1&b=%20 ", hidden: "GOOD"},
		{name: "only query", change: everywhere, query: "?access_token=GOOD", status: 200, passed: "17 HTTP"},
		{name: "two parameters", change: everywhere, query: "?access_token=GOOD&access%5Ftoken=BAD", status: 400},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := withFile(jwks(s.jwk()))
			if c.change != nil {
				c.change(&o)
			}
			rig, origin := newRig(t, o)
			fields := strings.FieldsFunc(expand(c.fields), func(c rune) bool { return c == '|' })
			rig.Ask("GET", path+expand(c.query), fields...).Expect(t, c.status, "")
			if c.status != 200 {
				return
			}
			if head := origin.Last(); !strings.Contains(head, expand(c.passed)) || c.hidden != "" && strings.Contains(head, expand(c.hidden)) {
				t.Errorf("the upstream got %s", head)
			}
		})
	}
}

func TestOnlyACheckedCookiePasses(t *testing.T) {
	first, second := newSigner("first", "HS256"), newSigner("second", "HS256")
	var authenticators []*auth.Authenticator
	for _, s := range []signer{first, second} {
		o := withFile(jwks(s.jwk()))
		o.Cookie = "token"
		authenticators = append(authenticators, &auth.Authenticator{Name: s.id, Method: o})
	}
	rig, origin := newRig(t, withFile(jwks(first.jwk())))
	authenticators = append(authenticators, &auth.Authenticator{Name: "third", Method: withFile(jwks(first.jwk()))})
	c := gatewaytest.UsersConfig(federation.Permissive)
	c.Routes[0].Filters = []filter.Config{auth.Options{Any: []string{"first", "second", "third"}, Authenticators: authenticators}}
	rig.Configure(c)
	rig.Ask("GET", path, "Cookie: token="+second.token()).Expect(t, 200, "")
	if !strings.Contains(origin.Last(), second.token()) {
		t.Error("the first authenticator has removed the cookie that the second accepted")
	}
	rig.Ask("GET", path, "Cookie: token=forged", "Authorization: Bearer "+first.token()).Expect(t, 200, "")
	if strings.Contains(origin.Last(), "Cookie") {
		t.Errorf("the upstream got %s", origin.Last())
	}
}

func TestCachedTokenExpires(t *testing.T) {
	s := newSigner("key-1", "ES256")
	m, token := corpusMethod(s), s.token("exp", "1800000010")
	m.expect(t, token, now, "")
	if _, ok := m.cache.Get(token, now.Add(69*time.Second)); !ok {
		t.Error("the token is not cached")
	}
	m.expect(t, token, now.Add(70*time.Second), ErrExpired)
}

func TestSettingsThatChangeWhatPasses(t *testing.T) {
	s := newSigner("key-1", "ES256")
	o := withFile(jwks(s.jwk()))
	o.Issuer, o.AnyIssuer, o.Audiences, o.AnyAudience = "", true, nil, true
	o.Types, o.Required = []string{"at+jwt"}, []string{"realm.roles"}
	m, typed := build(o), s.header("typ", `"at+jwt"`)
	m.expect(t, s.sign(typed, claims("iss", "", "aud", "", "realm", `{"roles":["a"]}`)), now, "")
	m.expect(t, s.sign(typed, claims("realm", `{"roles":[]}`)), now, ErrMissingClaim)
	m.expect(t, s.sign(typed, claims("exp", "")), now, ErrNoExpiry)
	m.expect(t, s.token(), now, ErrType)
	m.expect(t, s.sign(s.header("typ", ""), claims()), now, ErrType)

	forgetful := NewVerifier(VerifierOptions{Keys: m.verifier.options.Keys})
	if _, err := forgetful.Verify(t.Context(), s.token("iss", `""`), now); err == nil {
		t.Error("a verifier without an issuer accepts a token")
	}
}
