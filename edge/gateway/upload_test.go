package gateway

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/federation"
)

const post = "POST / HTTP/1.1\r\nHost: users.test\r\n"

// serving registers a server with the handler as the endpoint "a".
func (r *rig) serving(handler http.HandlerFunc) {
	server := httptest.NewServer(handler)
	r.t.Cleanup(server.Close)
	r.register(instance("a", "az1", "v1", server.Listener.Addr().String()))
}

// A small body takes nobody's place before all of it has come.
func TestSmallBodyComesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRigOn(t, new(wires), patient(t))
		config := limited(Policy{MaxRequests: 1})
		config.Routes[0].RequestTimeout = time.Second
		r.configure(config)
		origins := r.stage(place{"a", "az1", "v1", answering("ok")})
		slow := r.dial()
		slow.send(post + "Content-Length: 10\r\n\r\nhello")
		for range 5 { // longer than the route's time, which begins when the body has come
			time.Sleep(time.Second)
			if n := origins["a"].heads.Load(); n != 0 {
				t.Fatalf("the endpoint was asked %d times", n)
			}
		}
		r.send(request{method: "GET"}).expect(t, 200, "ok")
		synctest.Wait() // its place is free again
		slow.send("world")
		slow.receive("POST").expect(t, 200, "ok")
		// A client that does not send the rest is told so. No endpoint hears of it.
		slow.send(post + "Content-Length: 10\r\n\r\nhello")
		_ = slow.SetDeadline(time.Now().Add(time.Minute))
		slow.receive("POST").expect(t, 408, "the body did not arrive in time (listen.timeouts.body")
		if n := origins["a"].heads.Load(); n != 2 {
			t.Errorf("the endpoint was asked %d times", n)
		}
	})
}

// Clients that send slowly leave places to others, also if the bodies are long.
func TestUploadsLeaveRoom(t *testing.T) {
	const places = 4
	for name, policy := range map[string]Policy{"endpoint": {MaxRequests: places}, "service": {MaxServiceRequests: places}} {
		t.Run(name, func(t *testing.T) { uploadsLeaveRoom(t, policy, places) })
	}
}

func uploadsLeaveRoom(t *testing.T, policy Policy, places int) {
	r := newRig(t, patient(t))
	policy.Queue = admission.Options{Size: 10, Wait: time.Minute}
	r.configure(limited(policy))
	var served atomic.Int64
	r.serving(func(w http.ResponseWriter, q *http.Request) {
		_, _ = io.Copy(io.Discard, q.Body)
		served.Add(1)
		_, _ = io.WriteString(w, "ok")
	})
	queues := r.gateway.routing.Load().services["users"].currentQueues().of("baseline")
	var uploads []*client
	for n := range places {
		c := r.dial()
		c.send(post + "Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n")
		eventually(t, "it is where it belongs", func() bool {
			return r.endpoint("a").inFlight.Load() == int64(min(n+1, places/2)) && queues.byKind[kindUpload].Waiting() == int64(max(0, n+1-places/2))
		})
		uploads = append(uploads, c)
	}
	for range 5 {
		r.send(request{method: "GET"}).expect(t, 200, "ok")
	}
	// Each that has come makes room for the next.
	for _, c := range uploads {
		c.send("0\r\n\r\n")
		c.receive("POST").expect(t, 200, "ok")
	}
	r.settled()
	if n := r.endpoint("a").inFlight.Int64.Load(); n != 0 || served.Load() != int64(places)+5 {
		t.Errorf("%x in flight after %d requests", n, served.Load())
	}
	eventually(t, "no place within the service's limit is taken", func() bool {
		return r.gateway.routing.Load().services["users"].inFlight.Int64.Load() == 0
	})
}

// A request that has come takes no upload's place, however long the endpoint works on it.
func TestUploadEndsWithItsBody(t *testing.T) {
	for _, framing := range []string{"Transfer-Encoding: chunked", "Content-Length: 20000"} {
		r := newRig(t, patient(t))
		r.configure(limited(Policy{MaxRequests: 4}))
		open := make(chan struct{})
		r.serving(func(w http.ResponseWriter, q *http.Request) {
			_, _ = io.Copy(io.Discard, q.Body)
			<-open
			_, _ = io.WriteString(w, "ok")
		})
		got := make(chan answer, 4)
		for n := range cap(got) {
			c := r.dial()
			body := strings.Repeat("x", 20_000)
			if strings.HasSuffix(framing, "chunked") {
				body = fmt.Sprintf("%x\r\n%s\r\n0\r\n\r\n", len(body), body)
			}
			c.send(post + framing + "\r\n\r\n" + body)
			go func() { got <- c.receive("POST") }()
			eventually(t, "only the endpoint is awaited", func() bool {
				load := &r.endpoint("a").inFlight
				return load.Load() == int64(n)+1 && load.uploads() == 0
			})
		}
		close(open)
		for range cap(got) {
			(<-got).expect(t, 200, "ok")
		}
	}
}

// TestEarlyAnswer: an endpoint answers 503 while the client still sends. Whether the
// request can be sent again is decided without a look at the body that is on its way.
func TestEarlyAnswer(t *testing.T) {
	r := newRig(t, patient(t))
	r.configure(usersConfig(federation.Strict))
	origins := r.stage(place{"a", "az1", "v1", respondWith(unavailable)}, place{"b", "az2", "v1", answering("ok")})
	for range 100 {
		c := r.dial()
		c.send("PUT / HTTP/1.1\r\nHost: users.test\r\nTransfer-Encoding: chunked\r\n\r\n")
		go func() {
			for range 20 {
				_, _ = io.WriteString(c, "5\r\nhello\r\n") // it ends with the connection
			}
		}()
		c.receive("PUT").expect(t, 503, "busy")
		_ = c.Close()
	}
	if n := origins["b"].heads.Load(); n != 0 {
		t.Errorf("%d requests were sent again without their bodies", n)
	}
}
