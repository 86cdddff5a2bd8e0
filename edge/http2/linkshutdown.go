package http2

import (
	"errors"
	"fmt"
	"io"
	"time"

	"golang.org/x/net/http2"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/socket"
)

// lingerTimeout is how long a peer may take to read the last frames.
const lingerTimeout = time.Second

// shutdown ends the connection after the reader has ended with err, with GOAWAY for a
// connError. A server then lets the client read the last frames.
func (l *link) shutdown(err error) {
	if l.writeLastFrames(err) && !l.opts.client {
		timeout := lingerTimeout
		if errors.Is(err, errEnded) && l.respondedRecently() {
			timeout = socket.LingerTimeout
		}
		if l.in == nil {
			l.in = l.eng.GetBuffer(codec.BufferIO)
		}
		socket.Linger(l.nc, l.in.B, timeout)
	}
	l.closeSocket()
	if l.in != nil {
		l.eng.PutBuffer(l.in)
		l.in = nil
	}
}

// writeLastFrames fails the streams and writes the last frames, with GOAWAY for a
// connError. It reports whether they were written: they are dropped if the connection is
// broken or the peer does not read.
func (l *link) writeLastFrames(err error) bool {
	broken, ok := errors.AsType[*connError](err)
	l.mu.Lock()
	defer l.unlock()
	if ok {
		l.opts.counts[broken.reason].Add(1)
		l.setOutput(appendGoAway(l.output(), l.peerMax, broken.code))
		err = fmt.Errorf("connection ended: %w", err)
	}
	l.fail(unexpectedEOF(err))
	graceful := ok && broken.reason != codec.ReasonQueue || errors.Is(err, errEnded)
	if l.opts.client && (l.flushing || socket.Unacknowledged(l.nc) > maxFrame) {
		graceful = false // the endpoint does not read, and nobody waits for it
	}
	if !graceful {
		l.broken = true
		l.closeSocket() // a write may be in progress
	} else if l.opts.client && !ok {
		l.setOutput(appendGoAway(l.output(), 0, http2.ErrCodeNo))
	}
	if l.flushing {
		l.writeUntil.Store(l.eng.After(l.writeTimeout()))
	}
	l.flush()
	for l.flushing {
		l.changed.Wait()
	}
	return graceful && !l.broken
}

// respondedRecently reports whether the last stream ended less than socket.LingerTimeout
// ago: the peer may still be reading its response.
func (l *link) respondedRecently() bool {
	l.mu.Lock()
	defer l.unlock()
	return l.eng.Now()-l.idleSince < int64(socket.LingerTimeout)
}

// writeTimeout returns how long a write may take. Once the connection is over, that
// is lingerTimeout, except that after an orderly end a server's complete responses
// still get the usual time. mu is held.
func (l *link) writeTimeout() time.Duration {
	if l.err != nil && (l.opts.client || !errors.Is(l.err, errEnded)) {
		return lingerTimeout
	}
	return l.opts.writeTimeout
}

// unexpectedEOF returns the error for the streams of a connection whose reader ended
// with err.
func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
