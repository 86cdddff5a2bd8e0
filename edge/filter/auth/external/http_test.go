package external

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter/auth"
	. "github.com/grayfed/grayfed/edge/filter/auth/methodtest"
	"github.com/grayfed/grayfed/edge/gateway/gatewaytest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// service starts an HTTP service. last returns the last request as [Expect] reads it.
func service(t *testing.T, protocol string, answer http.HandlerFunc) (_ Options, last func() string) {
	var got atomic.Value
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var text strings.Builder
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(&text, "Request: %s %s\r\nHost: %s\r\nBody: %s\r\n", r.Method, r.RequestURI, r.Host, body)
		_ = r.Header.Write(&text)
		got.Store(text.String())
		answer(w, r)
	}))
	t.Cleanup(server.Close)
	return Options{URL: server.URL + "/check", Protocol: protocol, Timeout: 15 * time.Second, MaxCalls: 4},
		func() string { text, _ := got.Load().(string); return text }
}

func answering(status int, body string, fields ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		for _, field := range fields {
			name, value, _ := strings.Cut(field, ": ")
			w.Header().Add(name, value)
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}
}

func post(rig *gatewaytest.Rig, rest string) gatewaytest.Response {
	c := rig.Dial()
	defer c.Close()
	c.Send("POST / HTTP/1.1\r\nHost: users.test\r\n" + rest)
	return c.Receive("POST")
}

func sized(body string) string { return fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(body), body) }

func chunked(trailer string, pieces ...string) string {
	text := "Transfer-Encoding: chunked\r\n\r\n"
	for _, piece := range pieces {
		text += fmt.Sprintf("%x\r\n%s\r\n", len(piece), piece)
	}
	return text + "0\r\n" + trailer + "\r\n"
}

func TestServiceJudgesTheRequestThatIsMade(t *testing.T) {
	forged := []string{
		"X-Forwarded-Uri: /public", "X_Forwarded_Method: GET", "X-Original-URL: /public", "X-Forwarded-Host: other", "X-Forwarded-For: 10.0.0.1",
		"X-Envoy-Original-Path: /public", "Cookie: a=1", "Cookie: b=2", "Authorization: Bearer t", "X-Other: 1",
	}
	common := []string{"X-Forwarded-Host: users.test", "X-Forwarded-For: 127.0.0.1", "X-Forwarded-Proto: http", "Cookie: a=1; b=2",
		"Authorization: Bearer t", "X_Forwarded_Method: ", "X-Envoy-Original-Path: ", "Idempotency-Key: ", "User-Agent: "}

	o, last := service(t, forwardAuth, answering(202, ""))
	NewRig(t, Any(o)).Ask("DELETE", "/public/..//a%20b?c=d", forged...).Expect(t, 200, "")
	Expect(t, last(), append(common, "Request: GET /check", "X-Forwarded-Method: DELETE", "X-Forwarded-Uri: /a%20b?c=d",
		"X-Original-URL: http://users.test/a%20b?c=d", "X-Other: ")...)

	o, last = service(t, envoyHTTP, answering(200, ""))
	o.RequestHeaders = []string{"*"}
	NewRig(t, Any(o)).Ask("DELETE", "/public/..//a%20b?c=d", forged...).Expect(t, 200, "")
	Expect(t, last(), append(common, "Request: DELETE /check/a%20b?c=d", "Host: users.test", "X-Forwarded-Uri: ", "X-Original-URL: ", "X-Other: 1")...)
}

func TestOnlyTheServiceSetsItsHeaders(t *testing.T) {
	o, last := service(t, forwardAuth, answering(200, "", "X-User: ada", "X-Role: a", "X-Role: b", "X-Unchosen: 1", "Set-Cookie: s=new",
		"Authorization: Bearer inner", "X-User-ID: other", "X-Envoy-Auth-Headers-To-Remove: cookie, x-request-id"))
	o.UpstreamHeaders, o.ClientHeaders = []string{"X-Role", "X-Admin", "Authorization", "X-User-ID"}, []string{"Set-Cookie"}
	o.RequestHeaders, o.ClaimsFromHeaders = []string{"*"}, map[string]string{"sub": "x-user", "roles": "X-Role"}
	route := Any(o)
	route.Claims = map[string][]string{"roles": {"b"}}
	rig := NewRig(t, route)
	got := post(rig, "X-Admin: 1\r\nx_admin: 1\r\nX-Role: root\r\nCookie: s=old\r\nAuthorization: Bearer outer\r\n"+chunked("X-Admin: 1\r\nX-Sum: 7\r\n", "data"))
	Expect(t, last(), "Authorization: Bearer outer", "X-Admin: ", "Body: ")
	Expect(t, got.Text, "X-Role: a|b", "X-Admin: ", "x_admin: ", "X-Unchosen: ", "X-User: ", "X-User-ID: ada", "Authorization: Bearer inner",
		"Cookie: ", "X-Sum: 7", "Body: data")
	if got.Header.Get("Set-Cookie") != "s=new" || got.Header.Get("X-Unchosen") != "" || gatewaytest.Field(got.Text, "X-Request-ID") == "" {
		t.Errorf("got %v and %q", got.Header, got.Text)
	}
	rig.Ask("GET", "/", "Authorization: a", "Authorization: b").Expect(t, 400, "")
}

func TestDenialsAndFailures(t *testing.T) {
	for name, c := range map[string]struct {
		protocol string
		answer   http.HandlerFunc
		status   int
		want     []string
		request  []string
	}{
		"login": {"", answering(302, "go", "Location: /login", "Set-Cookie: a=1", "Set-Cookie: b=2", "X-Gray-Decision: x"), 302,
			[]string{"Location: /login", "Set-Cookie: a=1|b=2", "X-Gray-Decision: ", "Content-Length: 2", "Body: go"}, nil},
		"challenge":  {"", answering(401, "", "WWW-Authenticate: Negotiate"), 401, []string{"WWW-Authenticate: Negotiate", "Body: "}, nil},
		"large body": {"", answering(403, strings.Repeat("x", 1<<20), "Content-Encoding: gzip"), 403, []string{"Content-Encoding: ", "Body: "}, nil},
		"gRPC client": {"", answering(403, "no", "grpc-status: 0"), 200, []string{"Grpc-Status: 7", "Content-Type: application/grpc"},
			[]string{"Content-Type: application/grpc"}},
		"204 for Envoy": {envoyHTTP, answering(204, ""), 204, nil, nil},
		"500":           {"", answering(500, "trace", "X-Debug: 1"), 503, []string{"X-Debug: "}, nil},
		"reset":         {"", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, 503, nil, nil},
		"cut consent":   {"", answering(200, "x", "Content-Length: 2"), 503, nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			o, _ := service(t, cmp.Or(c.protocol, forwardAuth), c.answer)
			got := NewRig(t, Any(o)).Ask("POST", "/", c.request...)
			got.Expect(t, c.status, "")
			var text strings.Builder
			_ = got.Header.Write(&text)
			Expect(t, text.String()+"Body: "+got.Text, append(c.want, "X-Upstream: ")...)
		})
	}
}

func TestSilentServiceHoldsBoundedCalls(t *testing.T) {
	var calls atomic.Int32
	o, _ := service(t, forwardAuth, func(_ http.ResponseWriter, r *http.Request) { calls.Add(1); <-r.Context().Done() })
	o.MaxCalls = 1
	m, first, done := Build(t, o).(*method), Request(""), make(chan auth.Result)
	go func() { done <- m.Authenticate(first) }()
	gatewaytest.Eventually(t, "the service is called", func() bool { return calls.Load() == 1 })
	impatient := &method{Options: m.Options, service: m.service, transport: m.transport, calls: m.calls}
	impatient.Timeout = 20 * time.Millisecond
	if got := impatient.Authenticate(Request("")); !strings.Contains(got.Reason, "max_calls") {
		t.Errorf("above the limit: %+v", got)
	}
	first.Cancel(exchange.ErrClientGone)
	if got := <-done; got.Outcome != auth.Answered {
		t.Errorf("after the client has left: %+v", got)
	}
	// On a busy machine, the time can be up before the call has taken the free slot.
	gatewaytest.Eventually(t, "a call gets the slot and times out", func() bool {
		got := impatient.Authenticate(Request(""))
		return got.Outcome == auth.Unavailable && strings.Contains(got.Reason, "deadline")
	})
}

func TestServiceAndUpstreamGetTheBody(t *testing.T) {
	whole, lastWhole := service(t, envoyHTTP, answering(200, ""))
	partial, lastPartial := service(t, forwardAuth, answering(200, ""))
	whole.MaxBodyBytes, partial.MaxBodyBytes, partial.PartialBody = 100_000, 4, true
	route := Any(partial, whole)
	route.All, route.Any = route.Any, nil
	rig, large := NewRig(t, route), strings.Repeat("0123456789", 10_000)
	for request, body := range map[string]string{
		sized("abcd"): "abcd", sized(large): large, chunked("", "ab", "cd", "e"): "abcde", chunked("", large[:9], large[9:]): large, chunked(""): "",
	} {
		Expect(t, post(rig, "Content-Type: a/b\r\n"+request).Text, "Body: "+body, "Target: /")
		Expect(t, lastWhole(), "Body: "+body, "X-Envoy-Auth-Partial-Body: false", "Content-Type: a/b")
		Expect(t, lastPartial(), "Body: "+body[:min(len(body), 4)], fmt.Sprint("X-Envoy-Auth-Partial-Body: ", len(body) > 4), "Request: POST /check")
	}
	Expect(t, post(rig, chunked("X-Sum: 7\r\n", "a")).Text, "Body: a", "X-Sum: 7")
	Expect(t, post(NewRig(t, Any(partial)), sized(large)).Text, "Body: "+large)

	whole.MaxBodyBytes = 4
	rig = NewRig(t, Any(whole))
	post(rig, sized("abcde")).Expect(t, 413, "")
	post(rig, chunked("", "abc", "de")).Expect(t, 413, "")
	post(rig, "Transfer-Encoding: chunked\r\n\r\n1\r\na\r\nzz\r\n").Expect(t, 400, "")
}

func TestHeldBodiesAreBounded(t *testing.T) {
	o, _ := service(t, envoyHTTP, answering(403, ""))
	o.MaxBodyBytes = 100
	m := Build(t, o).(*method)
	defer m.transport.CloseIdleConnections()
	for held, want := range map[int64]auth.Outcome{0: auth.Forbidden, maxHeldBytes: auth.Unavailable} {
		r, body := Request(""), new(exchange.BytesBody)
		body.Set([]byte("data"))
		r.Request.Body = body
		m.heldBytes.Store(held)
		if got := m.Authenticate(r); got.Outcome != want || m.heldBytes.Load() != held {
			t.Errorf("with %d bytes held: %+v, then %d bytes", held, got, m.heldBytes.Load())
		}
	}
}

func TestInvalidSettings(t *testing.T) {
	for want, o := range map[string]Options{
		"allow_cleartext": {URL: "http://auth.internal"}, "invalid URL": {URL: "https://a:b@c"}, "no path": {URL: "https://a/b", Protocol: envoyGRPC},
		"frames": {UpstreamHeaders: []string{"Content-Length"}}, "edge itself": {UpstreamHeaders: []string{"x_release_tag"}},
		"whole name": {UpstreamHeaders: []string{"X-Auth-*"}}, "client_certificate": {ClientCertificate: Secret("x")}, "both": {PartialBody: true},
	} {
		Rejected(t, o, want)
	}
}

// stalledBody never delivers a byte.
type stalledBody struct {
	exchange.BytesBody
	pulling, stopped chan struct{}
}

func (b *stalledBody) StopPulls(bool) { close(b.stopped) }

func (b *stalledBody) Next() ([]byte, error) {
	close(b.pulling)
	<-b.stopped
	return nil, exchange.ErrInterrupted
}

func TestStalledBodyEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := Build(t, Options{URL: "https://auth.test", MaxBodyBytes: 10})
		for _, want := range []int{408, 499} {
			r, body := Request(""), &stalledBody{pulling: make(chan struct{}), stopped: make(chan struct{})}
			if r.Request.Body = body; want == 499 {
				go func() { <-body.pulling; r.Cancel(exchange.ErrClientGone) }()
			}
			if got := m.Authenticate(r); got.Reply == nil || got.Reply.Status != want {
				t.Errorf("got %+v, want %d", got, want)
			}
		}
	})
}
