package cors_test

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/cors"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
)

func parse(routes string) (*config.Documents, error) {
	return config.ParseDocuments([]config.File{{Name: "f", Data: []byte(routes + "\n- { apiVersion: grayfed/v1, kind: Service, metadata: { name: users } }")}})
}

// serve runs a gateway with these routes. Its one endpoint would allow every origin.
func serve(t *testing.T, routes string) (*Rig, *Origin) {
	t.Helper()
	docs, err := parse(routes)
	if err != nil {
		t.Fatal(err)
	}
	var c gateway.Config
	for i, r := range docs.Routes {
		c.Routes = append(c.Routes, gateway.Route{Route: r.Route})
		for _, f := range r.FilterChain() {
			c.Routes[i].Filters = append(c.Routes[i].Filters, f.Config)
		}
	}
	r := NewRig(t, nil)
	r.Configure(c)
	return r, r.Stage(Backend{"a", "az1", "v1", RespondWith("HTTP/1.1 200 OK\r\nAccess-Control-Allow-Origin: *\r\nVary: Accept\r\n" +
		"X-Shown: yes\r\nX-Hidden: yes\r\nContent-Length: 2\r\n\r\nok")})["a"]
}

// summary returns the status and the CORS headers of a response.
func summary(a Response) string {
	text := strconv.Itoa(a.StatusCode)
	for _, name := range slices.Sorted(maps.Keys(a.Header)) {
		if short, ok := strings.CutPrefix(name, "Access-Control-"); ok {
			text += " " + short + "=" + strings.Join(a.Header[name], "|")
		}
	}
	return text
}

const routes = `
- id: app
  path: /app
  methods: [GET, PUT, PATCH]
  upstream: users
  request_headers: { remove: [Origin] }
  cors:
    allow_origins: ["https://app.test", "https://*.preview.test"]
    allow_methods: [GET, PUT, DELETE]
    expose_headers: [X-Shown]
    allow_credentials: true
- { id: delete, path: /app, methods: [DELETE], upstream: users }
- { id: public, path: /public, upstream: users, cors: { allow_origins: ["*"], allow_headers: ["*"], max_age: 0 } }
- { id: limited, path: /limited, upstream: users, rate_limit: { rpm: 1 }, cors: { allow_origins: ["https://app.test"] } }
- { id: plain, path: /plain, upstream: users }`

func TestRequests(t *testing.T) {
	const (
		app, evil       = "Origin: https://app.test", "Origin: https://evil.test"
		method, headers = "Access-Control-Request-Method: ", "Access-Control-Request-Headers: "
		allowed         = " Allow-Credentials=true Allow-Origin=https://app.test"
	)
	r, origin := serve(t, routes)
	for _, c := range []struct {
		request    string
		fields     []string
		want, body string // the body "ok" is the endpoint's
	}{
		{"GET /app", []string{app}, "200" + allowed + " Expose-Headers=X-Shown", "ok"},
		{"GET /app", []string{evil}, "200", "ok"},
		{"GET /app", nil, "200", "ok"},
		{"GET /app", []string{app, "x-release-tag: a b"}, "400" + allowed + " Expose-Headers=X-Shown", "malformed-tag"},
		{"OPTIONS /app", []string{app, method + "PUT", headers + "content-type,X-Release-Tag"},
			"204 Allow-Credentials=true Allow-Headers=content-type,X-Release-Tag Allow-Methods=PUT Allow-Origin=https://app.test Max-Age=600", ""},
		{"OPTIONS /app", []string{evil, method + "PUT"}, "403", "cors.allow_origins"},
		{"OPTIONS /app", []string{app, method + "PATCH"}, "403" + allowed, "cors.allow_methods"},
		{"OPTIONS /app", []string{app, method + "PUT", headers + "content-type, authorization"}, "403" + allowed, "cors.allow_headers"},
		{"OPTIONS /app", []string{app, method + "DELETE"}, "405", ""}, // that method's route has no CORS
		{"OPTIONS /app", []string{method + "PUT"}, "405", ""},
		{"OPTIONS /app", []string{app}, "405", ""},
		{"GET /public", nil, "200 Allow-Origin=*", "ok"},
		{"OPTIONS /public", []string{evil}, "200 Allow-Origin=*", "ok"},
		{"OPTIONS /public", []string{evil, method + "POST", headers + "authorization"}, "204 Allow-Headers=authorization Allow-Methods=POST Allow-Origin=* Max-Age=0", ""},
		{"OPTIONS /public", []string{evil, method + "DELETE"}, "403 Allow-Origin=*", "cors-method"},
		{"OPTIONS /plain", []string{app, method + "PUT"}, "200 Allow-Origin=*", "ok"},
		// A preflight takes no token, and a page can read the 429.
		{"OPTIONS /limited", []string{app, method + "GET"}, "204 Allow-Methods=GET Allow-Origin=https://app.test Max-Age=600", ""},
		{"GET /limited", []string{app}, "200 Allow-Origin=https://app.test", "ok"},
		{"GET /limited", []string{app}, "429 Allow-Origin=https://app.test", "rate-limited"},
	} {
		before := origin.Heads.Load()
		verb, path, _ := strings.Cut(c.request, " ")
		a := r.Ask(verb, path, c.fields...)
		if forwarded := origin.Heads.Load() > before; summary(a) != c.want || !strings.Contains(a.Text, c.body) || forwarded != (c.body == "ok") {
			t.Errorf("%s %q:\ngot  %s, %q, forwarded %t\nwant %s, %q", c.request, c.fields, summary(a), a.Text, forwarded, c.want, c.body)
		}
	}
	for path, want := range map[string][]string{"/app": {"Accept", "Origin"}, "/public": {"Accept"}} {
		if got := r.Ask("GET", path).Header["Vary"]; !slices.Equal(got, want) {
			t.Errorf("%s: Vary is %q, want %q", path, got, want)
		}
	}
}

// A page must not get permission for one route from the policy of another.
func TestPreflightGrantsNothingOnOtherRoutes(t *testing.T) {
	r, _ := serve(t, `
- { id: public, path: "/**", upstream: users, cors: { allow_origins: ["*"], allow_methods: ["*"] } }
- { id: admin, path: /admin, methods: [DELETE], upstream: users }
- { id: read, path: /item, methods: [GET, OPTIONS], upstream: users, cors: { allow_origins: ["*"] } }
- { id: write, path: /item, methods: [POST], upstream: users }
- { id: form, path: /form, methods: [POST], upstream: users }
- { id: form-preflight, path: /form, methods: [OPTIONS], upstream: users, cors: { allow_origins: ["*"] } }`)
	for request, want := range map[string]int{
		"DELETE /other": 204, "DELETE /admin": 403, "GET /item": 204, "POST /item": 403, "POST /form": 204,
		"* /admin": 403, // a browser would cache the answer for all methods
	} {
		method, path, _ := strings.Cut(request, " ")
		if a := r.Ask("OPTIONS", path, "Origin: https://evil.test", "Access-Control-Request-Method: "+method); a.StatusCode != want {
			t.Errorf("preflight for %s: got %s, want %d", request, summary(a), want)
		}
	}
}

// FuzzOrigin compares the filter with a regular expression.
func FuzzOrigin(f *testing.F) {
	for _, origin := range []string{
		"https://app.test", "https://a.preview.test", "https://a.b.preview.test", "", "null", "http://app.test", "https://app.test:444",
		"https://app.test.evil.test", "https://preview.test", "https://.preview.test", "https://evilpreview.test", "http://a.preview.test",
		"https://evil.test/a.preview.test", "https://evil.test https://a.preview.test", "https://*.preview.test", "https://a.preview.test:1",
	} {
		f.Add(origin)
	}
	oracle := regexp.MustCompile(`^https://(app|[a-z0-9_.-]+\.preview)\.test$`)
	chain, err := filter.Compile([]filter.Config{cors.Options{AllowOrigins: []string{"https://app.test", "https://*.preview.test"}}}, filter.Route{}, nil)
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, origin string) {
		r := &filter.Request{Exchange: NewExchange()}
		r.Request.Header.Add("Origin", origin)
		chain.Response(r)
		if got, _ := r.Response.Header.GetName("Access-Control-Allow-Origin"); got != oracle.FindString(origin) {
			t.Errorf("origin %q is answered with %q", origin, got)
		}
	})
}

func TestInvalidOptions(t *testing.T) {
	for keys, want := range map[string]string{
		``:                          "cors.allow_origins: found nothing",
		`allow_origins: []`:         "at least one origin",
		`allow_origins: [app.test]`: "allow_origins[0]",
		`allow_origins: ["*", "https://app.test/"]`:                                   "allow_origins[1]",
		`allow_origins: ["https://app.test:443"]`:                                     "default port",
		`allow_origins: ["https://*app.test"]`:                                        "allow_origins[0]",
		`allow_origins: ["null"]`:                                                     "allow_origins[0]",
		`allow_origins: ["*"], allow_credentials: true`:                               "every site",
		`allow_origins: ["*"], allow_methods: [put]`:                                  "upper case",
		`allow_origins: ["*"], allow_headers: ["a, b"]`:                               "one header name",
		`allow_origins: ["*"], max_age: 600`:                                          "a duration with a unit",
		`allow_origins: ["*"], allow_header: [a]`:                                     "allow_headers (most likely)",
		`allow_origins: ["http://a"], allow_credentials: true, expose_headers: ["*"]`: "browsers ignore",
	} {
		if _, err := parse("- { id: a, upstream: users, cors: {" + keys + "} }"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", keys, err, want)
		}
	}
}

const page = `<script>
async function call(path, options) {
	try {
		const r = await fetch("http://" + location.hash.slice(1) + path, options);
		return [r.status, r.headers.get("x-shown"), r.headers.get("x-hidden")].join();
	} catch { return "blocked"; }
}
Promise.all([
	call("/mine", {method: "PUT", credentials: "include", headers: {"x-release-tag": "v2"}}),
	call("/mine", {method: "PUT", headers: {"x-other": "1"}}),
	call("/mine", {method: "DELETE"}),
	call("/theirs"),
]).then(results => fetch("/?results=" + results.join("+")));
</script>`

// TestBrowser has Chromium enforce the policy.
func TestBrowser(t *testing.T) {
	results := make(chan string, 1)
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if text := r.FormValue("results"); text != "" {
			results <- text
		}
		fmt.Fprint(w, page)
	}))
	defer site.Close()
	r, origin := serve(t, `
- { id: mine, path: /mine, methods: [PUT, DELETE], upstream: users,
    cors: { allow_origins: ["`+site.URL+`"], allow_methods: [PUT], allow_credentials: true, expose_headers: [X-Shown] } }
- { id: theirs, path: /theirs, upstream: users, cors: { allow_origins: ["https://app.test"] } }`)

	// Not t.TempDir, which fails the test if a dying process still writes there.
	profile, err := os.MkdirTemp("", "chromium")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(profile)
	browser := exec.Command("chromium", "--headless", "--disable-gpu", "--no-first-run", "--disable-background-networking",
		"--disable-component-update", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
		"--user-data-dir="+profile, site.URL+"/#"+r.Address)
	if os.Geteuid() == 0 {
		browser.Args = append(browser.Args, "--no-sandbox")
	}
	browser.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := browser.Start(); err != nil {
		t.Fatalf("%v; make browser installs it", err)
	}
	defer func() { _, _ = syscall.Kill(-browser.Process.Pid, syscall.SIGKILL), browser.Wait() }()
	select {
	case got := <-results:
		// The GET needs no preflight, so it is forwarded although the page cannot read it.
		if want := "200,yes, blocked blocked blocked"; got != want || origin.Heads.Load() != 2 {
			t.Errorf("the page saw %q after %d forwarded requests, want %q after 2", got, origin.Heads.Load(), want)
		}
	case <-time.After(3 * time.Minute):
		t.Fatal("the page did not report")
	}
}
