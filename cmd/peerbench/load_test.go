package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func readH2load(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func parseH2load(text string, p protocol) (loadResult, error) {
	r := loadResult{Errors: make(map[string]int64)}
	err := r.addH2load(text, p)
	return r, err
}

func TestParseH2load(t *testing.T) {
	r, err := parseH2load(readH2load(t, "h2load-tls.txt"), protocol{TLS: true, HTTP2: true})
	must(t, err)
	must(t, r.addH2load(readH2load(t, "h2load-h2c.txt"), protocol{HTTP2: true}))
	if r.Requests != 41406+28602 || r.PerSecond != 41406+28602 || r.Bytes != 42399744+29288448 || r.faults() != nil {
		t.Errorf("the sum of two clean runs: %+v", r)
	}
	wantError(t, r.addH2load(readH2load(t, "h2load-tls.txt"), protocol{HTTP2: true}), "protocol: h2c")
	wantError(t, r.addH2load(readH2load(t, "h2load-h2c.txt"), protocol{TLS: true, HTTP2: true}), "protocol: h2")
}

func TestParseH2loadErrors(t *testing.T) {
	r, err := parseH2load(readH2load(t, "h2load-errors.txt"), protocol{HTTP2: true})
	if err != nil {
		t.Fatal(err)
	}
	if got, want := strings.Join(r.faults(), ", "), "7 bad statuses, 2 read errors, 3 timeouts"; got != want {
		t.Errorf("faults %q, want %q", got, want)
	}
}

func TestParseH2loadRejects(t *testing.T) {
	clean := readH2load(t, "h2load-tls.txt")
	for name, text := range map[string]string{
		"empty":           "",
		"cut off":         clean[:strings.Index(clean, "requests:")],
		"another cipher":  strings.Replace(clean, "AES_128", "AES_256", 1),
		"older TLS":       strings.Replace(clean, "TLSv1.3", "TLSv1.2", 1),
		"HTTP/1":          strings.Replace(clean, "protocol: h2\n", "protocol: http/1.1\n", 1),
		"no rate":         strings.Replace(clean, "41406.00 req/s", "-nan req/s", 1),
		"strange time":    strings.Replace(clean, "996.91ms", "soon", 1),
		"huge number":     strings.Replace(clean, "41406 done", "99999999999999999999 done", 1),
		"no status codes": strings.Replace(clean, "status codes", "codes", 1),
		"no traffic":      strings.Replace(clean, "traffic", "bytes", 1),
	} {
		if _, err := parseH2load(text, protocol{TLS: true, HTTP2: true}); err == nil {
			t.Errorf("%s was accepted", name)
		}
	}
}

func TestH2loadSharesTheLoad(t *testing.T) {
	l := load{target: target{Address: "127.0.0.1:20001", protocol: protocol{TLS: true, HTTP2: true}},
		paths: defaultSetup(peerGo, protocol{}).paths, streams: 10, duration: 4 * time.Second}
	plain, tagged := l.h2loadArgs(16, false), l.h2loadArgs(16, true)
	for _, want := range []string{"--clients=16", "--max-concurrent-streams=10", "--duration=4", "--connect-to=127.0.0.1:20001",
		"https://bench.test/api/v1/users/1001"} {
		if !slices.Contains(plain, want) || !slices.Contains(tagged, want) {
			t.Errorf("h2load lacks %q: %q", want, plain)
		}
	}
	if tag := "--header=x-release-tag: v2-beta"; slices.Contains(plain, tag) || !slices.Contains(tagged, tag) {
		t.Errorf("the tag: %q and %q", plain, tagged)
	}
}

func TestWrkReportsErrors(t *testing.T) {
	address := serveFunc(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(tagHeader) == canaryRelease {
			w.WriteHeader(http.StatusBadGateway)
		}
	})
	l := load{target: target{Address: address}, paths: []string{"/a", "/b"}, connections: 2, duration: 2 * time.Second}
	r, err := l.run(t.Context(), testGroup(t))
	must(t, err)
	if bad := r.Errors["bad statuses"]; bad == 0 || bad < r.Requests/2-2 || bad > r.Requests/2+2 || r.P50 <= 0 || r.P99 < r.P50 || r.PerSecond <= 0 {
		t.Errorf("every second request fails: %+v", r)
	}
}

func TestNewSample(t *testing.T) {
	before := observation{at: time.Unix(0, 0)}
	clean := loadResult{Requests: 100000, PerSecond: 25000, Bytes: 120e6}
	after := observation{at: time.Unix(4, 0),
		proxy:   usage{CPU: 2 * time.Second},
		self:    time.Second,
		machine: machineTimes{Busy: 4.8, Total: 8},
		origins: [2]usage{{CPU: 500 * time.Millisecond}, {CPU: 500 * time.Millisecond}},
		stats:   [2]originStats{{Requests: 50000, Accepted: 64}, {Requests: 50000, Accepted: 64}},
	}
	s := newSample(clean, before, after, true, 64)
	if s.CPU != 20 || s.OriginCPU != 10 || s.Faults != nil || len(s.Notes) != 0 {
		t.Errorf("clean run: %+v", s)
	}
	if s.Foreign < 0.099 || s.Foreign > 0.101 {
		t.Errorf("others used %v of the machine, want 0.1", s.Foreign)
	}
	for want, spoil := range map[string]func(*loadResult, *observation){
		"wrong release":          func(_ *loadResult, o *observation) { o.stats[1].WrongRelease = 1 },
		"requests reached an or": func(_ *loadResult, o *observation) { o.stats[0].Requests = 10 },
		"not kept alive":         func(_ *loadResult, o *observation) { o.stats[0].Accepted = 50000 },
		"timeouts":               func(r *loadResult, _ *observation) { r.Errors = map[string]int64{"timeouts": 1} },
		"less than the body":     func(r *loadResult, _ *observation) { r.Bytes = 20e6 },
		"no requests completed":  func(r *loadResult, _ *observation) { r.Requests = 0 },
	} {
		bad, seen := clean, after
		spoil(&bad, &seen)
		if s := newSample(bad, before, seen, true, 64); !strings.Contains(fmt.Sprint(s.Faults), want) {
			t.Errorf("want a fault with %q, got %q", want, s.Faults)
		}
	}
	busy := after
	busy.origins[0].CPU = 3900 * time.Millisecond
	if s := newSample(clean, before, busy, true, 64); len(s.Notes) != 1 {
		t.Errorf("an origin busy for 3.9 of 4 s: notes %v", s.Notes)
	}
}

func TestAccessLogIsCounted(t *testing.T) {
	check := func(lines int, requests int64) (s sample) {
		path := filepath.Join(t.TempDir(), "access.log")
		must(t, os.WriteFile(path, []byte(strings.Repeat("line\n", lines)), 0o600))
		must(t, s.checkAccessLog(path, requests))
		if _, err := os.Stat(path); err == nil {
			t.Error("the log was left behind")
		}
		return s
	}
	if s := check(100000, 100050); s.Faults != nil || s.Notes != nil {
		t.Errorf("a whole log: %+v", s)
	}
	if s := check(100000, 200000); s.Faults != nil || !strings.Contains(fmt.Sprint(s.Notes), "50.0%") {
		t.Errorf("half a log: %+v", s)
	}
	if s := check(0, 200000); s.Faults == nil {
		t.Error("an empty log is no fault")
	}
}
