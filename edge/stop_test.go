package edge

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/gossip"
)

// TestServesWhileStopping: load balancers that check the data port learn that the edge is
// stopping, and clients are served all the same.
func TestServesWhileStopping(t *testing.T) {
	w := startWhole(t, testDocuments, func(*config.Bootstrap) {})
	for _, c := range []struct {
		stopping bool
		ping     string
	}{{false, "204"}, {true, "503"}} {
		w.edge.draining.Store(c.stopping)
		conn, err := net.Dial("tcp", w.plain)
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.WriteString(conn, "OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\nGET /nowhere HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
		answer, err := io.ReadAll(conn)
		if err != nil || !strings.HasPrefix(string(answer), "HTTP/1.1 "+c.ping) || !strings.Contains(string(answer), "HTTP/1.1 404 ") {
			t.Errorf("stopping %t: %s, %v", c.stopping, answer, err)
		}
		_ = conn.Close()
	}
}

// TestStopsAtOnceBeforeItIsReady: no load balancer has to notice.
func TestStopsAtOnceBeforeItIsReady(t *testing.T) {
	p := settings(t, "az1", "http://127.0.0.1:1")
	p.Shutdown.Delay = time.Hour
	start(t, p).stop() // it fails where an edge does not end
}

// TestTellsHowManyRequestsItCuts: one line says so, whatever protocols they came by.
func TestTellsHowManyRequestsItCuts(t *testing.T) {
	arrived := make(chan struct{}, 2)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/healthz" {
			return
		}
		arrived <- struct{}{}
		<-r.Context().Done()
	}))
	defer server.Close()
	w := startWhole(t, testDocuments, func(p *config.Bootstrap) { p.Shutdown.DrainTimeout = 0 })
	w.register("users", "v1", strings.TrimPrefix(server.URL, "http://"), federation.HTTP1)
	for _, protocols := range []func(*http.Protocols){
		func(p *http.Protocols) { p.SetHTTP1(true) },
		func(p *http.Protocols) { p.SetUnencryptedHTTP2(true) },
	} {
		go func() {
			if response, err := w.client(protocols).Get("http://" + w.plain + "/users/1"); err == nil {
				_ = response.Body.Close()
			}
		}()
		<-arrived
	}
	w.stop()
	if log := w.log.String(); strings.Count(log, "cutting them") != 1 || !strings.Contains(log, `"requests":2`) {
		t.Error(log)
	}
}

// TestAlive: an edge whose data port does not answer is not alive, though the system
// completes connections to it.
func TestAlive(t *testing.T) {
	etcd, _ := startEtcd(t)
	alive := func(e *Edge, within time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), within)
		defer cancel()
		return e.Alive(ctx)
	}
	r := start(t, settings(t, "az1", etcd), func(e *Edge) { // before it runs
		if alive(e, 50*time.Millisecond) == nil {
			t.Error("an edge that does nothing is alive")
		}
	})
	r.ready()
	if err := alive(r.edge, patience); err != nil {
		t.Error(err)
	}
}

// TestStopsWithin: the time that is told covers the wait for DNS answers to run out.
func TestStopsWithin(t *testing.T) {
	e := &Edge{bootstrap: &config.Bootstrap{
		Shutdown: config.Shutdown{Delay: 10 * time.Second, DrainTimeout: time.Minute},
	}}
	if got, want := e.stopsWithin(), 70*time.Second+stopMargin; got != want {
		t.Errorf("without an entry in DNS: %s, want %s", got, want)
	}
	p := failoverSettings(t, "az1", "http://127.0.0.1:1")
	p.Shutdown, p.DNS.TTL = e.bootstrap.Shutdown, time.Minute
	e, err := New(t.Context(), Options{Bootstrap: p, Output: io.Discard})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = e.opened.run() }()
	if got, want := e.stopsWithin(), 2*time.Second+gossip.RefreshInterval+2*time.Minute+stopMargin; got != want {
		t.Errorf("with one: %s, want %s", got, want)
	}
}

// TestConnectionsAreKeptWhileLeavingDNS: clients that DNS still sends here need no new
// connection for each request, though load balancers have noticed.
func TestConnectionsAreKeptWhileLeavingDNS(t *testing.T) {
	t.Parallel()
	etcd, _ := startEtcd(t)
	p := failoverSettings(t, "az1", etcd)
	p.DNS.TTL, p.Shutdown.Delay = 5*time.Second, time.Nanosecond
	p.Failover.ConsecutiveChecks = 100 // an edge that stands still for twice as long goes out, and then has nothing to leave
	e := start(t, p)
	e.ready()
	eventually(t, "in DNS", isIn(t, e.api))
	stopped := make(chan struct{})
	go func() {
		e.stop()
		close(stopped)
	}()
	<-e.edge.failover.Left()
	const requests = 20
	dialed := 0
	client := &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		dialed++
		return new(net.Dialer).DialContext(ctx, network, address)
	}}}
	for range requests {
		response, err := client.Get(e.url("/nowhere"))
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.Copy(io.Discard, response.Body)
		_ = response.Body.Close()
	}
	if dialed > requests/2 {
		t.Errorf("%d requests needed %d connections", requests, dialed)
	}
	<-stopped
}
