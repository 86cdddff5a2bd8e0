package http2

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/socket"
)

const (
	// maxBuffered is how many received bytes all connections together may buffer before new
	// connections start with lowMemoryWindow. Above twice as many, clients on older connections
	// get the same limit: see link.overMemoryLimit.
	maxBuffered     = 256 << 20
	lowMemoryWindow = 16 << 10
)

// errEnded: the connection was ended gracefully.
var errEnded = errors.New("connection ended")

// side is the server or client part of a connection. The reader calls it without locks.
type side interface {
	// onHeaders handles a header section, which is in link.block.
	onHeaders(id uint32, end bool) *connError
	// onGoAway handles GOAWAY: the peer will not process streams above last.
	onGoAway(last uint32, code http2.ErrCode)
	// onBatchEnd is called when all received frames have been processed. It flushes the queue.
	onBatchEnd()
}

// linkOptions configure a connection of either side.
type linkOptions struct {
	client       bool
	counts       *codec.Rejections
	headerBytes  int
	fields       int
	streams      int // that may be open at once
	window       int // of each stream, in bytes
	headTimeout  time.Duration
	bodyTimeout  time.Duration
	writeTimeout time.Duration
	allowResets  bool // streams that the peer resets are not counted
}

// link is one HTTP/2 connection. One goroutine reads. Writers append to a
// queue, and one goroutine at a time writes what all of them have queued.
type link struct {
	codec.SweepEntry
	nc   net.Conn
	eng  *codec.Engine
	side side
	opts *linkOptions
	// window is the largest flow-control window of a stream, in bytes.
	window int64

	readState

	// writeUntil is the deadline of the write in progress. readUntil is the deadline for the
	// rest of a frame or header section.
	writeUntil, readUntil atomic.Int64
	lastRead              atomic.Int64 // engine time at which bytes last arrived
	hasBuffer             atomic.Bool  // the reader has a buffer

	mu      sync.Mutex // guards all fields below
	changed *sync.Cond // broadcast when a flush ends, and when a server's last handler ends
	writeQueue
	streamTable
	flowControl
	lifecycle
	budget budget
	peer   peerSettings
}

// readState belongs to the goroutine that reads a connection.
type readState struct {
	in          *codec.Buffer // nil while the connection is idle
	one         [1]byte       // read buffer of an idle connection
	dec         *hpack.Decoder
	block       headerBlock
	partial     partialHeader
	gotSettings bool // written with mu held, so that other goroutines can read it
}

// writeQueue holds the frames that wait to be written.
type writeQueue struct {
	out       []byte
	outBuffer *codec.Buffer // the pooled memory of out, unless out had to grow
	queued    int64         // total bytes appended to out
	taken     int64         // total bytes whose write has started
	control   int           // frames in out that the reader has queued
	flushing  bool          // a goroutine is writing the queue, or is about to
	broken    bool          // nothing can be written any more
}

// streamTable tracks a connection's streams.
type streamTable struct {
	streams   map[uint32]*stream
	active    int // streams that count against opts.streams
	closed    closedRing
	peerMax   uint32 // the highest stream that the peer has opened
	nextID    uint32 // the next stream to open
	idleSince int64  // engine time at which the last stream ended; 0 while there are streams
}

// flowControl holds a connection's windows and the streams that wait to send.
type flowControl struct {
	blocked     []*stream // wait for sendWindow or for room in the write queue, oldest first
	bodySent    int64     // total body bytes queued
	bodySwept   int64     // bodySent when the timeouts of blocked streams last restarted
	sendWindow  int64     // bytes that may be sent
	share       windowShare
	recvWindow  int64 // bytes that the peer may send
	earlyWindow int64 // bytes per stream that the peer may send beyond startWindow until it has the settings
	credit      int64 // bytes to return to recvWindow
}

// lifecycle records whether and why a connection is idle, draining or closed.
type lifecycle struct {
	err         error // why the connection has ended
	errReported bool  // an exchange has returned err
	wasIdle     bool  // it has had streams, and then none
	responded   bool  // a response has arrived since it was last idle
	closedIdle  bool  // it ended after being idle, before another response arrived
	shrink      bool  // the reader must release its buffer
	ending      bool  // the reader must exit
	gotGoAway   bool  // the peer accepts no more streams
	drainUntil  int64 // engine time for the second GOAWAY, or 0
	pingSent    int64 // engine time of the unanswered PING, or 0
}

// partialHeader is a header section that has begun.
type partialHeader struct {
	active bool
	end    bool // END_STREAM
	id     uint32
	bytes  int
	frames int
}

// peerSettings are the values of the peer's SETTINGS.
type peerSettings struct {
	window  int64 // of a new stream
	streams uint32
	table   uint32 // of the decoder
	shrunk  bool   // the table has shrunk, which the next header section must acknowledge
	connect bool   // extended CONNECT: RFC 8441
}

// startWindow returns the flow-control window that a stream begins with, at
// most 64 KiB. It grows only while the body is pulled as quickly as it comes,
// so that a slow reader holds little memory.
func (l *link) startWindow() int64 { return min(l.window, 64<<10) }

// connWindow returns the connection's flow-control window: enough for all
// streams and one more, so that streams that nobody reads cannot block the
// others. When memory is short, it is the protocol's default.
func (l *link) connWindow() int64 {
	if l.window == lowMemoryWindow {
		return defaultWindow
	}
	return min(int64(l.opts.streams+1)*l.window, maxWindow)
}

func (l *link) init(nc net.Conn, eng *codec.Engine, side side, opts *linkOptions) {
	l.nc, l.eng, l.side, l.opts = nc, eng, side, opts
	if l.window = int64(opts.window); eng.Buffered.Load() > maxBuffered {
		l.window = lowMemoryWindow
	}
	socket.LimitUnsent(nc)
	l.block.maxSize, l.block.maxCount, l.block.trimValues = opts.headerBytes, opts.fields, opts.client
	l.dec = hpack.NewDecoder(tableSize, l.block.emit)
	// A header section of up to twice the limit is answered with 431. A larger one
	// ends the connection.
	l.dec.SetMaxStringLength(2 * opts.headerBytes)
	l.changed = sync.NewCond(&l.mu)
	l.streams = make(map[uint32]*stream)
	l.sendWindow, l.recvWindow = defaultWindow, l.connWindow()
	l.share.widest = defaultWindow
	l.peer = peerSettings{window: defaultWindow, streams: 100, table: tableSize}
	l.budget.tokens = budgetMax
	now := eng.Now()
	l.lastRead.Store(now)
	l.idleSince = now
}

// queueSettings queues the settings and the connection's window. They are written
// together with the next frames.
func (l *link) queueSettings(settings ...http2.Setting) {
	l.mu.Lock()
	defer l.unlock()
	if !l.opts.client { // an endpoint sends nothing on a stream before it knows them
		l.earlyWindow = max(defaultWindow-l.startWindow(), 0)
	}
	out := appendSettings(l.output(), settings...)
	if more := l.connWindow() - defaultWindow; more > 0 {
		out = appendWindowUpdate(out, 0, more)
	}
	l.setOutput(out)
}

// unlock unlocks mu. It must be deferred: after a panic under mu the
// connection's state may be broken, so unlock ends the connection with all of
// its streams.
func (l *link) unlock() {
	if l.eng.OnPanic == nil {
		l.mu.Unlock()
		return
	}
	cause := recover()
	if cause == nil {
		l.mu.Unlock()
		return
	}
	l.broken, l.flushing = true, false
	l.fail(exchange.ErrPanicked)
	l.changed.Broadcast()
	l.mu.Unlock()
	l.closeSocket()
	panic(cause) // Engine.OnPanic reports it
}

// read calls readFrames and converts a panic to an error.
func (l *link) read() (err error) {
	if !l.eng.OnPanic.Do(func() { err = l.readFrames() }) {
		return exchange.ErrPanicked
	}
	return err
}

// fill reads more bytes. An idle connection waits without a buffer.
func (l *link) fill() error {
	if l.in == nil {
		n, err := l.readInto(l.one[:])
		if n == 0 {
			return err
		}
		l.in = l.eng.GetBuffer(codec.BufferIO)
		l.hasBuffer.Store(true)
		l.in.B[0], l.in.W = l.one[0], 1
		return nil
	}
	in := l.in
	switch {
	case in.R == in.W:
		in.R, in.W = 0, 0
	case len(in.B)-in.R < frameHeaderLen+maxFrame:
		in.W = copy(in.B, in.B[in.R:in.W])
		in.R = 0
	}
	n, err := l.readInto(in.B[in.W:])
	if n > 0 {
		in.W += n // if n is 0, readInto may have released the buffer
	}
	return err
}

// readInto reads once. After wakeReader it returns 0 and no error, unless the
// connection is to end.
func (l *link) readInto(p []byte) (int, error) {
	n, err := l.nc.Read(p)
	if n > 0 {
		l.lastRead.Store(l.eng.Now())
		return n, nil
	}
	if err == nil || !errors.Is(err, os.ErrDeadlineExceeded) {
		return 0, err
	}
	if err = l.nc.SetReadDeadline(time.Time{}); err != nil {
		return 0, err
	}
	l.mu.Lock()
	defer l.unlock()
	if l.ending {
		return 0, errEnded
	}
	if l.shrink {
		l.shrink = false
		if l.in != nil && l.in.R == l.in.W && !l.partial.active {
			l.unpin()
			l.eng.PutBuffer(l.in)
			l.in = nil
			l.hasBuffer.Store(false)
		}
	}
	return 0, nil
}

// unpin makes the decoder drop its reference to the read buffer. The decoder keeps its
// last input, so it gets a one-byte header section that has no effect.
func (l *link) unpin() {
	l.one[0] = 0x80 | indexMethodGET
	l.dec.SetEmitEnabled(false)
	_, err := l.dec.Write(l.one[:])
	l.dec.SetEmitEnabled(true)
	if err == nil {
		_ = l.dec.Close() // a whole field was given
	}
}

// wakeReader interrupts the reader, which then checks ending and shrink. mu is
// held, so that the reader, which clears the deadline before it checks, cannot
// miss a change.
func (l *link) wakeReader() {
	_ = l.nc.SetReadDeadline(time.Unix(1, 0)) // fails only on a closed connection
}

// fail ends all streams. mu is held.
func (l *link) fail(err error) {
	if l.err == nil {
		l.err, l.closedIdle = err, l.wasIdle && !l.responded
	}
	for _, st := range l.streams {
		st.fail(l.err)
	}
}

// kill ends the connection at once. It never blocks.
func (l *link) kill(err error) {
	defer l.closeSocket()
	l.mu.Lock()
	defer l.unlock()
	l.fail(err)
	l.broken = true
}

// closeSocket closes the connection without waiting for the peer.
func (l *link) closeSocket() { socket.CloseTCP(l.nc) }

// end makes the reader close the connection gracefully. mu is held.
func (l *link) end() {
	l.ending = true
	l.wakeReader()
}

// bufferIdleTime is how long a connection is idle before it releases its read buffer.
const bufferIdleTime = time.Second

// sweepLink enforces the deadlines that clients and servers share. It reports
// whether the connection is still usable.
func (l *link) sweepLink(now int64) bool {
	if codec.Expired(l.writeUntil.Load(), now) {
		l.opts.counts[codec.ReasonWriteTimeout].Add(1)
		l.kill(fmt.Errorf("write: %w", exchange.ErrTimeout))
		return false
	}
	if codec.Expired(l.readUntil.Load(), now) {
		l.readUntil.Store(0)
		l.opts.counts[codec.ReasonHeadTimeout].Add(1)
		l.kill(fmt.Errorf("read a frame: %w", exchange.ErrTimeout))
		return false
	}
	l.mu.Lock()
	defer l.unlock()
	// While other streams make progress, a blocked stream is only waiting for its turn, so
	// its timeout restarts for up to two rounds. After that, the cause is that the peer does
	// not read this stream: see windowShare.
	moves, rounds := l.bodySent-l.bodySwept >= minProgress, int64(2*len(l.streams)*maxFrame)
	if moves {
		l.bodySwept = l.bodySent
	}
	for _, st := range l.streams {
		if moves && st.blocked && l.bodySent-st.waitsFrom <= rounds {
			st.writeUntil = l.eng.After(st.idle)
		}
		st.sweep(now)
	}
	if quiet := now - int64(bufferIdleTime); l.err == nil && l.hasBuffer.Load() && l.idleSince != 0 && l.idleSince < quiet && l.lastRead.Load() < quiet {
		l.shrink = true
		l.wakeReader()
	}
	return l.err == nil
}
