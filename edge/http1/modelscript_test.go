package http1

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync/atomic"

	"github.com/grayfed/grayfed/edge/exchange"
)

// sequence is what happens on one client connection. It is drawn from its seed
// alone, so that a difference can be looked at again.
type sequence struct {
	seed   uint64
	http10 bool // the client's version
	steps  []*step
}

// step is one request, with all that the client and the endpoint do about it.
type step struct {
	id   string // is in the target and in a field of both messages
	rnd  *rand.Rand
	wire [2]uint64 // seeds of the pieces in which the client and the endpoint write

	// The client's side.
	method   string
	http10   bool
	closes   bool // it says that the connection ends, or does not ask to keep it
	upgrades bool
	sent     content
	request  []byte // as it is written
	head     int    // how much of that is the head
	expects  bool   // 100 (Continue)
	waits    bool   // for it, before the body is sent
	ahead    bool   // the next request is sent without waiting for the response
	holds    int    // bytes of the body that are sent after the response only
	leaves   leaving
	leavesAt int // bytes of the request that are sent, or of the response that are read

	// The endpoint's side, or the gateway's, which may answer itself.
	own      bool
	hints    int // responses with 103
	status   int
	answered content
	response []byte // as it is written
	early    bool   // it answers before it reads the body
	fails    bool   // it ends the connection within the first response that it gives
	failsAt  int    // bytes of the response that are sent before
	resets   bool   // it does so by a reset
	after    ending

	arrivals atomic.Int64 // how often the endpoint has seen the head
}

// leaving is when a client goes away.
type leaving uint8

const (
	staysOn       leaving = iota
	leavesSending         // within its request
	leavesReading         // within the response
)

// ending is what an endpoint does with a connection after a response.
type ending uint8

const (
	keepsOpen    ending = iota
	saysClose           // and closes it
	closesAtOnce        // without having said so
	closesSoon
)

// content is what a message carries: parts of noise, so that no two are alike.
type content struct {
	kind    bodyKind
	data    []byte
	trailer bool
	pad     []byte // a long field of the head; mostly there is none
}

const mostNoise = 1 << 20

var noise = func() []byte {
	all := make([]byte, 0, mostNoise)
	for source := rand.New(rand.NewPCG(1, 2)); len(all) < mostNoise; {
		all = strconv.AppendUint(all, source.Uint64(), 36)
	}
	return all[:mostNoise]
}()

// draw returns the sequence of a seed.
func draw(seed uint64) *sequence {
	rnd := rand.New(rand.NewPCG(seed, 0))
	q := &sequence{seed: seed, http10: rnd.IntN(8) == 0, steps: make([]*step, 1+min(rnd.IntN(8), rnd.IntN(8)))}
	for i := range q.steps {
		last := i == len(q.steps)-1
		s := &step{id: fmt.Sprintf("%d-%d", seed, i), rnd: rnd, http10: q.http10, wire: [2]uint64{rnd.Uint64(), rnd.Uint64()}}
		s.drawRequest(last)
		s.drawResponse()
		if last {
			s.drawLeaving()
		}
		if body := len(s.request) - s.head; (s.early || s.own) && body > 0 && s.leaves == staysOn && !s.waits && s.one(2) {
			s.holds, s.ahead = 1+s.rnd.IntN(body), false
		}
		s.rnd = nil
		q.steps[i] = s
	}
	return q
}

// String returns what both sides do, for a failure's message.
func (s *step) String() string {
	return fmt.Sprintf("%.300q (100 expected %t, waited for %t, sent ahead %t, held %d), answered with %.300q (by the gateway %t, early %t, cut %t at %d of %d, reset %t, then %d), %d arrivals",
		s.request, s.expects, s.waits, s.ahead, s.holds, s.response, s.own, s.early, s.fails, s.failsAt, len(s.response), s.resets, s.after, s.arrivals.Load())
}

// one reports an event that happens once in n times.
func (s *step) one(n int) bool { return s.rnd.IntN(n) == 0 }

func (s *step) drawRequest(last bool) {
	s.method = []string{"GET", "GET", "GET", "HEAD", "DELETE", "POST", "POST", "PUT"}[s.rnd.IntN(8)]
	s.upgrades = last && !s.http10 && s.method == http.MethodGet && s.one(4)
	s.closes = !s.upgrades && (s.one(12) || s.http10 && s.one(2))
	s.ahead = !last && !s.http10 && s.one(2)
	switch {
	case s.upgrades:
		s.sent = content{kind: bodyUntilClose, data: s.noise()}
	case s.method == http.MethodPost || s.method == http.MethodPut:
		s.sent = content{kind: bodyLength, data: s.noise()}
		if !s.http10 && s.one(2) {
			s.sent.kind, s.sent.trailer = bodyChunked, s.one(3)
		}
		s.expects = !s.http10 && len(s.sent.data) > 0 && s.one(6)
		s.waits = s.expects && s.one(2)
		s.ahead = s.ahead && !s.waits
	default:
	}
	version := "HTTP/1.1"
	if s.http10 {
		version = "HTTP/1.0"
	}
	out := fmt.Appendf(nil, "%s /%s %s\r\nHost: a.test\r\nX-Id: %s\r\n", s.method, s.id, version, s.id)
	switch {
	case s.upgrades:
		out = append(out, "Connection: Upgrade\r\nUpgrade: websocket\r\n"...)
	case s.closes && !s.http10:
		out = append(out, "Connection: close\r\n"...)
	case !s.closes && s.http10:
		out = append(out, "Connection: keep-alive\r\n"...)
	}
	if s.expects {
		out = append(out, "Expect: 100-continue\r\n"...)
	}
	s.request, s.head = s.write(out, &s.sent)
}

func (s *step) drawResponse() {
	s.status = []int{200, 200, 200, 200, 200, 204, 304, 404}[s.rnd.IntN(8)]
	s.answered = content{kind: bodyLength, data: s.noise()}
	switch {
	case s.one(15):
		s.answered.kind = bodyUntilClose
	case s.one(3):
		s.answered.kind = bodyChunked
	}
	s.answered.trailer = s.answered.kind == bodyChunked && s.one(3)
	if s.one(10) {
		s.hints = 1 + s.rnd.IntN(2)
	}
	s.after = []ending{saysClose, closesAtOnce, closesSoon, keepsOpen, keepsOpen}[min(s.rnd.IntN(40), 4)]
	var out []byte
	for range s.hints {
		out = fmt.Appendf(out, "HTTP/1.1 103 Early Hints\r\nX-Id: %s\r\n\r\n", s.id)
	}
	if s.upgrades && !s.one(3) {
		s.status, s.answered.kind, s.answered.trailer = 101, bodyUntilClose, false
		out = append(out, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"...)
	} else {
		out = fmt.Appendf(out, "HTTP/1.1 %d %s\r\n", s.status, http.StatusText(s.status))
	}
	if s.after == saysClose {
		out = append(out, "Connection: close\r\n"...)
	}
	out = fmt.Appendf(out, "X-Id: %s\r\n", s.id)
	if exchange.Bodyless(s.method, s.status) && s.status != 101 {
		s.answered.trailer = false
		if s.answered.kind != bodyLength || s.status == 204 {
			s.answered.kind = bodyNone
		}
	}
	var head int
	s.response, head = s.write(out, &s.answered)
	if exchange.Bodyless(s.method, s.status) && s.status != 101 {
		s.response = s.response[:head]
	}
	if s.status != 101 && s.answered.kind == bodyUntilClose {
		s.after = saysClose
	}
	s.early = s.sent.kind != bodyNone && !s.upgrades && s.one(12)
	if s.own = !s.upgrades && s.hints == 0 && s.answered.kind == bodyLength && s.one(20); s.own {
		s.early = false
		return
	}
	if s.fails = s.status != 101 && s.one(40); s.fails {
		if !s.one(3) {
			s.failsAt = s.rnd.IntN(len(s.response))
		}
		s.resets = s.answered.kind == bodyUntilClose || s.one(2)
	}
}

func (s *step) drawLeaving() {
	switch {
	case s.waits || s.upgrades:
	case s.one(12):
		s.leaves, s.leavesAt = leavesSending, s.rnd.IntN(len(s.request))
	case s.one(12):
		s.leaves, s.leavesAt = leavesReading, s.rnd.IntN(len(s.response))
	}
}

// noise returns data for a body, mostly little.
func (s *step) noise() []byte {
	most := 20
	switch n := s.rnd.IntN(1000); {
	case n < 4:
		most = 300_000
	case n < 50:
		most = 40_000
	case n < 300:
		most = 1000
	}
	return s.part(s.rnd.IntN(most))
}

func (s *step) part(size int) []byte {
	from := s.rnd.IntN(mostNoise - size)
	return noise[from : from+size]
}

// write ends a head and writes the body behind it. It returns where that begins.
func (s *step) write(out []byte, c *content) (message []byte, head int) {
	if s.one(60) {
		c.pad = s.part(s.rnd.IntN(15 << 10))
		out = fmt.Appendf(out, "X-Pad: %s\r\n", c.pad)
	}
	switch c.kind {
	case bodyLength:
		out = fmt.Appendf(out, "Content-Length: %d\r\n\r\n", len(c.data))
		return append(out, c.data...), len(out)
	case bodyChunked:
		out = append(out, "Transfer-Encoding: chunked\r\n\r\n"...)
		head = len(out)
		for rest := c.data; len(rest) > 0; {
			n := 1 + s.rnd.IntN(len(rest))
			out = fmt.Appendf(out, "%x\r\n%s\r\n", n, rest[:n])
			rest = rest[n:]
		}
		out = append(out, "0\r\n"...)
		if c.trailer {
			out = fmt.Appendf(out, "X-Tail: %s\r\n", s.id)
		}
		return append(out, "\r\n"...), head
	case bodyUntilClose:
		out = append(out, "\r\n"...)
		return append(out, c.data...), len(out)
	default:
		out = append(out, "\r\n"...)
		return out, len(out)
	}
}
