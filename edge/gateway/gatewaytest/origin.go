package gatewaytest

import (
	"bufio"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/chaos/lab/freeport"
	"github.com/grayfed/grayfed/edge/socket"
)

// Origin is an endpoint that records each request header and passes it to a script.
type Origin struct {
	t        testing.TB
	Address  string
	Listener net.Listener
	Conns    atomic.Int64
	Heads    atomic.Int64 // requests whose head came whole
	open     sync.Map

	mu       sync.Mutex
	received []string // mu; heads
}

// NewOrigin runs script for each request; the connection ends when it returns
// false.
func NewOrigin(t testing.TB, script func(o *Origin, nc net.Conn, head string) bool) *Origin {
	t.Helper()
	return NewOriginOn(t, nil, script)
}

// NewOriginOn is NewOrigin on a network.
func NewOriginOn(t testing.TB, network *Network, script func(o *Origin, nc net.Conn, head string) bool) *Origin {
	t.Helper()
	listener := network.Listen(t)
	o := &Origin{t: t, Address: listener.Addr().String(), Listener: listener}
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			nc, err := listener.Accept()
			if err != nil {
				return
			}
			o.Conns.Add(1)
			o.open.Store(nc, true)
			serving.Go(func() {
				defer o.open.Delete(nc)
				defer nc.Close()
				_ = nc.SetDeadline(time.Now().Add(30 * time.Second))
				in := bufio.NewReader(nc)
				for {
					head := ReadHead(in)
					if head == "" {
						return
					}
					o.mu.Lock()
					o.received = append(o.received, head)
					o.mu.Unlock()
					o.Heads.Add(1)
					if !script(o, nc, head) {
						return
					}
				}
			})
		}
	})
	t.Cleanup(func() { o.Kill(); serving.Wait() })
	return o
}

// Kill ends the origin as a dead process ends: nothing listens, all
// connections are reset.
func (o *Origin) Kill() {
	_ = o.Listener.Close()
	o.open.Range(func(nc, _ any) bool {
		socket.Reset(nc.(net.Conn))
		return true
	})
}

// ReadHead returns the next request header, or "" at the end.
func ReadHead(in *bufio.Reader) string {
	var head strings.Builder
	for {
		line, err := in.ReadString('\n')
		if err != nil {
			return ""
		}
		head.WriteString(line)
		if line == "\r\n" {
			return head.String()
		}
	}
}

// Last returns the last request header.
func (o *Origin) Last() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.received) == 0 {
		return ""
	}
	return o.received[len(o.received)-1]
}

// Answering answers every request with its name as the body.
func Answering(name string) func(*Origin, net.Conn, string) bool {
	return RespondWith("HTTP/1.1 200 OK\r\nContent-Length: " + strconv.Itoa(len(name)) + "\r\n\r\n" + name)
}

// RespondWith answers every request with the same text.
func RespondWith(response string) func(*Origin, net.Conn, string) bool {
	return func(_ *Origin, nc net.Conn, _ string) bool {
		_, err := io.WriteString(nc, response)
		return err == nil
	}
}

// RefusingAddress returns an address where nothing listens.
func RefusingAddress(t testing.TB) string {
	t.Helper()
	ports, err := freeport.Take(1)
	if err != nil {
		t.Fatal(err)
	}
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(ports[0]))
}

// Reset reads the request and resets the connection.
func Reset(_ *Origin, nc net.Conn, _ string) bool {
	socket.Reset(nc)
	return false
}

// Hang answers nothing until the other side goes.
func Hang(_ *Origin, nc net.Conn, _ string) bool {
	_, _ = io.Copy(io.Discard, nc)
	return false
}

// Unavailable is a response with status 503.
const Unavailable = "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 4\r\n\r\nbusy"
