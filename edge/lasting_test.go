package edge

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	testgrpc "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
)

// pace is how a body moves: for some time, a line after each pause.
type pace struct{ last, pause time.Duration }

func (p pace) String() string { return fmt.Sprintf("of %s with pauses of %s", p.last, p.pause) }

func (p pace) lines() int { return int(p.last / p.pause) }

func (p pace) size() int64 { return int64(p.lines() * len(line)) }

// line is enough for the slowest body that a client may send in pauses of 20 s.
var line = append(bytes.Repeat([]byte("0123456789abcdef"), 1024), '\n')

// pacedBody is a body that moves at a pace.
type pacedBody struct {
	pace
	sent int64
}

func (b *pacedBody) Read(p []byte) (int, error) {
	if b.sent == b.size() {
		return 0, io.EOF
	}
	at := int(b.sent % int64(len(line)))
	if at == 0 {
		time.Sleep(b.pause)
	}
	n := copy(p, line[at:])
	b.sent += int64(n)
	return n, nil
}

// transfers are the ways in which a body may last, by the path that the endpoint gets.
// Each returns what should have arrived and did not.
var transfers = map[string]func(context.Context, *http.Client, string, pace) error{
	"download": receive, "json-lines": receive, "events": receive,
	"upload": func(ctx context.Context, client *http.Client, url string, p pace) error {
		return send(ctx, client, url, p, p.size())
	},
	"upload-of-unknown-length": func(ctx context.Context, client *http.Client, url string, p pace) error {
		return send(ctx, client, url, p, -1)
	},
	"both": func(ctx context.Context, client *http.Client, url string, p pace) error {
		return exchangeBody(ctx, client, http.MethodPost, url, &pacedBody{pace: p}, -1, p.size())
	},
	"poll": func(ctx context.Context, client *http.Client, url string, _ pace) error {
		return exchangeBody(ctx, client, http.MethodGet, url, nil, 0, int64(len(line)))
	},
}

func receive(ctx context.Context, client *http.Client, url string, p pace) error {
	return exchangeBody(ctx, client, http.MethodGet, url, nil, 0, p.size())
}

func send(ctx context.Context, client *http.Client, url string, p pace, length int64) error {
	return exchangeBody(ctx, client, http.MethodPut, url, &pacedBody{pace: p}, length, int64(len(fmt.Sprint(p.size()))))
}

// exchangeBody sends a request and requires a response of so many bytes.
func exchangeBody(ctx context.Context, client *http.Client, method, url string, body io.Reader, length, want int64) error {
	request, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return err
	}
	request.ContentLength = length
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	if response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(response.Body)
		return fmt.Errorf("%d %s", response.StatusCode, text)
	}
	got, err := io.Copy(io.Discard, response.Body)
	if err == nil && got != want {
		err = errors.New("the response is incomplete")
	}
	if err != nil {
		return fmt.Errorf("%d of %d bytes: %w", got, want, err)
	}
	return nil
}

// serveTransfers is the endpoint's side. It counts the requests that arrived.
func serveTransfers(p pace, arrived *atomic.Int64) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		arrived.Add(1)
		control := http.NewResponseController(w)
		body := io.Reader(&pacedBody{pace: p})
		switch r.URL.Path[strings.LastIndexByte(r.URL.Path, '/')+1:] {
		case "download":
			w.Header().Set("Content-Length", fmt.Sprint(p.size()))
		case "json-lines":
			w.Header().Set("Content-Type", "application/x-ndjson")
		case "events":
			w.Header().Set("Content-Type", "text/event-stream")
		case "upload", "upload-of-unknown-length":
			n, _ := io.Copy(io.Discard, r.Body) // the client sees what is missing
			body = strings.NewReader(fmt.Sprint(n))
		case "both":
			_ = control.EnableFullDuplex() // HTTP/2 always is
			body = r.Body
		case "poll":
			time.Sleep(p.last)
			body = bytes.NewReader(line)
		}
		if r.Method == http.MethodGet && !strings.HasSuffix(r.URL.Path, "/poll") || strings.HasSuffix(r.URL.Path, "/both") {
			_ = control.Flush() // the header does not wait for the first line
		}
		piece := make([]byte, len(line))
		for {
			n, err := body.Read(piece)
			if _, failed := w.Write(piece[:n]); err != nil || failed != nil || control.Flush() != nil {
				return
			}
		}
	}
}

// callBothWays has the gRPC project's client and server talk in turns.
func callBothWays(ctx context.Context, conn *grpc.ClientConn, p pace) error {
	stream, err := testgrpc.NewTestServiceClient(conn).FullDuplexCall(ctx)
	if err != nil {
		return err
	}
	for n := range p.lines() {
		time.Sleep(p.pause)
		err := stream.Send(&testgrpc.StreamingOutputCallRequest{ResponseParameters: []*testgrpc.ResponseParameters{{Size: 10}}})
		if err == nil {
			_, err = stream.Recv()
		}
		if err != nil {
			return fmt.Errorf("message %d of %d: %w", n, p.lines(), err)
		}
	}
	if err := stream.CloseSend(); err != nil {
		return err
	}
	if _, err := stream.Recv(); !errors.Is(err, io.EOF) {
		return fmt.Errorf("at the end: %w", err)
	}
	return nil
}

// tally counts what came whole and what was cut, by who sent it to whom.
type tally struct {
	t       testing.TB
	running sync.WaitGroup
	mu      sync.Mutex
	whole   map[string]int // mu
	cut     map[string]int // mu
}

// run has a transfer take its time.
func (a *tally) run(pair, kind string, transfer func() error) {
	a.running.Go(func() {
		began := time.Now()
		err := transfer()
		a.mu.Lock()
		defer a.mu.Unlock()
		if err == nil {
			a.whole[pair]++
			return
		}
		a.cut[pair]++
		a.t.Errorf("%s: %s, cut after %s: %v", pair, kind, time.Since(began).Round(time.Millisecond), err)
	})
}

// TestBodiesThatMoveAreNotCut sends bodies of each kind from clients of each protocol to
// endpoints of each, directly and through another edge. They overlap, and last for longer
// than any limit. The long form has the default limits: bodies last for more than a minute,
// and for five minutes with pauses of 20 s.
func TestBodiesThatMoveAreNotCut(t *testing.T) {
	t.Parallel()
	const limit = 8 * time.Second // more than a busy machine stands still
	// Between edges, some limits are 5 s longer.
	paces, timeouts := []pace{{2 * limit, limit / 8}}, fmt.Sprintf("request: %s, idle: %[1]s", limit)
	if *soak {
		paces, timeouts = []pace{{70 * time.Second, time.Second / 2}, {5 * time.Minute, 20 * time.Second}}, ""
	}
	type target struct {
		name, zone string
		protocol   federation.Protocol
		pace       pace
	}
	var targets []target
	var documents strings.Builder
	for _, zone := range []string{"az1", "az2"} {
		for protocol, name := range map[federation.Protocol]string{
			federation.HTTP1: "http1", federation.HTTPS: "https", federation.H2C: "h2c", federation.H2: "h2",
		} {
			for n, p := range paces {
				to := target{fmt.Sprintf("%s-%s-%d", zone, name, n), zone, protocol, p}
				targets = append(targets, to)
				fmt.Fprintf(&documents, "- { apiVersion: grayfed/v1, kind: Service, metadata: { name: %s }, spec: { probe: http } }\n", to.name)
				fmt.Fprintf(&documents, "- { id: %[1]s, path: \"/%[1]s/**\", upstream: %[1]s, timeouts: { %[2]s } }\n", to.name, timeouts)
				fmt.Fprintf(&documents, "- { id: %[1]s-poll, path: /%[1]s/poll, upstream: %[1]s, timeouts: { request: 10m } }\n", to.name)
			}
		}
		fmt.Fprintf(&documents, "- { id: %[1]s-grpc, path: \"/grpc.testing.TestService/**\", headers: { zone: %[1]s }, upstream: %[1]s-grpc, timeouts: { %[2]s } }\n", zone, timeouts)
		fmt.Fprintf(&documents, "- { apiVersion: grayfed/v1, kind: Service, metadata: { name: %s-grpc }, spec: { probe: grpc } }\n", zone)
	}
	f := newPeered(t)
	tune := func(p *config.Bootstrap) {
		p.Listeners = []config.Listener{{
			Name: "secure", Address: "127.0.0.1:0", MaxConnections: 1000, HTTP2: true,
			TLS: &config.ListenTLS{Certificates: []config.CertificateFiles{{CertFile: f.ca.certFile, KeyFile: f.ca.keyFile}}},
		}}
		if !*soak {
			p.Listen.Timeouts.Body, p.Listen.Timeouts.Write, p.Listen.Timeouts.Idle = limit, limit, limit
			p.Gossip.SuspicionMultiplier = 100 // on a busy machine, edges look dead
		}
	}
	az1 := f.start("az1-edge", "az1", documents.String(), tune)
	f.start("az2-edge", "az2", documents.String(), tune)
	f.meet()
	w := &whole{running: az1, ca: f.ca}
	plain, secure := az1.edge.data.listeners[0].Address().String(), az1.edge.data.listeners[1].Address().String()
	clients := map[string]struct {
		base   string
		client *http.Client
	}{
		"HTTP/1":     {"http://" + plain, w.client(func(p *http.Protocols) { p.SetHTTP1(true) })},
		"HTTP/1 TLS": {"https://" + secure, w.client(func(p *http.Protocols) { p.SetHTTP1(true) })},
		"HTTP/2":     {"http://" + plain, w.client(func(p *http.Protocols) { p.SetUnencryptedHTTP2(true) })},
		"HTTP/2 TLS": {"https://" + secure, w.client(func(p *http.Protocols) { p.SetHTTP2(true) })},
	}
	results := &tally{t: t, whole: make(map[string]int), cut: make(map[string]int)}
	var arrived atomic.Int64
	for _, to := range targets {
		f.registerAs(to.name, "only", to.zone, "", f.ca.serve(t, to.protocol, serveTransfers(to.pace, &arrived)), to.protocol)
		az1.leadsAt("/"+to.name+"/", "", "only")
	}
	for n, to := range targets {
		for name, c := range clients {
			for kind, transfer := range transfers {
				results.run(fmt.Sprintf("%-10s to %-8s in %s", name, to.protocol, to.zone), fmt.Sprintf("%s %v", kind, to.pace), func() error {
					return transfer(t.Context(), c.client, c.base+"/"+to.name+"/"+kind, to.pace)
				})
			}
		}
		eventually(t, "requests at "+to.name, func() error { // one burst of them all would test the machine
			if got, want := arrived.Load(), int64((n+1)*len(clients)*len(transfers)); got < want {
				return fmt.Errorf("%d of %d arrived", got, want)
			}
			return nil
		})
	}
	for _, zone := range []string{"az1", "az2"} {
		f.registerAs(zone+"-grpc", "only", zone, "", interopServer(t), federation.H2C)
		for address, security := range map[string]credentials.TransportCredentials{
			plain: insecure.NewCredentials(), secure: credentials.NewClientTLSFromCert(f.ca.pool, ""),
		} {
			conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(security))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = conn.Close() })
			for _, p := range paces {
				results.run(fmt.Sprintf("gRPC %-5.4s to h2c      in %s", security.Info().SecurityProtocol, zone), "stream "+p.String(), func() error {
					return callBothWays(metadata.AppendToOutgoingContext(t.Context(), "zone", zone), conn, p)
				})
			}
		}
	}
	results.running.Wait()
	for _, pair := range slices.Sorted(maps.Keys(results.whole)) {
		t.Logf("%s: %2d whole, %d cut", pair, results.whole[pair], results.cut[pair])
	}
	for id, r := range f.edges {
		for labels, value := range r.counted("grayfed_health_ejections_total") {
			if value != "0" {
				t.Errorf("%s ejected endpoints: %s %s", id, labels, value)
			}
		}
	}
}
