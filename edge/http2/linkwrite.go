package http2

import (
	"fmt"
	"runtime"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
)

const (
	// outLimit is how many bytes may be queued before bodies have to wait. One
	// more frame still fits the buffer then.
	outLimit = 64<<10 - maxFrame - 2*frameHeaderLen - 1<<10
	// controlLimit bounds the queued replies to control frames. A peer that
	// causes more does not read them. Envoy's max_outbound_control_frames.
	controlLimit = 1000
)

// output returns the queue. The caller appends to it and calls setOutput. mu is held.
func (l *link) output() []byte {
	if l.out == nil {
		l.outBuffer = l.eng.GetBuffer(codec.BufferIO)
		l.out = l.outBuffer.B[:0]
	}
	return l.out
}

// setOutput stores the queue after something was appended to it. mu is held.
func (l *link) setOutput(out []byte) {
	l.queued += int64(len(out) - len(l.out))
	l.out = out
}

// appendHeader returns the queue with a header section appended. If the peer
// has reduced its header table, the section begins with a size update that
// empties ours: RFC 7541, section 4.2. mu is held.
func (l *link) appendHeader(encoded []byte, id uint32, end bool) []byte {
	if l.peer.shrunk {
		l.peer.shrunk = false
		encoded = append([]byte{0x20}, encoded...)
	}
	return appendHeaderBlock(l.output(), encoded, id, end, maxFrame)
}

// queueReply queues a reply to a frame of the peer. It returns a connError if the peer
// does not read such replies. mu is held.
func (l *link) queueReply(out []byte) *connError {
	l.setOutput(out)
	if l.control++; l.control > controlLimit {
		return &connError{http2.ErrCodeEnhanceYourCalm, codec.ReasonQueue}
	}
	return nil
}

// flush writes the queue, unless another goroutine already does. mu is held,
// but not while it writes.
//
// On a server it first lets other goroutines run, which may add to the queue.
func (l *link) flush() {
	if l.opts.client {
		// Exchanges have their own deadlines and clients: none of them may block on
		// an endpoint that does not read.
		l.flushAsync()
		return
	}
	if l.flushing || len(l.out) == 0 || l.broken {
		return
	}
	l.flushing = true
	l.mu.Unlock()
	runtime.Gosched()
	l.mu.Lock()
	if !l.broken {
		l.write()
	}
	if len(l.out) > 0 && !l.broken {
		// Others have queued more meanwhile: a worker writes that.
		l.eng.Go(l)
		return
	}
	l.stopFlushing()
}

// flushAsync has a worker write the queue, for callers that must not block.
// mu is held.
func (l *link) flushAsync() {
	if !l.flushing && len(l.out) > 0 && !l.broken {
		l.flushing = true
		l.eng.Go(l)
	}
}

// Run implements [codec.Job]. It writes until the queue is empty.
func (l *link) Run() {
	l.mu.Lock()
	defer l.unlock()
	for len(l.out) > 0 && !l.broken {
		l.write()
	}
	l.stopFlushing()
}

// stopFlushing ends a flush. mu is held.
func (l *link) stopFlushing() {
	l.flushing = false
	if l.broken {
		l.freeOut(l.out, l.outBuffer)
		l.out, l.outBuffer = nil, nil
	}
	l.changed.Broadcast()
}

// freeOut releases a queue's buffer, unless the queue has outgrown it.
func (l *link) freeOut(out []byte, buffer *codec.Buffer) {
	if buffer != nil && cap(out) == len(buffer.B) {
		l.eng.PutBuffer(buffer)
	}
}

// write writes the current queue. mu is held, but not while it writes.
func (l *link) write() {
	out, buffer := l.out, l.outBuffer
	l.out, l.outBuffer, l.control = nil, nil, 0
	l.taken += int64(len(out))
	if err := l.writeOut(out, l.writeTimeout()); err != nil {
		l.broken = true
		l.fail(fmt.Errorf("write: %w", err))
	}
	l.freeOut(out, buffer)
	l.wakeBlocked()
}

// writeOut writes out to the socket. It releases mu meanwhile.
func (l *link) writeOut(out []byte, timeout time.Duration) error {
	l.mu.Unlock()
	defer l.mu.Lock()
	l.writeUntil.Store(l.eng.After(timeout))
	_, err := l.nc.Write(out)
	l.writeUntil.Store(0)
	if err != nil {
		l.closeSocket()
	}
	return err
}

// wakeBlocked wakes the stream whose turn it is. mu is held.
func (l *link) wakeBlocked() {
	if next := l.nextBlocked(); next != nil {
		wake(next.writable)
	}
}

// nextBlocked returns the stream whose turn it is: of those that may send, the one
// that has waited longest for the connection's window or for room in out. mu is
// held.
func (l *link) nextBlocked() *stream {
	for _, st := range l.blocked {
		if st.sendingHeaders || st.sendQuota() > 0 {
			return st
		}
	}
	return nil
}

// returnConnWindow returns n bytes to the connection's flow-control window. WINDOW_UPDATE
// is queued once enough have accumulated. mu is held.
func (l *link) returnConnWindow(n int64) {
	l.credit += n
	if l.credit >= l.window/2 && l.err == nil {
		l.setOutput(appendWindowUpdate(l.output(), 0, l.credit))
		l.recvWindow += l.credit
		l.credit = 0
	}
}
