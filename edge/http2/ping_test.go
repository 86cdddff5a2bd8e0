package http2

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	pb "google.golang.org/grpc/interop/grpc_testing"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/socket"
	"github.com/grayfed/grayfed/edge/socket/sockettest"
)

// TestBusyEndpoint: an endpoint with one thread works on a request, and does not answer
// PING meanwhile. The request still gets its response.
func TestBusyEndpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		options := codec.TransportOptions{PingInterval: 500 * time.Millisecond, PingTimeout: 100 * time.Millisecond}
		done := make(chan struct{})
		finish := sync.OnceFunc(func() { close(done) })
		defer finish()
		transport := newTransportTo(t, options, func(origin *raw) {
			origin.headers(origin.await(http2.FrameHeaders).stream, true, ":status", "204")
			e := origin.await(http2.FrameHeaders)
			<-done
			origin.headers(e.stream, true, ":status", "204")
			origin.await(http2.FrameGoAway)
		})
		askMany(t, transport, 1)
		pass(t, transport.eng, maxSilentIntervals*options.PingInterval) // idle time is no silence
		ended := make(chan error, 1)
		go func() {
			x := request("GET", nil, 0)
			ended <- transport.RoundTrip(x) // it sends a PING
			end(x)
		}()
		await(t, "the PING", func() bool { return transport.suspects() })
		finish()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		_ = transport.Close()
	})
}

// TestFirewallForgets: a firewall has forgotten an idle connection. The next request
// on it fails after PingTimeout, so that there is time for another attempt.
func TestFirewallForgets(t *testing.T) {
	engine := newStillEngine(t)
	transport, listener := newTransport(t, codec.TransportOptions{Engine: engine})
	serving := make(chan *raw, 1)
	go func() {
		origin := acceptRaw(t, listener)
		origin.headers(origin.await(http2.FrameHeaders).stream, true, ":status", "204")
		serving <- origin
	}()
	askMany(t, transport, 1)
	sockettest.Lose(t, (<-serving).nc)
	skip(engine, transport.options.PingInterval)
	ended := make(chan *exchange.Error, 1)
	go func() {
		x := request("GET", nil, 0)
		ended <- exchange.AsError(transport.RoundTrip(x)) // it sends a PING
		end(x)
	}()
	c := transport.first(t)
	await(t, "the system to send it again", func() bool { return socket.Unreachable(c.nc) })
	skip(engine, transport.options.PingTimeout)
	await(t, "the failure", func() bool { return len(ended) > 0 })
	if failure := <-ended; failure == nil || !failure.Reused {
		t.Errorf("got %+v", failure)
	}
}

// TestQuietStreams: gRPC clients subscribe now and then to something that does not
// happen. grpc-go ends a connection after three PINGs that come between its responses.
func TestQuietStreams(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	origin := &grpcOrigin{cancelled: make(chan struct{}, 10)}
	server := grpc.NewServer()
	pb.RegisterTestServiceServer(server, origin)
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) })
	defer serving.Wait()
	defer server.Stop()
	r := newProxy(t, &proxy{}, codec.TransportOptions{Address: listener.Addr().String(), PingInterval: 150 * time.Millisecond})
	conn, err := grpc.NewClient(r.address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	client := pb.NewTestServiceClient(conn)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ended := make(chan error, 10)
	for range 9 {
		stream, err := client.FullDuplexCall(ctx)
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			_, err := stream.Recv()
			ended <- err
		}()
		select {
		case err := <-ended:
			t.Fatalf("a subscription ended: %v", err)
		case <-time.After(400 * time.Millisecond):
		}
	}
}

// TestLostAfterItsPings: an endpoint has answered as many PINGs as there may be between
// two responses. Then its connection is lost without a sign. Requests soon use another.
func TestLostAfterItsPings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport, listener := newPipeTransport(t, codec.TransportOptions{PingInterval: 300 * time.Millisecond, PingTimeout: 100 * time.Millisecond})
		var serving sync.WaitGroup
		defer serving.Wait()
		serving.Go(func() {
			lost := acceptRaw(t, listener)
			for pings := 0; pings < maxPings; {
				if e := lost.next(); e.closed {
					return
				} else if e.kind == http2.FramePing {
					pings++
					lost.check(lost.framer.WritePing(true, pingHealth))
				}
			}
			if origin := acceptRaw(t, listener); origin != nil {
				origin.headers(origin.await(http2.FrameHeaders).stream, true, ":status", "204")
				origin.await(http2.FrameGoAway)
			}
		})
		for range maxPings {
			timeOut(t, transport)
			await(t, "the answer", func() bool { return !transport.suspects() })
		}
		askUntilServed(t, transport, listener)
		_ = transport.Close()
	})
}
