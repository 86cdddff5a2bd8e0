// Package authtest runs a real OpenID provider, from zitadel/oidc, on loopback for tests.
package authtest

import (
	"context"
	"crypto/rand"
	"encoding/pem"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/zitadel/oidc/v3/pkg/crypto"
	"github.com/zitadel/oidc/v3/pkg/op"
	"golang.org/x/oauth2"
)

// The provider's clients, and the password of every user. The ID of a client is the audience
// of its tokens. The secret has characters that HTTP basic must escape (RFC 6749, 2.3.1).
const (
	ClientID       = "grayfed"
	ClientSecret   = "s3cret+/=: of the client"
	PublicClientID = "public" // has no secret
	Password       = "open sesame"
)

// The paths of the provider's endpoints, below [Provider.Issuer].
const (
	DiscoveryPath     = "/.well-known/openid-configuration"
	AuthorizationPath = "/authorize"
	LoginPath         = "/login" // a form with the fields id, user and password
	TokenPath         = "/oauth/token"
	IntrospectionPath = "/oauth/introspect"
	RevocationPath    = "/revoke"
	EndSessionPath    = "/end_session"
	KeysPath          = "/keys"
)

// Options change the provider. The zero value is usable.
type Options struct {
	TLS           bool          // serve https, with the certificate in [Provider.CA]
	OpaqueTokens  bool          // access tokens are not JWTs
	TokenLifetime time.Duration // of access and ID tokens; defaults to one hour
	// KeepRefreshTokens lets a refresh token be used again. By default each can be used once,
	// and a second use revokes its successors (RFC 9700, 4.14.2).
	KeepRefreshTokens bool
}

// Provider is an OpenID provider. It requires PKCE, signs with ES256, and issues refresh
// tokens for the scope offline_access. Every user name exists.
type Provider struct {
	Issuer string
	CA     string // PEM, with Options.TLS
	// Client trusts the provider's certificate, and does not follow redirects.
	Client *http.Client

	t         testing.TB
	store     *storage
	intercept atomic.Pointer[Interceptor]
}

// Interceptor stands in front of the provider, to delay, break or change its answers.
type Interceptor func(w http.ResponseWriter, r *http.Request, provider http.Handler)

// NewProvider starts a provider that runs until the test ends.
func NewProvider(t testing.TB, options Options) *Provider {
	t.Helper()
	server := httptest.NewUnstartedServer(nil)
	p := &Provider{Issuer: "http://" + server.Listener.Addr().String(), t: t, store: newStorage(options)}
	if options.TLS {
		p.Issuer = "https://" + server.Listener.Addr().String()
	}
	p.RotateKey()
	config := &op.Config{CodeMethodS256: true, AuthMethodPost: true, GrantTypeRefreshToken: true, DefaultLogoutRedirectURI: p.Issuer + LoginPath}
	_, _ = rand.Read(config.CryptoKey[:])
	provider, err := op.NewProvider(config, p.store, op.StaticIssuer(p.Issuer), op.WithAllowInsecure())
	if err != nil {
		t.Fatal(err)
	}
	mux := http.NewServeMux()
	mux.Handle("/", provider)
	mux.HandleFunc(LoginPath, p.serveLogin)
	server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.store.with(func() { p.store.calls[r.URL.Path]++ })
		if intercept := p.intercept.Load(); intercept != nil && *intercept != nil {
			(*intercept)(w, r, mux)
			return
		}
		mux.ServeHTTP(w, r)
	})
	if options.TLS {
		server.StartTLS()
		p.CA = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	} else {
		server.Start()
	}
	t.Cleanup(server.Close)
	p.Client = server.Client()
	p.Client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return p
}

func (p *Provider) serveLogin(w http.ResponseWriter, r *http.Request) {
	id := r.FormValue("id")
	if r.PostFormValue("password") == Password && p.store.logIn(id, r.PostFormValue("user")) {
		http.Redirect(w, r, AuthorizationPath+"/callback?id="+url.QueryEscape(id), http.StatusSeeOther)
		return
	}
	fmt.Fprintf(w, `<!DOCTYPE html><title>Log in</title><form method="post" action="%s"><input type="hidden" name="id" value="%s">
<input name="user"><input name="password" type="password"><button>Log in</button></form>`, LoginPath, html.EscapeString(id))
}

// Intercept sends all later requests through i. nil ends that.
func (p *Provider) Intercept(i Interceptor) { p.intercept.Store(&i) }

// Down is an [Interceptor] that answers 503.
func Down(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
	http.Error(w, "down", http.StatusServiceUnavailable)
}

// Calls returns how many requests have arrived for a path.
func (p *Provider) Calls(path string) (n int) {
	p.store.with(func() { n = p.store.calls[path] })
	return n
}

// Allow registers URIs to which the provider may redirect after a login or a logout.
func (p *Provider) Allow(uris ...string) {
	p.store.with(func() { p.store.redirects = append(p.store.redirects, uris...) })
}

// SetClaims adds claims to the user's later tokens and introspection responses.
func (p *Provider) SetClaims(user string, claims map[string]any) {
	p.store.with(func() { p.store.claims[user] = claims })
}

// Revoke makes all tokens of a user inactive.
func (p *Provider) Revoke(user string) { p.store.revoke(func(g *grant) bool { return g.user == user }) }

// Active reports whether the user has a token that is not revoked.
func (p *Provider) Active(user string) (active bool) {
	p.store.with(func() {
		for _, t := range p.store.tokens {
			active = active || t.user == user && !t.revoked
		}
	})
	return active
}

// RotateKey signs later tokens with a new key. The old keys stay published.
func (p *Provider) RotateKey() {
	key := newKey(p.t)
	p.store.with(func() { p.store.keys = append(p.store.keys, key) })
}

// Sign returns a JWT with exactly these claims and the provider's signature.
func (p *Provider) Sign(claims map[string]any) string {
	key, _ := p.store.SigningKey(context.Background())
	signer, err := op.SignerFromKey(key)
	if err != nil {
		p.t.Error(err)
		return ""
	}
	token, err := crypto.Sign(claims, signer)
	if err != nil {
		p.t.Error(err)
	}
	return token
}

// LogIn follows an authorization URL and fills in the form. It returns the URL to which the
// provider sends the browser back.
func (p *Provider) LogIn(authorizationURL, user string) string {
	p.t.Helper()
	follow := func(response *http.Response, err error) *url.URL {
		p.t.Helper()
		if err != nil {
			p.t.Fatal(err)
		}
		defer response.Body.Close()
		next, err := response.Location()
		if err != nil {
			p.t.Fatalf("%s: status %d, want a redirect", response.Request.URL, response.StatusCode)
		}
		return next
	}
	next := follow(p.Client.Get(authorizationURL)) //nolint:bodyclose // follow closes it
	if next.Path == LoginPath {
		form := url.Values{"id": {next.Query().Get("id")}, "user": {user}, "password": {Password}}
		next = follow(p.Client.PostForm(p.Issuer+LoginPath, form)) //nolint:bodyclose // follow closes it
		next = follow(p.Client.Get(next.String()))                 //nolint:bodyclose // follow closes it
	}
	return next.String()
}

// AccessToken logs a user in with the code flow, and returns the access token for [ClientID].
func (p *Provider) AccessToken(user string, scopes ...string) string {
	p.t.Helper()
	config := oauth2.Config{
		ClientID: ClientID, ClientSecret: ClientSecret, RedirectURL: ownRedirect, Scopes: append([]string{"openid"}, scopes...),
		Endpoint: oauth2.Endpoint{AuthURL: p.Issuer + AuthorizationPath, TokenURL: p.Issuer + TokenPath, AuthStyle: oauth2.AuthStyleInHeader},
	}
	verifier := oauth2.GenerateVerifier()
	_, query, _ := strings.Cut(p.LogIn(config.AuthCodeURL("state", oauth2.S256ChallengeOption(verifier)), user), "?")
	values, _ := url.ParseQuery(query)
	token, err := config.Exchange(context.WithValue(p.t.Context(), oauth2.HTTPClient, p.Client), values.Get("code"), oauth2.VerifierOption(verifier))
	if err != nil {
		p.t.Fatalf("%s: %v", query, err)
	}
	return token.AccessToken
}
