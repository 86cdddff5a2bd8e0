package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/api"
)

// runMode runs a mode against the fake grayfed. It must meet the goals that are counts.
func runMode(t *testing.T, args string) *report {
	t.Helper()
	b := testBench(t, args)
	r := &report{Settings: b.settings}
	must(t, b.mode.run(b, t.Context(), r))
	if r.invalid() != 0 || slices.ContainsFunc(r.Figures, func(f figure) bool { return f.Missed && f.Unit == "" }) {
		t.Fatal(r.text())
	}
	return r
}

func TestLoadMode(t *testing.T) {
	r := runMode(t, "-only direct,grayfed -rounds 1 -duration 2s -warmup 0s -connections 2")
	if len(r.Rows) != 3 || r.Rows[0].Samples[0].CPU != 0 || r.Rows[2].Name != "grayfed +log" || r.Rows[2].Samples[0].Memory.Peak == 0 || strings.Contains(r.text(), "lacks") {
		t.Error(r.text())
	}
}

func TestIdleMode(t *testing.T) {
	r := runMode(t, "-mode idle -only grayfed -idle 20")
	for n, protocol := range []string{"h1", "h1 over TLS", "h2 over TLS"} {
		if row := r.Tables[0].Rows[n]; row[1] != protocol || row[2] != 20 || row[7] == 0.0 || len(r.Figures) != 5 {
			t.Error(r.text())
		}
	}
}

func TestIdleModeReportsFailures(t *testing.T) {
	b, r := testBench(t, "-mode idle -only nginx"), new(report)
	b.programs[peerNginx] = "/bin/false"
	must(t, b.idle(t.Context(), r))
	if r.invalid() != 3 || !strings.Contains(r.text(), "INVALID: nginx, h2 over TLS: nginx exited") {
		t.Error(r.text())
	}
}

func TestRegisterMode(t *testing.T) {
	r := runMode(t, "-mode register -registrations 20 -registration-rate 200")
	if len(r.Figures) != 4 || r.Tables[1].Rows[4][1] != 20 || r.Figures[2].Measured <= 0 {
		t.Error(r.text())
	}
}

func TestKillMode(t *testing.T) {
	r := runMode(t, "-mode kill -rounds 1 -rate 100 -duration 2s")
	if rows := r.Tables[0].Rows; len(rows) != 2 || rows[0][1] != 200 || rows[0][4] != 0 || rows[1][4] != 100 || r.Figures[2].Measured <= 0 {
		t.Error(r.text())
	}
}

func TestInstancesMode(t *testing.T) {
	r := runMode(t, "-mode instances -rounds 2 -instances 100")
	if rows := r.Tables[0].Rows; len(rows) != 2 || rows[0][1] != 2 || r.Figures[1].Measured <= 0 {
		t.Error(r.text())
	}
}

func TestFederation(t *testing.T) {
	b, g := testBench(t, "-instances 50"), testGroup(t)
	_, edges, err := b.startFederation(t.Context(), g, threeZones, setup{routes: oneRoute})
	must(t, err)
	if len(edges) != 3 || edges[2].location != (location{"az3", "south"}) || len(edges[0].Peers) != 2 {
		t.Errorf("edges %+v", edges)
	}
	wantError(t, edges[0].joined(t.Context(), 4), "sees 3 of 4 edges")
	must(t, edges[0].registerMany(t.Context(), 49))
	_, err = b.restarts(t.Context(), g, edges[0])
	wantError(t, err, "ready, but az1-edge can use 49 of 50")
	g.stop()
	for _, p := range g.processes {
		wantError(t, p.alive(), "exited")
	}

	b.programs[peerGrayfed] = "/bin/false"
	_, err = b.startProxy(t.Context(), g, defaultSetup(peerGrayfed, protocol{}))
	wantError(t, err, "etcd exited unexpectedly")
}

func TestPollEdge(t *testing.T) {
	// The statuses of each service, in order. 0 aborts the connection.
	script := map[string][]int{"/late/x": {503, 502, 502, 0, 200}, "/expired/x": {503}, "/s0/x": {200}}
	var mu sync.Mutex
	address := serveFunc(t, func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		status := script[r.URL.Path][0]
		script[r.URL.Path] = script[r.URL.Path][1:]
		if status == 0 {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("X-Origin", stableRelease)
		w.WriteHeader(status)
	})
	late := &registration{service: "late", sent: time.Now()}
	expired := &registration{service: "expired", sent: time.Now().Add(-registerTimeout)}
	queue := make(chan *registration, 2)
	queue <- late
	queue <- expired
	close(queue)
	unexpected := pollEdge(t.Context(), address, 2, queue)
	if !maps.Equal(unexpected, map[string]int64{"status 502": 2, "no response": 1}) || late.served[2] < 4*pollInterval || expired.served[2] != 0 {
		t.Errorf("unexpected %v, served after %v and %v", unexpected, late.served, expired.served)
	}
	wantError(t, (&edge{target: target{Address: address}}).hasNoInstance(t.Context()), "want 503")
}

func TestRejectedRegistrationIsInvalid(t *testing.T) {
	b, r := testBench(t, "-registrations 1"), new(report)
	address := serveFunc(t, func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "not allowed", http.StatusForbidden) })
	admin, err := api.NewClient(api.ClientOptions{URL: "http://" + address})
	must(t, err)
	r.addRegistrations("az1", b.registerAt(t.Context(), r, &edge{api: admin}, nil))
	if r.invalid() != 1 || !strings.Contains(r.text(), "INVALID: registered at az1: s0: ") {
		t.Error(r.text())
	}
}

func TestMissingHeapMetric(t *testing.T) {
	address := serveFunc(t, func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "go_gc_duration_seconds_count many\ngo_memstats_heap_alloc_bytes_other 1\n")
	})
	_, err := liveHeap(t.Context(), "http://"+address)
	wantError(t, err, "no value of go_memstats_heap_alloc_bytes")
	wantError(t, err, "no value of go_gc_duration_seconds_count")
}

func TestFarInstances(t *testing.T) {
	addresses := make(map[string]bool)
	canaries := make(map[int]int)
	const count = 100000
	for n := range count {
		i := farInstance(n)
		host, _, err := net.SplitHostPort(i.Address)
		if err != nil || net.ParseIP(host) == nil || !net.ParseIP(host).IsPrivate() {
			t.Fatalf("address %s", i.Address)
		}
		addresses[i.Address] = true
		if i.Version == canaryRelease {
			canaries[n%instanceServices]++
		}
	}
	if len(addresses) != count || len(canaries) != instanceServices || canaries[3] != count/instanceServices/10 {
		t.Errorf("%d addresses, canaries %v", len(addresses), canaries)
	}
}

// The heap is sawtooth-like: of the scrapes after the second collection the
// lowest counts, and neither the garbage before it nor what follows the third.
func TestLiveHeapIsReadAfterCollections(t *testing.T) {
	samples := []struct{ Live, Cycles float64 }{{900, 3}, {40, 4}, {300, 4}, {120, 5}, {100, 5}, {500, 5}, {110, 6}, {1, 6}}
	n := 0
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, "go_memstats_heap_alloc_bytes %v\ngo_gc_duration_seconds_count %v\n", samples[n].Live, samples[n].Cycles)
		n++
	}))
	defer server.Close()
	got, err := liveHeap(context.Background(), server.URL)
	if err != nil || got != 100 || n != 7 {
		t.Errorf("live heap %v after %d scrapes, %v; want 100 after 7", got, n, err)
	}
	server.Close()
	if _, err := liveHeap(context.Background(), server.URL); err == nil {
		t.Error("a server that is gone has a heap")
	}
}
