package oidc_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/filter/auth/authtest"
	"github.com/grayfed/grayfed/edge/filter/auth/oidc"
	"github.com/grayfed/grayfed/edge/gateway"
	"github.com/grayfed/grayfed/edge/gateway/gatewaytest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	app       = "http://app.test"
	secretOne = "the first secret, of 32 characters or more"
	secretTwo = "the second secret, of 32 characters or more"
	// The provider's tokens last an hour.
	untilDue, untilExpired = 50 * time.Minute, 61 * time.Minute
)

// site is a provider, an upstream, and the settings for edges in front of it.
type site struct {
	*authtest.Provider
	t        *testing.T
	upstream *httptest.Server
	mux      *http.ServeMux // of the upstream; by default it answers with the request
	ahead    atomic.Int64   // how far the edges' clocks are ahead

	workspace, name string
	keys            map[string]string // of oidc, as YAML
	auth, more      string            // the route's key auth, and more documents
	secrets         map[string]string
}

func newSite(t *testing.T, options authtest.Options) *site {
	s := &site{Provider: authtest.NewProvider(t, options), t: t, mux: http.NewServeMux(), name: "sso"}
	s.Allow(app + "/oauth2/callback")
	s.keys = map[string]string{
		"issuer": `"` + s.Issuer + `"`, "client_id": authtest.ClientID, "client_secret": "client", "cookie_secret": "cookie",
		"scopes": "[openid, offline_access]",
	}
	s.secrets = map[string]string{"client": authtest.ClientSecret + "\n", "cookie": secretOne + "\n", "ca": s.CA}
	s.mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "public, max-age=60")
		w.Header().Set("CDN-Cache-Control", "max-age=60")
		fmt.Fprintf(w, "Target: %s\r\n", r.RequestURI)
		_ = r.Header.Write(w)
	})
	s.upstream = httptest.NewServer(s.mux)
	t.Cleanup(s.upstream.Close)
	return s
}

func (s *site) advance(d time.Duration) { s.ahead.Add(int64(d)) }
func (s *site) now() time.Time          { return time.Now().Add(time.Duration(s.ahead.Load())) }

func (s *site) documents() (*config.Documents, error) {
	keys := ""
	for key, value := range s.keys {
		keys += key + ": " + value + ", "
	}
	docs, err := config.ParseDocuments([]config.File{{Name: "f", Data: fmt.Appendf(nil, `
- { apiVersion: grayfed/v1, kind: Service, metadata: { name: users } }
- { apiVersion: grayfed/v1, kind: Authenticator, metadata: { name: %s }, spec: { oidc: { %s }, claims_to_headers: { email: X-Email } } }
- { id: app, path: "/**", upstream: users, auth: %s }
%s`, s.name, keys, cmp.Or(s.auth, s.name), s.more)}})
	if err != nil {
		return nil, err
	}
	return docs.WithSecrets(func(_, name string) (string, error) { return s.secrets[name], nil }, nil)
}

type edge struct {
	*gatewaytest.Rig
	site     *site
	warnings gatewaytest.LogBuffer
	metrics  *prometheus.Registry
}

// newEdge starts an edge with the site's current settings. It trusts proxies on loopback.
func (s *site) newEdge() *edge {
	e := &edge{site: s, metrics: prometheus.NewRegistry()}
	e.Rig = gatewaytest.NewRig(s.t, func(o *gatewaytest.Options) {
		o.Gateway.Host = filter.NewHost(filter.HostOptions{Log: slog.New(slog.NewTextHandler(&e.warnings, nil)), Registerer: e.metrics})
		o.Gateway.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	})
	e.Register(gatewaytest.Instance("a", "az1", "v1", s.upstream.Listener.Addr().String()))
	e.reload()
	return e
}

func (e *edge) reload() {
	e.T.Helper()
	docs, err := e.site.documents()
	if err != nil {
		e.T.Fatal(err)
	}
	var c gateway.Config
	for _, r := range docs.Routes {
		filters := docs.Filters(r)
		for _, options := range filters {
			for i, a := range options.(auth.Options).Authenticators {
				if method, ok := a.Method.(oidc.Options); ok {
					a := *a
					a.Method, a.Workspace = oidc.WithClock{Options: method, Now: e.site.now}, e.site.workspace
					options.(auth.Options).Authenticators[i] = &a
				}
			}
		}
		c.Routes = append(c.Routes, gateway.Route{Route: r.Route, Filters: filters, Access: r.Access()})
	}
	e.Configure(c)
}

func (e *edge) logged(text string) {
	e.T.Helper()
	gatewaytest.Eventually(e.T, "logged "+text, func() bool { return strings.Contains(e.Log.String(), text) })
}

func (e *edge) warned(text string) {
	e.T.Helper()
	gatewaytest.Eventually(e.T, "warned "+text, func() bool { return strings.Contains(e.warnings.String(), text) })
}

// client has a cookie jar, and sends all requests to one edge. It follows no redirect.
type client struct {
	*edge
	jar http.CookieJar
}

func (e *edge) newClient() client {
	jar, _ := cookiejar.New(nil)
	return client{e, jar}
}

// at returns the same browser, at another edge.
func (c client) at(e *edge) client { return client{e, c.jar} }

func (c client) cookies() []*http.Cookie {
	return c.jar.Cookies(&url.URL{Scheme: "http", Host: "app.test", Path: "/"})
}

// snapshot returns a browser with the cookies that c has now.
func (c client) snapshot() client {
	other := c.newClient()
	other.jar.SetCookies(&url.URL{Scheme: "http", Host: "app.test", Path: "/"}, c.cookies())
	return other
}

func (c client) cookieLine() string {
	line := "Cookie: a=1"
	for _, cookie := range c.cookies() {
		line += "; " + cookie.String()
	}
	return line
}

func (c client) do(method, target string, fields ...string) gatewaytest.Response {
	c.T.Helper()
	if strings.HasPrefix(target, "/") {
		target = app + target
	}
	request, err := http.NewRequest(method, target, nil)
	if err != nil {
		c.T.Fatal(err)
	}
	for _, field := range fields {
		name, value, _ := strings.Cut(field, ": ")
		request.Header.Add(name, value)
	}
	response, err := (&http.Client{
		Jar: c.jar, Timeout: time.Minute, CheckRedirect: c.site.Client.CheckRedirect,
		Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, c.Address)
		}},
	}).Do(request)
	if err != nil {
		c.T.Error(err)
		return gatewaytest.Response{Response: new(http.Response)}
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return gatewaytest.Response{Response: response, Text: string(body)}
}

const navigation = "Sec-Fetch-Mode: navigate"

func (c client) visit(target string, fields ...string) gatewaytest.Response {
	c.T.Helper()
	return c.do(http.MethodGet, target, append(fields, navigation)...)
}

// fetch calls the application as a script does, and checks the status.
func (c client) fetch(status int) gatewaytest.Response {
	c.T.Helper()
	response := c.do(http.MethodGet, "/api", "Sec-Fetch-Mode: cors")
	if response.StatusCode != status {
		c.T.Errorf("got %d %q, want %d", response.StatusCode, response.Text, status)
	}
	return response
}

// callback visits a page and logs in. It returns the callback's URL without visiting it.
func (c client) callback(page, user string) string {
	c.T.Helper()
	response := c.visit(page)
	response.Expect(c.T, http.StatusFound, "")
	return c.site.LogIn(response.Header.Get("Location"), user)
}

func (c client) logIn(user string) client {
	c.T.Helper()
	expectRedirect(c.T, c.visit(c.callback("/", user)), http.StatusSeeOther, app+"/")
	return c
}

func expectRedirect(t testing.TB, response gatewaytest.Response, status int, to string) {
	t.Helper()
	if got := response.Header.Get("Location"); response.StatusCode != status || got != to || response.Header.Get("Cache-Control") != "no-store" {
		t.Fatalf("got %d to %q with %v and %q, want %d to %q", response.StatusCode, got, response.Header, response.Text, status, to)
	}
}

func (s *site) expectTokenCalls(want int) {
	s.t.Helper()
	if got := s.Calls(authtest.TokenPath); got != want {
		s.t.Errorf("%d calls of the token endpoint, want %d", got, want)
	}
}

// change edits the JSON that the provider answers at a path.
func (s *site) change(path string, edit func(answer map[string]any)) {
	s.Intercept(func(w http.ResponseWriter, r *http.Request, provider http.Handler) {
		if r.URL.Path != path {
			provider.ServeHTTP(w, r)
			return
		}
		recorded := httptest.NewRecorder()
		provider.ServeHTTP(recorded, r)
		var answer map[string]any
		_ = json.NewDecoder(bytes.NewReader(recorded.Body.Bytes())).Decode(&answer)
		edit(answer)
		w.WriteHeader(recorded.Code)
		_ = json.NewEncoder(w).Encode(answer)
	})
}

// changeIDToken makes the provider sign ID tokens with other claims. nil removes one.
func (s *site) changeIDToken(changes map[string]any) {
	s.change(authtest.TokenPath, func(answer map[string]any) {
		claims := oidc.ClaimsOf(answer["id_token"].(string))
		maps.Copy(claims, changes)
		maps.DeleteFunc(claims, func(_ string, value any) bool { return value == nil })
		answer["id_token"] = s.Sign(claims)
	})
}

// holdTokens delays the answers of the token endpoint, which has done its work, until release.
func (s *site) holdTokens() (release func()) {
	released := make(chan struct{})
	s.change(authtest.TokenPath, func(map[string]any) { <-released })
	release = sync.OnceFunc(func() { close(released) })
	s.t.Cleanup(release)
	return release
}

func (s *site) awaitTokenCalls(n int) {
	s.t.Helper()
	gatewaytest.Eventually(s.t, "a call of the token endpoint", func() bool { return s.Calls(authtest.TokenPath) >= n })
}
