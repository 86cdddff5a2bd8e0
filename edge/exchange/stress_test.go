package exchange_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
)

// requests is how many each of the two forms of TestStress sends.
var requests = flag.Int("requests", 10_000, "requests that the stress test sends in the clear, and over TLS") //nolint:gochecknoglobals // a flag

// TestStress sends requests over all pairs of protocols at once, through a
// gateway made of both codecs: uploads and downloads of all sizes, answers that
// come before the request is read, clients that leave, endpoints that restart.
// Each body, trailer and identity is checked at both ends. A request may fail
// where a connection has ended; it is never answered wrongly or in part.
func TestStress(t *testing.T) {
	count := int64(*requests)
	if testing.Short() {
		count /= 10
	}
	for _, secure := range []bool{false, true} {
		t.Run(fmt.Sprintf("tls=%v", secure), func(t *testing.T) {
			var config *tls.Config
			if secure {
				config = newCertificate(t)
			}
			s := newSite(t, config)
			var asking sync.WaitGroup
			var next atomic.Int64
			for n := range 16 {
				asking.Go(func() {
					c := client{site: s, rnd: rand.New(rand.NewPCG(rand.Uint64(), uint64(n)))}
					for next.Add(1) <= count && !t.Failed() {
						c.ask()
					}
				})
			}
			asking.Wait()
			s.settle()
			t.Logf("%d whole, %d given up by their clients, %d failed: %v", s.whole.Load(), s.left.Load(), s.failed.Load(), s.why)
			if failed := s.failed.Load(); failed > count/100 {
				t.Errorf("%d of %d requests failed", failed, count)
			}
		})
	}
}

// job is a request and what it is to be answered with. It travels as the path.
type job struct {
	id                      uint64
	up                      int // the protocol of the endpoint: 1 or 2
	early, announced, tails bool
	size                    int
}

func (j *job) path() string {
	return fmt.Sprintf("/%d/%d/%t/%t/%t/%d", j.id, j.up, j.early, j.announced, j.tails, j.size)
}

func parseJob(path string) (j job) {
	part := strings.Split(path, "/")
	j.id, _ = strconv.ParseUint(part[1], 10, 64)
	j.up, _ = strconv.Atoi(part[2])
	j.early, j.announced, j.tails = part[3] == "true", part[4] == "true", part[5] == "true"
	j.size, _ = strconv.Atoi(part[6])
	return j
}

// client sends one request after the other and checks the answers.
type client struct {
	site *site
	rnd  *rand.Rand
	x    exchange.Exchange // used again, as a codec does
}

// size draws the size of a body: most are small, some fill buffers and windows.
func (c *client) size() int {
	most := 1 << c.rnd.IntN(18)
	return c.rnd.IntN(most + 1)
}

func (c *client) ask() {
	s, x := c.site, &c.x
	j := job{id: s.ids.Add(1), up: 1 + c.rnd.IntN(2), early: c.rnd.IntN(5) == 0, announced: c.rnd.IntN(2) == 0, size: c.size()}
	j.tails = !j.announced && c.rnd.IntN(3) == 0
	header := x.Request.Header
	header.Reset()
	header.Add("X-Id", strconv.FormatUint(j.id, 10))
	x.Request = exchange.Request{Method: "GET", Authority: "a.test", Path: j.path(), Header: header}
	if c.rnd.IntN(2) == 0 {
		body := newText(j.id, c.size())
		x.Request.Method, x.Request.Body, x.Request.ContentLength = "POST", body, int64(body.size)
		x.Request.Header.Add("X-Size", strconv.Itoa(body.size))
		if c.rnd.IntN(2) == 0 {
			x.Request.ContentLength = -1
			if c.rnd.IntN(10) == 0 {
				x.Request.Trailer = "x-id"
				body.trailer.Add("x-id", strconv.FormatUint(j.id, 10))
			}
		}
	}
	x.Begin(&exchange.Conn{})
	x.Timeouts = exchange.Timeouts{Connect: 10 * time.Second, Head: 20 * time.Second, Idle: 20 * time.Second}
	leaves := c.rnd.IntN(10) == 0
	if leaves {
		gone := make(chan struct{})
		timer := time.AfterFunc(time.Duration(c.rnd.IntN(2000))*time.Microsecond, func() {
			x.Cancel(exchange.ErrClientGone)
			close(gone)
		})
		defer func() {
			if !timer.Stop() {
				<-gone
			}
		}()
	}
	err := s.fronts[c.rnd.IntN(2)].RoundTrip(x)
	if err == nil {
		err = c.check(&j)
	}
	x.CloseResponse()
	x.Release()
	switch {
	case err == nil:
		s.whole.Add(1)
	case leaves:
		s.left.Add(1)
	default:
		s.fail(err)
	}
}

// check reads an answer. An error is one that the gateway or a codec has told
// of; what is wrong without one fails the test.
func (c *client) check(j *job) error {
	s, resp := c.site, &c.x.Response
	var got []byte
	for resp.Body != nil {
		piece, err := resp.Body.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		got = append(got, piece...)
	}
	if resp.Status == 502 {
		return errors.New(string(got))
	}
	id, _ := resp.Header.GetName("X-Id")
	if id != strconv.FormatUint(j.id, 10) || resp.Status != 200 {
		s.t.Errorf("%+v got %d, the answer of %q", *j, resp.Status, id)
	}
	if !bytes.Equal(got, textOf(j.id, 0, j.size)) {
		s.t.Errorf("%+v got %d bytes, of another answer or cut", *j, len(got))
	}
	if j.tails && resp.Body != nil {
		trailer := resp.Body.Trailer()
		if trailer == nil || trailer.Len() != 1 || trailer.At(0).Value != id {
			s.t.Errorf("%+v got the trailers %v", *j, trailer)
		}
	}
	return nil
}

// text is a body that tells whose it is, and comes in pieces.
type text struct {
	id       uint64
	at, size int
	trailer  exchange.Fields
	stopped  atomic.Bool
}

func newText(id uint64, size int) *text { return &text{id: id, size: size} }

func (b *text) Next() ([]byte, error) {
	if b.stopped.Load() {
		return nil, &exchange.Error{Phase: exchange.PhaseSend, Fault: exchange.FaultGateway, Wrote: true, Err: context.Canceled}
	}
	if b.at == b.size {
		return nil, io.EOF
	}
	n := min(b.size-b.at, 1+rand.IntN(30_000))
	b.at += n
	return textOf(b.id, b.at-n, n), nil
}

func (b *text) Buffered() ([]byte, bool) { return nil, false }
func (b *text) Close() error             { return nil }
func (b *text) StopPulls(stop bool)      { b.stopped.Store(stop) }

func (b *text) Trailer() *exchange.Fields {
	if b.trailer.Len() == 0 {
		return nil
	}
	return &b.trailer
}

var letters = func() []byte { //nolint:gochecknoglobals // a table
	b := make([]byte, 300_000)
	for i := range b {
		b[i] = byte(i*7 + i>>8)
	}
	return b
}()

func textOf(id uint64, offset, size int) []byte {
	start := int(id%9973) + offset
	return letters[start : start+size]
}
