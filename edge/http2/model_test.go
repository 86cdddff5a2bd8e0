package http2

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

var (
	sequences = flag.Int("sequences", 5000, "connections that the model test plays") //nolint:gochecknoglobals // a flag
	firstSeed = flag.Uint64("seed", 0, "first seed of the model test; 0: drawn")     //nolint:gochecknoglobals // a flag
)

// TestModel plays clients and endpoints that send random but legal frames on
// both sides of a gateway. Each request and each response is drawn beforehand,
// and both ends check all that reaches them: what came through differs in
// nothing, or the request failed where one of the ends had broken it off.
func TestModel(t *testing.T) {
	m := newModel(t)
	count := int64(*sequences)
	if testing.Short() {
		count /= 10
	}
	var playing sync.WaitGroup
	var next atomic.Int64
	for range 4 {
		playing.Go(func() {
			for !t.Failed() {
				n := next.Add(1)
				if n > count {
					return
				}
				m.play(m.seed + uint64(n))
			}
		})
	}
	playing.Wait()
	await(t, "the end of all streams", func() bool {
		return m.server.Stats().Streams == 0 && m.transport.Stats().InFlight == 0
	})
	t.Logf("%d connections, %d requests: %d whole, %d broken off by an end, %d failed as they may",
		count, m.requests.Load(), m.whole.Load(), m.given.Load(), m.excused.Load())
	if m.whole.Load() < m.requests.Load()/2 {
		t.Error("fewer than half came through whole")
	}
}

// model is a gateway between played clients and played endpoints.
type model struct {
	t         *testing.T
	seed      uint64
	server    *Server
	transport *Transport
	plans     sync.Map     // of *plan, by number
	lastError atomic.Value // of the gateway's attempts

	// breaks are connections on which an endpoint takes no more requests, drops
	// those that it cuts.
	breaks, drops faults
	// What became of requests.
	requests, whole, given, excused atomic.Int64
}

func newModel(t *testing.T) *model {
	m := &model{t: t, seed: *firstSeed}
	if m.seed == 0 {
		m.seed = rand.Uint64() >> 16
	}
	engine := runEngine(t)
	var ends sync.WaitGroup
	var dials atomic.Uint64
	var err error
	m.transport, err = NewTransport(codec.TransportOptions{
		Address: "a.test:80", Engine: engine, ConnectTimeout: time.Minute, MaxStreamsPerConn: 20,
		Dial: func(context.Context, string, string) (net.Conn, error) {
			ours, theirs := newPipe()
			n := dials.Add(1)
			ends.Go(func() { m.newPlayer(theirs, m.seed^n<<32, false).serve() })
			return ours, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	m.server, err = NewServer(codec.ServerOptions{Engine: engine, Handler: &proxy{
		transport: m.transport,
		prepare:   func(x *exchange.Exchange) { x.Timeouts.Head = 30 * time.Second }, // a hang shows as 504
		failed:    m.failed,
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = m.transport.Close()
		ends.Wait()
	})
	return m
}

// failed notes an error of the gateway's. A connection that an endpoint drops before
// its settings are read fails all requests that wait for it, also one that has just
// begun to.
func (m *model) failed(x *exchange.Exchange, err error) {
	m.lastError.Store(err)
	number, _ := strconv.ParseUint(x.Request.Path[1:], 10, 64)
	if p, ok := m.plans.Load(number); ok && exchange.AsError(err).Phase == exchange.PhaseConnect && m.drops.all.Load() > 0 {
		p.(*plan).excused.Store(true)
	}
}

// play has one client's connection served.
func (m *model) play(seed uint64) {
	ours, theirs := newPipe()
	served := make(chan struct{})
	go func() {
		defer close(served)
		m.server.ServeConn(ours, exchange.Conn{})
	}()
	stuck := time.AfterFunc(time.Minute, func() {
		m.t.Errorf("seed %d: nothing moves any more", seed)
		_ = theirs.Close()
	})
	defer stuck.Stop()
	m.newPlayer(theirs, seed, true).ask()
	_ = theirs.Close()
	<-served
}

// faults counts what an endpoint does to a connection. The transport learns of
// it a little later: until then a new request may still meet it.
type faults struct{ all, recent atomic.Int64 }

func (f *faults) begin() { f.recent.Add(1); f.all.Add(1) }

// mark returns what since compares with.
func (f *faults) mark() int64 { return f.all.Load() - f.recent.Load() }

// since returns how many faults a request may have met that began at a mark.
func (f *faults) since(mark int64) int64 { return f.all.Load() - mark }

// plan is what a request and its response are.
type plan struct {
	number   uint64
	method   string
	status   int
	interims int
	request  message
	response message
	answerAt int // bytes of the request's body that the endpoint takes before it answers

	breaks, drops int64       // marks of the model's, from before it was sent
	excused       atomic.Bool // the endpoint has broken it off
}

// String is for failures.
func (p *plan) String() string {
	return fmt.Sprintf("%s %d, status %d after %d bytes and %d interim ones, request %+v, response %+v, excused %v",
		p.method, p.number, p.status, p.answerAt, p.interims, p.request, p.response, p.excused.Load())
}

// message is a body and what belongs to it.
type message struct {
	size      int
	announced bool // its length is
	trailer   bool
}

func drawMessage(rnd *rand.Rand) message {
	sizes := [...]int{0, 1, 100, 5000, 16 << 10, 40_000, 150_000}
	size := sizes[rnd.IntN(len(sizes))]
	if size > 0 && rnd.IntN(2) == 0 {
		size = 1 + rnd.IntN(size)
	}
	m := message{size: size, announced: rnd.IntN(2) == 0}
	m.trailer = !m.announced && rnd.IntN(4) == 0
	return m
}

func (m *model) draw(rnd *rand.Rand) *plan {
	p := &plan{number: uint64(m.requests.Add(1)), method: "GET", status: 200, response: drawMessage(rnd), breaks: m.breaks.mark(), drops: m.drops.mark()}
	if rnd.IntN(2) == 0 {
		p.method, p.request = "POST", drawMessage(rnd)
	}
	p.answerAt = p.request.size
	if rnd.IntN(4) == 0 {
		p.answerAt = rnd.IntN(p.request.size + 1)
	}
	if rnd.IntN(8) == 0 {
		p.interims = 1 + rnd.IntN(3)
	}
	switch rnd.IntN(10) {
	case 0:
		p.method, p.request, p.answerAt = "HEAD", message{}, 0
		p.response = message{size: p.response.size, announced: true}
	case 1:
		p.status, p.response = 204, message{}
	}
	m.plans.Store(p.number, p)
	return p
}

// mayFail reports whether the gateway may answer a request by itself: the
// endpoint broke it off, or took no more requests on its connection when the
// body, which cannot be sent again, had begun.
func (m *model) mayFail(p *plan) bool {
	breaks := m.breaks.since(p.breaks)
	return p.excused.Load() || m.drops.since(p.drops) > 0 || breaks > maxRetries || breaks > 0 && p.method == "POST"
}

// modelBytes is what bodies are cut from: each byte tells its place.
var modelBytes = func() []byte { //nolint:gochecknoglobals // a table
	b := make([]byte, 200_000)
	for i := range b {
		b[i] = byte(i*7 + i>>8)
	}
	return b
}()

// piece is a part of the body that a request or its response has.
func (p *plan) piece(offset, size int) []byte {
	start := int(p.number%1000) + offset
	return modelBytes[start : start+size]
}
