package gateway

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
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/health"
	"github.com/grayfed/grayfed/federation"
)

func TestOutcomes(t *testing.T) {
	failure := func(phase exchange.Phase, change func(*exchange.Error)) *exchange.Error {
		f := &exchange.Error{Phase: phase, Fault: exchange.FaultUpstream, Wrote: phase > exchange.PhaseConnect}
		if change != nil {
			change(f)
		}
		return f
	}
	timeout := func(f *exchange.Error) { f.Timeout = true }
	client := func(f *exchange.Error) { f.Fault = exchange.FaultClient }
	for _, c := range []struct {
		name string
		outcome
		want evidence
	}{
		{"a response", outcome{responded: true}, evidenceWorks},
		{"a gateway's error", outcome{responded: true, bad: true}, evidenceBadResponse},
		{"no connection", outcome{failure: failure(exchange.PhaseConnect, nil)}, evidenceUnreachable},
		{"no connection in time", outcome{failure: failure(exchange.PhaseConnect, timeout)}, evidenceUnreachable},
		{"no connection in the little time left", outcome{failure: failure(exchange.PhaseConnect, timeout), hurried: true}, evidenceNone},
		{"no response in time", outcome{failure: failure(exchange.PhaseAwait, timeout)}, evidenceBroken},
		{"no response in the little time left", outcome{failure: failure(exchange.PhaseAwait, timeout), hurried: true}, evidenceNone},
		{"reset", outcome{failure: failure(exchange.PhaseAwait, nil)}, evidenceBroken},
		{"reset of a connection that was idle", outcome{failure: failure(exchange.PhaseAwait, func(f *exchange.Error) { f.Reused = true })}, evidenceIdleClosed},
		{"reset, counted with another request", outcome{failure: failure(exchange.PhaseAwait, func(f *exchange.Error) { f.Shared = true })}, evidenceNone},
		{"the client left before the response", outcome{failure: failure(exchange.PhaseAwait, client)}, evidenceNone},
		{"the client left within the response", outcome{responded: true, failure: failure(exchange.PhaseRespond, client)}, evidenceWorks},
		{"half a response", outcome{responded: true, failure: failure(exchange.PhaseReceive, nil)}, evidenceBroken},
		{"silence within a response of known length", outcome{responded: true, failure: failure(exchange.PhaseReceive, timeout)}, evidenceBroken},
		{"silence within a stream", outcome{responded: true, endless: true, failure: failure(exchange.PhaseReceive, timeout)}, evidenceNone},
		{"half a stream", outcome{responded: true, endless: true, failure: failure(exchange.PhaseReceive, nil)}, evidenceBroken},
	} {
		if got := c.evidence(); got != c.want {
			t.Errorf("%s: evidence %d, want %d", c.name, got, c.want)
		}
	}
}

// TestOneBadURL: one URL whose responses are 503 leaves the service's other URLs alone.
// Its requests are a fifth of all, and ejection is as edge.yaml has it by default.
func TestOneBadURL(t *testing.T) {
	r := newRig(t, func(o *Options) {
		o.Monitor = monitorWith(t, health.OutlierDetection{FailurePercentageRequestVolume: 50})
		o.PanicThreshold = 50
	})
	r.configure(usersConfig(federation.Strict))
	script := func(o *origin, nc net.Conn, head string) bool {
		if strings.HasPrefix(head, "GET /reports") {
			return respondWith(unavailable)(o, nc, head)
		}
		return answering("ok")(o, nc, head)
	}
	r.stage(place{"a", "az1", "v1", script}, place{"b", "az1", "v1", script}, place{"c", "az1", "v1", script})
	for n := range 600 {
		if n%5 == 0 {
			r.ask("GET", "/reports").expect(t, 503, "busy")
		} else {
			r.ask("GET", "/users/42").expect(t, 200, "ok")
		}
	}
}

// TestSilentStreams: an event stream has nothing to say for longer than the idle
// timeout. That ends the stream, and does not count against its endpoint.
func TestSilentStreams(t *testing.T) {
	for contentLength, ejected := range map[string]bool{"Transfer-Encoding: chunked": false, "Content-Length: 10": true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRigOn(t, new(wires), firstByID)
			config := usersConfig(federation.Strict)
			config.Routes[0].Timeouts.Idle = time.Second
			r.configure(config)
			r.stage(place{"a", "az1", "v1", func(o *origin, nc net.Conn, head string) bool {
				_, _ = io.WriteString(nc, "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n"+contentLength+"\r\n\r\n")
				return hang(o, nc, head)
			}})
			for range 6 { // more than eject
				c := r.dial()
				c.send("GET / HTTP/1.1\r\nHost: users.test\r\n\r\n")
				_, _ = io.Copy(io.Discard, c)
				r.settled()
			}
			if got := r.endpoint("a").tracker.Ejected(); got != ejected {
				t.Errorf("%s: ejected %t", contentLength, got)
			}
		})
	}
}

// TestTooLittleTime: a queue or the first attempt has used up most of a request's time.
// The endpoint that gets the rest is not to blame for being late.
func TestTooLittleTime(t *testing.T) {
	const total = time.Second
	after := func(wait time.Duration, text string) func(*origin, net.Conn, string) bool {
		return func(_ *origin, nc net.Conn, _ string) bool {
			time.Sleep(wait)
			_, err := fmt.Fprintf(nc, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(text), text)
			return err == nil
		}
	}
	t.Run("first attempt", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			r := newRigOn(t, new(wires), func(o *Options) {
				firstByID(o)
				o.Monitor = monitorWith(t, health.OutlierDetection{ConsecutiveGatewayFailures: 3})
			})
			config := usersConfig(federation.Strict)
			config.Routes[0].RequestTimeout, config.Routes[0].Timeouts.Head = total, 500*time.Millisecond
			r.configure(config)
			r.stage(place{"a", "az1", "v1", hang}, place{"b", "az2", "v1", after(700*time.Millisecond, "b")})
			for range 3 {
				r.ask("GET", "/").expect(t, 504, "upstream-timeout")
			}
			if !r.endpoint("a").tracker.Ejected() || r.endpoint("b").tracker.Ejected() {
				t.Errorf("ejected: %t and %t", r.endpoint("a").tracker.Ejected(), r.endpoint("b").tracker.Ejected())
			}
		})
	})
	t.Run("queue", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			r := newRigOn(t, new(wires), firstByID)
			config := limited(Policy{MaxRequests: 1, Queue: admission.Options{Size: 10, Wait: total}})
			config.Routes[0].RequestTimeout = total
			r.configure(config)
			r.stage(place{"a", "az1", "v1", after(700*time.Millisecond, "a")})
			for range 30 { // 60 requests in a minute, of which half fail
				got := make(chan int, 2)
				for range cap(got) {
					go func() { got <- r.ask("POST", "/", "Content-Length: 0").StatusCode }()
				}
				if sum := <-got + <-got; sum != 200+504 {
					t.Errorf("statuses add up to %d", sum)
				}
				r.settled()
			}
			if r.endpoint("a").tracker.Ejected() {
				t.Error("ejected")
			}
		})
	})
}

// TestZoneWithoutItsDependency: all instances of this zone respond with 503, or break off,
// and those of the other zone are well and idle. Requests come to leave the zone, also if
// none can be sent again.
func TestZoneWithoutItsDependency(t *testing.T) {
	for name, script := range map[string]func(*origin, net.Conn, string) bool{"503": respondWith(unavailable), "reset": reset} {
		for _, method := range []string{"GET", "POST"} {
			r := newRig(t, nil)
			r.configure(usersConfig(federation.Strict))
			var places []place
			for n := range 3 {
				places = append(places, place{fmt.Sprint("here-", n), "az1", "v1", script}, place{fmt.Sprint("there-", n), "az2", "v1", answering("ok")})
			}
			r.stage(places...)
			r.gateway.opts.Monitor.Update(r.catalog.Snapshot(), nil, true)
			lost := func(requests int) (n int) {
				for range requests {
					if r.ask(method, "/", "Content-Length: 0").StatusCode != http.StatusOK {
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
