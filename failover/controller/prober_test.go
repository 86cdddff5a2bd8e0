package controller

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/failover"
)

// pingOnce asks one data listener once.
func pingOnce(t *testing.T, target failover.Target) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	_, err := Ping(ctx, target)
	return err
}

// TestPingOfOthers: what is no living edge gives none.
func TestPingOfOthers(t *testing.T) {
	listen := func(serve func(net.Conn)) string {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			for {
				conn, err := l.Accept()
				if err != nil {
					return
				}
				serve(conn)
			}
		}()
		t.Cleanup(func() {
			_ = l.Close()
			<-done
		})
		return l.Addr().String()
	}
	gone := listen(func(conn net.Conn) { _ = conn.Close() })
	garbage := listen(func(conn net.Conn) {
		_, _ = io.WriteString(conn, "220 mail.example.com ESMTP\r\n")
		_, _ = io.Copy(io.Discard, conn)
		_ = conn.Close()
	})
	stranger := listen(func(conn net.Conn) {
		_, _ = io.WriteString(conn, "HTTP/1.1 405 Method Not Allowed\r\n\r\n")
		_, _ = io.Copy(io.Discard, conn)
		_ = conn.Close()
	})
	endless := listen(func(conn net.Conn) {
		_, _ = io.WriteString(conn, strings.Repeat("x", 1000))
		_, _ = io.Copy(io.Discard, conn)
		_ = conn.Close()
	})
	// As a frozen process: the system completes the connection, nobody takes it.
	frozen, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = frozen.Close() }()
	if err := pingOnce(t, failover.Target{Edge: "e", Address: gone}); err != nil {
		t.Errorf("who turns the prober away lives: %v", err)
	}
	for what, address := range map[string]string{"garbage": garbage, "another web server": stranger, "endless": endless, "nobody": "127.0.0.1:1"} {
		if err := pingOnce(t, failover.Target{Edge: "e", Address: address}); err == nil {
			t.Errorf("%s answers a probe", what)
		}
	}
	probes := prober{timeout: 50 * time.Millisecond}
	for _, secure := range []bool{false, true} {
		target := failover.Target{Edge: "e", Address: frozen.Addr().String(), TLS: secure}
		if got := probes.probe(t.Context(), []failover.Target{target}); len(got) != 1 || got[0].target != target || got[0].result != failover.ProbeFailed {
			t.Errorf("frozen, TLS %t: %v", secure, got)
		}
	}
	if n := probes.failed.Load(); n != 2 {
		t.Errorf("%d misses are counted", n)
	}
	if _, err := tls.Dial("tcp", gone, &tls.Config{InsecureSkipVerify: true}); err == nil { //nolint:gosec // nothing is sent
		t.Error("the listener of this test speaks TLS")
	}
}
