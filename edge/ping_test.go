package edge

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/failover"
	"github.com/grayfed/grayfed/failover/controller"
)

// TestPingOfAnEdge: every kind of data listener answers a probe, and what
// asks for it is in no account of requests.
func TestPingOfAnEdge(t *testing.T) {
	w := startWhole(t, testDocuments, func(p *config.Bootstrap) {
		p.Log.Access = true
		add := func(name string, change func(*config.Listener)) {
			l := p.Listeners[0]
			l.Name, l.Address = name, "127.0.0.1:0"
			change(&l)
			p.Listeners = append(p.Listeners, l)
		}
		add("clients", func(l *config.Listener) {
			with := *l.TLS
			with.ClientCAFile, with.ClientAuth = with.Certificates[0].CertFile, "require"
			l.TLS = &with
		})
		add("proxied", func(l *config.Listener) {
			l.TLS, l.ProxyFrom = nil, []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
		})
		add("redirect", func(l *config.Listener) { l.TLS, l.RedirectHTTPS = nil, 443 })
		add("http1", func(l *config.Listener) { l.TLS, l.HTTP2 = nil, false })
	})
	for n, l := range w.edge.bootstrap.DataListeners() {
		target := failover.Target{Edge: "az1-edge", Address: w.edge.data.listeners[n].Address().String(), TLS: l.TLS != nil}
		if _, err := controller.Ping(t.Context(), target); err != nil {
			t.Errorf("listener %s: %v", l.Name, err)
		}
	}
	for series, value := range w.series() {
		if strings.HasPrefix(series, "grayfed_requests_total") && value != "0" {
			t.Errorf("%s is %s", series, value)
		}
	}
	if status, _, _ := w.get("/users/1", ""); status != http.StatusServiceUnavailable {
		t.Errorf("a request gets %d", status)
	}
	eventually(t, "a request's line", func() error {
		if !strings.Contains(w.log.String(), "/users/1") {
			return errors.New("not there yet")
		}
		return nil
	})
	if strings.Contains(w.log.String(), "OPTIONS") {
		t.Error("pings are in the access log")
	}
}

// TestPingAfterARequest: on one connection, neither is taken for the other.
func TestPingAfterARequest(t *testing.T) {
	w := startWhole(t, testDocuments, func(p *config.Bootstrap) { p.Log.Access = true })
	conn, err := net.Dial("tcp", w.plain)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	_, err = io.WriteString(conn, "GET /nowhere HTTP/1.1\r\nHost: a\r\n\r\n"+
		"OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n"+"GET /nowhere HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
	if err != nil {
		t.Fatal(err)
	}
	answer, err := io.ReadAll(conn)
	if err != nil || strings.Count(string(answer), "HTTP/1.1 404 ") != 2 || strings.Count(string(answer), "HTTP/1.1 204 ") != 1 {
		t.Errorf("%s, %v", answer, err)
	}
	eventually(t, "two lines", func() error {
		if n := strings.Count(w.log.String(), `"path":"/nowhere"`); n != 2 {
			return fmt.Errorf("%d lines: %s", n, w.log.String())
		}
		return nil
	})
	if n := strings.Count(w.log.String(), `"status":`); n != 2 {
		t.Errorf("%d lines for two requests: %s", n, w.log.String())
	}
	if strings.Contains(w.log.String(), `"level":"ERROR"`) {
		t.Errorf("an error: %s", w.log.String())
	}
}

// TestProbeOfStoppingEdge: an edge tells its probers that it stops, whatever becomes of gossip.
func TestProbeOfStoppingEdge(t *testing.T) {
	w := startWhole(t, testDocuments, func(*config.Bootstrap) {})
	target := failover.Target{Edge: "e", Address: w.plain}
	for stopping, want := range map[bool]failover.ProbeResult{false: failover.ProbeReady, true: failover.ProbeNotReady} {
		w.edge.draining.Store(stopping)
		if got, _ := controller.Ping(t.Context(), target); got != want {
			t.Errorf("stopping %t: result %d, want %d", stopping, got, want)
		}
	}
}
