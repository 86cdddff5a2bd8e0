package edge

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
)

// TestMethodsOnTLSListeners covers what the methods' own tests cannot: real handshakes, bodies over HTTP/2,
// and a file of keys that changes.
func TestMethodsOnTLSListeners(t *testing.T) {
	upstream := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, r.Header.Get("X-User-ID"), " ", n)
	}))
	defer upstream.Close()
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n, _ := io.Copy(io.Discard, r.Body)
		w.Header().Set("X-User-ID", fmt.Sprint("saw-", n))
	}))
	defer service.Close()

	server, clients := newAuthority(t), newPeerAuthority(t)
	etcd, _ := startEtcd(t)
	p := settings(t, "az1", etcd)
	p.Secrets.Folder = t.TempDir()
	setKey := func(key string) {
		writeFile(t, filepath.Join(p.Secrets.Folder, "keys"), fmt.Sprintf(`{"name":"acme","hash":"sha256:%x"}`, sha256.Sum256([]byte(key))))
	}
	setKey("old")
	var documents []string
	for name, method := range map[string]string{
		"mtls": `{ subjects: ["CN=billing"] }`, "api_keys": `{ file: keys }`,
		"external": `{ url: "` + service.URL + `", upstream_headers: [X-User-ID], max_body_bytes: 50000, partial_body: true, timeout: 20s }`,
	} {
		documents = append(documents,
			fmt.Sprintf("apiVersion: grayfed/v1\nkind: Authenticator\nmetadata: { name: %s }\nspec: { %[1]s: %s }\n", name, method),
			fmt.Sprintf("apiVersion: grayfed/v1\nkind: Route\nmetadata: { name: %s }\nspec: { path: /%[1]s, upstream: %q, auth: %[1]s }\n", name, upstream.URL))
	}
	writeFile(t, p.Documents, strings.Join(documents, "---\n"))
	const asking, notAsking = 1, 2
	for i, l := range []config.ListenTLS{{ClientAuth: "request", ClientCAFile: clients.caFile}, {}} {
		l.Certificates = []config.CertificateFiles{{CertFile: server.certFile, KeyFile: server.keyFile}}
		p.Listeners = append(p.Listeners, config.Listener{Name: fmt.Sprint("tls", i), Address: "127.0.0.1:0", MaxConnections: 100, HTTP2: true, TLS: &l})
	}
	e := start(t, p)
	e.ready()

	expect := func(listener int, certificate, path, key string, body io.Reader, want string) error {
		settings := &tls.Config{RootCAs: server.pool}
		if certificate != "" {
			files := clients.issue(certificate)
			pair, err := tls.LoadX509KeyPair(files.CertFile, files.KeyFile)
			must(t, err)
			settings.Certificates = []tls.Certificate{pair}
		}
		transport := &http.Transport{TLSClientConfig: settings, ForceAttemptHTTP2: true, DisableKeepAlives: true}
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+e.edge.data.listeners[listener].Address().String()+path, body)
		request.Header = http.Header{"X-Api-Key": {key}, "X-User-Id": {"forged"}}
		response, err := transport.RoundTrip(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		if got := fmt.Sprint(response.StatusCode, " ", string(text)); !strings.HasPrefix(got, want) || response.ProtoMajor != 2 {
			return fmt.Errorf("%s over %s: got %q, want %q", path, response.Proto, got, want)
		}
		return nil
	}
	must(t, expect(asking, "billing", "/mtls", "", nil, "200 CN=billing 0"))
	must(t, expect(asking, "other", "/mtls", "", nil, "403"))
	must(t, expect(asking, "", "/mtls", "", nil, "401"))
	must(t, expect(notAsking, "billing", "/mtls", "", nil, "401"))

	for _, size := range []int{1, 50_000, 1 << 20} {
		text, want := strings.Repeat("x", size), fmt.Sprint("200 saw-", min(size, 50_000), " ", size)
		must(t, expect(asking, "", "/external", "", strings.NewReader(text), want))
		must(t, expect(asking, "", "/external", "", io.MultiReader(strings.NewReader(text)), want)) // of unknown length
	}

	must(t, expect(asking, "", "/api_keys", "old", nil, "200 acme 0"))
	setKey("new")
	eventually(t, "the new key works", func() error { return expect(asking, "", "/api_keys", "new", nil, "200 acme 0") })
	must(t, expect(asking, "", "/api_keys", "old", nil, "401"))
}
