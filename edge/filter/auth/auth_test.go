package auth_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
)

func TestRepliesFollowRFC6750(t *testing.T) {
	r := newRig(t, authenticator("a", "", "")+"- {id: r, upstream: users, auth: {any: [a], scopes: [read, write]}}\n")
	good := bearer("a", `"scope":"write other read"`)
	r.Ask("GET", "/", good).Expect(t, 200, "")
	r.Ask("GET", "/", bearer("a", `"scp":["read","write"]`)).Expect(t, 200, "")
	for _, c := range []struct {
		fields               []string
		status               int
		challenge, grpc, log string
	}{
		{nil, 401, ``, "16", "a: missing credentials"},
		{[]string{"Authorization: Basic YTpi"}, 401, ``, "16", ""},
		{[]string{bearer("b", `"scope":"read write"`)}, 401, `, error="invalid_token"`, "16", "signature"},
		{[]string{good, good}, 400, `, error="invalid_request"`, "13", ""},
		{[]string{bearer("a", `"scope":"read writer"`)}, 403, `, error="insufficient_scope", scope="read write"`, "7", "a: scope write is missing"},
	} {
		a := r.Ask("GET", "/", c.fields...)
		if want := []string{`Bearer realm="a"` + c.challenge}; a.StatusCode != c.status || !slices.Equal(a.Header["Www-Authenticate"], want) {
			t.Errorf("%q: %d with %q, want %d with %q", c.fields, a.StatusCode, a.Header["Www-Authenticate"], c.status, want)
		}
		r.awaitLog(c.log)
		if a := r.Ask("POST", "/", append(c.fields, "Content-Type: application/grpc")...); a.Header.Get("Grpc-Status") != c.grpc {
			t.Errorf("%q: grpc-status %q, want %s", c.fields, a.Header.Get("Grpc-Status"), c.grpc)
		}
	}
	if got := Counters(t, r.metrics); !slices.ContainsFunc(got, func(line string) bool { return strings.Contains(line, "forbidden") }) {
		t.Errorf("counters: %q", got)
	}
}

func TestRefusalsGiveNoOracle(t *testing.T) {
	r := newRig(t, authenticator("a", "required_claims: [sub]", "")+"- {id: r, upstream: users, auth: a}\n")
	first := r.Ask("GET", "/", "Authorization: Bearer garbage")
	for _, field := range []string{bearer("b", `"sub":"u"`), bearer("a", `"other":1`), bearer("a", `"sub":"u","nbf":9999999999`)} {
		a := r.Ask("GET", "/", field)
		if a.StatusCode != http.StatusUnauthorized || a.Text != first.Text || a.Header.Get("Www-Authenticate") != first.Header.Get("Www-Authenticate") {
			t.Errorf("%d %s differs from %s", a.StatusCode, a.Text, first.Text)
		}
	}
}

func TestFailsClosed(t *testing.T) {
	issuer := "http://" + RefusingAddress(t)
	r := newRig(t, fmt.Sprintf(`
- {apiVersion: grayfed/v1, kind: Authenticator, metadata: {name: a}, spec: {jwt: {issuer: %q, any_audience: true}}}
- {id: r, upstream: users, auth: {any: [a], optional: true}}
`, issuer))
	unverifiable := encode([]byte(`{"alg":"ES256"}`)) + "." + encode(fmt.Appendf(nil, `{"exp":9999999999,"iss":%q}`, issuer)) + "." + encode(make([]byte, 64))
	r.Ask("GET", "/", "Authorization: Bearer "+unverifiable).Expect(t, 503, "auth-unavailable")
	if !strings.Contains(r.log.String(), `level=WARN msg="credentials cannot be checked`) {
		t.Errorf("no warning in %s", r.log.String())
	}
}

func TestClaimsBecomeHeaders(t *testing.T) {
	r := newRig(t, authenticator("a", "", "claims_to_headers: {groups: X-Groups, org.id: X-Org, name: X-Name, absent: X-Absent}")+"- {id: r, upstream: users, auth: a}\n")
	got := upstreamHeader(t, r.Ask("GET", "/", "Connection: X-User-ID", "X-Absent: forged",
		bearer("a", `"sub":"admin ","scp":["a","b"],"groups":["x,admins","y"],"org":{"id":7},"name":"Zoë\r\nX-Admin: 1"`)))
	for name, want := range map[string]string{
		"x-user-id": "admin%20", "x-scopes": "a b", "x-groups": "x%2Cadmins,y", "x-org": "7", "x-name": "Zoë%0D%0AX-Admin: 1", "x-absent": "", "x-admin": "",
	} {
		if strings.Join(got[name], "|") != want {
			t.Errorf("%s is %q, want %q", name, got[name], want)
		}
	}
}

func TestClientsCannotSetIdentityHeaders(t *testing.T) {
	r := newRig(t, authenticator("a", "", "claims_to_headers: {email: X_Mail}")+`
- {id: protected, path: /protected, upstream: users, auth: a}
- {id: optional, path: /optional, upstream: users, auth: {any: [a], optional: true}}
- {id: public, path: /public, upstream: users}
- {id: other, path: /other, upstream: other}
`)
	forged := "X-User-ID: forged\r\nx_user.id: forged\r\nX-USER-ID: forged\r\nx-scopes: forged\r\nX-Mail: forged\r\nx_mail: forged\r\nX-Original-URL: forged\r\n"
	for path, credentials := range map[string]string{"/protected": bearer("a", `"other":1`), "/optional": "A: b", "/public": "A: b", "/other": "A: b"} {
		c := r.Dial()
		c.Send("POST " + path + " HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n" + credentials + "\r\n" + forged + "\r\n1\r\na\r\n0\r\nKept: yes\r\n" + forged + "\r\n")
		a := c.Receive("POST")
		a.Expect(t, 200, "Kept: yes")
		// Nothing tells the other service to believe these headers.
		if n := strings.Count(a.Text, "forged"); path == "/other" && n != 14 || path != "/other" && n != 0 {
			t.Errorf("%s: the service got\n%s", path, a.Text)
		}
	}
}

func TestOwnersIdentityHeadersCountInAllWorkspaces(t *testing.T) {
	r := newRig(t, "")
	for owner, removed := range map[string]bool{"protected": true, "public": false} {
		r.change = func(route *gateway.Route) { route.Workspace, route.ServiceWorkspace = route.ID, owner }
		r.configure(authenticator("a", "", "") + "- {id: protected, path: /a, upstream: users, auth: a}\n- {id: public, path: /b, upstream: users}\n")
		if got := upstreamHeader(t, r.Ask("GET", "/b", "X-User-ID: ann"))["x-user-id"]; (got == nil) != removed {
			t.Errorf("if the workspace of the %s route owns the service, it gets %q", owner, got)
		}
	}
}

func TestAllowListsProtectTheirPaths(t *testing.T) {
	r := newRig(t, `
- {id: rest, upstream: users}
- {id: office, path: /office/**, methods: [GET], upstream: users, addresses: {allow: [192.0.2.0/24]}}
- {id: shop, path: /shop/**, upstream: users, addresses: {deny: [192.0.2.0/24]}}
`)
	for request, want := range map[string]int{"GET /office": 403, "GET /OFFICE/a": 403, "POST /office": 403, "GET /offices": 200, "GET /SHOP": 200} {
		if method, path, _ := strings.Cut(request, " "); r.Ask(method, path).StatusCode != want {
			t.Errorf("%s does not get %d", request, want)
		}
	}
}

func TestOptionalRoutesDoNotAnswerForAllowLists(t *testing.T) {
	const office = "- {id: office, path: /office/**, methods: [GET], upstream: users, addresses: {allow: [192.0.2.0/24]}%s}\n"
	for _, auth := range []string{"", ", auth: {any: [a], optional: true}"} {
		for rest, want := range map[string]int{"auth: {any: [a], optional: true}": 403, "addresses: {allow: [127.0.0.0/8]}": 200} {
			r := newRig(t, authenticator("a", "", "")+fmt.Sprintf(office, auth)+"- {id: rest, upstream: users, "+rest+"}\n")
			if got := r.Ask("POST", "/office").StatusCode; got != want {
				t.Errorf("office%s, next to %s: got %d, want %d", auth, rest, got, want)
			}
		}
	}
}

func TestCredentialsInAnotherRoutesIdentityHeader(t *testing.T) {
	r := newRig(t, authenticator("a", "", "claims_to_headers: {inner: X-Token}")+authenticator("b", "header: X-Token", "")+`
- {id: a, path: /a, upstream: users, auth: a}
- {id: b, path: /b, upstream: users, auth: b}
- {id: both, path: /both, upstream: users, auth: {all: [a, b]}}
`)
	a, b := bearer("a", `"inner":"x"`), "X-Token: "+token("b", `"sub":"bob"`)
	r.Ask("GET", "/b", b).Expect(t, 200, "bob")
	for _, path := range []string{"/a", "/both"} {
		if got := upstreamHeader(t, r.Ask("GET", path, a, b))["x-token"]; !slices.Equal(got, []string{"x"}) {
			t.Errorf("%s: X-Token is %q", path, got)
		}
	}
}

func TestAnyAllAndOptional(t *testing.T) {
	r := newRig(t, authenticator("a", "", "")+authenticator("b", "", "")+authenticator("c", "header: X-Token", "claims_to_headers: {device: X-Device}")+`
- {id: any, path: /any, upstream: users, auth: {any: [a, b, c]}}
- {id: all, path: /all, upstream: users, auth: {all: [a, c], claims: {sub: [ann], device: [d1, d2]}}}
- {id: optional, path: /optional, upstream: users, auth: {all: [a, c], optional: true}}
`)
	a, b, c := bearer("a", `"sub":"ann"`), bearer("b", `"sub":"bob"`), "X-Token: "+token("c", `"sub":"cy","device":"d2"`)
	badA, badC := bearer("x", `"sub":"ann"`), "X-Token: "+token("x", `"sub":"cy"`)
	for _, test := range []struct {
		path   string
		fields []string
		status int
		want   string // user, device, and the headers with tokens
	}{
		{"/any", nil, 401, ""},
		{"/any", []string{badA, badC}, 401, ""},
		{"/any", []string{a}, 200, "[ann] [] 1 0"},
		{"/any", []string{b}, 200, "[bob] [] 1 0"},
		{"/any", []string{badA, c}, 200, "[cy] [d2] 0 1"},
		{"/any", []string{a, badC}, 200, "[ann] [] 1 0"},
		{"/all", []string{a, c}, 200, "[ann] [d2] 1 1"},
		{"/all", []string{a}, 401, ""},
		{"/all", []string{c}, 401, ""},
		{"/all", []string{a, badC}, 401, ""},
		{"/all", []string{a, "X-Token: " + token("c", `"device":["d3"]`)}, 403, ""},
		{"/optional", nil, 200, "[] [] 0 0"},
		{"/optional", []string{c}, 200, "[] [] 0 0"},
		{"/optional", []string{a}, 401, ""},
		{"/optional", []string{badA}, 401, ""},
	} {
		response := r.Ask("GET", test.path, test.fields...)
		if response.StatusCode != test.status {
			t.Errorf("%+v: status %d", test, response.StatusCode)
		} else if test.status == 200 {
			h := upstreamHeader(t, response)
			if got := fmt.Sprint(h["x-user-id"], h["x-device"], len(h["authorization"]), len(h["x-token"])); got != test.want {
				t.Errorf("%+v: the service got %s", test, got)
			}
		}
	}
}

func TestExpressions(t *testing.T) {
	r := newRig(t, "")
	ann := bearer("a", `"sub":"ann","level":3,"groups":["ops"],"scope":"read"`)
	for _, c := range []struct{ expression, admitted, refused, field string }{
		{`request.path.split('/')[2] == claims.sub`, "/users/ann", "/users/ann/../bob", ""},
		{`request.query.user == claims.sub`, "/?user=ann", "/?user=ann&user=bob", ""},
		{`request.query.?user.orValue('ann') == claims.sub`, "/", "/?a=b;user=bob", ""},
		{`request.path == '/' || claims.absent`, "/", "/a", ""},
		{`request.path == '/' ? true : claims.sub`, "/", "/a", ""},
		{`request.headers['x-team'] in claims.groups`, "/", "/", "X-Team: dev"},
		{`claims.level >= 3 && 'read' in scopes && request.method == 'GET' && request.host == 'users.test' && request.path == '/'`, "/", "/a", ""},
		{`cidr('127.0.0.0/8').containsIP(request.client_ip) && now > timestamp('2020-01-01T00:00:00Z') && request.path == '/'`, "/", "/a", ""},
		{`request.path.split('').all(a, request.path.split('').all(b, b != '!'))`, "/a", "/" + strings.Repeat("a", 2000), ""}, // too costly
	} {
		r.configure(authenticator("a", "", "") + fmt.Sprintf("- {id: r, upstream: users, auth: {any: [a], expression: %q}}\n", c.expression))
		refusedWith := []string{ann, "X-Team: ops"}
		if c.field != "" {
			refusedWith = append(refusedWith, c.field)
		}
		if yes, no := r.Ask("GET", c.admitted, ann, "X-Team: ops"), r.Ask("GET", c.refused, refusedWith...); yes.StatusCode != http.StatusOK || no.StatusCode != http.StatusForbidden {
			t.Errorf("%s: got %d and %d, want 200 and 403", c.expression, yes.StatusCode, no.StatusCode)
		}
	}
	r.awaitLog("no such key: absent")
	r.awaitLog("cost limit")
}

func TestWiderRoutesDoNotAnswerForProtectedOnes(t *testing.T) {
	r := newRig(t, authenticator("a", "", "")+`
- {id: rest, upstream: users}
- {id: site, path: /site/**, upstream: other}
- {id: admin, path: /admin/**, upstream: users, auth: a}
- {id: login, path: /admin/login/**, upstream: users, auth: public}
- {id: secret, path: /site/secret, methods: [GET], upstream: users, auth: a}
- {id: trap, path: /trap, headers: {authorization: {present: true}}, upstream: users, auth: a}
- {id: write, path: /posts/**, methods: [POST], upstream: users, auth: a}
- {id: read, path: /posts/**, methods: [GET], upstream: users}
- {id: edit, path: /wiki, methods: [PUT], upstream: users, auth: a}
- {id: wiki, path: /wiki, upstream: users, auth: public}
- {id: api, path: /api/**, upstream: users, auth: a}
- {id: keys, path: "/api/keys/{id:[A-Z]+}", upstream: users, auth: {any: [a], scopes: [admin]}}
- {id: list, path: /api/list, upstream: users, auth: a}
- {id: list2, path: /api/list/, upstream: users, auth: a}
- {id: purge, path: "/things:purge", upstream: users, auth: a}
- {id: ops, path: /ops/**, upstream: users, auth: {any: [a], scopes: [admin]}}
- {id: own, path: /ops/own/**, upstream: users, auth: a}
- {id: project, path: "/ops/projects/{id}", upstream: users, auth: a}
- {id: shop, path: /shop/**, upstream: users, auth: {any: [a], optional: true}}
- {id: orders, path: /shop/orders, headers: {authorization: {present: true}}, upstream: users, auth: a}
- {id: stock, path: /shop/stock, methods: [GET], upstream: users, auth: a}
- {id: review, path: /shop/reviews, methods: [POST], upstream: users, auth: a}
- {id: reviews, path: /shop/reviews, upstream: users, auth: {any: [a], optional: true}}
- {id: offers, path: /shop/offers, methods: [POST], upstream: users, auth: {any: [a], optional: true}}
`)
	user := bearer("a", `"sub":"ann"`)
	for request, want := range map[string][2]int{ // without and with a token
		"GET /":                         {200, 200},
		"GET /Administrator":            {200, 200},
		"GET /admin/Users":              {401, 200},
		"GET /ADMIN/users":              {401, 404},
		"GET /admin;a=b/users":          {401, 404},
		"GET /admin%2fusers":            {401, 404},
		"GET /admin/login/App.js":       {200, 200},
		"GET /admin/login/..%2Fusers":   {401, 404},
		"GET /trap":                     {401, 200},
		"GET /trap/":                    {401, 404},
		"GET /site/secret":              {401, 200},
		"DELETE /site/secret":           {401, 405},
		"GET /site/SECRET":              {200, 200}, // another service answers
		"GET /posts/A":                  {200, 200},
		"POST /posts/1":                 {401, 200},
		"DELETE /posts/1":               {401, 405},
		"GET /wiki":                     {200, 200},
		"PUT /wiki":                     {401, 200},
		"PUT /Wiki":                     {401, 404},
		"GET /api/Other":                {401, 200},
		"GET /api/keys/AB":              {401, 403},
		"GET /api/KEYS/AB":              {401, 403},
		"GET /api/keys/AB/":             {401, 403},
		"GET /api/x%2F..%2Fkeys/AB;a=b": {401, 403},
		"GET /api/list":                 {401, 200},
		"GET /api/list/":                {401, 200},
		"GET /things%3Apurge":           {401, 404},
		"GET /things%3Alist":            {200, 200},
		"GET /x;%2F..%2Fadmin/users":    {401, 404}, // nginx knows no parameters
		"GET /site%2Fx;%2F..%2Fy":       {200, 200},
		"GET /ADMIN/1%2F..%2F..":        {401, 404}, // Express takes %2F for text
		"GET /admin%2F1%2F..%2F..":      {401, 404}, // Flask resolves no dot segments
		"GET /api/keys;%2FAB":           {401, 403}, // nginx in front of Tomcat
		"GET /ops/own/..%2Fusers":       {401, 403},
		"GET /ops/own/a%2F..%2Fb":       {401, 200},
		"GET /ops/projects/a%2Fb":       {401, 200},
		"GET /shop/other":               {200, 200},
		"GET /shop/orders":              {401, 200},
		"HEAD /shop/stock":              {401, 405},
		"GET /shop/reviews":             {200, 200},
		"GET /shop/offers":              {200, 200},
	} {
		method, path, _ := strings.Cut(request, " ")
		if got := [2]int{r.Ask(method, path).StatusCode, r.Ask(method, path, user).StatusCode}; got != want {
			t.Errorf("%s: got %v, want %v", request, got, want)
		}
	}
	r.awaitLog("route site may not answer")
}

func TestLogAndExplainNameTheUser(t *testing.T) {
	r := newRig(t, authenticator("a", "", "")+"- {id: r, upstream: users, auth: a, rate_limit: {rpm: 1, key: claim sub}}\n")
	e := r.Gateway.Explain(gateway.Query{Path: "/", Header: []exchange.Field{{Name: "Authorization", Value: "Bearer " + token("a", `"sub":"ann"`)}}})
	if e.User != "ann" {
		t.Errorf("explained with user %q", e.User)
	}
	r.Ask("GET", "/", bearer("a", `"sub":"ann"`)).Expect(t, 200, "")
	r.awaitLog(`"user":"ann"}`)
	r.Ask("GET", "/", bearer("a", `"sub":"ann"`))
	r.awaitLog(`"user":"ann","error":"rate_limit default"`)
	r.Ask("GET", "/", bearer("b", `"sub":"forged"`))
	if r.awaitLog("signature"); strings.Count(r.Log.String(), `"user":`) != 2 {
		t.Errorf("a refused request has a user:\n%s", r.Log.String())
	}
}

func TestExplainSaysWhy(t *testing.T) {
	r := newRig(t, authenticator("a", "", "")+"- {id: r, upstream: users, auth: {any: [a], claims: {plan: [pro]}}}\n")
	e := r.Gateway.Explain(gateway.Query{Path: "/", Header: []exchange.Field{{Name: "Authorization", Value: "Bearer " + token("a", `"plan":"free"`)}}})
	if e.Status != 403 || !strings.Contains(e.Detail, "claim plan has none of the allowed values") {
		t.Errorf("%d %s", e.Status, e.Detail)
	}
}
