package edge

import (
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
)

// TestURLUpstreamsHaveTheirOwnName: the settings in upstream.tls are for instances. A URL
// upstream is verified by the URL's host, may have a certificate of a public
// authority, and gets no client certificate.
func TestURLUpstreamsHaveTheirOwnName(t *testing.T) {
	const serverName = "example.com" // httptest's certificate is for this name and for 127.0.0.1
	// serve starts a server that answers with the SNI and the number of client
	// certificates.
	serve := func(certificates ...tls.Certificate) *httptest.Server {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = fmt.Fprintf(w, "%q %d", r.TLS.ServerName, len(r.TLS.PeerCertificates))
		}))
		server.TLS = &tls.Config{ClientAuth: tls.RequestClientCert, Certificates: certificates}
		server.Config.ErrorLog = log.New(io.Discard, "", 0) // failed handshakes
		server.StartTLS()
		t.Cleanup(server.Close)
		return server
	}
	public, client := newAuthority(t, serverName), newAuthority(t)
	private, trusted, unknown := serve(), serve(public.pair), serve(newAuthority(t, serverName).pair)

	etcd, _ := startEtcd(t)
	p := settings(t, "az1", etcd)
	c := &p.Upstream.TLS
	c.CAFile, c.CertFile, c.KeyFile, c.ServerName = filepath.Join(t.TempDir(), "ca.pem"), client.certFile, client.keyFile, serverName
	writeFile(t, c.CAFile, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: private.Certificate().Raw})))

	cases := []struct {
		name   string
		server *httptest.Server
		host   string // in the URL; empty: a registered instance
		want   string
	}{
		{"url-private", private, "127.0.0.1", `200 "" 0`}, // an address is no SNI
		{"url-public", trusted, "localhost", `200 "localhost" 0`},
		{"url-unknown", unknown, "localhost", "connect-failed"},
		{"url-other-name", private, "localhost", "connect-failed"},
		{"instance-private", private, "", `200 "example.com" 1`},
		{"instance-public", trusted, "", "connect-failed"},
	}
	const document = "---\n{ apiVersion: grayfed/v1, kind: %s, metadata: { name: %s }, spec: { %s } }\n"
	var documents strings.Builder
	for _, c := range cases {
		upstream := c.name
		if c.host != "" {
			_, port, _ := net.SplitHostPort(c.server.Listener.Addr().String())
			upstream = "https://" + net.JoinHostPort(c.host, port)
		} else {
			fmt.Fprintf(&documents, document, "Service", c.name, "probe: tcp") // healthy until it gets a request
		}
		fmt.Fprintf(&documents, document, "Route", c.name, fmt.Sprintf("path: /%s, upstream: %q, timeouts: { request: 20s }", c.name, upstream))
	}
	writeFile(t, p.Documents, documents.String())

	// A process reads the system's authorities once: the edge needs its own.
	t.Setenv("SSL_CERT_FILE", public.certFile)
	t.Setenv("SSL_CERT_DIR", t.TempDir())
	e := startChild(t, p)
	e.ready()
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			if c.host == "" {
				register(t, e.api, federation.Key{Service: c.name, ID: "only"}, api.Registration{
					Zone: "az1", Address: c.server.Listener.Addr().String(), Protocol: string(federation.HTTPS),
				})
			}
			eventually(t, "the answer", func() error {
				response, err := http.Get("http://" + e.data + "/" + c.name)
				if err != nil {
					return err
				}
				defer func() { _ = response.Body.Close() }()
				body, err := io.ReadAll(response.Body)
				if got := fmt.Sprintf("%d %s", response.StatusCode, body); !strings.Contains(got, c.want) {
					return fmt.Errorf("%s, want %s", got, c.want)
				}
				return err
			})
		})
	}
}

// TestURLUpstreamsSpeakTheirScheme: the scheme of an upstream's URL is its protocol.
func TestURLUpstreamsSpeakTheirScheme(t *testing.T) {
	ca := newAuthority(t)
	schemes := map[string]struct {
		protocol federation.Protocol
		want     string
	}{
		"http":  {federation.HTTP1, "HTTP/1.1"},
		"https": {federation.HTTPS, "HTTP/1.1"},
		"h2c":   {federation.H2C, "HTTP/2.0"},
		"h2":    {federation.H2, "HTTP/2.0"},
	}
	var documents strings.Builder
	for scheme, s := range schemes {
		fmt.Fprintf(&documents, "- { id: %s, path: /%[1]s, upstream: '%[1]s://%s' }\n", scheme, ca.upstreamOf(t, s.protocol))
	}
	w := startWhole(t, documents.String(), func(p *config.Bootstrap) { p.Upstream.TLS.CAFile = ca.certFile })
	for scheme, s := range schemes {
		eventually(t, "an answer of "+scheme, func() error {
			response, err := http.Get(w.url("/" + scheme))
			if err != nil {
				return err
			}
			defer func() { _ = response.Body.Close() }()
			body, err := io.ReadAll(response.Body)
			if err == nil && !strings.HasPrefix(string(body), s.want+" ") {
				err = fmt.Errorf("%s: %s, want %s", response.Status, body, s.want)
			}
			return err
		})
	}
}

// TestSlowHandshake: an endpoint that takes longer for a TLS handshake than connecting may
// take, because it is busy or far away, is used by default.
func TestSlowHandshake(t *testing.T) {
	ca := newAuthority(t)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "ok") }))
	server.TLS = &tls.Config{Certificates: []tls.Certificate{ca.pair}, GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		time.Sleep(2 * config.DefaultBootstrap().Upstream.ConnectTimeout)
		return nil, nil //nolint:nilnil // the configuration stays as it is
	}}
	server.Config.ErrorLog = log.New(io.Discard, "", 0) // of those that are gone
	server.StartTLS()
	t.Cleanup(server.Close)
	address := server.Listener.Addr().String()

	w := startWhole(t, fmt.Sprintf(`[{ apiVersion: grayfed/v1, kind: Service, metadata: { name: registered }, spec: {} },
		{ id: url, path: /url, upstream: "https://%s" }, { id: registered, path: "/registered/**", upstream: registered }]`, address),
		func(p *config.Bootstrap) {
			p.Upstream.ConnectTimeout, p.Upstream.TLS.CAFile = config.DefaultBootstrap().Upstream.ConnectTimeout, ca.certFile
		})
	for _, id := range []string{"a", "b"} { // two, so that a request has somewhere else to go
		w.registerAs(id, "registered", "", address, federation.HTTPS)
	}
	for _, path := range []string{"/url", "/registered/"} {
		if status, body, _ := w.get(path, ""); status != http.StatusOK {
			t.Errorf("%s: %d %s", path, status, body)
		}
	}
}
