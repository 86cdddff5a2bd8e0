package forward_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/forward/policy"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/health"
	"github.com/grayfed/grayfed/federation"
)

// TestOneBadURL: one URL whose responses are 503 leaves the service's other URLs alone.
// Its requests are a fifth of all, and ejection is as edge.yaml has it by default.
func TestOneBadURL(t *testing.T) {
	r := NewRig(t, func(o *Options) {
		o.Monitor = MonitorWith(t, health.OutlierDetection{FailurePercentageRequestVolume: 50})
		o.PanicThreshold = 50
	})
	r.Configure(UsersConfig(federation.Strict))
	script := func(o *Origin, nc net.Conn, head string) bool {
		if strings.HasPrefix(head, "GET /reports") {
			return RespondWith(Unavailable)(o, nc, head)
		}
		return Answering("ok")(o, nc, head)
	}
	r.Stage(Backend{"a", "az1", "v1", script}, Backend{"b", "az1", "v1", script}, Backend{"c", "az1", "v1", script})
	for n := range 600 {
		if n%5 == 0 {
			r.Ask("GET", "/reports").Expect(t, 503, "busy")
		} else {
			r.Ask("GET", "/users/42").Expect(t, 200, "ok")
		}
	}
}

// TestSilentStreams: an event stream has nothing to say for longer than the idle
// timeout. That ends the stream, and does not count against its endpoint.
func TestSilentStreams(t *testing.T) {
	for contentLength, ejected := range map[string]bool{"Transfer-Encoding: chunked": false, "Content-Length: 10": true} {
		synctest.Test(t, func(t *testing.T) {
			r := NewRigOn(t, new(Network), FirstByID)
			config := UsersConfig(federation.Strict)
			config.Routes[0].Timeouts.Idle = time.Second
			r.Configure(config)
			r.Stage(Backend{"a", "az1", "v1", func(o *Origin, nc net.Conn, head string) bool {
				_, _ = io.WriteString(nc, "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n"+contentLength+"\r\n\r\n")
				return Hang(o, nc, head)
			}})
			for range 6 { // more than eject
				c := r.Dial()
				c.Send("GET / HTTP/1.1\r\nHost: users.test\r\n\r\n")
				_, _ = io.Copy(io.Discard, c)
				r.Settled()
			}
			if got := endpoint(r, "a").Tracker().Ejected(); got != ejected {
				t.Errorf("%s: ejected %t", contentLength, got)
			}
		})
	}
}

// TestTooLittleTime: a queue or the first attempt has used up most of a request's time.
// The endpoint that gets the rest is not to blame for being late.
func TestTooLittleTime(t *testing.T) {
	const total = time.Second
	after := func(wait time.Duration, text string) func(*Origin, net.Conn, string) bool {
		return func(_ *Origin, nc net.Conn, _ string) bool {
			time.Sleep(wait)
			_, err := fmt.Fprintf(nc, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(text), text)
			return err == nil
		}
	}
	t.Run("first attempt", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			r := NewRigOn(t, new(Network), func(o *Options) {
				FirstByID(o)
				o.Monitor = MonitorWith(t, health.OutlierDetection{ConsecutiveGatewayFailures: 3})
			})
			config := UsersConfig(federation.Strict)
			config.Routes[0].RequestTimeout, config.Routes[0].Timeouts.Head = total, 500*time.Millisecond
			r.Configure(config)
			r.Stage(Backend{"a", "az1", "v1", Hang}, Backend{"b", "az2", "v1", after(700*time.Millisecond, "b")})
			for range 3 {
				r.Ask("GET", "/").Expect(t, 504, "upstream-timeout")
			}
			if !endpoint(r, "a").Tracker().Ejected() || endpoint(r, "b").Tracker().Ejected() {
				t.Errorf("ejected: %t and %t", endpoint(r, "a").Tracker().Ejected(), endpoint(r, "b").Tracker().Ejected())
			}
		})
	})
	t.Run("queue", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			r := NewRigOn(t, new(Network), FirstByID)
			config := limited(policy.Service{MaxRequestsPerEndpoint: 1, Queue: admission.Options{Size: 10, Wait: total}})
			config.Routes[0].RequestTimeout = total
			r.Configure(config)
			r.Stage(Backend{"a", "az1", "v1", after(700*time.Millisecond, "a")})
			for range 30 { // 60 requests in a minute, of which half fail
				got := make(chan int, 2)
				for range cap(got) {
					go func() { got <- r.Ask("POST", "/", "Content-Length: 0").StatusCode }()
				}
				if sum := <-got + <-got; sum != 200+504 {
					t.Errorf("statuses add up to %d", sum)
				}
				r.Settled()
			}
			if endpoint(r, "a").Tracker().Ejected() {
				t.Error("ejected")
			}
		})
	})
}

// TestZoneWithoutItsDependency: all instances of this zone respond with 503, or break off,
// and those of the other zone are well and idle. Requests come to leave the zone, also if
// none can be sent again.
func TestZoneWithoutItsDependency(t *testing.T) {
	for name, script := range map[string]func(*Origin, net.Conn, string) bool{"503": RespondWith(Unavailable), "reset": Reset} {
		for _, method := range []string{"GET", "POST"} {
			r := NewRig(t, nil)
			r.Configure(UsersConfig(federation.Strict))
			var slots []Backend
			for n := range 3 {
				slots = append(slots, Backend{fmt.Sprint("here-", n), "az1", "v1", script}, Backend{fmt.Sprint("there-", n), "az2", "v1", Answering("ok")})
			}
			r.Stage(slots...)
			r.Forwarder.Options().Monitor.Update(r.Catalog.Snapshot(), nil, true)
			lost := func(requests int) (n int) {
				for range requests {
					if r.Ask(method, "/", "Content-Length: 0").StatusCode != http.StatusOK {
						n++
					}
				}
				return n
			}
			if first := lost(150); lost(50) > 0 {
				t.Errorf("%s, %s: %d of the first 150 requests are lost, and more later", name, method, first)
			}
		}
	}
}
