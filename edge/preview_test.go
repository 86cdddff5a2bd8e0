package edge

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/preview/client"
	"github.com/grayfed/grayfed/federation"
)

func TestPreview(t *testing.T) {
	t.Parallel()
	f := newPreviewRig(t)
	t.Run("only the link reaches the laptop", f.testWhoReachesTheLaptop)
	t.Run("protocols", f.testProtocols)
	t.Run("breakpoint", f.testBreakpoint)
	t.Run("failures", f.testFailures)
	t.Run("roles, routes and limits", f.testWhoMayPreview)
	t.Run("ends", f.testEnds)
}

var ofUsers = api.PreviewRequest{Service: "users", Owner: "ada@laptop"}

func (f *previewRig) program(t *testing.T) string {
	return f.ca.serve(t, federation.HTTP1, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "laptop") })
}

func (f *previewRig) testWhoReachesTheLaptop(t *testing.T) {
	l := f.open(t, f.as(t, adaToken), ofUsers, f.program(t))
	second := f.open(t, f.as(t, bobToken), ofUsers, refusing(t))
	_, signature, _ := strings.Cut(second.Tag, ",")
	f.expect(t, "/users/1", l.Tag, "laptop")
	f.expect(t, "/front/users/1", l.Tag, "front, laptop")
	f.expect(t, "/closed/1", l.Tag, "baseline 0")
	for _, tag := range []string{"", "v2-beta", l.Name, "v2-beta," + l.Name, l.Name + "," + signature, l.Tag[:len(l.Tag)-1] + "x"} {
		f.expect(t, "/users/1", tag, "baseline 0")
	}
	if want := f.owner.url("/users/?grayfed-tag=") + l.Token; l.Link != want {
		t.Errorf("got the link %s, want %s", l.Link, want)
	}
	jar, _ := cookiejar.New(nil)
	browser := &http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}}
	browse := func(path, want string) {
		t.Helper()
		request, _ := http.NewRequest(http.MethodGet, f.other.url(path), nil)
		if status, got := fetchWith(browser, request); got != want {
			t.Errorf("%s in a browser: got %d %q, want %q", path, status, got, want)
		}
	}
	browse("/users/1?grayfed-tag="+l.Token, "laptop")
	browse("/front/users/1", "front, laptop")
	if _, _, decision := f.other.get("/users/1", l.Tag); !strings.Contains(decision, "reason=in-preview; release="+l.Name) {
		t.Errorf("got the decision %q", decision)
	}
	if x, err := f.other.api.Explain(t.Context(), api.ExplainRequest{Path: "/users/1", Tag: l.Tag}); err != nil || x.Release != l.Name || x.Reason != "in-preview" {
		t.Errorf("got the explanation %s, %v", toJSON(x), err)
	}

	// A release of the same name cannot open the preview to others.
	writeFile(t, f.other.edge.bootstrap.Documents, previewDocuments+"---\napiVersion: grayfed/v1\nkind: Release\nmetadata: { name: "+second.Name+
		" }\nspec: { services: { users: { version: v3 } }, access: { networks: [127.0.0.0/8] } }\n")
	eventually(t, "the release", func() error {
		_, err := f.other.api.Release(t.Context(), second.Name)
		return err
	})
	f.expect(t, "/users/1", second.Name, "baseline 0")

	// The gossip port leads to the laptop only for those who have the preview's key.
	stranger, err := tls.Dial("tcp", f.owner.edge.self.Gossip, &tls.Config{ServerName: l.Name, InsecureSkipVerify: true, Certificates: []tls.Certificate{f.ca.pair}})
	must(t, err)
	defer stranger.Close()
	_, _ = io.WriteString(stranger, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
	if _, err := stranger.Read(make([]byte, 1)); err == nil {
		t.Error("the owner has answered a stranger")
	}

	l.stop()
	f.awaitListed(t, l, false)
	browse("/users/1", "baseline 0")
	browse("/users/1?grayfed-tag="+l.Token, "link-invalid")
	f.expect(t, "/users/1", l.Tag, "baseline 0")
}

func (f *previewRig) testProtocols(t *testing.T) {
	// The tunnel passes a load balancer that ends TLS and reads HTTP.
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: f.owner.edge.admin.Address().String()})
	proxy.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: f.ca.pool}}
	balanced, err := api.NewClient(api.ClientOptions{URL: "https://" + f.ca.serve(t, federation.HTTPS, proxy.ServeHTTP), Token: adaToken, CAFile: f.ca.certFile, Timeout: patience})
	must(t, err)
	l := f.open(t, balanced, ofUsers, f.ca.serve(t, federation.HTTP1, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			chat("laptop")(w, r)
			return
		}
		if r.URL.Path == "/users/early" {
			http.Error(w, "too large", http.StatusRequestEntityTooLarge)
			return
		}
		body, _ := io.ReadAll(r.Body)
		_, _ = w.Write(body)
	}))
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	server, checks := grpc.NewServer(), health.NewServer()
	healthpb.RegisterHealthServer(server, checks)
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	fresh := f.open(t, f.as(t, adaToken), api.PreviewRequest{Service: "fresh", Protocol: federation.H2C}, listener.Addr().String())
	f.expect(t, "/grpc.health.v1.Health/Check", "", "no-instance") // although nothing else could answer

	large := make([]byte, 2<<20)
	_, _ = rand.Read(large)
	for id, r := range f.edges {
		request, _ := http.NewRequest(http.MethodPost, r.url("/users/echo"), bytes.NewReader(large))
		request.Header.Set("x-release-tag", l.Tag)
		if status, got := fetchWith(&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}, request); got != string(large) {
			t.Errorf("echo at %s: got %d with %d bytes", id, status, len(got))
		}

		early, err := net.Dial("tcp", r.url("")[len("http://"):])
		must(t, err)
		_, _ = fmt.Fprintf(early, "POST /users/early HTTP/1.1\r\nHost: a\r\nx-release-tag: %s\r\nContent-Length: %d\r\n\r\n", l.Tag, 4*len(large))
		go func() { _, _ = early.Write(large) }()
		if line, err := bufio.NewReader(early).ReadString('\n'); !strings.Contains(line, " 413 ") {
			t.Errorf("an answer before the upload has ended, at %s: got %q, %v", id, line, err)
		}
		_ = early.Close()

		socket, _, err := websocket.DefaultDialer.Dial("ws"+r.url("/users/chat")[4:], http.Header{"X-Release-Tag": {l.Tag}}) //nolint:bodyclose // it has none
		must(t, err)
		must(t, talk1{socket}.say("hello"))
		for _, want := range []string{"laptop", "hello"} {
			if got, err := (talk1{socket}).hear(); got != want {
				t.Errorf("WebSocket at %s: got %q, %v, want %q", id, got, err, want)
			}
		}
		_ = socket.Close()

		conn, err := grpc.NewClient(r.url("")[len("http://"):], grpc.WithTransportCredentials(insecure.NewCredentials()))
		must(t, err)
		stream, err := healthpb.NewHealthClient(conn).Watch(metadata.AppendToOutgoingContext(t.Context(), "x-release-tag", fresh.Tag), &healthpb.HealthCheckRequest{Service: id})
		must(t, err)
		for _, want := range []healthpb.HealthCheckResponse_ServingStatus{healthpb.HealthCheckResponse_SERVICE_UNKNOWN, healthpb.HealthCheckResponse_SERVING} {
			if got, err := stream.Recv(); got.GetStatus() != want {
				t.Errorf("gRPC at %s: got %v, %v, want %v", id, got, err, want)
			}
			checks.SetServingStatus(id, healthpb.HealthCheckResponse_SERVING)
		}
		_ = conn.Close()
	}
}

// Neither the preview's route nor that of a service that calls it cuts or repeats a request.
func (f *previewRig) testBreakpoint(t *testing.T) {
	var calls atomic.Int32
	l := f.open(t, f.as(t, adaToken), ofUsers, f.ca.serve(t, federation.HTTP1, func(w http.ResponseWriter, _ *http.Request) {
		calls.Add(1)
		time.Sleep(300 * time.Millisecond) // longer than the routes allow
		_, _ = io.WriteString(w, "laptop")
	}))
	f.expect(t, "/front/hasty/1", l.Tag, "front, laptop")
	if calls.Load() != 2 {
		t.Errorf("the program got %d requests, want one from each edge", calls.Load())
	}
}

func (f *previewRig) testFailures(t *testing.T) {
	down := f.open(t, f.as(t, adaToken), ofUsers, refusing(t))
	var calls atomic.Int32
	crashing := f.open(t, f.as(t, adaToken), ofUsers, f.ca.serve(t, federation.HTTP1, func(http.ResponseWriter, *http.Request) {
		calls.Add(1)
		panic(http.ErrAbortHandler)
	}))
	for range 10 {
		f.expect(t, "/users/1", down.Tag, "preview-failed")
		f.expect(t, "/users/1", crashing.Tag, "preview-failed")
	}
	if calls.Load() != 20 {
		t.Errorf("the program got %d of 20 requests: none may be repeated or withheld", calls.Load())
	}
	if counts := fmt.Sprint(f.other.counted("grayfed_requests_total")); strings.Contains(counts, `code="5xx",route="a-users"`) {
		t.Errorf("the failures count for the route: %s", counts)
	}
}

func (f *previewRig) testWhoMayPreview(t *testing.T) {
	refused := func(token string, request api.PreviewRequest, kind api.ProblemType, text string) {
		t.Helper()
		_, err := client.Open(t.Context(), f.as(t, token), request)
		expectProblem(t, err, kind, text)
	}
	refused("", ofUsers, api.ProblemToken, "")
	for _, token := range []string{"reader", "registrar", "team"} {
		refused(token+"-0123456789abcdef", ofUsers, api.ProblemRole, "role preview")
	}
	refused(bobToken, api.PreviewRequest{Service: "fresh"}, api.ProblemRole, "role preview")
	refused(adaToken, api.PreviewRequest{Service: "billing"}, api.ProblemPreview, "preview: true")
	refused(adaToken, api.PreviewRequest{Service: "users", For: 9 * time.Hour}, api.ProblemFields, "preview.max_duration")
	refused(adaToken, api.PreviewRequest{Service: "users", Owner: "\x1b[2J"}, api.ProblemFields, "owner")
	f.open(t, f.as(t, adaToken), ofUsers, refusing(t))
	f.open(t, f.as(t, adaToken), api.PreviewRequest{Service: "fresh"}, refusing(t))
	refused(adaToken, ofUsers, api.ProblemLimit, "preview.max_per_token")
	f.open(t, f.other.api, api.PreviewRequest{Service: "front"}, refusing(t))
	refused(operatorToken, ofUsers, api.ProblemLimit, "preview.max_total")

	bob := f.as(t, bobToken)
	list, err := bob.Releases(t.Context())
	if err != nil || len(list.Releases) > 0 || len(list.Previews) != 1 || list.Previews[0].Owner != "ada@laptop" || list.Previews[0].Client != "127.0.0.1" {
		t.Errorf("the role preview sees %s, %v", toJSON(list), err)
	}
	_, err = bob.Instances(t.Context(), "users")
	expectProblem(t, err, api.ProblemRole, "only for previews")
	_, err = bob.Register(t.Context(), federation.Key{Service: "users", ID: "laptop"}, api.Registration{}, api.WriteOptions{})
	expectProblem(t, err, api.ProblemRole, "only for previews")
}

func (f *previewRig) testEnds(t *testing.T) {
	ends := func(l *laptop, reason, says string) {
		t.Helper()
		await(t, l.ended, "the end of the preview")
		if got := fmt.Sprint(l.err); !strings.Contains(got, says) {
			t.Errorf("the laptop says %q, want %q", got, says)
		}
		f.awaitListed(t, l, false)
		if !strings.Contains(f.owner.log.String(), l.Name) {
			t.Errorf("the log lacks %s", l.Name)
		}
		if reason != "stopping" {
			eventually(t, "the event", func() error {
				events, err := f.owner.api.LatestEvents(t.Context())
				if err == nil && !strings.Contains(toJSON(events), fmt.Sprintf(`"release":%q,"author":"ada@laptop","detail":%q`, l.Name, reason)) {
					err = errors.New(toJSON(events))
				}
				return err
			})
		}
	}
	// On a busy machine, this preview can expire before it is open, or before both edges list it.
	var tunnel *client.Tunnel
	eventually(t, "a short preview opens", func() (err error) {
		tunnel, err = client.Open(t.Context(), f.as(t, adaToken), api.PreviewRequest{Service: "users", Owner: "ada@laptop", For: 2 * time.Second})
		return err
	})
	expiring := f.run(t, tunnel, refusing(t))
	closed := f.open(t, f.as(t, adaToken), ofUsers, refusing(t))
	closed.stop()
	ends(closed, "closed", "<nil>")
	revoked := f.open(t, f.as(t, bobToken), ofUsers, refusing(t))
	writeFile(t, f.tokensFile, previewTokens)
	f.owner.edge.admin.Reload()
	ends(revoked, "lost", "revoked")
	ends(expiring, "expired", client.ErrExpired.Error())

	// A request on a breakpoint does not hold up the edge's stop.
	arrived, answered := make(chan struct{}), make(chan struct{})
	last := f.open(t, f.as(t, adaToken), ofUsers, f.ca.serve(t, federation.HTTP1, func(_ http.ResponseWriter, r *http.Request) {
		close(arrived)
		<-r.Context().Done()
	}))
	go func() {
		defer close(answered)
		if status, got := fetch(t.Context(), f.other.url("/users/1"), last.Tag); got != "preview-failed" {
			t.Errorf("got %d %q, want preview-failed", status, got)
		}
	}()
	await(t, arrived, "the request")
	f.owner.stop()
	await(t, answered, "the answer")
	ends(last, "stopping", "stopping")
}
