package http1

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
)

// modelClient is the client of one sequence after another.
type modelClient struct {
	dial    func(*sequence) (net.Conn, error)
	nc      net.Conn
	r       *bufio.Reader
	body    bytes.Buffer
	writing sync.WaitGroup
}

// run sends the requests and returns what is not as the script says.
func (c *modelClient) run(q *sequence) error {
	nc, err := c.dial(q)
	if err != nil {
		return err
	}
	c.nc = nc
	c.r.Reset(nc)
	_ = nc.SetDeadline(time.Now().Add(20 * time.Second))
	defer func() {
		_ = nc.Close()
		c.writing.Wait()
	}()
	for steps := q.steps; len(steps) > 0; {
		n := 1
		for steps[n-1].ahead {
			n++
		}
		c.send(steps[:n])
		for i, s := range steps[:n] {
			if s.leaves != staysOn {
				if s.leaves == leavesReading {
					_, _ = c.r.Read(make([]byte, 1+s.leavesAt))
				}
				return nil
			}
			open, err := c.receive(s)
			if err != nil {
				return fmt.Errorf("%w\n%v", err, s)
			}
			if !open {
				if err := c.ended(steps[i+1:]); err != nil {
					return fmt.Errorf("%w\n%v", err, s)
				}
				return nil
			}
		}
		steps = steps[n:]
	}
	return nil
}

// send sends requests without waiting for a response.
func (c *modelClient) send(steps []*step) {
	var out []byte
	for _, s := range steps {
		switch {
		case s.leaves == leavesSending:
			out = append(out, s.request[:s.leavesAt]...)
		case s.waits || s.upgrades:
			out = append(out, s.request[:s.head]...)
		default:
			out = append(out, s.request[:len(s.request)-s.holds]...)
		}
	}
	c.write(out, steps[0].wire[0], false)
}

// write sends data, and ends the client's side then if end says so. Errors show in the
// responses. Much data is sent by another goroutine, as the server may not read on
// before somebody reads what it writes.
func (c *modelClient) write(data []byte, seed uint64, end bool) {
	c.writing.Wait()
	do := func() {
		_ = inPieces(c.nc, data, seed)
		if end {
			_ = c.nc.(interface{ CloseWrite() error }).CloseWrite()
		}
	}
	if len(data) < 32<<10 {
		do()
		return
	}
	c.writing.Go(do)
}

// receive reads the response to a request and reports whether the connection goes
// on.
func (c *modelClient) receive(s *step) (open bool, err error) {
	hints, sent := 0, !s.waits
	for {
		response, err := http.ReadResponse(c.r, &http.Request{Method: s.method})
		if err != nil {
			return false, fmt.Errorf("no response: %w", err)
		}
		c.body.Reset()
		_, broken := c.body.ReadFrom(response.Body)
		_ = response.Body.Close()
		switch response.StatusCode {
		case http.StatusContinue:
			if !s.expects {
				return false, errors.New("a 100 that was not asked for")
			}
			if !sent {
				sent = true
				c.write(s.request[s.head:], s.wire[0], false)
			}
		case http.StatusEarlyHints:
			hints++
			if response.Header.Get("X-Id") != s.id {
				return false, fmt.Errorf("hints %v", response.Header)
			}
		case http.StatusSwitchingProtocols:
			return false, c.tunnel(s, response)
		default:
			return c.check(s, response, broken, hints, sent)
		}
	}
}

// check is the reference: it compares a final response with what the script lets
// the client see. broken is what ended the body early, sent whether the request's
// was.
func (c *modelClient) check(s *step, response *http.Response, broken error, hints int, sent bool) (open bool, err error) {
	got, arrivals := c.body.Bytes(), s.arrivals.Load()
	mayClose := s.early || s.own || !sent
	switch {
	case response.Header.Get("X-Failed") != "":
		// An endpoint may close a connection at the moment in which it is used again.
		if raced := arrivals == 0 && response.Header.Get("X-Reused") != ""; !s.fails && !raced {
			return false, fmt.Errorf("failed: %s", got)
		}
		mayClose = true
	case s.fails && arrivals == 1:
		if broken == nil || !bytes.HasPrefix(s.answered.data, got) {
			return false, fmt.Errorf("%d bytes were taken for a whole response, which was cut", len(got))
		}
		return false, nil
	case broken != nil:
		return false, fmt.Errorf("response with %d bytes of %d: %w", len(got), len(s.answered.data), broken)
	default:
		if what := s.difference(response, got, hints); what != "" {
			return false, errors.New(what)
		}
	}
	mustClose := s.closes || !sent || s.http10 && !exchange.Bodyless(s.method, response.StatusCode) && response.Header.Get("Content-Length") == ""
	if response.Close && !mustClose && !mayClose || !response.Close && mustClose {
		return false, fmt.Errorf("response says that the connection ends: %t", response.Close)
	}
	if !response.Close && s.holds > 0 {
		c.write(s.request[len(s.request)-s.holds:], s.wire[0], false)
	}
	return !response.Close, nil
}

// difference says in what a response is not the endpoint's.
func (s *step) difference(response *http.Response, body []byte, hints int) string {
	want, length, trailer := s.answered.data, "", ""
	if s.answered.kind == bodyLength {
		length = strconv.Itoa(len(want))
	}
	if exchange.Bodyless(s.method, s.status) {
		want = nil
	}
	if s.answered.trailer && !s.http10 {
		trailer = s.id
	}
	switch {
	case response.StatusCode != s.status || response.Header.Get("X-Id") != s.id:
		return fmt.Sprintf("%d with %v instead of %d", response.StatusCode, response.Header, s.status)
	case response.Header.Get("X-Pad") != string(s.answered.pad):
		return fmt.Sprintf("a long field of %d bytes instead of %d", len(response.Header.Get("X-Pad")), len(s.answered.pad))
	case !bytes.Equal(body, want):
		return fmt.Sprintf("%d other bytes instead of %d", len(body), len(want))
	case response.Header.Get("Content-Length") != length && (s.status != 304 || length != "0"):
		return fmt.Sprintf("length %q instead of %q", response.Header.Get("Content-Length"), length)
	case response.Trailer.Get("X-Tail") != trailer:
		return fmt.Sprintf("trailer %v", response.Trailer)
	case hints != s.hints && !s.http10 && !s.fails, hints != 0 && s.http10:
		return fmt.Sprintf("%d early hints instead of %d", hints, s.hints)
	}
	return ""
}

// tunnel sends what it has to, ends its side and reads to the end of the other one.
func (c *modelClient) tunnel(s *step, response *http.Response) error {
	if s.status != http.StatusSwitchingProtocols || response.Header.Get("X-Id") != s.id {
		return fmt.Errorf("a tunnel with %v", response.Header)
	}
	c.write(s.sent.data, s.wire[0], true)
	if got, err := io.ReadAll(c.r); err != nil || !bytes.Equal(got, s.answered.data) {
		return fmt.Errorf("%d bytes of %d came through the tunnel: %w", len(got), len(s.answered.data), err)
	}
	return nil
}

// ended sees that nothing follows a response that ends the connection, and that the
// requests behind it reached nobody.
func (c *modelClient) ended(rest []*step) error {
	if n, err := io.Copy(io.Discard, c.r); n != 0 || errors.Is(err, os.ErrDeadlineExceeded) { // it may be a reset, as more was sent
		return fmt.Errorf("%d bytes behind the last response: %w", n, err)
	}
	for _, s := range rest {
		if s.arrivals.Load() != 0 {
			return fmt.Errorf("%s was served behind the last request", s.id)
		}
	}
	return nil
}
