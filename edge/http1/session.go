package http1

import (
	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// session holds the state and buffers of a connection with a request in progress.
type session struct {
	x    exchange.Exchange
	in   inbound
	base []byte // in.buf, unless a large head needed more
	// out is the pending output, in outBuffer. The session holds that buffer only while it
	// writes, because a recently used buffer is still in the CPU cache.
	out       []byte
	outBuffer *codec.Buffer
	head      head
	body      requestBody
}

func newSession() *session {
	s := &session{base: make([]byte, bufferSize)}
	s.in.buf = s.base
	return s
}

// hasBody reports whether the client's request has a body. x.Request.Body does not show
// that, because the handler may have replaced it.
func (s *session) hasBody() bool { return s.in.kind != bodyNone }

func (s *session) takeOut(eng *codec.Engine) []byte {
	if s.outBuffer == nil {
		s.outBuffer = eng.GetBuffer(codec.BufferLarge)
	}
	return s.outBuffer.B[:0]
}

func (s *session) dropOut(eng *codec.Engine) {
	if s.outBuffer != nil {
		eng.PutBuffer(s.outBuffer)
		s.outBuffer, s.out = nil, nil
	}
}

// prepareNext resets the session for the next request, and keeps pipelined bytes.
func (s *session) prepareNext(poison bool) {
	in := &s.in
	if poison {
		clear(in.buf[:in.r])
	}
	if len(in.buf) != len(s.base) && in.w-in.r <= len(s.base) {
		in.w = copy(s.base, in.buf[in.r:in.w])
		in.r = 0
		in.buf = s.base
	}
	if in.r == in.w {
		in.r, in.w = 0, 0
	}
}
