package forward_test

import (
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/forward/policy"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/federation"
)

// stream answers with the head at once, and with the rest once it is let go on.
func stream(contentType string) (func(*Origin, net.Conn, string) bool, chan struct{}) {
	open := make(chan struct{})
	return func(_ *Origin, nc net.Conn, _ string) bool {
		_, _ = io.WriteString(nc, "HTTP/1.1 200 OK\r\nContent-Type: "+contentType+"\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nfirst\r\n")
		select {
		case <-open:
		case <-time.After(20 * time.Second): // the test has failed
			return false
		}
		_, err := io.WriteString(nc, "4\r\nlast\r\n0\r\n\r\n")
		return err == nil
	}, open
}

// TestBodiesOutlastTotal: the total bounds a response up to its head.
func TestBodiesOutlastTotal(t *testing.T) {
	const total = 150 * time.Millisecond
	for _, contentType := range []string{"text/event-stream", "application/grpc", "text/plain"} {
		t.Run(contentType, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := NewRigOn(t, new(Network), Patient(t))
				config := UsersConfig(federation.Strict)
				config.Routes[0].RequestTimeout = total
				r.Configure(config)
				script, open := stream(contentType)
				r.Stage(Backend{"a", "az1", "v1", script})
				c := r.Dial()
				begin := time.Now()
				c.Send("GET / HTTP/1.1\r\nHost: users.test\r\n\r\n")
				response, err := http.ReadResponse(c.Reader, nil)
				if err != nil {
					t.Fatal(err)
				}
				defer response.Body.Close()
				first := make([]byte, 5)
				if _, err := io.ReadFull(response.Body, first); err != nil {
					t.Fatal(err)
				}
				// Longer than the bound with what it is looked after by.
				time.Sleep(time.Until(begin.Add(2*total + 500*time.Millisecond)))
				close(open)
				if rest, err := io.ReadAll(response.Body); err != nil || string(rest) != "last" {
					t.Errorf("got %q, %v", rest, err)
				}
			})
		})
	}
}

// TestUploadsOutlastTotal: the time for the response begins when the upload has been sent.
func TestUploadsOutlastTotal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total = time.Second
		r := NewRigOn(t, new(Network), Patient(t))
		config := UsersConfig(federation.Strict)
		config.Routes[0].RequestTimeout = total
		r.Configure(config)
		r.Stage(Backend{"a", "az1", "v1", func(_ *Origin, nc net.Conn, _ string) bool {
			for body := ""; !strings.HasSuffix(body, "0\r\n\r\n"); {
				piece := make([]byte, 100)
				n, err := nc.Read(piece)
				if err != nil {
					return false
				}
				body += string(piece[:n])
			}
			time.Sleep(total / 2)
			_, err := io.WriteString(nc, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
			return err == nil
		}})
		c := r.Dial()
		c.Send("POST / HTTP/1.1\r\nHost: users.test\r\nTransfer-Encoding: chunked\r\n\r\n")
		for range 10 {
			time.Sleep(total / 2)
			c.Send("5\r\nhello\r\n")
		}
		c.Send("0\r\n\r\n")
		c.Receive("POST").Expect(t, 200, "ok")
	})
}

func TestPerTry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRigOn(t, new(Network), Patient(t))
		config := UsersConfig(federation.Strict)
		config.Routes[0].PerTry = 100 * time.Millisecond
		r.Configure(config)
		slow, open := stream("text/plain")
		origins := r.Stage(Backend{"a", "az1", "v1", Hang}, Backend{"b", "az2", "v1", slow})
		c := r.Dial()
		c.Send("GET / HTTP/1.1\r\nHost: users.test\r\n\r\n")
		response, err := http.ReadResponse(c.Reader, nil)
		if err != nil || response.StatusCode != http.StatusOK {
			t.Fatalf("%v, %v", response, err)
		}
		defer response.Body.Close()
		// It is over with the head: what is left of the answer may take longer.
		time.Sleep(600 * time.Millisecond)
		close(open)
		if body, err := io.ReadAll(response.Body); err != nil || string(body) != "firstlast" {
			t.Errorf("%q, %v", body, err)
		}
		if a, b := origins["a"].Heads.Load(), origins["b"].Heads.Load(); a != 1 || b != 1 {
			t.Errorf("asked %d and %d times", a, b)
		}
		// The twin: a request that is not idempotent is not sent again.
		r.Send(Request{Method: "POST", Body: "hello"}).Expect(t, 504, "upstream-timeout")
	})
}

func TestRetryOn(t *testing.T) {
	for _, test := range []struct {
		name   string
		script func(*Origin, net.Conn, string) bool
		on     policy.RetryOn
		status int
	}{
		{"reset, all", Reset, 0, 200},
		{"reset, wanted", Reset, policy.RetryReset, 200},
		{"reset, not wanted", Reset, policy.RetryTimeout | policy.RetryGatewayError | policy.RetryUnavailable, 502},
		{"503, wanted", RespondWith(Unavailable), policy.RetryGatewayError, 200},
		{"503, not wanted", RespondWith(Unavailable), policy.RetryReset | policy.RetryTimeout | policy.RetryUnavailable, 503},
		{"timeout, wanted", Hang, policy.RetryTimeout, 200},
		{"timeout, not wanted", Hang, policy.RetryReset | policy.RetryGatewayError | policy.RetryUnavailable, 504},
		// What wrote nothing is always tried again.
		{"refused", nil, policy.RetryTimeout, 200},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := NewRigOn(t, new(Network), Patient(t))
				config := UsersConfig(federation.Strict)
				config.Routes[0].RetryOn = test.on
				config.Routes[0].PerTry = 100 * time.Millisecond
				r.Configure(config)
				r.Stage(Backend{"a", "az1", "v1", test.script}, Backend{"b", "az2", "v1", Answering("ok")})
				if a := r.Send(Request{Method: "GET"}); a.StatusCode != test.status {
					t.Errorf("status %d, want %d", a.StatusCode, test.status)
				}
			})
		})
	}
}

// An endpoint that fails everything gets at most 1.2 times the requests.
func TestBudgetBoundsWhatAFailingServiceGets(t *testing.T) {
	const requests = 200
	for name, script := range map[string]func(*Origin, net.Conn, string) bool{
		"answers 503": RespondWith(Unavailable), "resets": Reset,
	} {
		t.Run(name, func(t *testing.T) {
			r := NewRig(t, Patient(t))
			config := UsersConfig(federation.Strict)
			config.Routes[0].Retries = policy.MaxRetries
			r.Configure(config)
			origins := r.Stage(Backend{"a", "az1", "v1", script}, Backend{"b", "az1", "v1", script}, Backend{"c", "az2", "v1", script})
			for range requests {
				if a := r.Send(Request{Method: "GET"}); a.StatusCode < 500 {
					t.Fatalf("status %d", a.StatusCode)
				}
			}
			r.Settled()
			seen := int64(0)
			for _, o := range origins {
				seen += o.Heads.Load()
			}
			if seen < requests+requests/10 || seen > requests*12/10+admission.BudgetFloor {
				t.Errorf("%d requests were %d at the endpoints", requests, seen)
			}
		})
	}
}

func TestTimeoutsAreChecked(t *testing.T) {
	g := NewRig(t, nil).Gateway
	for _, change := range []func(*gateway.Config){
		func(c *gateway.Config) { c.Routes[0].PerTry = -1 },
		func(c *gateway.Config) { c.Routes[0].Timeouts.TLS = -1 },
		func(c *gateway.Config) { c.Routes[0].Retries = policy.MaxRetries + 1 },
		func(c *gateway.Config) { c.Routes[0].Hash = []policy.HashKey{{}} },
		func(c *gateway.Config) {
			c.Policies = map[string]policy.Service{"users": {Balance: "fastest"}}
		},
		func(c *gateway.Config) { c.Policies = map[string]policy.Service{"users": {HashBalanceFactor: 100}} },
		func(c *gateway.Config) { c.Policies = map[string]policy.Service{"users": {MaxRequestsPerService: -1}} },
		func(c *gateway.Config) {
			c.Policies = map[string]policy.Service{"users": {Hash: []policy.HashKey{{}}}}
		},
	} {
		config := UsersConfig(federation.Strict)
		change(&config)
		if err := g.SetConfig(config); err == nil || !strings.Contains(err.Error(), "users") {
			t.Errorf("%+v: %v", config, err)
		}
	}
}
