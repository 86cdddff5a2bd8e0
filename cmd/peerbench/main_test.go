package main

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// TestMain lets the test binary run the program's servers and a fake grayfed.
func TestMain(m *testing.M) {
	serveIfChild()
	commands := map[string]func([]string) error{"dev-etcd": fakeEtcd, "edge": fakeEdge}
	if len(os.Args) > 1 && commands[os.Args[1]] != nil {
		fmt.Fprintln(os.Stderr, commands[os.Args[1]](os.Args[2:]))
		os.Exit(1)
	}
	goleak.VerifyTestMain(m)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func testSettings(t *testing.T, args string) settings {
	t.Helper()
	s, err := parseSettings(strings.Fields(args), io.Discard)
	must(t, err)
	return s
}

func testGroup(t *testing.T) *group {
	g := &group{dir: t.TempDir()}
	t.Cleanup(g.stop)
	return g
}

// testBench returns a bench with running origins and the fake grayfed.
func testBench(t *testing.T, args string) *bench {
	t.Helper()
	b := &bench{settings: testSettings(t, args), progress: io.Discard, root: testGroup(t), programs: map[string]string{peerGrayfed: self}}
	must(t, b.prepare(t.Context()))
	return b
}

// serveFunc starts an HTTP server and returns its address.
func serveFunc(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func TestSettings(t *testing.T) {
	s, err := parseSettings([]string{"-only", "nginx, caddy", "-rounds", "3", "-duration", "2s"}, &bytes.Buffer{})
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(s.Connections, []int{64, 512}) || s.Rounds != 3 || s.Duration != 2*time.Second {
		t.Errorf("unexpected settings: %+v", s)
	}
	if !slices.Equal(s.peers(), []string{peerNginx, peerCaddy}) {
		t.Errorf("-only is not kept: %v", s.Only)
	}
	if s, err = parseSettings([]string{"-mode", "routes"}, &bytes.Buffer{}); err != nil || !slices.Equal(s.Connections, []int{64}) {
		t.Errorf("connections of mode routes: %v, %v", s.Connections, err)
	}
	for mode, want := range map[string]int{"tls": 64, "h2": 32, "h2c": 32} {
		if s, err = parseSettings([]string{"-mode", mode}, &bytes.Buffer{}); err != nil || !slices.Equal(s.Connections, []int{want}) || s.Streams != 10 {
			t.Errorf("connections of mode %s: %v by %d, %v", mode, s.Connections, s.Streams, err)
		}
	}
	for args, want := range map[string]time.Duration{"-mode kill": 10 * time.Second, "-mode kill -duration 4s": 4 * time.Second, "-mode load": 4 * time.Second} {
		if s, err = parseSettings(strings.Fields(args), &bytes.Buffer{}); err != nil || s.Duration != want {
			t.Errorf("%s lasts %v, %v; want %v", args, s.Duration, err, want)
		}
	}
}

func TestSettingsRejected(t *testing.T) {
	for _, args := range []string{
		"-mode fast", "-rounds 0", "-rounds 101", "-duration 1500ms", "-duration 0s", "-duration 11m",
		"-warmup 2m", "-warmup -1s", "-connections 1", "-connections 64,,512", "-connections 5000",
		"-connections many", "-only nginx,apache", "-workers 0", "-bucket 0", "-idle 40000", "-o xml", "extra",
		"-mode h2 -streams 0", "-mode h2 -streams 101", "-registrations 0", "-registration-rate 0", "-rate 0", "-instances 9",
	} {
		if _, err := parseSettings(strings.Fields(args), &bytes.Buffer{}); err == nil {
			t.Errorf("%q was accepted", args)
		}
	}
}

func TestNeededPrograms(t *testing.T) {
	for _, c := range []struct {
		mode string
		only []string
		want []string
	}{
		{"load", nil, []string{"nginx", "haproxy", "caddy", "grayfed", "wrk"}},
		{"tls", []string{"nginx", "go"}, []string{"nginx", "wrk"}},
		{"h2", nil, []string{"nginx", "haproxy", "caddy", "grayfed", "h2load"}},
		{"h2c", []string{"go"}, []string{"h2load"}},
		{"load", []string{"direct", "nginx"}, []string{"nginx", "wrk"}},
		{"idle", nil, []string{"nginx", "grayfed"}},
		{"idle", []string{"nginx"}, []string{"nginx"}},
		{"routes", nil, []string{"grayfed", "wrk"}},
		{"register", nil, []string{"grayfed"}},
		{"kill", nil, []string{"grayfed"}},
		{"instances", nil, []string{"grayfed"}},
	} {
		if got := (settings{mode: modes()[c.mode], Only: c.only}).neededPrograms(); !slices.Equal(got, c.want) {
			t.Errorf("mode %s with only %v needs %v, want %v", c.mode, c.only, got, c.want)
		}
	}
}

func TestMissingProgramIsNamed(t *testing.T) {
	s := settings{mode: modes()["routes"], Grayfed: "no-such-folder/grayfed"}
	if _, err := newBench(s, &bytes.Buffer{}); err == nil || !strings.Contains(err.Error(), "no-such-folder/grayfed") {
		t.Errorf("a missing binary is reported as %v", err)
	}
	if _, err := s.findProgram("no-such-program"); err == nil || !strings.Contains(err.Error(), "install.sh") {
		t.Errorf("a missing program is reported as %v", err)
	}
}

func TestVersions(t *testing.T) {
	for text, want := range map[string]string{
		"nginx version: nginx/1.22.1\n":                                        "1.22.1",
		"HAProxy version 2.6.12-1+deb12u4 2026/10/17 - https://haproxy.org/\n": "2.6.12-1+deb12u4",
		"2.6.2\n":            "2.6.2",
		"v2.8.4 h1:q3pe0=\n": "2.8.4",
		"wrk debian/4.1.0-3 [epoll] Copyright (C) 2012 Will Glozer\n": "4.1.0-3",
		"":        "unknown",
		"no idea": "unknown",
	} {
		if got := firstVersion(text); got != want {
			t.Errorf("version in %q is %q, want %q", text, got, want)
		}
	}
}
