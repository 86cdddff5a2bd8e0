package http2

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// TestCloseWhileConnecting: a transport that is closed says so to those who wait.
// It is nothing that the endpoint has done.
func TestCloseWhileConnecting(t *testing.T) {
	transport, _ := newTransport(t, codec.TransportOptions{Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}})
	done := make(chan *exchange.Error, 1)
	go func() { done <- exchange.AsError(transport.RoundTrip(request("GET", nil, 0))) }()
	await(t, "the dial", func() bool { return transport.Stats().Open == 1 })
	_ = transport.Close()
	if failure := <-done; !errors.Is(failure, exchange.ErrClosed) || failure.Fault != exchange.FaultGateway || failure.Wrote {
		t.Errorf("got %+v", failure)
	}
}

// TestCloseAsItConnects: the connection for a request with trailers opens just when
// the transport is closed. The request learns it at once.
func TestCloseAsItConnects(t *testing.T) {
	transport, _ := newTransport(t, codec.TransportOptions{ConnectTimeout: time.Hour, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		<-ctx.Done()
		nc, _ := newPipe()
		return nc, nil
	}})
	done := make(chan *exchange.Error, 1)
	go func() {
		x := request("POST", whole("a"), 1)
		x.Request.Trailer = "X-Sum"
		done <- exchange.AsError(transport.RoundTrip(x))
	}()
	await(t, "the dial", func() bool { return transport.Stats().Open == 1 })
	_ = transport.Close()
	if failure := <-done; !errors.Is(failure, exchange.ErrClosed) || failure.Fault != exchange.FaultGateway || failure.Wrote {
		t.Errorf("got %+v", failure)
	}
}

// TestCloseWithFrozenEndpoint: an endpoint that reads nothing does not hold up its
// removal, not even while an edge stops and nothing times out any more.
func TestCloseWithFrozenEndpoint(t *testing.T) {
	transport, listener := newTransport(t, codec.TransportOptions{Engine: codec.NewEngine()})
	origins := make(chan *raw, 1)
	go func() {
		origin := acceptRaw(t, listener, http2.Setting{ID: http2.SettingInitialWindowSize, Val: maxWindow})
		origin.check(origin.framer.WriteWindowUpdate(0, maxWindow-defaultWindow))
		origins <- origin
	}()
	defer transport.eng.StopWorkers()
	x := request("POST", &scripted{pieces: slices.Repeat([]string{strings.Repeat("x", maxFrame)}, 4<<10)}, -1)
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = transport.RoundTrip(x)
		end(x)
	}()
	<-origins
	awaitStuckWrite(t, transport.first(t))
	x.Cancel(exchange.ErrClientGone)
	<-done
	_ = transport.Close()
}
