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

// lingerAtMost is how long a peer may take to read the last frames.
const lingerAtMost = time.Second

// goodbye ends the connection after the reader has ended with err, with GOAWAY
// for a fault. A server then lets the client read the last frames.
func (l *link) goodbye(err error) {
	if l.sayLast(err) && !l.opts.client {
		patience := lingerAtMost
		if errors.Is(err, errEnded) && l.respondedRecently() {
			patience = socket.LastRead
		}
		if l.in == nil {
			l.in = l.eng.GetBuffer(codec.BufferIO)
		}
		socket.Linger(l.nc, l.in.B, patience)
	}
	l.sever()
	if l.in != nil {
		l.eng.PutBuffer(l.in)
		l.in = nil
	}
}

// sayLast fails the streams and writes the last frames, with GOAWAY for a
// fault. It reports whether they were written: they are dropped if the
// connection is broken or the peer does not read.
func (l *link) sayLast(err error) bool {
	broken, ok := errors.AsType[*fault](err)
	l.mu.Lock()
	defer l.unlock()
	if ok {
		l.opts.counts[broken.reason].Add(1)
		l.put(appendGoAway(l.room(), l.peerMax, broken.code))
		err = fmt.Errorf("connection ended: %w", err)
	}
	l.fail(lost(err))
	said := ok && broken.reason != codec.ReasonQueue || errors.Is(err, errEnded)
	if l.opts.client && (l.flushing || socket.Unacknowledged(l.nc) > maxFrame) {
		said = false // the endpoint does not read, and nobody waits for it
	}
	if !said {
		l.broken = true
		l.sever() // a write may be in progress
	} else if l.opts.client && !ok {
		l.put(appendGoAway(l.room(), 0, http2.ErrCodeNo))
	}
	if l.flushing {
		l.writeUntil.Store(l.eng.After(l.writeTimeout()))
	}
	l.flush()
	for l.flushing {
		l.flushed.Wait()
	}
	return said && !l.broken
}

// respondedRecently reports whether the last stream ended less than socket.LastRead
// ago: the peer may still be reading its response.
func (l *link) respondedRecently() bool {
	l.mu.Lock()
	defer l.unlock()
	return l.eng.Now()-l.quietSince < int64(socket.LastRead)
}

// writeTimeout returns how long a write may take. Once the connection is over, that
// is lingerAtMost, except that after an orderly end a server's complete responses
// still get the usual time. mu is held.
func (l *link) writeTimeout() time.Duration {
	if l.err != nil && (l.opts.client || !errors.Is(l.err, errEnded)) {
		return lingerAtMost
	}
	return l.opts.writeTimeout
}

// lost returns the error for the streams of a connection whose reader ended
// with err.
func lost(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
