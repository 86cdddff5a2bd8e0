package oidc

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/filter/auth/jwt"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// Options configure the login at one provider.
type Options struct {
	Issuer       string        `key:"issuer" required:"the provider's URL, exactly as in its tokens" doc:"The provider, whose endpoints are read from /.well-known/openid-configuration below this URL."`
	CA           filter.Secret `key:"ca" otherwise:"the system's CAs" doc:"Secret with the CAs that sign the provider's certificate, in PEM."`
	ClientID     string        `key:"client_id" required:"the ID of a client of the provider" doc:"The client that the provider has registered for the edges."`
	ClientSecret filter.Secret `key:"client_secret" otherwise:"the client is public" doc:"Secret with the client's password."`
	CookieSecret filter.Secret `key:"cookie_secret" required:"the name of a secret" doc:"Secret with 1 to 4 lines of at least 32 random characters; the first encrypts cookies, and all decrypt them."`

	Scopes     []string          `key:"scopes" default:"[openid, profile, email]" doc:"Scopes to ask for; most providers issue refresh tokens only with offline_access."`
	Parameters map[string]string `key:"parameters" item:"The parameter's value." doc:"More parameters of the authorization request, such as audience."`

	CallbackPath string `key:"callback_path" default:"/oauth2/callback" doc:"Path of the redirect URI, which must lead to a route with this authenticator."`
	LogoutPath   string `key:"logout_path" default:"/oauth2/logout" doc:"Path that ends the session, which must lead to a route with this authenticator."`
	AfterLogout  string `key:"after_logout" otherwise:"a page of the provider, or else of the edge" doc:"Path or URL that the browser shows after a logout, which the provider must have registered."`

	SessionLifetime    time.Duration `key:"session_lifetime" default:"24h" min:"1m" max:"2160h" doc:"How long after a login the user must log in again, however often the tokens were refreshed."`
	ForwardAccessToken bool          `key:"forward_access_token" doc:"Gives the upstream the access token in the header Authorization."`
}

var _ auth.MethodConfig = Options{}

// ownParameters are those of an authorization request that the edge sets, or that would replace them.
var ownParameters = [...]string{
	"client_id", "code_challenge", "code_challenge_method", "nonce", "redirect_uri",
	"request", "request_uri", "response_mode", "response_type", "scope", "state",
}

func (o Options) validate() (wrong federation.FieldErrors) {
	if !filter.IsSecureURL(o.Issuer) || strings.Contains(o.Issuer, "?") {
		wrong.Add("issuer", federation.Quote(o.Issuer), filter.SecureURLRule+", without a query")
	} else if strings.Contains(o.Issuer, discoveryPath) {
		wrong.Add("issuer", federation.Quote(o.Issuer), "the URL without "+discoveryPath)
	}
	if o.ClientID == "" {
		wrong.Add("client_id", "an empty text", "the ID of a client of the provider")
	}
	if o.ClientSecret.Loaded && strings.TrimSpace(o.ClientSecret.Value) == "" {
		wrong.Add("client_secret", "an empty secret", "the client's password")
	}
	if !slices.Contains(o.Scopes, "openid") || strings.ContainsFunc(strings.Join(o.Scopes, ""), isNotVisible) {
		wrong.Add("scopes", federation.Quote(strings.Join(o.Scopes, ", ")), "a list with openid, one scope in each item")
	}
	for _, name := range slices.Sorted(maps.Keys(o.Parameters)) {
		if slices.Contains(ownParameters[:], name) {
			wrong.Add(filter.FieldOf("parameters", name), "a parameter that the edge controls", "other parameters")
		}
	}
	const pathRule = "a normalised path such as /oauth2/callback, without a query"
	if !isPath(o.CallbackPath) {
		wrong.Add("callback_path", federation.Quote(o.CallbackPath), pathRule)
	}
	if !isPath(o.LogoutPath) || o.LogoutPath == o.CallbackPath {
		wrong.Add("logout_path", federation.Quote(o.LogoutPath), pathRule+", other than callback_path")
	}
	if to := o.AfterLogout; to != "" && (!isPath(to) && !filter.IsSecureURL(to) || to == o.LogoutPath || strings.ContainsFunc(to, isNotVisible)) {
		wrong.Add("after_logout", federation.Quote(to), "a path other than logout_path, or "+filter.SecureURLRule)
	}
	return wrong
}

func isNotVisible(c rune) bool { return c <= ' ' || c > '~' }

func isPath(text string) bool {
	if !strings.HasPrefix(text, "/") || strings.ContainsAny(text, "?#*") || strings.ContainsFunc(text, isNotVisible) {
		return false
	}
	normal, _, err := route.NormalisePath(nil, text)
	return err == nil && normal == text
}

// Build implements [auth.MethodConfig].
func (o Options) Build(env auth.Env) (auth.Method, error) {
	wrong := o.validate()
	m := &method{
		Options: o, now: time.Now, cookieName: newCookieName(env.Workspace, env.Name),
		opened: auth.NewCache[*openedCookie](cacheBytes), logins: make(chan struct{}, maxLogins),
	}
	// Sessions belong to these settings, and survive a change of any other.
	owner := fmt.Sprintf("%q", []string{env.Workspace, env.Name, o.Issuer, o.ClientID})
	var err error
	if o.CookieSecret.Loaded {
		if m.sealer, err = newSealer(o.CookieSecret.Value, owner); err != nil {
			wrong.Add("cookie_secret", err.Error(), fmt.Sprintf("1 to %d lines of at least %d random characters, as from: openssl rand -base64 32", maxSecrets, minSecret))
		}
	}
	if err := wrong.Err(); err != nil {
		return nil, err
	}
	if m.keys, err = jwt.SharedKeySet(env, "", o.Issuer, o.CA, 0); err != nil {
		return nil, err
	}
	m.verifier = jwt.NewVerifier(jwt.VerifierOptions{
		Keys: m.keys, Issuer: o.Issuer, Audiences: []string{o.ClientID}, Types: []string{"", "JWT"}, Leeway: leeway, Required: []string{"sub", "iat"},
	})
	m.renewals, _ = filter.Share(env.Host, owner, func() (*renewals, error) { return newRenewals(env.Host), nil })
	m.provider, err = filter.Share(env.Host, owner+o.CA.Value, func() (*provider, error) { return newProvider(env, o) })
	return m, err
}
