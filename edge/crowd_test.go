package edge

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
)

// crowded is an edge with one endpoint, which takes 20 ms for a request. The policy is
// the service's, as a document has it.
func crowded(t testing.TB, policy string, timeouts string) *whole {
	t.Helper()
	w := startWhole(t, `
apiVersion: grayfed/v1
kind: Service
metadata: { name: crowd }
spec: { `+policy+` }
---
apiVersion: grayfed/v1
kind: Route
metadata: { name: crowd }
spec: { path: "/crowd/**", upstream: crowd, timeouts: { `+timeouts+` } }
`, nil)
	endpoint := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		time.Sleep(20 * time.Millisecond)
		_, _ = io.WriteString(rw, "served")
	}))
	t.Cleanup(endpoint.Close)
	w.register("crowd", "", strings.TrimPrefix(endpoint.URL, "http://"), federation.HTTP1)
	return w
}

// dialAll opens connections to the edge.
func (w *whole) dialAll(n int) []net.Conn {
	w.t.Helper()
	all := make([]net.Conn, n)
	for i := range all {
		var err error
		if all[i], err = net.Dial("tcp", w.plain); err != nil {
			w.t.Fatal(err)
		}
		w.t.Cleanup(func() { _ = all[i].Close() })
	}
	return all
}

// TestBurst: many more clients than an endpoint takes send a request at the same moment.
// All are served. The long form has 5,000 clients and nothing but defaults.
func TestBurst(t *testing.T) {
	policy, timeouts := "limits: { max_requests_per_endpoint: 100, queue: { timeout: 1m } }", "request: 1m" // a busy machine takes its time
	if *soak {
		policy, timeouts = "", ""
	}
	w := crowded(t, policy, timeouts)
	for range length(1, 1, 20) {
		var clients sync.WaitGroup
		var mu sync.Mutex
		statuses := make(map[string]int)
		began := make(chan struct{})
		for _, nc := range w.dialAll(length(500, 2000, 5000)) {
			clients.Go(func() {
				defer func() { _ = nc.Close() }()
				<-began
				_, err := io.WriteString(nc, "GET /crowd/ HTTP/1.1\r\nHost: a.test\r\n\r\n")
				status := fmt.Sprint(err)
				if err == nil {
					status, err = bufio.NewReader(nc).ReadString('\n')
				}
				mu.Lock()
				defer mu.Unlock()
				statuses[fmt.Sprint(strings.TrimSpace(status), " ", err)]++
			})
		}
		at := time.Now()
		close(began)
		clients.Wait()
		t.Logf("%v after %v", statuses, time.Since(at).Round(time.Millisecond))
		if len(statuses) != 1 || statuses["HTTP/1.1 200 OK <nil>"] == 0 {
			t.Errorf("not all are served: %v", statuses)
		}
	}
}

// slowly sends requests on all connections whose bodies come by a piece each second, until
// the test ends: short ones, long ones, and some of unknown length. It returns how many
// were answered so far, which is too early.
func (w *whole) slowly(all []net.Conn, piece int) (answered *atomic.Int64) {
	answered = new(atomic.Int64)
	var senders sync.WaitGroup
	end := make(chan struct{})
	for i, nc := range all {
		head := [...]string{"Content-Length: 15000", "Content-Length: 1000000", "Transfer-Encoding: chunked"}[i%3]
		data := strings.Repeat("x", piece)
		if i%3 == 2 {
			data = fmt.Sprintf("%x\r\n%s\r\n", piece, data)
		}
		_, err := io.WriteString(nc, "POST /crowd/ HTTP/1.1\r\nHost: a.test\r\n"+head+"\r\n\r\n")
		senders.Go(func() {
			timer := time.NewTimer(time.Second * time.Duration(i) / time.Duration(len(all))) // not all at once
			defer timer.Stop()
			for err == nil {
				select {
				case <-timer.C:
					timer.Reset(time.Second)
					_, err = io.WriteString(nc, data)
				case <-end:
					return
				}
			}
		})
		senders.Go(func() {
			if _, err := nc.Read(make([]byte, 1)); err == nil {
				answered.Add(1)
			}
		})
	}
	w.t.Cleanup(func() {
		close(end)
		for _, nc := range all {
			_ = nc.Close()
		}
		senders.Wait()
	})
	return answered
}

// TestSlowBodiesLeaveRoom: clients that send slowly keep nobody else from the endpoint.
func TestSlowBodiesLeaveRoom(t *testing.T) {
	const places = 20
	w := crowded(t, fmt.Sprintf("limits: { max_requests_per_endpoint: %d, queue: { timeout: 1m } }", places), "request: 1m")
	w.slowly(w.dialAll(length(10, 20, 100)*places), 300)
	eventually(t, "uploads have all places that they get", func() error {
		list, err := w.api.Instances(t.Context(), "crowd")
		if err == nil && list.Instances[0].InFlight != places/2 {
			err = fmt.Errorf("%d in flight", list.Instances[0].InFlight)
		}
		return err
	})
	client := w.client(func(p *http.Protocols) { p.SetHTTP1(true) })
	for range 20 {
		if body, err := io.ReadAll(get(t.Context(), t, client, "http://"+w.plain+"/crowd/")); err != nil || string(body) != "served" {
			t.Errorf("%q, %v", body, err)
		}
	}
}

// BenchmarkSlowBodies measures, with the default limits, how long requests take that 50
// clients send to an endpoint, alone and beside 2,000 bodies that come slowly. It prints
// the medians of the rounds.
func BenchmarkSlowBodies(b *testing.B) {
	const rounds, clients, each = 5, 50, 40
	w := crowded(b, "", "request: 10m")
	client := w.client(func(p *http.Protocols) { p.SetHTTP1(true) })
	client.Transport.(*http.Transport).MaxIdleConnsPerHost = clients
	var failed atomic.Int64
	measure := func() float64 {
		var mu sync.Mutex
		var took []time.Duration
		var asking sync.WaitGroup
		for range clients {
			asking.Go(func() {
				for range each {
					begin := time.Now()
					response, err := client.Get("http://" + w.plain + "/crowd/")
					if err == nil {
						_, err = io.Copy(io.Discard, response.Body)
						_ = response.Body.Close()
					}
					if err != nil || response.StatusCode != http.StatusOK {
						failed.Add(1)
					}
					mu.Lock()
					took = append(took, time.Since(begin))
					mu.Unlock()
				}
			})
		}
		asking.Wait()
		slices.Sort(took)
		return float64(took[len(took)*99/100].Microseconds()) / 1000
	}
	median := func() float64 {
		all := make([]float64, rounds)
		for i := range all {
			all[i] = measure()
		}
		slices.Sort(all)
		return all[rounds/2]
	}
	for b.Loop() {
		measure() // opens the connections
		alone := median()
		answered := w.slowly(w.dialAll(2000), 300)
		beside := median()
		b.ReportMetric(alone, "alone-p99-ms")
		b.ReportMetric(beside, "beside-p99-ms")
		b.ReportMetric(beside/alone, "ratio")
		b.ReportMetric(float64(failed.Load()), "errors")
		b.ReportMetric(float64(answered.Load()), "uploads-refused")
	}
}

// TestBurstAtFewStreams: an HTTP/2 endpoint allows fewer streams on a connection than most
// do. Requests wait for those, as for any other place.
func TestBurstAtFewStreams(t *testing.T) {
	w := startWhole(t, `
- { id: few, path: "/few/**", upstream: few, timeouts: { request: 1m } }
- { apiVersion: grayfed/v1, kind: Service, metadata: { name: few }, spec: { limits: { queue: { timeout: 1m } } } }
`, func(p *config.Bootstrap) { p.Upstream.MaxConnections = 4 })
	endpoint := httptest.NewUnstartedServer(http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
		time.Sleep(20 * time.Millisecond)
		_, _ = io.WriteString(rw, "served")
	}))
	endpoint.Config.Protocols = new(http.Protocols)
	endpoint.Config.Protocols.SetUnencryptedHTTP2(true)
	endpoint.Config.HTTP2 = &http.HTTP2Config{MaxConcurrentStreams: 5}
	endpoint.Start()
	t.Cleanup(endpoint.Close)
	w.register("few", "", endpoint.Listener.Addr().String(), federation.H2C)
	client := w.client(func(p *http.Protocols) { p.SetUnencryptedHTTP2(true) })
	var clients sync.WaitGroup
	for range length(200, 300, 2000) {
		clients.Go(func() {
			response, err := client.Get("http://" + w.plain + "/few/")
			if err != nil {
				t.Error(err)
				return
			}
			defer func() { _ = response.Body.Close() }()
			if body, err := io.ReadAll(response.Body); err != nil || string(body) != "served" {
				t.Errorf("%d %s, %v", response.StatusCode, body, err)
			}
		})
	}
	clients.Wait()
}
