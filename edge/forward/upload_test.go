package forward_test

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
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/forward/policy"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

const post = "POST / HTTP/1.1\r\nHost: users.test\r\n"

// serving registers a server with the handler as the endpoint "a".
func serving(r *Rig, handler http.HandlerFunc) {
	server := httptest.NewServer(handler)
	r.T.Cleanup(server.Close)
	r.Register(Instance("a", "az1", "v1", server.Listener.Addr().String()))
}

// A small body takes nobody's place before all of it has come.
func TestSmallBodyComesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRigOn(t, new(Network), Patient(t))
		config := limited(policy.Service{MaxRequestsPerEndpoint: 1})
		config.Routes[0].RequestTimeout = time.Second
		r.Configure(config)
		origins := r.Stage(Backend{"a", "az1", "v1", Answering("ok")})
		slow := r.Dial()
		slow.Send(post + "Content-Length: 10\r\n\r\nhello")
		for range 5 { // longer than the route's time, which begins when the body has come
			time.Sleep(time.Second)
			if n := origins["a"].Heads.Load(); n != 0 {
				t.Fatalf("the endpoint was asked %d times", n)
			}
		}
		r.Send(Request{Method: "GET"}).Expect(t, 200, "ok")
		synctest.Wait() // its slot is free again
		slow.Send("world")
		slow.Receive("POST").Expect(t, 200, "ok")
		// A client that does not send the rest is told so. No endpoint hears of it.
		slow.Send(post + "Content-Length: 10\r\n\r\nhello")
		_ = slow.SetDeadline(time.Now().Add(time.Minute))
		slow.Receive("POST").Expect(t, 408, "the body did not arrive in time (listen.timeouts.body")
		if n := origins["a"].Heads.Load(); n != 2 {
			t.Errorf("the endpoint was asked %d times", n)
		}
	})
}

// Clients that send slowly leave slots to others, also if the bodies are long.
func TestUploadsLeaveRoom(t *testing.T) {
	const slots = 4
	for name, policy := range map[string]policy.Service{"endpoint": {MaxRequestsPerEndpoint: slots}, "service": {MaxRequestsPerService: slots}} {
		t.Run(name, func(t *testing.T) { uploadsLeaveRoom(t, policy, slots) })
	}
}

func uploadsLeaveRoom(t *testing.T, policy policy.Service, slots int) {
	r := NewRig(t, Patient(t))
	policy.Queue = admission.Options{Size: 10, Wait: time.Minute}
	r.Configure(limited(policy))
	var served atomic.Int64
	serving(r, func(w http.ResponseWriter, q *http.Request) {
		_, _ = io.Copy(io.Discard, q.Body)
		served.Add(1)
		_, _ = io.WriteString(w, "ok")
	})
	queue := r.Forwarder.Service("users").Queue("baseline", forward.KindUpload)
	var uploads []*Client
	for n := range slots {
		c := r.Dial()
		c.Send(post + "Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n")
		Eventually(t, "it is where it belongs", func() bool {
			return endpoint(r, "a").Slots().Load() == int64(min(n+1, slots/2)) && queue.Waiting() == int64(max(0, n+1-slots/2))
		})
		uploads = append(uploads, c)
	}
	for range 5 {
		r.Send(Request{Method: "GET"}).Expect(t, 200, "ok")
	}
	// Each that has come makes room for the next.
	for _, c := range uploads {
		c.Send("0\r\n\r\n")
		c.Receive("POST").Expect(t, 200, "ok")
	}
	r.Settled()
	if n := endpoint(r, "a").Slots().Int64.Load(); n != 0 || served.Load() != int64(slots)+5 {
		t.Errorf("%x in flight after %d requests", n, served.Load())
	}
	Eventually(t, "no slot within the service's limit is taken", func() bool {
		return r.Forwarder.Service("users").Slots().Int64.Load() == 0
	})
}

// A request that has come takes no upload's place, however long the endpoint works on it.
func TestUploadEndsWithItsBody(t *testing.T) {
	for _, framing := range []string{"Transfer-Encoding: chunked", "Content-Length: 20000"} {
		r := NewRig(t, Patient(t))
		r.Configure(limited(policy.Service{MaxRequestsPerEndpoint: 4}))
		open := make(chan struct{})
		serving(r, func(w http.ResponseWriter, q *http.Request) {
			_, _ = io.Copy(io.Discard, q.Body)
			<-open
			_, _ = io.WriteString(w, "ok")
		})
		got := make(chan Response, 4)
		for n := range cap(got) {
			c := r.Dial()
			body := strings.Repeat("x", 20_000)
			if strings.HasSuffix(framing, "chunked") {
				body = fmt.Sprintf("%x\r\n%s\r\n0\r\n\r\n", len(body), body)
			}
			c.Send(post + framing + "\r\n\r\n" + body)
			go func() { got <- c.Receive("POST") }()
			Eventually(t, "only the endpoint is awaited", func() bool {
				load := endpoint(r, "a").Slots()
				return load.Load() == int64(n)+1 && load.Uploads() == 0
			})
		}
		close(open)
		for range cap(got) {
			(<-got).Expect(t, 200, "ok")
		}
	}
}

// TestEarlyAnswer: an endpoint answers 503 while the client still sends. Whether the
// request can be sent again is decided without a look at the body that is on its way.
func TestEarlyAnswer(t *testing.T) {
	r := NewRig(t, Patient(t))
	r.Configure(UsersConfig(federation.Strict))
	origins := r.Stage(Backend{"a", "az1", "v1", RespondWith(Unavailable)}, Backend{"b", "az2", "v1", Answering("ok")})
	for range 100 {
		c := r.Dial()
		c.Send("PUT / HTTP/1.1\r\nHost: users.test\r\nTransfer-Encoding: chunked\r\n\r\n")
		go func() {
			for range 20 {
				_, _ = io.WriteString(c, "5\r\nhello\r\n") // it ends with the connection
			}
		}()
		c.Receive("PUT").Expect(t, 503, "busy")
		_ = c.Close()
	}
	if n := origins["b"].Heads.Load(); n != 0 {
		t.Errorf("%d requests were sent again without their bodies", n)
	}
}
