package http2

import (
	"io"
	"slices"
	"time"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// store buffers received data. mu is held.
func (st *stream) store(data []byte) {
	if len(data) == 0 {
		return
	}
	eng := st.l.eng
	eng.Buffered.Add(int64(len(data)))
	if st.writeUntil != 0 && st.request != nil { // an endpoint that responds may leave the rest of the request unread
		st.writeUntil = eng.After(st.idle)
	}
	for len(data) > 0 {
		n := len(st.pieces)
		if n == 0 || st.pieces[n-1].W == len(st.pieces[n-1].B) {
			class := codec.BufferLarge
			if n == 0 && len(data) <= codec.SmallBufferSize && st.left <= int64(codec.SmallBufferSize-len(data)) {
				class = codec.BufferSmall
			}
			st.pieces = append(st.pieces, eng.GetBuffer(class))
			n++
		}
		b := st.pieces[n-1]
		copied := copy(b.B[b.W:], data)
		b.W += copied
		data = data[copied:]
	}
	wake(st.readable)
}

// waits reports whether a pull would have to wait.
func (st *stream) waits() bool {
	st.l.mu.Lock()
	defer st.l.unlock()
	return !st.ready(0)
}

// ready reports whether more than had bytes are buffered, or no more will arrive. mu is held.
func (st *stream) ready(had int64) bool {
	return st.err != nil || st.stopped || st.peerEnded || st.hasPiece() && (had == 0 || st.unpulled() > had)
}

// hasPiece reports whether something was received and not pulled. mu is held.
func (st *stream) hasPiece() bool {
	return len(st.pieces) > 1 || (len(st.pieces) == 1 && st.pieces[0].R < st.pieces[0].W)
}

// pull returns the next received piece, or io.EOF. idle and deadline limit the wait.
func (st *stream) pull(idle time.Duration, deadline int64) ([]byte, error) {
	l := st.l
	l.mu.Lock()
	defer l.unlock()
	st.freeFirst()
	st.pulled = true
	late := st.await(0, idle, deadline)
	whole := st.peerEnded || st.request != nil && st.request.bodyComplete()
	switch {
	case late && !whole:
		return nil, exchange.ErrTimeout
	case st.err != nil && !whole:
		return nil, st.err
	case st.stopped:
		return nil, exchange.ErrInterrupted
	case !st.hasPiece():
		return nil, io.EOF
	}
	b := st.pieces[0]
	piece := b.B[b.R:b.W]
	b.R = b.W
	st.drained = st.peerEnded && !st.hasPiece()
	l.eng.Buffered.Add(-int64(len(piece)))
	st.returnWindow(int64(len(piece)))
	l.flush()
	return piece, nil
}

// await waits until the stream is ready, and reports whether idle or deadline expired
// first. mu is held, but not while it waits.
func (st *stream) await(had int64, idle time.Duration, deadline int64) (late bool) {
	l := st.l
	for !st.ready(had) && !st.readTimedOut {
		if st.readUntil == 0 {
			st.pullIdle, st.pullUntil = idle, deadline
			st.readUntil = codec.Sooner(l.eng.After(idle), deadline)
		}
		l.mu.Unlock()
		<-st.readable
		l.mu.Lock()
	}
	late = st.readTimedOut && !st.ready(had)
	st.readUntil, st.readTimedOut = 0, false
	return late
}

// receive waits up to idle until more than had bytes are buffered. It returns their
// number, or io.EOF once the body has ended.
func (st *stream) receive(had int64, idle time.Duration) (has int64, err error) {
	st.l.mu.Lock()
	defer st.l.unlock()
	late := st.await(had, idle, 0)
	switch {
	case st.err != nil:
		return 0, st.err
	case st.stopped:
		return 0, exchange.ErrInterrupted
	case st.peerEnded:
		return 0, io.EOF
	case late:
		return 0, exchange.ErrTimeout
	}
	return st.unpulled(), nil
}

// freeFirst releases the piece that was pulled last. mu is held.
func (st *stream) freeFirst() {
	if len(st.pieces) == 0 || st.pieces[0].R < st.pieces[0].W {
		return
	}
	b := st.pieces[0]
	if len(st.pieces) == 1 && b.W < len(b.B) {
		b.R, b.W = 0, 0
		return
	}
	st.l.eng.PutBuffer(b)
	st.pieces = slices.Delete(st.pieces, 0, 1)
}

// returnWindow lets the peer send n bytes more on this stream and the connection.
// mu is held.
func (st *stream) returnWindow(n int64) {
	l := st.l
	if st.reset != closedByPeer { // otherwise resetByPeer has done so
		l.returnConnWindow(n)
	}
	if st.peerEnded || st.err != nil {
		return
	}
	st.credit += n
	if st.credit >= st.window/2 {
		if more := min(st.window, l.window-st.window); more > 0 && !st.hasPiece() {
			st.window += more
			st.credit += more
		}
		l.setOutput(appendWindowUpdate(l.output(), st.id, st.credit))
		st.recvWindow += st.credit
		st.credit = 0
	}
}

// buffered returns the whole body, if all of it was received and none of it was
// pulled.
func (st *stream) buffered() ([]byte, bool) {
	st.l.mu.Lock()
	defer st.l.unlock()
	if st.pulled || !st.peerEnded || st.err != nil || len(st.pieces) > 1 {
		return nil, false
	}
	if len(st.pieces) == 0 {
		return nil, true
	}
	return st.pieces[0].B[st.pieces[0].R:st.pieces[0].W], true
}

// stopPulls makes pulls fail, or allows them again.
func (st *stream) stopPulls(stop bool) {
	st.l.mu.Lock()
	defer st.l.unlock()
	st.stopped = stop
	wake(st.readable)
}
