package oidc_test

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/filter/auth/authtest"
	"github.com/grayfed/grayfed/edge/filter/auth/methodtest"
	"github.com/grayfed/grayfed/edge/gateway/gatewaytest"
)

// ask sends a line of cookies to a host, and checks the status.
func (e *edge) ask(host, cookies string, status int) {
	e.T.Helper()
	c := e.Dial()
	defer c.Close()
	c.Send("GET / HTTP/1.1\r\nHost: " + host + "\r\n" + cookies + "\r\n\r\n")
	c.Receive("GET").Expect(e.T, status, "")
}

func TestSessionIsBoundToItsPlace(t *testing.T) {
	s := newSite(t, authtest.Options{})
	c := s.newEdge().newClient().logIn("ada")
	line := c.cookieLine()
	c.ask("APP.test:8080", line, 200)
	c.ask("other.test", line, 401)
	c.ask("other.test", line+"\r\nX-Forwarded-Host: app.test", 401)
	c.ask("app.test", line+"\r\nX-Forwarded-Proto: https", 401) // a subdomain can set cookies without the prefix
	c.ask("app.test", strings.ReplaceAll(line, "grayfed-", "__Host-grayfed-")+"\r\nX-Forwarded-Proto: https", 200)

	nameOf := func(c client) string { return c.cookies()[0].Name[:len("grayfed-12345678")] }
	for _, change := range []func(){
		func() { s.workspace = "other" },
		func() { s.workspace, s.name = "", "other" },
		func() { s.name, s.keys["client_id"] = "sso", authtest.PublicClientID },
	} {
		change()
		other := s.newEdge().newClient()
		other.visit("/")
		other.ask("app.test", strings.ReplaceAll(line, nameOf(c), nameOf(other)), 401)
		other.logged("forged")
	}
}

func TestLargeSessionsAreSplit(t *testing.T) {
	s := newSite(t, authtest.Options{})
	s.SetClaims("ada", map[string]any{"groups": strings.Repeat("g", 5000)})
	c := s.newEdge().newClient().logIn("ada")
	methodtest.Expect(t, c.fetch(200).Text, "Cookie: ")
	line := c.cookieLine()
	if len(c.cookies()) != 4 {
		t.Fatalf("%d cookies, want three parts and the login cookie", len(c.cookies()))
	}
	var last string
	for _, cookie := range c.cookies() {
		if len(cookie.String()) > 4000 {
			t.Errorf("%s has %d bytes", cookie.Name, len(cookie.String()))
		}
		if strings.HasSuffix(cookie.Name, "login") {
			continue
		}
		last = cookie.String()
		c.ask("app.test", strings.Replace(line, last, "", 1), 401)
		c.ask("app.test", strings.Replace(line, cookie.Value[30:60], strings.Repeat("A", 30), 1), 401)
	}
	c.ask("app.test", line, 200)

	s.SetClaims("ada", nil)
	s.advance(untilExpired)
	c.fetch(200)
	if len(c.cookies()) != 2 {
		t.Errorf("%d cookies after the session has shrunk", len(c.cookies()))
	}
	c.ask("app.test", c.cookieLine()+"; "+last, 200)

	s.SetClaims("ada", map[string]any{"groups": strings.Repeat("g", 10_000)})
	s.advance(untilExpired)
	c.visit(c.callback("/", "ada")).Expect(t, 502, "too large")
}

func TestCookieSecretRotates(t *testing.T) {
	s := newSite(t, authtest.Options{})
	e := s.newEdge()
	active, idle := e.newClient().logIn("ada"), e.newClient().logIn("bob")
	s.secrets["cookie"] = secretTwo + "\n" + secretOne
	e.reload()
	idle.fetch(200)
	s.advance(untilExpired)
	active.fetch(200)
	s.secrets["cookie"] = secretTwo
	e.reload()
	active.fetch(200)
	idle.fetch(401)
	idle.logIn("bob").fetch(200)
}

func TestSessionsEnd(t *testing.T) {
	s := newSite(t, authtest.Options{})
	s.keys["session_lifetime"] = "2h"
	refreshed := s.newEdge().newClient().logIn("ada")
	s.keys["scopes"] = "[openid]"
	plain := s.newEdge().newClient().logIn("bob")
	s.advance(untilDue)
	plain.fetch(200)
	s.advance(time.Hour)
	plain.fetch(401)
	refreshed.fetch(200)
	s.advance(11 * time.Minute)
	refreshed.fetch(401)
	refreshed.logged("older than session_lifetime")
}

func TestWithOtherRulesAndMethods(t *testing.T) {
	s := newSite(t, authtest.Options{})
	before := s.newEdge().newClient().logIn("ada")
	s.keys["forward_access_token"] = "true"
	s.SetClaims("ada", map[string]any{"groups": []string{"staff"}})
	s.auth = "{ any: [sso, api], claims: { groups: [staff] } }"
	s.more = fmt.Sprintf(`
- { apiVersion: grayfed/v1, kind: Authenticator, metadata: { name: api }, spec: { jwt: { issuer: %q, audiences: [grayfed] } } }
- { apiVersion: grayfed/v1, kind: Authenticator, metadata: { name: keys }, spec: { api_keys: { keys: [{ name: k, hash: "sha256:%x" }] } } }
- { id: both, path: /both, upstream: users, auth: { all: [sso, keys], scopes: [openid] } }
- { id: either, path: /either, upstream: users, auth: { any: [keys, sso] } }
- { id: guests, path: /guests, upstream: users, auth: { any: [sso], optional: true } }`, s.Issuer, sha256.Sum256([]byte(secretOne)))
	e := s.newEdge()
	before.at(e).fetch(401) // its session has no access token
	ada := e.newClient().logIn("ada")
	bearer := gatewaytest.Field(ada.visit("/", "Authorization: Bearer forged").Text, "Authorization")
	e.newClient().visit("/", "Authorization: "+bearer).Expect(t, 200, "X-User-Id: ada")
	e.newClient().logIn("bob").visit("/").Expect(t, 403, "") // and no new login

	const key = "X-API-Key: " + secretOne
	ada.visit("/both", key).Expect(t, 200, "X-User-Id: ada")
	ada.visit("/both").Expect(t, 401, "")
	methodtest.Expect(t, ada.visit("/either", key).Text, "X-User-ID: k", "Cookie: ", "Authorization: ")
	methodtest.Expect(t, ada.visit("/guests").Text, "X-User-ID: ada")
	methodtest.Expect(t, e.newClient().visit("/guests", "Authorization: Bearer forged").Text, "Target: /guests", "X-User-ID: ", "Authorization: ")
}

const sameOrigin = "Sec-Fetch-Site: same-origin"

func TestLogout(t *testing.T) {
	s := newSite(t, authtest.Options{})
	s.keys["after_logout"] = "/bye"
	s.Allow(app + "/bye")
	c := s.newEdge().newClient().logIn("ada")
	other, stolen := c.newClient().logIn("bob"), c.snapshot()
	s.advance(untilExpired)
	c.snapshot().fetch(200) // a refresh whose cookie c never gets
	to, err := c.visit("/oauth2/logout", sameOrigin).Location()
	if err != nil || to.Path != authtest.EndSessionPath || !to.Query().Has("id_token_hint") || len(c.cookies()) > 0 {
		t.Fatalf("redirect to %v, with the cookies %v", to, c.cookies())
	}
	if back := s.LogIn(to.String(), ""); back != app+"/bye" {
		t.Errorf("the provider redirects to %s", back)
	}
	gatewaytest.Eventually(t, "revoked", func() bool { return !s.Active("ada") })
	stolen.fetch(401)
	stolen.logged("has logged out")
	stolen.at(s.newEdge()).fetch(401)
	other.fetch(200)
}

func TestOtherSitesCannotLogOut(t *testing.T) {
	e := newSite(t, authtest.Options{}).newEdge()
	const html = "Accept: text/html"
	for _, q := range []struct {
		method string
		fields []string
		want   int
	}{
		{"GET", []string{navigation, sameOrigin}, 303},
		{"GET", []string{navigation, "Sec-Fetch-Site: none"}, 303},
		{"POST", []string{"Sec-Fetch-Mode: cors", sameOrigin}, 204},
		{"POST", []string{"Origin: " + app}, 303},
		{"GET", []string{html, "Referer: " + app + "/page"}, 303},
		{"GET", []string{navigation, "Sec-Fetch-Site: cross-site"}, 403},
		{"POST", []string{navigation, "Sec-Fetch-Site: same-site"}, 403},
		{"GET", []string{"Sec-Fetch-Mode: no-cors", sameOrigin}, 403},
		{"GET", []string{navigation, sameOrigin, "Sec-Purpose: prefetch"}, 403},
		{"POST", []string{"Origin: null"}, 403},
		{"GET", []string{html, "Referer: " + app + ".evil.test/"}, 403},
		{"GET", []string{html}, 403},
	} {
		c := e.newClient().logIn("ada")
		stolen := c.snapshot()
		got, kept := c.do(q.method, "/oauth2/logout", q.fields...), stolen.visit("/").StatusCode == http.StatusOK
		if got.StatusCode != q.want || kept != (q.want == 403) || kept != (len(c.cookies()) > 0) {
			t.Errorf("%+v: got %d; session kept: %t", q, got.StatusCode, kept)
		}
	}
}

func TestLogoutWithoutTheProvidersHelp(t *testing.T) {
	s := newSite(t, authtest.Options{})
	s.change(authtest.DiscoveryPath, func(d map[string]any) { delete(d, "end_session_endpoint") })
	c := s.newEdge().newClient().logIn("ada")
	s.Intercept(authtest.Down)
	c.visit("/oauth2/logout", sameOrigin).Expect(t, 200, "You are logged out")
	c.fetch(401)
	c.warned("purpose=revocation")
	s.keys["after_logout"] = `"https://www.test/"`
	c.reload()
	expectRedirect(t, c.visit("/oauth2/logout", sameOrigin), 303, "https://www.test/")
}

func TestInvalidOptions(t *testing.T) {
	s := newSite(t, authtest.Options{})
	s.secrets["short"], s.secrets["many"] = secretOne+"\nhunter2", strings.Repeat(secretOne+"\n", 5)
	for _, q := range [][3]string{
		{"issuer", `"http://id.example.com"`, "https URL"},
		{"issuer", `"https://id.example.com/.well-known/openid-configuration"`, "the URL without"},
		{"client_id", `""`, "client_id"},
		{"client_secret", "empty", "an empty secret"},
		{"cookie_secret", "short", "a line of 7 characters"},
		{"cookie_secret", "many", "5 lines"},
		{"cookie_secret", "empty", "0 lines"},
		{"ca", "short", "certificates in PEM"},
		{"scopes", "[email]", "with openid"},
		{"scopes", "[openid, a b]", "one scope"},
		{"parameters", "{ redirect_uri: x }", "parameters.redirect_uri"},
		{"callback_path", "callback", "normalised path"},
		{"callback_path", "/a/../b", "normalised path"},
		{"logout_path", "/oauth2/callback", "other than callback_path"},
		{"after_logout", "//evil.test", "after_logout"},
		{"after_logout", "/oauth2/logout", "other than logout_path"},
		{"session_lifetime", "0s", "session_lifetime"},
	} {
		old, had := s.keys[q[0]]
		s.keys[q[0]] = q[1]
		if _, err := s.documents(); err == nil || !strings.Contains(err.Error(), q[2]) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: got %v", q, err)
		}
		if s.keys[q[0]] = old; !had {
			delete(s.keys, q[0])
		}
	}
}

func TestValidateReportsPathsWithoutARoute(t *testing.T) {
	s := newSite(t, authtest.Options{})
	s.auth = "public"
	const (
		shop  = "\n- { id: shop, host: shop.test, path: /shop/**, upstream: users, auth: sso }"
		other = "\n- { apiVersion: grayfed/v1, kind: Authenticator, metadata: { name: other }, spec: { oidc: { issuer: 'https://id.test', client_id: a, cookie_secret: cookie } } }"
	)
	for more, want := range map[string]string{
		shop: `callback_path /oauth2/callback goes to the route "app"`,
		shop + "\n- { id: login, host: www.test, path: /oauth2/**, upstream: users, auth: sso }":    "callback_path",
		shop + "\n- { id: login, path: /oauth2/callback, upstream: users, auth: sso }":              "logout_path",
		shop + "\n- { id: login, path: /oauth2/**, upstream: users, auth: sso }":                    "",
		other + "\n- { id: login, path: /oauth2/**, upstream: users, auth: { any: [other, sso] } }": `answered by the authenticator "other"`,
	} {
		s.more = more
		docs, err := s.documents()
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(docs.Warnings); !strings.Contains(got, want) || want == "" && len(docs.Warnings) > 0 {
			t.Errorf("%s: got %s, want %q", more, got, want)
		}
	}
}
