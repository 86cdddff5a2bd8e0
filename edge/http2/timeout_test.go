package http2

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

func TestTimeouts(t *testing.T) {
	for name, test := range map[string]func(t *testing.T, r *rig, client *raw, ends <-chan error){
		"header section": func(t *testing.T, _ *rig, client *raw, _ <-chan error) {
			client.check(client.framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: client.encode(get()...)}))
			for e := client.next(); !e.closed; e = client.next() {
				if e.kind == http2.FrameHeaders {
					t.Errorf("got %+v", e)
				}
			}
		},
		"body": func(t *testing.T, _ *rig, client *raw, ends <-chan error) {
			client.headers(1, false, post()...)
			if got := client.response(1); got.status != "408" {
				t.Errorf("got %+v", got)
			}
			if err := <-ends; err != nil {
				t.Errorf("ended with %v", err)
			}
		},
		"shut window": func(t *testing.T, _ *rig, client *raw, ends <-chan error) {
			client.headers(1, true, get()...) // 100,000 bytes do not fit the window
			if got := client.response(1); !got.reset || got.code != http2.ErrCodeCancel || len(got.body) != 65535 {
				t.Errorf("got %d bytes, reset %v with %v", len(got.body), got.reset, got.code)
			}
			if failure := exchange.AsError(<-ends); failure == nil || !failure.Timeout || failure.Fault != exchange.FaultClient || failure.Phase != exchange.PhaseRespond {
				t.Errorf("ended with %v", failure)
			}
		},
		"tiny window": func(t *testing.T, _ *rig, client *raw, ends <-chan error) {
			client.check(client.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: 1}))
			client.headers(1, true, get()...)
			var e event
			got := 0
			for e = client.next(); e.kind != http2.FrameRSTStream && got < 200; e = client.next() {
				if e.kind == http2.FrameData {
					got++
					time.Sleep(10 * time.Millisecond) // slowly enough not to be a flood
					client.check(client.framer.WriteWindowUpdate(1, 1))
				}
			}
			if e.code != http2.ErrCodeCancel {
				t.Errorf("after %d bytes: %+v", got, e)
			}
			if failure := exchange.AsError(<-ends); failure == nil || failure.Fault != exchange.FaultClient {
				t.Errorf("ended with %v", failure)
			}
		},
		"idle": func(t *testing.T, _ *rig, client *raw, _ <-chan error) {
			if e := goAway(client); e.kind != http2.FrameGoAway || e.code != http2.ErrCodeNo {
				t.Errorf("got %+v", e)
			}
		},
		"preface": func(t *testing.T, r *rig, _ *raw, _ <-chan error) {
			nc, err := r.listener.(*pipeListener).dial(context.Background(), "", "")
			if err != nil {
				t.Fatal(err)
			}
			_, err = io.WriteString(nc, http2.ClientPreface[:10])
			half := newRaw(t, nc)
			half.check(err)
			if e := goAway(half); e.kind != 0 {
				t.Errorf("got %+v", e)
			}
			if r.server.Stats().Rejected[codec.ReasonHeadTimeout] != 1 {
				t.Error("it was not counted")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ends := make(chan error, 1)
				r, client := newPipeRig(t, codec.ServerOptions{
					Handler: handler{
						serve: func(x *exchange.Exchange) {
							if x.Request.Method == http.MethodPost {
								_, err := readAll(x.Request.Body)
								answer(x, exchange.AsError(err).Status, "")
								return
							}
							answer(x, 200, strings.Repeat("x", 100_000))
						},
						done: func(_ *exchange.Exchange, err error) { ends <- err },
					},
					HeadTimeout: 100 * time.Millisecond, BodyTimeout: 100 * time.Millisecond,
					WriteTimeout: 100 * time.Millisecond, IdleTimeout: 300 * time.Millisecond,
				})
				test(t, r, client, ends)
			})
		})
	}
}

// TestSteadyReaderIsNotCut: a client that always takes more in time gets all of a
// long answer, which is sent in one piece.
func TestSteadyReaderIsNotCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 300_000
		_, client := newPipeRig(t, codec.ServerOptions{
			Handler:      handler{serve: func(x *exchange.Exchange) { answer(x, 200, strings.Repeat("x", size)) }},
			WriteTimeout: time.Second,
		})
		client.headers(1, true, get()...)
		got := 0
		for e := client.next(); ; e = client.next() {
			if got += len(e.data); e.closed || e.kind == http2.FrameRSTStream {
				t.Fatalf("after %d bytes: %+v", got, e)
			}
			if e.end {
				break
			}
			if len(e.data) > 0 {
				time.Sleep(100 * time.Millisecond) // its pace
				client.check(client.framer.WriteWindowUpdate(0, uint32(len(e.data))))
				client.check(client.framer.WriteWindowUpdate(1, uint32(len(e.data))))
			}
		}
	})
}

// TestSilentUploadKeepsItsAnswer: a client that sends no more of its request when
// the answer has begun still gets all of that, however long it takes.
func TestSilentUploadKeepsItsAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		body := &paused{end: make(chan struct{})}
		endpoint := newPipeListener()
		newRigOn(t, endpoint, codec.ServerOptions{Handler: handler{serve: func(x *exchange.Exchange) {
			x.Response.Status, x.Response.ContentLength, x.Response.Body = 200, -1, body
		}}}, nil)
		transport := newTransportOn(t, endpoint, codec.TransportOptions{Dial: endpoint.dial})
		gateway, client := newPipeRig(t, codec.ServerOptions{Handler: &proxy{transport: transport}, BodyTimeout: 50 * time.Millisecond})
		client.headers(1, false, post()...)
		client.await(http2.FrameData)
		pass(t, gateway.engine, 4*codec.SweepInterval) // the time for the body is over
		close(body.end)
		if e := client.await(http2.FrameData); !e.end {
			t.Errorf("got %+v", e)
		}
	})
}
