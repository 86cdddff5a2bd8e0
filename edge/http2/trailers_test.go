package http2

import (
	"errors"
	"io"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// TestTrailersTravelAlone: a request that announces trailers shares its connection
// with no other, because Go's server ends that when they come too late. The next
// such request may use it again. Trailers that nobody announced end here.
func TestTrailersTravelAlone(t *testing.T) {
	got := make(chan string, 1)
	address := newOrigin(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		got <- r.Trailer.Get("X-Sum")
	}))
	transport, err := NewTransport(codec.TransportOptions{Address: address, Engine: runEngine(t), ConnectTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = transport.Close() }()
	for _, c := range []struct {
		announced, want string
		open            int
	}{{"X-Sum", "17", 1}, {"X-Sum", "17", 1}, {"", "", 2}, {"X-Sum", "17", 2}} {
		body := &scripted{pieces: []string{"a", "b"}}
		body.trailer.Add("x-sum", "17")
		x := request("POST", body, -1)
		x.Request.Trailer = c.announced
		if err := transport.RoundTrip(x); err != nil {
			t.Fatal(err)
		}
		if sum := <-got; sum != c.want {
			t.Errorf("announced %q: the endpoint got %q", c.announced, sum)
		}
		end(x)
		if stats := transport.Stats(); stats.Open != c.open {
			t.Errorf("announced %q: %+v", c.announced, stats)
		}
	}
}

// TestTrailersLeaveRoom: requests with trailers, each of which has a connection to
// itself, leave connections to others. Beyond their own limit, they wait.
func TestTrailersLeaveRoom(t *testing.T) {
	const limit, many = 4, 6
	upload, release := make(chan struct{}, many), make(chan struct{})
	address := newOrigin(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			upload <- struct{}{}
			<-release
		}
	}))
	transport, err := NewTransport(codec.TransportOptions{Address: address, Engine: runEngine(t), MaxConns: limit, ConnectTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = transport.Close() }()
	var asking sync.WaitGroup
	defer asking.Wait()
	for range many {
		asking.Go(func() {
			x := request("POST", &scripted{pieces: []string{"a"}}, -1)
			x.Request.Trailer = "X-Sum"
			if err := transport.RoundTrip(x); err != nil {
				t.Error(err)
			}
			end(x)
		})
	}
	<-upload
	await(t, "the others wait", func() bool { return transport.trailers.waiting() == many-limit/4 })
	x := request("GET", nil, 0)
	if err := transport.RoundTrip(x); err != nil {
		t.Error(err)
	}
	end(x)
	if open := transport.Stats().Open; open != 2 {
		t.Errorf("%d connections are open", open)
	}
	close(release)
}

// TestTrailersWaitInVain: no connection for a request with trailers becomes free in
// time. The endpoint is not to blame.
func TestTrailersWaitInVain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		transport := newTransportTo(t, codec.TransportOptions{MaxConns: 1, ConnectTimeout: 50 * time.Millisecond}, func(origin *raw) {
			e := origin.await(http2.FrameHeaders)
			origin.headers(e.stream, false, ":status", "200")
			for !origin.next().closed {
			}
		})
		trailing := func() *exchange.Exchange {
			x := request("POST", whole("a"), 1)
			x.Request.Trailer = "X-Sum"
			return x
		}
		first, second := trailing(), trailing()
		if err := transport.RoundTrip(first); err != nil {
			t.Fatal(err)
		}
		failure := exchange.AsError(transport.RoundTrip(second))
		if !errors.Is(failure, exchange.ErrPoolExhausted) || failure.Fault != exchange.FaultGateway || failure.Wrote {
			t.Errorf("got %v", failure)
		}
		end(second)
		end(first)
		_ = transport.Close()
	})
}
