package forward_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/forward"
	"github.com/grayfed/grayfed/edge/gateway"
	. "github.com/grayfed/grayfed/edge/gateway/gatewaytest"
	"github.com/grayfed/grayfed/edge/health"
	"github.com/grayfed/grayfed/edge/http1"
	"github.com/grayfed/grayfed/federation"
)

// hooks is a filter with every hook. It passes the hook's name to the function.
type hooks func(hook string, r *filter.Request) *filter.LocalReply

func (h hooks) Compile(filter.Route, []filter.Filter) (filter.Filter, error) { return h, nil }
func (h hooks) Request(r *filter.Request) *filter.LocalReply                 { return h("request", r) }
func (h hooks) Decided(r *filter.Request) *filter.LocalReply                 { return h("decided", r) }
func (h hooks) Response(r *filter.Request)                                   { h("response", r) }
func (h hooks) Done(r *filter.Request)                                       { h("done", r) }

func (h hooks) config() gateway.Config {
	c := UsersConfig(federation.Strict)
	c.Routes[0].Filters = []filter.Config{h}
	return c
}

func waitIn(at string, timeout time.Duration, work func(context.Context)) hooks {
	return func(hook string, r *filter.Request) *filter.LocalReply {
		if hook != at {
			return nil
		}
		return r.Wait(timeout, work)
	}
}

func TestSlowFilterEjectsNoEndpoint(t *testing.T) {
	for _, hook := range []string{"request", "decided"} {
		synctest.Test(t, func(t *testing.T) {
			r := NewRigOn(t, new(Network), func(o *Options) {
				FirstByID(o)
				o.Monitor = MonitorWith(t, health.OutlierDetection{ConsecutiveGatewayFailures: 1})
			})
			r.Configure(waitIn(hook, UsersRoute().RequestTimeout-time.Millisecond, func(ctx context.Context) { <-ctx.Done() }).config())
			r.Stage(Backend{"a", "az1", "v1", Hang}, Backend{"b", "az1", "v1", Hang}, Backend{"c", "az1", "v1", Hang})
			r.Ask("GET", "/").Expect(t, 504, "timeouts.request")
			for _, e := range r.Catalog.Snapshot().Service("users").Endpoints {
				if !e.Runtime.Admits() {
					t.Errorf("%s: %s had 1 ms to respond, and is ejected", hook, e.ID)
				}
			}
		})
	}
}

func TestReleasePausedWhileFilterWaits(t *testing.T) {
	for _, hook := range []string{"request", "decided"} {
		r := NewRig(t, nil)
		paused := UsersConfig(federation.Strict)
		paused.Releases[0].Paused = true
		r.Configure(waitIn(hook, time.Minute, func(context.Context) { r.Configure(paused) }).config())
		r.Stage(Backend{"a", "az1", "v1", Answering("stable")}, Backend{"b", "az1", "v2", Answering("canary")})
		r.Ask("GET", "/", Tagged).Expect(t, 200, "stable")
	}
}

// lateLength is the length of the bodies that eachProtocol sends only when the edge asks for them.
const lateLength = 100

// eachProtocol runs a test with HTTP/1 and HTTP/2 on each side of the edge.
func eachProtocol(t *testing.T, test func(t *testing.T, r *Rig, put func(context.Context, io.Reader) string)) {
	for _, v := range [][2]int{{1, 1}, {1, 2}, {2, 1}, {2, 2}} {
		t.Run(fmt.Sprintf("HTTP%d to HTTP%d", v[0], v[1]), func(t *testing.T) {
			var r *grpcRig
			r = newGRPCRigOn(t, nil, func(o *Options) {
				if v[1] == 1 {
					o.NewTransport = func(i *federation.Instance) (forward.Upstream, error) {
						return http1.NewTransport(codec.TransportOptions{Address: i.Address, Engine: r.Engine, ConnectTimeout: 5 * time.Second})
					}
				}
			})
			client, address := &http.Transport{ExpectContinueTimeout: time.Minute}, r.Address
			if v[0] == 2 {
				client.Protocols, address = new(http.Protocols), r.address
				client.Protocols.SetUnencryptedHTTP2(true)
			}
			defer client.CloseIdleConnections()
			test(t, r.Rig, func(ctx context.Context, body io.Reader) string {
				request, _ := http.NewRequestWithContext(ctx, http.MethodPut, "http://"+address, body)
				if request.ContentLength == lateLength {
					request.Header.Set("Expect", "100-continue")
				}
				response, err := client.RoundTrip(request)
				if err != nil {
					return err.Error()
				}
				defer response.Body.Close()
				text, err := io.ReadAll(response.Body)
				if err != nil {
					return err.Error()
				}
				return string(text)
			})
		})
	}
}

// echoing returns the address of an endpoint that responds with the request's body.
func echoing(t *testing.T, status int) string {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.WriteHeader(status)
		fmt.Fprintf(w, "%d %s", status, body)
	}))
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

// doubled is a body in which every "a" is doubled.
type doubled struct{ filter.Body }

func (b *doubled) Buffered() ([]byte, bool) {
	data, all := b.Body.Buffered()
	return bytes.ReplaceAll(data, []byte("a"), []byte("aa")), all
}

func (b *doubled) Next() ([]byte, error) {
	piece, err := b.Body.Next()
	return bytes.ReplaceAll(piece, []byte("a"), []byte("aa")), err
}

func TestWrappedBodiesAreRetried(t *testing.T) {
	eachProtocol(t, func(t *testing.T, r *Rig, put func(context.Context, io.Reader) string) {
		r.Register(Instance("a", "az1", "v1", RefusingAddress(t)), Instance("b", "az1", "v1", echoing(t, 503)), Instance("c", "az3", "v1", echoing(t, 200)))
		for _, at := range []string{"request", "decided"} {
			r.Configure(hooks(func(hook string, r *filter.Request) *filter.LocalReply {
				switch s := filter.State[struct{ request, response doubled }](r); hook {
				case at:
					s.request.Body.Body = r.Request.Body
					r.Request.Body, r.Request.ContentLength = &s.request, -1
				case "response":
					s.response.Body.Body = r.Response.Body
					r.Response.Body, r.Response.ContentLength = &s.response, -1
				}
				return nil
			}).config())
			// The edge does not keep a large body, so it retries only the unsent attempt.
			for n, status := range map[int]string{lateLength / 2: "200 ", 1 << 20: "503 "} {
				if got := put(t.Context(), strings.NewReader(strings.Repeat("a.", n))); got != status+strings.Repeat("aaaa.", n) {
					t.Errorf("wrapped in %s, %d bytes: got %d bytes, %.200q", at, 2*n, len(got), got)
				}
			}
		}
		r.Settled()
	})
}

func TestClientLeavesWhileFilterWaits(t *testing.T) {
	eachProtocol(t, func(t *testing.T, r *Rig, put func(context.Context, io.Reader) string) {
		ctx, leave := context.WithCancel(t.Context())
		ended := make(chan error)
		r.Configure(waitIn("request", time.Minute, func(ctx context.Context) { leave(); <-ctx.Done(); ended <- ctx.Err() }).config())
		put(ctx, strings.NewReader("body"))
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("the wait ended with: %v", err)
		}
	})
}

// An HTTP/1 endpoint would read the excess bytes as another request.
func TestWrapperWithWrongLength(t *testing.T) {
	eachProtocol(t, func(t *testing.T, r *Rig, put func(context.Context, io.Reader) string) {
		r.Register(Instance("a", "az1", "v1", echoing(t, 200)))
		r.Configure(hooks(func(hook string, r *filter.Request) *filter.LocalReply {
			if hook == "decided" {
				r.Request.Body = &doubled{filter.Body{Body: r.Request.Body}}
			}
			return nil
		}).config())
		if got := put(t.Context(), strings.NewReader("aaaGET")); !strings.Contains(got, `"status":503`) {
			t.Errorf("got %q", got)
		}
	})
}

// The bytes of a removed body must not be read as the client's next request.
func TestFilterAddsAndRemovesBodies(t *testing.T) {
	eachProtocol(t, func(t *testing.T, r *Rig, put func(context.Context, io.Reader) string) {
		r.Register(Instance("a", "az1", "v1", echoing(t, 200)))
		r.Configure(hooks(func(hook string, r *filter.Request) *filter.LocalReply {
			switch {
			case hook != "request":
			case r.Path != "/":
				t.Errorf("a request for %s", r.Path)
			case r.Request.Body != nil:
				r.Request.Body, r.Request.ContentLength = nil, 0
			default:
				body := new(exchange.BytesBody)
				body.Set([]byte("added"))
				r.Request.Body, r.Request.ContentLength = body, 5
			}
			return nil
		}).config())
		for range 2 {
			if got := put(t.Context(), strings.NewReader("GET /smuggled HTTP/1.1\r\nHost: a\r\n\r\n")); got != "200 " {
				t.Errorf("with a body: %q", got)
			}
			if got := put(t.Context(), nil); got != "200 added" {
				t.Errorf("without a body: %q", got)
			}
		}
	})
}
