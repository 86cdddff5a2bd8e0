package external

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	authz "github.com/envoyproxy/go-control-plane/envoy/service/auth/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	. "github.com/grayfed/grayfed/edge/filter/auth/methodtest"
	"github.com/grayfed/grayfed/edge/gateway/gatewaytest"
)

// authorizer is a server from Envoy's generated code. It fails calls while it has no answer.
type authorizer struct {
	answer atomic.Pointer[authz.CheckResponse]
	last   atomic.Pointer[authz.CheckRequest]
}

func (a *authorizer) Check(ctx context.Context, r *authz.CheckRequest) (*authz.CheckResponse, error) {
	a.last.Store(r)
	if _, limited := ctx.Deadline(); a.answer.Load() == nil || !limited {
		return nil, status.Error(codes.Internal, "broken")
	}
	return a.answer.Load(), nil
}

func newAuthorizer(t *testing.T, options ...grpc.ServerOption) (*authorizer, Options) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	a, server := new(authorizer), grpc.NewServer(options...)
	authz.RegisterAuthorizationServer(server, a)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return a, Options{URL: "http://" + listener.Addr().String(), Protocol: envoyGRPC, Timeout: 15 * time.Second, MaxCalls: 4}
}

func fromJSON[M proto.Message](t testing.TB, into M, text string) M {
	t.Helper()
	if err := protojson.Unmarshal([]byte(text), into); err != nil {
		t.Fatal(err)
	}
	return into
}

func (a *authorizer) answers(t *testing.T, text string) {
	t.Helper()
	a.answer.Store(fromJSON(t, new(authz.CheckResponse), text))
}

// option returns a HeaderValueOption.
func option(name, value string, more ...string) string {
	return "{" + strings.Join(append(more, `"header":{"key":"`+name+`","value":"`+value+`"}`), ",") + "}"
}

func list(items ...string) string { return "[" + strings.Join(items, ",") + "]" }

func TestCheckRequestIsEnvoys(t *testing.T) {
	a, o := newAuthorizer(t)
	o.ContextExtensions, o.MaxBodyBytes = map[string]string{"app": "shop"}, 10
	m := Build(t, o).(*method)
	r, body := Request("192.0.2.7", "Cookie: a=1", "cookie: b=2", "X-A: 1", "X-A: \xff"), new(exchange.BytesBody)
	body.Set([]byte("data"))
	r.ID, r.Start, r.Path, r.Conn.Local = "id", time.Unix(1, 5), "/p", netip.MustParseAddrPort("[2001:db8::1]:443")
	r.Request = exchange.Request{Method: "PUT", Scheme: "https", Query: "q", HasQuery: true, Proto: exchange.HTTP2, Header: r.Request.Header, Body: body, ContentLength: 4}
	client := &x509.Certificate{DNSNames: []string{"a.test"}, URIs: []*url.URL{{Scheme: "spiffe", Host: "td", Path: "/a"}}}
	r.Conn.TLS = &tls.ConnectionState{ServerName: "sni.test", VerifiedChains: [][]*x509.Certificate{{client}}}
	m.Authenticate(r)
	want := fromJSON(t, new(authz.CheckRequest), `{"attributes": {
		"source": {"address": {"socket_address": {"address": "192.0.2.7", "port_value": 1234}}, "principal": "spiffe://td/a"},
		"destination": {"address": {"socket_address": {"address": "2001:db8::1", "port_value": 443}}},
		"context_extensions": {"app": "shop"}, "tls_session": {"sni": "sni.test"},
		"request": {"time": "1970-01-01T00:00:01.000000005Z", "http": {
			"id": "id", "method": "PUT", "path": "/p?q", "host": "users.test", "scheme": "https", "size": 4, "protocol": "HTTP/2", "body": "data", "raw_body": "ZGF0YQ==",
			"headers": {":authority": "users.test", ":method": "PUT", ":path": "/p?q", ":scheme": "https", "content-length": "4", "cookie": "a=1; b=2", "x-a": "1,!",
				"x-request-id": "id", "x-forwarded-for": "192.0.2.7", "x-real-ip": "192.0.2.7", "x-forwarded-host": "users.test", "x-forwarded-proto": "https",
				"x-envoy-auth-partial-body": "false"}}}}}`)
	if got := a.last.Load(); !proto.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

func TestConsentChangesRequestAndResponse(t *testing.T) {
	a, o := newAuthorizer(t)
	o.UpstreamHeaders, o.ClaimsFromHeaders = []string{"X-Admin"}, map[string]string{"scope": "X-Set"}
	route := Any(o)
	route.Claims = map[string][]string{"org.plan": {"pro"}}
	rig := NewRig(t, route)
	action := func(name string) string { return `"append_action":"` + name + `"` }
	a.answers(t, `{"status": {}, "dynamic_metadata": {"sub": "ada", "org": {"plan": "pro"}}, "ok_response": {
		"headers": `+list(
		option("x-set", "new"), option("x-add", "new", `"append":true`), option("x-user-id", "other"), `{"header":{"key":"x-raw","raw_value":"bmV3"}}`,
		option("x-kept", "new", action("ADD_IF_ABSENT")), option("x-absent", "new", action("OVERWRITE_IF_EXISTS")),
		option("content-length", "0"), option("transfer-encoding", "chunked"), option(":path", "/evil"), option("host", "evil"),
		option("x-release-tag", "v2-beta"), option("x_forwarded_for", "10.0.0.1"))+`,
		"headers_to_remove": ["x-gone", "x-forwarded-for", ":method"],
		"response_headers_to_add": `+list(option("set-cookie", "a=1"), option("set-cookie", "b=2"), option("x-upstream", "new", action("OVERWRITE_IF_EXISTS")), option("content-length", "1"))+`,
		"query_parameters_to_set": [{"key": "user", "value": "a&b"}], "query_parameters_to_remove": ["token"]}}`)
	got := rig.Ask("GET", "/p?us%65r=root&token=t&z", "X-Set: old", "X_Set: old", "X-Add: old", "X-Kept: old", "X-Gone: old", "X-Admin: 1")
	Expect(t, got.Text, "Target: /p?z&user=a%26b", "X-Set: new", "X_Set: ", "X-Add: old|new", "X-Raw: new", "X-Kept: old", "X-Absent: ", "X-Gone: ", "X-Admin: ",
		"X-User-ID: ada", "X-Scopes: new", "X-Release-Tag: ", "X_Forwarded_For: ", "X-Forwarded-For: 127.0.0.1")
	if len(got.Cookies()) != 2 || got.Header.Get("X-Upstream") != "new" {
		t.Errorf("the client got %v", got.Header)
	}
	got = post(rig, chunked("X-Set: old\r\n", "data"))
	Expect(t, got.Text, "X-Set: new", "Body: data")
}

func TestGRPCDenialsAndFailures(t *testing.T) {
	a, o := newAuthorizer(t)
	rig := NewRig(t, Any(o))
	rig.Ask("GET", "/").Expect(t, 503, "")
	Logged(rig, "broken")
	consent := func(headers ...string) string { return `{"ok_response": {"headers": ` + list(headers...) + `}}` }
	for answer, want := range map[string]int{
		`{"status": {}}`: 200, consent(): 200, `{"status": {"code": 7}}`: 403, `{"status": {"code": 14}, "ok_response": {}}`: 403, `{"denied_response": {}}`: 403,
		`{}`: 503, `{"status": {}, "error_response": {}}`: 503, `{"denied_response": {"status": {"code": 101}}}`: 503,
		consent(option("x-a", `1\r\nx-admin: 1`)): 503, consent(option("x a", "1")): 503, consent(option("x-a", "1", `"append_action":4`)): 503,
		consent(option("x-a", strings.Repeat("x", maxEditedBytes))): 503, consent(option("x-a", strings.Repeat("x", maxCheckResponse))): 503,
		`{"status": {}, "dynamic_metadata": ` + strings.Repeat(`{"a":`, 40) + "1" + strings.Repeat("}", 41): 503,
	} {
		a.answers(t, answer)
		if got := rig.Ask("GET", "/"); got.StatusCode != want {
			t.Errorf("%.100s: got %d, want %d", answer, got.StatusCode, want)
		}
	}
	a.answers(t, `{"status": {"code": 16}, "denied_response": {"status": {"code": 302}, "body": "log in", "headers": `+
		list(option("location", "/login"), option("set-cookie", "a=1"), option("set-cookie", "b=2"), option("content-length", "1"))+`}}`)
	got := rig.Ask("GET", "/")
	if got.Expect(t, 302, "log in"); got.Header.Get("Location") != "/login" || len(got.Cookies()) != 2 {
		t.Errorf("the client got %v", got.Header)
	}

	o.URL = "http://" + gatewaytest.RefusingAddress(t)
	NewRig(t, Any(o)).Ask("GET", "/").Expect(t, 503, "")
}

func TestGRPCOverMutualTLS(t *testing.T) {
	donor := httptest.NewTLSServer(nil) // of a certificate for loopback
	donor.Close()
	pair := donor.TLS.Certificates[0]
	key, _ := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	certificate := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]}))
	a, o := newAuthorizer(t, grpc.Creds(credentials.NewTLS(&tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequireAnyClientCert})))
	a.answers(t, `{"status": {}}`)
	o.URL = strings.Replace(o.URL, "http", "https", 1)
	own := Secret(certificate + string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	for secrets, want := range map[[2]filter.Secret]auth.Outcome{
		{Secret(certificate), own}: auth.Accepted, {{}, own}: auth.Unavailable, {Secret(certificate), {}}: auth.Unavailable,
	} {
		o.CA, o.ClientCertificate = secrets[0], secrets[1]
		if got := Build(t, o).Authenticate(Request("")); got.Outcome != want {
			t.Errorf("got %+v, want %v", got, want)
		}
	}
}

// FuzzCheckResponse compares with Envoy's generated code: nothing is consent that it reads as a denial.
func FuzzCheckResponse(f *testing.F) {
	for _, text := range []string{
		`{"status": {}, "dynamic_metadata": {"a": [1]}, "ok_response": {"headers": [` + option("a", "b", `"append":true`) + `], "headers_to_remove": ["c"]}}`,
		`{"status": {"code": 7}, "denied_response": {"status": {"code": 401}, "body": "x"}}`,
	} {
		seed, _ := proto.Marshal(fromJSON(f, new(authz.CheckResponse), text))
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		v, err := parseCheckResponse(data)
		if err != nil || v.check() != nil {
			return
		}
		for _, e := range append(v.request, v.response...) {
			if filter.HeaderRule(e.name) != "" || !codec.IsFieldValue(e.value) || e.action > remove {
				t.Errorf("%+v passes", e)
			}
		}
		var want authz.CheckResponse
		if proto.Unmarshal(data, &want) == nil && v.allowed && (want.GetStatus().GetCode() != 0 || want.GetDeniedResponse() != nil) {
			t.Errorf("%v is taken for consent", &want)
		}
	})
}
