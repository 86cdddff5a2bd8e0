package http2

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// errWindow: the peer has not opened a flow-control window in time.
var errWindow = fmt.Errorf("wait for the flow-control window: %w", exchange.ErrTimeout)

// resetError: the peer has reset the stream.
type resetError struct{ code http2.ErrCode }

func (e resetError) Error() string { return "stream was reset: " + e.code.String() }

// stream is one stream of a connection. Streams are reused: after remove, only
// the exchange that the stream carries may use it. The link's mu guards
// everything, except where a comment says otherwise.
type stream struct {
	l       *link            // set before the stream is shared
	request *upstreamRequest // nil on a server
	streamState

	// The fields below are memory that the next stream reuses.

	// readable and writable wake the goroutine that reads and the one that
	// writes. These then check the stream's state, which may not have changed.
	readable, writable chan struct{}
	pieces             []*codec.Buffer // received data that was not pulled
	trailer            exchange.Fields
}

// streamState is the state of one stream. It is replaced as a whole, so that
// nothing of one stream reaches the next.
type streamState struct {
	id uint32

	x          *exchange.Exchange // server only: the exchange that a reset cancels; nil without a handler
	cancelling int                // cancellations of x in progress

	err     error // why nothing more is received or sent
	reset   closeKind
	counted bool // it counts against the stream limit
	receiveState
	sendState
}

// receiveState is the receiving half of a stream.
type receiveState struct {
	gotHeaders   bool  // its first header section has arrived; DATA may come only after that
	pulled       bool  // the first piece has begun to be pulled
	drained      bool  // not guarded, only the puller uses it; the last piece and the end have been seen
	stopped      bool  // pulls fail
	window       int64 // the flow-control window that the peer is given, in bytes
	recvWindow   int64 // bytes that the peer may send
	credit       int64 // bytes to be given back to recvWindow
	left         int64 // remaining bytes of the announced length, or -1
	peerEnded    bool
	readUntil    int64         // engine time at which a pull in progress fails
	pullIdle     time.Duration // how long a pull may wait
	pullUntil    int64         // absolute deadline of the pull
	readTimedOut bool          // readUntil has passed
}

// sendState is the sending half of a stream.
type sendState struct {
	answered       bool          // server only: the response has begun
	sendWindow     int64         // bytes that may be sent; negative if the peer has made it smaller than what was sent
	ended          bool          // everything was sent
	blocked        bool          // it is in link.blocked
	sendingHeaders bool          // it waits to send a header section, which needs no window
	idle           time.Duration // how long a write may go without progress
	writeUntil     int64         // engine time at which a write in progress fails
	waitsFrom      int64         // link.bodySent when that wait began
}

func (st *stream) init() {
	st.readable, st.writable = make(chan struct{}, 1), make(chan struct{}, 1)
}

// begin makes the stream ready for its use on l.
func (st *stream) begin(l *link) {
	st.l, st.streamState = l, streamState{receiveState: receiveState{left: -1}}
	st.trailer.Reset()
}

// open puts the stream on the connection's list. mu is held.
func (st *stream) open(id uint32) {
	l := st.l
	st.id, st.counted = id, true
	st.err = l.err // the connection may have ended before the reader came to its last frames
	st.window = l.startWindow()
	st.recvWindow, st.sendWindow = st.window+l.earlyWindow, l.peer.window
	l.streams[id] = st
	l.active++
	l.idleSince = 0
}

func wake(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// uncount lets the peer open another stream. mu is held.
func (st *stream) uncount() {
	if st.counted {
		st.counted = false
		st.l.active--
	}
}

// fail ends both directions; the first error stays. mu is held.
func (st *stream) fail(err error) {
	if st.err == nil {
		st.err = err
		wake(st.readable)
		wake(st.writable)
	}
}

// cancel cancels the exchange that a server's stream carries. mu is held, but not while
// it cancels: the cancelling count keeps the exchange from being reused meanwhile.
func (st *stream) cancel(cause error) {
	if st.x == nil {
		return
	}
	st.cancelling++
	st.cancelUnlocked(cause)
	st.cancelling--
	wake(st.writable)
}

// cancelUnlocked cancels the exchange. It releases mu meanwhile.
func (st *stream) cancelUnlocked(cause error) {
	x := st.x
	st.l.mu.Unlock()
	defer st.l.mu.Lock()
	x.Cancel(cause)
}

// abort resets the stream, unless it is over. mu is held.
func (st *stream) abort(code http2.ErrCode, err error) {
	st.fail(err)
	if st.reset != closedUnknown || (st.ended && st.peerEnded) || st.l.err != nil {
		return
	}
	st.reset = closedByUs
	st.l.budget.late += budgetLate
	st.l.setOutput(appendReset(st.l.output(), st.id, code))
}

// resetByPeer records that the peer has reset the stream. Bytes that were not pulled do
// not count against the connection's window any more, because the peer may open another
// stream now. mu is held.
func (st *stream) resetByPeer() {
	st.l.returnConnWindow(st.unpulled())
	st.reset = closedByPeer
	st.uncount()
}

// remove takes the stream off the connection's list and frees what it holds.
// mu is held.
func (st *stream) remove() {
	l := st.l
	st.uncount()
	delete(l.streams, st.id)
	if len(l.streams) == 0 {
		l.idleSince = l.eng.Now()
		l.wasIdle, l.responded = true, false
	}
	l.closed.add(st.id, cmp.Or(st.reset, closedBoth))
	st.unblock()
	if st.reset != closedByPeer { // otherwise resetByPeer has done so
		l.returnConnWindow(st.unpulled())
	}
	for i, b := range st.pieces {
		l.eng.Buffered.Add(-int64(b.W - b.R))
		l.eng.PutBuffer(b)
		st.pieces[i] = nil
	}
	st.pieces = st.pieces[:0]
}

// sweep ends waits that have lasted too long. mu is held.
func (st *stream) sweep(now int64) {
	if codec.Expired(st.readUntil, now) {
		st.readUntil, st.readTimedOut = 0, true
		wake(st.readable)
	}
	if !codec.Expired(st.writeUntil, now) {
		return
	}
	if st.request != nil && st.hasPiece() {
		// The endpoint may wait for the client to take the response.
		st.writeUntil = st.l.eng.After(st.idle)
		return
	}
	st.writeUntil = 0
	st.l.opts.counts[codec.ReasonWindowTimeout].Add(1)
	st.fail(errWindow)
}

// minProgress is how many bytes of a body must be sent within the write timeout, so that
// a peer that opens its window by single bytes cannot hold a stream forever.
const minProgress = 4 << 10

// send queues p as DATA frames, and waits while the windows or the queue are
// full. With write it also flushes the queue. idle bounds the time without
// progress.
func (st *stream) send(p []byte, end, write bool, idle time.Duration) error {
	l := st.l
	l.mu.Lock()
	defer l.unlock()
	defer st.unblock()
	for sent := 0; len(p) > 0 || end; {
		if err := st.sendable(); err != nil {
			return err
		}
		n := min(len(p), st.sendQuota())
		next := l.nextBlocked()
		if len(p) > 0 && (n == 0 || len(l.out) >= outLimit || next != nil && next != st) {
			sent = st.wait(idle, sent)
			continue
		}
		st.unblock()
		st.queue(p[:n], end && n == len(p))
		p, sent = p[n:], sent+n
		end = end && !st.ended
	}
	st.writeUntil = 0
	if write {
		l.flush()
	}
	return nil
}

// sendQuota returns how many bytes of a body the windows let pass in one frame. The
// peer may have made them smaller than what was sent already: RFC 9113, section
// 6.9.2. mu is held.
func (st *stream) sendQuota() int {
	return int(max(0, min(maxFrame, st.sendWindow, st.connQuota())))
}

// sendable returns an error if nothing more can be sent. mu is held.
func (st *stream) sendable() error {
	switch {
	case st.err != nil:
		return st.err
	case st.ended:
		return errEnded
	}
	return nil
}

// wait waits for a flow-control window, or for its turn to use the connection's
// window and the queue, which it writes first if nobody else does. sent is the number
// of bytes sent since the idle time began. wait returns it, or 0 when that time begins
// again. mu is held, but not while it waits.
func (st *stream) wait(idle time.Duration, sent int) int {
	l := st.l
	if len(l.out) > 0 && !l.flushing {
		l.flush()
		return sent
	}
	if st.writeUntil == 0 || sent >= minProgress {
		st.idle, st.writeUntil, st.waitsFrom, sent = idle, l.eng.After(idle), l.bodySent, 0
	}
	switch {
	case st.sendWindow <= 0 && len(l.out) < outLimit:
		st.unblock() // it waits only for its own window
	case !st.blocked:
		st.blocked = true
		l.blocked = append(l.blocked, st)
	}
	l.mu.Unlock()
	<-st.writable
	l.mu.Lock()
	return sent
}

// unblock ends the stream's wait for its turn. mu is held.
func (st *stream) unblock() {
	if !st.blocked {
		return
	}
	st.blocked = false
	at := slices.Index(st.l.blocked, st)
	st.l.blocked = slices.Delete(st.l.blocked, at, at+1)
	st.l.wakeBlocked()
}

// queue queues one DATA frame. mu is held.
func (st *stream) queue(p []byte, end bool) {
	l := st.l
	var flags http2.Flags
	if end {
		flags = http2.FlagDataEndStream
	}
	out := appendFrameHeader(l.output(), len(p), http2.FrameData, flags, st.id)
	l.setOutput(append(out, p...))
	st.sendWindow -= int64(len(p))
	l.sendWindow -= int64(len(p))
	l.bodySent += int64(len(p))
	if st.readUntil != 0 && st.pullIdle > 0 { // a peer that keeps reading may pause its sending
		st.readUntil = codec.Sooner(l.eng.After(st.pullIdle), st.pullUntil)
	}
	l.budget.sent(len(p))
	if end {
		st.endSent()
	}
}

// queueHeader queues a header section. mu is held.
func (st *stream) queueHeader(encoded []byte, end bool) {
	l := st.l
	l.setOutput(l.appendHeader(encoded, st.id, end))
	if end {
		st.endSent()
	}
}

// endSent records that everything was sent. mu is held.
func (st *stream) endSent() {
	st.ended = true
	if st.peerEnded {
		st.uncount()
	}
}

// interrupt ends both directions with err.
func (st *stream) interrupt(err error) {
	st.l.mu.Lock()
	defer st.l.unlock()
	st.fail(err)
}

// write sends and flushes the bytes of a tunnel.
func (st *stream) write(p []byte, idle time.Duration) (int, error) {
	if err := st.send(p, false, true, idle); err != nil {
		return 0, err
	}
	return len(p), nil
}
