package consul

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	wire "github.com/miekg/dns"

	"github.com/grayfed/grayfed/deploy/sitetest"
)

// clients open a connection for each request, to the address that DNS gave them last.
// They keep an address for its time to live.
type clients struct {
	edges []*edge
	stop  func() // and wait until they have ended
	sent  atomic.Int64

	mu     sync.Mutex
	step   string         // mu; what happens to the edges now
	causes map[string]int // mu; of lost requests
	losses []string       // mu; the same, one by one
}

// travelTime is how long an answer and then a request may be on their way. What is sent
// later, because this process stood still, does not count.
const travelTime = 250 * time.Millisecond

func startClients(edges []*edge) *clients {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	c := &clients{edges: edges, causes: make(map[string]int), stop: func() { cancel(); running.Wait() }}
	for range 10 {
		running.Go(func() { c.run(ctx) })
	}
	return c
}

func (c *clients) begin(step string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.step = step
}

func (c *clients) lose(cause, detail string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.causes[cause]++
	c.losses = append(c.losses, fmt.Sprintf("%s %s: %s: %s", time.Now().Format(time.StampMilli), c.step, cause, detail))
}

// answer is an address that an edge gave.
type answer struct {
	server  *edge
	address string
	asked   time.Time
	ttl     time.Duration
}

func (c *clients) run(ctx context.Context) {
	var a answer
	for ctx.Err() == nil {
		if time.Since(a.asked) >= a.ttl {
			var err error
			if a, err = c.resolve(ctx); err != nil {
				if ctx.Err() == nil {
					c.lose("no answer by DNS", err.Error())
				}
				continue
			}
		}
		sent, err := request(a.address)
		if c.sent.Add(1); err != nil && sent.Sub(a.asked) <= a.ttl+travelTime {
			c.lose(causeOf(err), fmt.Sprintf("%s, %s after %s was asked for it", a.address, sent.Sub(a.asked).Round(time.Millisecond), a.server.Zone))
		}
		select {
		case <-ctx.Done():
		case <-time.After(rand.N(200 * time.Millisecond)):
		}
	}
}

// resolve asks the edges in random order until one answers, as resolvers do: they ask again
// for up to 10 s if a server is silent.
func (c *clients) resolve(ctx context.Context) (answer, error) {
	for began := time.Now(); ; {
		var errs []error
		silent := false
		for _, n := range rand.Perm(len(c.edges)) {
			a := answer{server: c.edges[n], asked: time.Now()}
			reply, err := ask(ctx, a.server, "udp", "gateway.example.com.", wire.TypeA)
			if err == nil {
				record := reply.Answer[0].(*wire.A)
				a.address, a.ttl = record.A.String(), time.Duration(record.Hdr.Ttl)*time.Second
				return a, nil
			}
			errs = append(errs, err)
			timeout, ok := errors.AsType[net.Error](err)
			silent = silent || ok && timeout.Timeout()
		}
		if !silent || ctx.Err() != nil || time.Since(began) > 10*time.Second {
			return answer{}, errors.Join(errs...)
		}
	}
}

// request sends one over a new connection. It returns when that was sent, or failed to be.
func request(address string) (sent time.Time, err error) {
	conn, err := net.DialTimeout("tcp", address+":8081", sitetest.Timeout)
	if err == nil {
		defer func() { _ = conn.Close() }()
		_ = conn.SetDeadline(time.Now().Add(sitetest.Timeout))
		_, err = io.WriteString(conn, "GET / HTTP/1.1\r\nHost: shop.example.com\r\nConnection: close\r\n\r\n")
	}
	if sent = time.Now(); err != nil {
		return sent, err
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return sent, err
	}
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", response.Status, strings.TrimSpace(string(body)))
	}
	return sent, errors.Join(err, response.Body.Close())
}

func causeOf(err error) string {
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return "connection refused"
	case errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return "connection reset"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "connection closed"
	}
	return err.Error()
}
