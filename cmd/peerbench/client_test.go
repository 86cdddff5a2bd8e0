package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestCheckEcho(t *testing.T) {
	good := func() echo {
		return echo{Release: canaryRelease, Headers: map[string][]string{
			"host": {loadHost}, "x-forwarded-for": {"127.0.0.1"}, "x-forwarded-proto": {"http"},
			"x-forwarded-host": {loadHost}, "x-real-ip": {"127.0.0.1"},
			"x-request-id": {"0123456789abcdef"}, tagHeader: {canaryRelease},
		}}
	}
	if err := good().check("http", canaryRelease); err != nil {
		t.Fatal(err)
	}
	if err := good().check("https", canaryRelease); err == nil || !strings.Contains(err.Error(), "x-forwarded-proto") {
		t.Errorf("a wrong scheme: %v", err)
	}
	if err := good().check("http", ""); err == nil {
		t.Error("the wrong release passes")
	}
	for name := range good().Headers {
		for what, values := range map[string][]string{
			"missing": nil, "wrong": {"203.0.113.9"}, "doubled": {good().Headers[name][0], "203.0.113.9"},
		} {
			bad := good()
			bad.Headers[name] = values
			if err := bad.check("http", canaryRelease); err == nil || !strings.Contains(err.Error(), name) {
				t.Errorf("header %s %s: %v", name, what, err)
			}
		}
	}
}

// A listener of TLS that knows nothing of ALPN answers by HTTP/1.1 whatever the
// client asks for.
func TestVerifyRejectsHTTP1InsteadOfHTTP2(t *testing.T) {
	cert, err := newCertificate(filepath.Join(t.TempDir(), "pair.pem"))
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.LoadX509KeyPair(cert.PairFile, cert.PairFile)
	if err != nil {
		t.Fatal(err)
	}
	listener, err := tls.Listen("tcp4", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}})
	if err != nil {
		t.Fatal(err)
	}
	answer := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: answer, ReadHeaderTimeout: time.Minute}}
	server.Start()
	defer server.Close()
	claimed := target{protocol{TLS: true, HTTP2: true}, cert, listener.Addr().String()}
	if err := verify(context.Background(), claimed, pathPrefix+"42"); err == nil || !strings.Contains(err.Error(), "want h2 over TLS") {
		t.Errorf("a proxy without HTTP/2: %v", err)
	}
}

func TestTLSIsChecked(t *testing.T) {
	good := tls.ConnectionState{Version: tls.VersionTLS13, CipherSuite: cipherSuite}
	if err := (protocol{TLS: true}).check(&http.Response{TLS: &good}); err != nil {
		t.Error(err)
	}
	older, other := good, good
	older.Version = tls.VersionTLS12
	other.CipherSuite = tls.TLS_AES_256_GCM_SHA384
	for want, state := range map[string]*tls.ConnectionState{"TLS 1.2": &older, "TLS_AES_256": &other, "want h1 over TLS": nil} {
		if err := (protocol{TLS: true}).check(&http.Response{TLS: state}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want an error with %q", err, want)
		}
	}
}

func TestVerifyRejectsAnIncompleteJob(t *testing.T) {
	b := testBench(t, "")
	wantError(t, verify(t.Context(), target{Address: b.origins[0].address}, "/"), "header x-")
	stable, canary := b.origins[0].address, b.origins[1].address
	for want, spoil := range map[string]func(http.ResponseWriter, *http.Request){
		"reached release":    func(_ http.ResponseWriter, r *http.Request) { r.URL.Host = stable },
		"same X-Request-ID":  func(_ http.ResponseWriter, r *http.Request) { r.Header.Set("X-Request-ID", "0123456789abcdef") },
		"connection alive":   func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Connection", "close") },
		"want 200 with 1024": func(_ http.ResponseWriter, r *http.Request) { r.URL.RawQuery = echoQuery[1:] },
	} {
		address := serveFunc(t, func(w http.ResponseWriter, r *http.Request) {
			(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
				(&goProxy{job{Stable: stable, Canary: canary, Tag: canaryRelease}}).rewrite(r)
				spoil(w, r.Out)
			}}).ServeHTTP(w, r)
		})
		wantError(t, verify(t.Context(), target{Address: address}, "/"), want)
	}
}

// The Go proxy passes on its own protocol only, and a client notices when it exits.
func TestEveryProtocol(t *testing.T) {
	b := testBench(t, "")
	all := []protocol{{}, {TLS: true}, {TLS: true, HTTP2: true}, {HTTP2: true}}
	for _, served := range all {
		p, err := b.startProxy(t.Context(), b.root, defaultSetup(peerGo, served))
		must(t, err)
		for _, claimed := range all {
			if err := verify(t.Context(), target{claimed, b.cert, p.Address}, "/"); (err == nil) != (claimed == served) {
				t.Errorf("%s verified as %s: %v", served, claimed, err)
			}
		}
		c := client{target: p.target, dialer: idleDialer(2 * idlePerSource)}
		e, err := c.echo(t.Context(), "/", "")
		must(t, err)
		if source := e.Headers["x-real-ip"][0]; source != "127.0.0.4" || !c.connected() {
			t.Errorf("%s: from %s, connected %v", served, source, c.connected())
		}
		p.stop()
		must(t, b.origins[0].await(t.Context(), func() error {
			if c.connected() {
				return fmt.Errorf("%s: still connected", served)
			}
			return nil
		}))
		c.close()
	}
}

// http.Client would repeat a GET request that fails on a reused connection.
func TestClientDoesNotRetry(t *testing.T) {
	var requests atomic.Int64
	c := newClient(serveFunc(t, func(http.ResponseWriter, *http.Request) {
		if requests.Add(1) == 2 {
			panic(http.ErrAbortHandler)
		}
	}))
	defer c.close()
	for n := range 3 {
		if _, err := c.do(t.Context(), http.MethodGet, "/", ""); (err != nil) != (n == 1) {
			t.Errorf("request %d: %v", n, err)
		}
	}
}
