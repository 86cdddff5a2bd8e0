package oidc_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/filter/auth/authtest"
)

// Each page reports what it sees, and goes on to the next one.
const script = `<script>
const user = () => fetch("/user").then(async r => r.ok ? await r.text() : r.status);
const report = (...facts) => fetch("/report?" + new URLSearchParams({text: [location.pathname + location.search, ...facts].join(" ")}));
(async () => { %s })();
</script>`

// TestBrowser has Chromium log in through a proxy that ends TLS, with a session of several cookies.
func TestBrowser(t *testing.T) {
	t.Parallel()
	s := newSite(t, authtest.Options{})
	s.SetClaims("ada", map[string]any{"groups": strings.Repeat("g", 5000)})
	s.Intercept(func(w http.ResponseWriter, r *http.Request, provider http.Handler) {
		if provider.ServeHTTP(w, r); r.URL.Path == authtest.LoginPath && r.Method == http.MethodGet {
			fmt.Fprintf(w, `<script>const f = document.forms[0]; f.user.value = "ada"; f.password.value = %q; f.submit()</script>`, authtest.Password)
		}
	})
	s.keys["after_logout"] = "/bye"
	for _, name := range []string{"bye", "report", "attack"} {
		s.more += fmt.Sprintf("- { id: %s, path: /%[1]s, upstream: users, auth: public }\n", name)
	}
	e := s.newEdge()
	refused := make(chan struct{}, 1)
	proxy := httptest.NewTLSServer(&httputil.ReverseProxy{
		Transport: &http.Transport{DisableKeepAlives: true},
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(&url.URL{Scheme: "http", Host: e.Address})
			r.SetXForwarded()
		},
		ModifyResponse: func(r *http.Response) error {
			if r.Request.URL.Path == "/oauth2/logout" && r.StatusCode == http.StatusForbidden {
				refused <- struct{}{}
			}
			return nil
		},
	})
	defer proxy.Close()
	origin, evil := strings.Replace(proxy.URL, "127.0.0.1", "app.test", 1), strings.Replace(proxy.URL, "127.0.0.1", "evil.test", 1)
	s.Allow(origin+"/oauth2/callback", origin+"/bye")

	for path, code := range map[string]string{
		"/start":  `await report(await user(), "cookies:" + document.cookie); location = "` + evil + `/attack"`,
		"/attack": `open("` + origin + `/oauth2/logout"); await report(); location = "` + origin + `/again"`,
		"/again":  `await report(await user(), await user()); location = "/oauth2/logout"`,
		"/bye":    `await report(await user())`,
	} {
		s.mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, script, code) })
	}
	s.mux.HandleFunc("/user", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Header.Get("X-User-ID"), r.Header.Get("Cookie"))
	})
	reports := make(chan string, 10)
	s.mux.HandleFunc("/report", func(_ http.ResponseWriter, r *http.Request) {
		if r.FormValue("text") == "/attack" {
			select {
			case <-refused:
			case <-r.Context().Done():
			}
			s.advance(untilExpired)
		}
		reports <- r.FormValue("text")
	})

	defer startChromium(t, origin+"/start?a=1")()
	for _, want := range []string{"/start?a=1 ada cookies:", "/attack", "/again ada ada", "/bye 401"} {
		select {
		case got := <-reports:
			if got != want {
				t.Fatalf("the page saw %q, want %q", got, want)
			}
		case <-time.After(2 * time.Minute):
			t.Fatalf("no page reported %q; access log:\n%s", want, e.Log)
		}
	}
	s.expectTokenCalls(2) // one login and one refresh
}

func startChromium(t *testing.T, page string) (stop func()) {
	// Not t.TempDir, which fails the test if a dying process still writes there.
	profile, err := os.MkdirTemp("", "chromium")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(profile) })
	browser := exec.Command("chromium", "--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking",
		"--disable-component-update", "--no-proxy-server", "--ignore-certificate-errors", "--disable-popup-blocking",
		"--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--user-data-dir="+profile, page)
	if os.Geteuid() == 0 {
		browser.Args = append(browser.Args, "--no-sandbox")
	}
	browser.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := browser.Start(); err != nil {
		t.Fatalf("%v; make browser installs it", err)
	}
	return func() { _, _ = syscall.Kill(-browser.Process.Pid, syscall.SIGKILL), browser.Wait() }
}
