package edge

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/grpclog"
	"google.golang.org/grpc/health"
	healthgrpc "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/interop"
	testgrpc "google.golang.org/grpc/interop/grpc_testing"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
)

// interopLog makes the end of the process, which is how the interop cases fail,
// a panic with the reason.
type interopLog struct{ grpclog.LoggerV2 }

type interopFailure string

func (interopLog) Fatal(args ...any)   { panic(interopFailure(fmt.Sprint(args...))) }
func (interopLog) Fatalln(args ...any) { panic(interopFailure(fmt.Sprintln(args...))) }
func (interopLog) Fatalf(format string, args ...any) {
	panic(interopFailure(fmt.Sprintf(format, args...)))
}

// interopCases are those of the gRPC project that need no credentials.
var interopCases = []struct {
	name string
	run  func(context.Context, *grpc.ClientConn)
}{
	{"empty_unary", onTestService(interop.DoEmptyUnaryCall)},
	{"large_unary", onTestService(interop.DoLargeUnaryCall)},
	{"client_streaming", onTestService(interop.DoClientStreaming)},
	{"server_streaming", onTestService(interop.DoServerStreaming)},
	{"ping_pong", onTestService(interop.DoPingPong)},
	{"empty_stream", onTestService(interop.DoEmptyStream)},
	{"cancel_after_begin", onTestService(interop.DoCancelAfterBegin)},
	{"cancel_after_first_response", onTestService(interop.DoCancelAfterFirstResponse)},
	{"timeout_on_sleeping_server", onTestService(interop.DoTimeoutOnSleepingServer)},
	{"custom_metadata", onTestService(interop.DoCustomMetadata)},
	{"status_code_and_message", onTestService(interop.DoStatusCodeAndMessage)},
	{"special_status_message", onTestService(interop.DoSpecialStatusMessage)},
	{"unimplemented_method", interop.DoUnimplementedMethod},
	{"unimplemented_service", func(ctx context.Context, conn *grpc.ClientConn) {
		interop.DoUnimplementedService(ctx, testgrpc.NewUnimplementedServiceClient(conn))
	}},
}

func onTestService(run func(context.Context, testgrpc.TestServiceClient, ...grpc.CallOption)) func(context.Context, *grpc.ClientConn) {
	return func(ctx context.Context, conn *grpc.ClientConn) { run(ctx, testgrpc.NewTestServiceClient(conn)) }
}

// interopCase runs one case and returns why it failed.
func interopCase(ctx context.Context, conn *grpc.ClientConn, run func(context.Context, *grpc.ClientConn)) (err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	defer func() {
		switch failure := recover().(type) {
		case nil:
		case interopFailure:
			err = fmt.Errorf("%s", strings.TrimSpace(string(failure)))
		default:
			panic(failure)
		}
	}()
	run(ctx, conn)
	return nil
}

// cancelled is a client's stream that ends by being cancelled when it is empty.
// cancel_after_begin fails with no proxy at all, once in some ten thousand times,
// when the client gets to see the answer to its empty stream before it looks
// whether it has cancelled it.
type cancelled struct {
	grpc.ServerStream
	any bool
}

func (c *cancelled) RecvMsg(message any) error {
	err := c.ServerStream.RecvMsg(message)
	if err == io.EOF && !c.any { //nolint:errorlint // as RecvMsg returns it
		<-c.Context().Done()
		return c.Context().Err()
	}
	c.any = true
	return err
}

// interopServer runs the gRPC project's server.
func interopServer(t testing.TB) (address string) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.StreamInterceptor(func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
		if strings.HasSuffix(info.FullMethod, "/StreamingInputCall") {
			stream = &cancelled{ServerStream: stream}
		}
		return handler(srv, stream)
	}))
	testgrpc.RegisterTestServiceServer(server, interop.NewTestServer())
	healthgrpc.RegisterHealthServer(server, health.NewServer())
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	t.Cleanup(func() {
		server.Stop()
		if err := <-served; err != nil {
			t.Error(err)
		}
	})
	return listener.Addr().String()
}

// TestGRPCInterop has the gRPC project's client talk to its server through the
// edge, over both listeners.
func TestGRPCInterop(t *testing.T) {
	const documents = `[{ id: interop, path: "/**", upstream: interop, timeouts: { request: 20s } },
		{ apiVersion: grayfed/v1, kind: Service, metadata: { name: interop }, spec: { probe: grpc } }]`
	w := startWhole(t, documents, func(p *config.Bootstrap) {
		p.Health.Probe.UnhealthyThreshold = 1
		p.Health.OutlierDetection.GatewayFailures, p.Health.OutlierDetection.ConnectFailures = 1, 1
	})
	w.register("interop", "", interopServer(t), federation.H2C)
	w.registerIdle("interop", "", federation.H2C)
	rounds, failures := length(1, 3, 100), 0
	for name, c := range map[string]struct {
		address     string
		credentials credentials.TransportCredentials
	}{
		"cleartext": {w.plain, insecure.NewCredentials()},
		"TLS":       {w.secure, credentials.NewClientTLSFromCert(w.ca.pool, "")},
	} {
		conn, err := grpc.NewClient(c.address, grpc.WithTransportCredentials(c.credentials))
		if err != nil {
			t.Fatal(err)
		}
		for round := range rounds {
			for _, test := range interopCases {
				if err := interopCase(t.Context(), conn, test.run); err != nil {
					failures++
					t.Errorf("%s, round %d, %s: %v", name, round, test.name, err)
				}
			}
		}
		if err := conn.Close(); err != nil {
			t.Error(err)
		}
	}
	t.Logf("%d failures in %d rounds of %d cases over two listeners", failures, rounds, len(interopCases))
	w.expectUnmoved("interop")
}

// TestShortGRPCDeadlines has a client that gives endpoints too little time: it is
// told so, and nobody else pays for it.
func TestShortGRPCDeadlines(t *testing.T) {
	w := startWhole(t, `[{ id: slow, path: "/**", upstream: slow }, { apiVersion: grayfed/v1, kind: Service, metadata: { name: slow } }]`, func(p *config.Bootstrap) {
		p.Health.Probe.Interval = 5 * time.Minute
		p.Health.OutlierDetection.GatewayFailures = 1
	})
	address := w.ca.serve(t, federation.H2C, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/slow/breaks" {
			<-r.Context().Done()
		}
		panic(http.ErrAbortHandler)
	})
	w.register("slow", "", address, federation.H2C)
	w.registerIdle("slow", "", federation.H2C)
	client := w.client(func(p *http.Protocols) { p.SetUnencryptedHTTP2(true) })
	ask := func(path, timeout string, body io.Reader) string {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, w.url(path), body)
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set("Content-Type", "application/grpc")
		request.Header.Set("Te", "trailers")
		if timeout != "" {
			request.Header.Set("Grpc-Timeout", timeout)
		}
		response, err := client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = response.Body.Close() }()
		return response.Header.Get("Grpc-Status")
	}
	for _, timeout := range []string{"0S", "1u", "1m", "20m"} {
		if status := ask("/slow/hangs", timeout, http.NoBody); status != "4" {
			t.Errorf("grpc-timeout %s: status %q, want DEADLINE_EXCEEDED", timeout, status)
		}
		upload, end := io.Pipe()
		if status := ask("/slow/hangs", timeout, upload); status != "4" {
			t.Errorf("grpc-timeout %s, the client silent: status %q, want DEADLINE_EXCEEDED", timeout, status)
		}
		_ = end.Close()
	}
	w.expectUnmoved("slow")
	// The twin: without a deadline it is the endpoint's fault.
	if status := ask("/slow/breaks", "", http.NoBody); status != "14" {
		t.Errorf("broken off: status %q, want UNAVAILABLE", status)
	}
	if x, err := w.api.Explain(t.Context(), api.ExplainRequest{Path: "/slow/"}); err != nil || x.Endpoint == nil || x.Endpoint.ID != "idle" {
		t.Errorf("an endpoint that breaks off is not ejected: %s, %v", toJSON(x), err)
	}
}
