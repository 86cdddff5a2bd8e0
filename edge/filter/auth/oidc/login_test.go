package oidc_test

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/filter/auth/authtest"
	"github.com/grayfed/grayfed/edge/filter/auth/methodtest"
	"github.com/grayfed/grayfed/edge/gateway/gatewaytest"
)

func TestLogin(t *testing.T) {
	for name, setUp := range map[string]func(*site){
		"basic":  func(*site) {},
		"public": func(s *site) { s.keys["client_id"] = authtest.PublicClientID; delete(s.keys, "client_secret") },
		"post": func(s *site) {
			s.change(authtest.DiscoveryPath, func(d map[string]any) { d["token_endpoint_auth_methods_supported"] = []string{"client_secret_post"} })
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, authtest.Options{TLS: true})
			s.keys["ca"] = "ca"
			setUp(s)
			c := s.newEdge().newClient()
			c.fetch(401)
			callback := c.callback("/orders/7?a=%2F&b", "ada")
			c.fetch(401)
			c = c.at(s.newEdge())
			expectRedirect(t, c.visit(callback), 303, app+"/orders/7?a=%2F&b")
			methodtest.Expect(t, c.at(s.newEdge()).visit("/orders/7", "Cookie: a=1; b=2", "X_User_ID: root").Text,
				"X-User-ID: ada", "X_User_ID: ", "X-Email: ada@example.com", "X-Scopes: openid offline_access", "Cookie: a=1; b=2", "Authorization: ")
			methodtest.Expect(t, c.fetch(200).Text, "Cookie: ")

			expectRedirect(t, c.visit(callback), 303, app+"/orders/7?a=%2F&b") // the back button
			s.expectTokenCalls(1)
		})
	}
}

func TestOnlyPagesAreSentToTheProvider(t *testing.T) {
	e := newSite(t, authtest.Options{}).newEdge()
	const html = "Accept: text/html,*/*"
	for _, q := range []struct {
		method string
		fields []string
		want   int
	}{
		{"GET", []string{navigation}, 302},
		{"GET", []string{html}, 302},
		{"GET", []string{"Accept: */*"}, 401},
		{"GET", []string{html, "Sec-Fetch-Mode: cors"}, 401},
		{"GET", []string{html, "Sec-Fetch-Mode: no-cors"}, 401},
		{"GET", []string{html, "X-Requested-With: XMLHttpRequest"}, 401},
		{"GET", []string{html, "Connection: upgrade", "Upgrade: websocket"}, 401},
		{"POST", []string{html, navigation}, 401},
		{"HEAD", []string{html, navigation}, 401},
	} {
		got := e.Ask(q.method, "/", q.fields...)
		if got.StatusCode != q.want || q.want == 401 && (len(got.Cookies()) > 0 || got.Header.Get("WWW-Authenticate") == "") {
			t.Errorf("%+v: got %d %v", q, got.StatusCode, got.Header)
		}
	}
	if got := e.Ask("POST", "/a.B/C", "Content-Type: application/grpc").Header.Get("Grpc-Status"); got != "16" {
		t.Errorf("gRPC status %q, want 16", got)
	}
}

func TestTabsShareOneLoginCookie(t *testing.T) {
	c := newSite(t, authtest.Options{}).newEdge().newClient()
	var callbacks []string
	for tab := range 10 {
		callbacks = append(callbacks, c.callback(fmt.Sprint("/tab/", tab), "ada"))
	}
	if got := c.cookies(); len(got) != 1 {
		t.Errorf("cookies %v, want one", got)
	}
	for tab, callback := range slices.Backward(callbacks) {
		expectRedirect(t, c.visit(callback), 303, fmt.Sprint(app, "/tab/", tab))
	}
	c.fetch(200)
}

func TestALoginBelongsToOneBrowser(t *testing.T) {
	s := newSite(t, authtest.Options{})
	e := s.newEdge()
	attacker, victim := e.newClient(), e.newClient()
	callback := attacker.callback("/page", "mallory")
	victim.visit(callback).Expect(t, 400, "does not accept cookies")
	victim.visit("/") // now with a login cookie of its own, like a tab that has lost a race
	expectRedirect(t, victim.visit(callback), 302, app+"/page")
	victim.fetch(401)
	s.expectTokenCalls(0)

	// A stolen code does not fit the verifier of another login.
	stolen, _ := url.Parse(victim.callback("/", "ada"))
	attacker.visit(withParameter(callback, "code", stolen.Query().Get("code"))).Expect(t, 403, "not confirmed")
	attacker.fetch(401)

	s.advance(16 * time.Minute)
	expectRedirect(t, attacker.visit(callback), 302, app+"/page")
	attacker.fetch(401)
	s.advance(-2 * time.Minute)
	expectRedirect(t, attacker.visit(callback), 303, app+"/page")
	attacker.fetch(200)
}

func withParameter(target, name string, values ...string) string {
	u, _ := url.Parse(target)
	query := u.Query()
	query[name] = values
	u.RawQuery = query.Encode()
	return u.String()
}

func TestBadCallbacksGetAPage(t *testing.T) {
	s := newSite(t, authtest.Options{})
	s.change(authtest.DiscoveryPath, func(d map[string]any) { d["authorization_response_iss_parameter_supported"] = true })
	c := s.newEdge().newClient()
	callback := withParameter(c.callback(`/?"><script>`, "ada"), "iss", s.Issuer)
	for _, q := range []struct {
		name   string
		values []string
		status int
		text   string
	}{
		{"state", nil, 400, "began here"},
		{"state", []string{strings.Repeat("A", 200)}, 400, "began here"},
		{"code", []string{"a", "b"}, 400, "began here"},
		{"iss", []string{s.Issuer, "https://other.test"}, 400, "began here"},
		{"iss", []string{"https://other.test"}, 400, "another login provider"},
		{"iss", nil, 400, "another login provider"},
		{"code", nil, 403, "no code"},
		{"code", []string{"wrong"}, 403, "not confirmed"},
		{"error", []string{"access_denied"}, 403, "access_denied"},
		{"error", []string{"<script>"}, 403, "no code"},
	} {
		got := c.visit(withParameter(callback, q.name, q.values...))
		if got.StatusCode != q.status || !strings.Contains(got.Text, q.text) || strings.Contains(got.Text, "<script>") || len(got.Cookies()) > 0 {
			t.Errorf("%+v: got %d %q %v", q, got.StatusCode, got.Text, got.Cookies())
		}
	}
	c.do("POST", callback).Expect(t, 400, "began here")
	s.Intercept(authtest.Down)
	c.visit(callback).Expect(t, 502, "cannot be used")
	c.warned("purpose=login")
	c.fetch(401)
	s.Intercept(nil)
	c.visit(callback).Expect(t, 303, "")
	c.fetch(200)
}

func TestIDTokenIsChecked(t *testing.T) {
	s := newSite(t, authtest.Options{})
	e := s.newEdge()
	both := []string{authtest.ClientID, "other"}
	for reason, claims := range map[string]map[string]any{
		"nonce is not":       {"nonce": "other"},
		"of this login":      {"nonce": nil},
		"azp is not":         {"azp": "other"},
		"not this client":    {"azp": nil, "aud": both},
		"jwt-wrong-audience": {"aud": "other"},
		"jwt-wrong-issuer":   {"iss": "https://other.test"},
		"jwt-expired":        {"exp": time.Now().Add(-time.Hour).Unix()},
		"jwt-missing-claim":  {"sub": nil},
		"valid for only":     {"exp": time.Now().Unix()},
	} {
		s.changeIDToken(claims)
		c := e.newClient()
		c.visit(c.callback("/", "ada")).Expect(t, 502, "cannot be used")
		c.fetch(401)
		e.logged(reason)
	}
	stranger := authtest.NewProvider(t, authtest.Options{})
	for reason, edit := range map[string]func(map[string]any){
		"no ID token":            func(a map[string]any) { delete(a, "id_token") },
		"jwt-unknown-key":        func(a map[string]any) { a["id_token"] = stranger.Sign(map[string]any{"iss": s.Issuer}) },
		"no usable access token": func(a map[string]any) { a["access_token"] = "a\r\nb: c" },
	} {
		s.change(authtest.TokenPath, edit)
		c := e.newClient()
		c.visit(c.callback("/", "ada")).Expect(t, 502, "cannot be used")
		e.logged(reason)
	}
	for _, claims := range []map[string]any{{"azp": nil}, {"aud": both}} {
		s.changeIDToken(claims)
		e.newClient().logIn("ada").fetch(200)
	}
}

func TestTheWayBackStaysOnTheSite(t *testing.T) {
	e := newSite(t, authtest.Options{}).newEdge()
	long := strings.Repeat("a", 2000)
	for page, want := range map[string]string{
		"//evil.test/":          "/evil.test/",
		"/a/..//evil.test":      "/evil.test",
		"/%09/evil.test":        "/%09/evil.test",
		"/?rd=http://evil.test": "/?rd=http://evil.test",
		"/a?" + long:            "/a",
		"/" + long:              "/",
	} {
		c := e.newClient()
		expectRedirect(t, c.visit(c.callback(page, "ada")), 303, app+want)
	}
}

func TestOnlyATrustedProxyDecidesTheRedirectURI(t *testing.T) {
	s := newSite(t, authtest.Options{})
	s.keys["parameters"] = "{ audience: orders }"
	e := s.newEdge()
	check := func(host, origin, cookie, attributes string) {
		t.Helper()
		got := e.Ask("GET", "/", navigation, "X-Forwarded-Proto: https", "X-Forwarded-Host: "+host)
		to, _ := got.Location()
		if query := to.Query(); query.Get("redirect_uri") != origin+"/oauth2/callback" || query.Get("audience") != "orders" {
			t.Errorf("%s: redirect to %s", host, to)
		}
		if set := got.Header.Get("Set-Cookie"); !strings.HasPrefix(set, cookie) || !strings.HasSuffix(set, "; Path=/; HttpOnly; SameSite=Lax"+attributes) {
			t.Errorf("%s: cookie %s", host, set)
		}
	}
	check("Shop.test:443", "https://shop.test", "__Host-grayfed-", "; Secure")
	check("shop.test@evil.test/", "https://users.test", "__Host-grayfed-", "; Secure")
	e.As("192.0.2.1")
	check("shop.test", "http://users.test", "grayfed-", "")
}

func TestDiscovery(t *testing.T) {
	for warning, edit := range map[string]func(map[string]any){
		"calls itself":               func(d map[string]any) { d["issuer"] = "https://other.test" },
		"lacks":                      func(d map[string]any) { delete(d, "token_endpoint") },
		"is not an https URL":        func(d map[string]any) { d["token_endpoint"] = "http://127.0.0.1:9081/" },
		"javascript":                 func(d map[string]any) { d["end_session_endpoint"] = "javascript:alert(1)" },
		"has more than 262144 bytes": func(d map[string]any) { d["padding"] = strings.Repeat("a", 300<<10) },
		"certificate signed by":      nil,
	} {
		s := newSite(t, authtest.Options{TLS: true})
		if edit != nil {
			s.keys["ca"] = "ca"
			s.change(authtest.DiscoveryPath, edit)
		}
		c := s.newEdge().newClient()
		c.visit("/").Expect(t, 503, "cannot be used")
		c.warned(warning)
	}
}

func TestAnEdgeThatStartsWithoutTheProvider(t *testing.T) {
	t.Parallel()
	s := newSite(t, authtest.Options{})
	known := s.newEdge().newClient().logIn("ada")
	s.Intercept(authtest.Down)
	e := s.newEdge()
	known.at(e).fetch(200)
	e.newClient().visit("/").Expect(t, 503, "cannot be used")

	s.keys["session_lifetime"] = "2h"
	known.reload()
	known.newClient().visit("/").Expect(t, http.StatusFound, "") // the other edge keeps what it has discovered

	s.Intercept(nil)
	gatewaytest.Eventually(t, "discovered", func() bool { return e.newClient().visit("/").StatusCode == http.StatusFound })
}
