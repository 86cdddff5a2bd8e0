package http1

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// receiving is a handler that waits for the body first, and says how much of it is there
// then.
func receiving(x *exchange.Exchange) {
	if err := x.Request.Body.(exchange.Receiver).Receive(); err != nil {
		respondWith(x, exchange.AsError(err).Status, err.Error())
		return
	}
	first, all := x.Request.Body.Buffered()
	echo(x)
	x.Response.Header.Add("X-Received", fmt.Sprint(len(first), " ", all))
}

func TestReceive(t *testing.T) {
	rig := newRig(t, codec.ServerOptions{Handler: handlerFunc(receiving)})
	long, longest := strings.Repeat("x", 20_000), strings.Repeat("y", 15_000)
	for _, test := range []struct {
		name     string
		head     string
		parts    []string
		received string
	}{
		{"short", "Content-Length: 10", []string{"hello", "world"}, "10 true"},
		{"fits behind the head", "Content-Length: 15000", []string{longest[:1], longest[1:]}, "15000 true"},
		{"too long", "Content-Length: 20000", []string{long[:5000], long[5000:]}, "0 false"},
		{"of unknown length", "Transfer-Encoding: chunked", []string{"5\r\nhello\r\n", "5\r\nworld\r\n0\r\n\r\n"}, "5 false"},
		{"expected", "Content-Length: 5\r\nExpect: 100-continue", []string{"", "hello"}, "5 true"},
	} {
		c := rig.dial()
		for range 2 { // the connection is used again
			conn := rig.waiting()
			conn.readUntil.Store(0)
			c.send("POST / HTTP/1.1\r\nHost: a.test\r\n" + test.head + "\r\n\r\n" + test.parts[0])
			if test.parts[0] == "" {
				if line, err := c.r.ReadString('\n'); err != nil || !strings.Contains(line, "100 Continue") {
					t.Fatalf("%s: %q, %v", test.name, line, err)
				}
				_, _ = c.r.ReadString('\n')
			}
			rig.waiting() // for the other part
			c.send(test.parts[1])
			a := c.receive(http.MethodPost)
			if got := a.header.Get("X-Received"); a.status != 200 || got != test.received {
				t.Errorf("%s: %d, received %q, want %q", test.name, a.status, got, test.received)
			}
		}
		_ = c.Close()
		eventually(t, "the connection has ended", func() bool { return len(rig.server.Conns()) == 0 })
	}
}

// TestPaceOfBodies: a body may come slowly, but not for ever.
func TestPaceOfBodies(t *testing.T) {
	for _, test := range []struct {
		name   string
		each   time.Duration
		bytes  int
		status int
	}{
		{"steady", time.Second, 300, 200},
		{"in large pieces", 25 * time.Second, 300 * 25, 200},
		{"too slow", time.Second, 100, 408},
		{"by single bytes", 10 * time.Second, 1, 408},
	} {
		for name, handler := range map[string]handlerFunc{"pulled": echo, "received": receiving} {
			t.Run(test.name+" "+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					near, client := net.Pipe()
					server, err := NewServer(codec.ServerOptions{Engine: newTestEngine(t), Handler: handler})
					if err != nil {
						t.Fatal(err)
					}
					var serving sync.WaitGroup
					defer serving.Wait()
					defer func() { _ = client.Close() }()
					serving.Go(func() { server.ServeConn(near, exchange.Conn{ID: 1}) })
					const length = 15_000
					serving.Go(func() {
						_, err := fmt.Fprintf(client, "POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: %d\r\n\r\n", length)
						for sent := 0; sent < length && err == nil; sent += test.bytes {
							time.Sleep(test.each) // of the simulated clock
							_, err = io.WriteString(client, strings.Repeat("x", min(test.bytes, length-sent)))
						}
					})
					response, err := http.ReadResponse(bufio.NewReader(client), nil)
					if err != nil {
						t.Fatal(err)
					}
					_ = response.Body.Close()
					if response.StatusCode != test.status {
						t.Errorf("status %d, want %d", response.StatusCode, test.status)
					}
				})
			})
		}
	}
}
