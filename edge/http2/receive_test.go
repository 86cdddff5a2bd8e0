package http2

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// receiving is a handler that waits for the body first, and answers how much of it is
// there then.
func receiving(x *exchange.Exchange) {
	if err := x.Request.Body.(exchange.Receiver).Receive(); err != nil {
		answer(x, exchange.AsError(err).Status, err.Error())
		return
	}
	first, all := x.Request.Body.Buffered()
	body, err := readAll(x.Request.Body)
	answer(x, 200, fmt.Sprint(len(first), " ", all, " ", len(body), " ", err))
}

func TestReceive(t *testing.T) {
	for _, test := range []struct {
		name   string
		fields []string
		first  int // bytes, which come with the head
		rest   int
		want   string
	}{
		{"short", []string{"content-length", "10"}, 5, 5, "10 true 10 <nil>"},
		{"longest", []string{"content-length", "16384"}, 1, 16383, "16384 true 16384 <nil>"},
		{"too long", []string{"content-length", "16385"}, 5, 16380, "0 false 16385 <nil>"},
		{"of unknown length", nil, 5, 5, "0 false 10 <nil>"},
		{"expected", []string{"content-length", "5", "expect", "100-continue"}, 0, 5, "5 true 5 <nil>"},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := newRig(t, codec.ServerOptions{Handler: handler{serve: receiving}})
			client := dialRaw(t, r.address)
			client.headers(1, false, post(test.fields...)...)
			if test.first > 0 {
				client.check(client.framer.WriteData(1, false, make([]byte, test.first)))
			} else if e := client.await(http2.FrameHeaders); e.fields[":status"] != "100" {
				t.Errorf("got %+v", e)
			}
			client.sync()
			for left := test.rest; left > 0; left -= maxFrame {
				client.check(client.framer.WriteData(1, left <= maxFrame, make([]byte, min(left, maxFrame))))
			}
			if got := client.response(1); got.status != "200" || got.body != test.want {
				t.Errorf("%s %q, want %q", got.status, got.body, test.want)
			}
		})
	}
}

// TestReceiveWhenMemoryIsShort: bodies that nobody sends on must not use up the window
// that those of other requests need.
func TestReceiveWhenMemoryIsShort(t *testing.T) {
	engine := runEngine(t)
	engine.Buffered.Add(maxBuffered + 1)
	returned := make(chan struct{})
	r := newRig(t, codec.ServerOptions{Engine: engine, Handler: handler{serve: func(x *exchange.Exchange) {
		err := x.Request.Body.(exchange.Receiver).Receive()
		close(returned)
		body, readErr := readAll(x.Request.Body)
		answer(x, 200, fmt.Sprint(len(body), errors.Join(err, readErr)))
	}}})
	client := dialRaw(t, r.address)
	client.headers(1, false, post("content-length", "10")...)
	client.check(client.framer.WriteData(1, false, make([]byte, 5)))
	select {
	case <-returned:
	case <-time.After(time.Minute):
		t.Error("it waits for the rest")
	}
	client.check(client.framer.WriteData(1, true, make([]byte, 5)))
	if got := client.response(1); got.body != "10 <nil>" {
		t.Errorf("got %q", got.body)
	}
}

// TestPaceOfBodies: a body may come slowly, but not for ever.
func TestPaceOfBodies(t *testing.T) {
	for _, test := range []struct {
		name   string
		each   time.Duration
		bytes  int
		status string
	}{
		{"steady", time.Second, 300, "200"},
		{"in large pieces", 25 * time.Second, 300 * 25, "200"},
		{"too slow", time.Second, 100, "408"},
		{"by single bytes", 10 * time.Second, 1, "408"},
	} {
		for name, serve := range map[string]func(*exchange.Exchange){"received": receiving, "pulled": func(x *exchange.Exchange) {
			if _, err := readAll(x.Request.Body); err != nil {
				answer(x, exchange.AsError(err).Status, err.Error())
				return
			}
			answer(x, 200, "")
		}} {
			t.Run(test.name+" "+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					const length = 15_000
					r, client := newPipeRig(t, codec.ServerOptions{Handler: handler{serve: serve}})
					client.headers(1, false, post("content-length", strconv.Itoa(length))...)
					synctest.Wait()
					for sent := 0; sent < length && r.server.Stats().Streams > 0; sent += test.bytes {
						time.Sleep(test.each) // of the simulated clock
						piece := strings.Repeat("x", min(test.bytes, length-sent))
						client.check(client.framer.WriteData(1, sent+len(piece) == length, []byte(piece)))
						synctest.Wait()
					}
					if got := client.response(1); got.status != test.status {
						t.Errorf("status %s, want %s", got.status, test.status)
					}
				})
			})
		}
	}
}
