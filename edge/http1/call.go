package http1

import (
	"errors"
	"io"
	"syscall"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// callStep is how far the visit to the poller has come that sends a request.
type callStep uint8

const (
	stepCheck    callStep = iota // look at the connection, then send
	stepReceive                  // sent, nothing received yet
	stepReceived                 // the response's first bytes are there
)

// call is one exchange on a connection to the endpoint, and the response's
// body. The connection may go on to other calls before this one is released,
// which is when the response's strings stop being good.
type upstreamRequest struct {
	attempt
	// The next exchange uses the memory of these fields again.
	in   inbound
	head head
}

// attempt is the state of a call that belongs to one exchange. It is replaced as
// a whole, so that no state of one exchange reaches the next.
type attempt struct {
	t *Transport
	c *upstreamConn // nil once the call has nothing to do with it any more
	x *exchange.Exchange

	step    callStep
	whole   bool // out is all of the request: only the response is awaited after it
	dead    bool // the connection had ended or had unread bytes before anything was sent
	wrote   int
	sendErr syscall.Errno

	outBuffer, inBuffer *codec.Buffer
	out                 []byte
	headUntil, deadline int64
	keep                bool // the endpoint lets the connection be used again
	reused              bool
	upload              *upload
}

// newCall returns a pooled call for x on c. x.Release puts it back.
func (t *Transport) newCall(c *upstreamConn, x *exchange.Exchange) *upstreamRequest {
	call, _ := t.eng.HTTP1Requests.Get().(*upstreamRequest)
	if call == nil {
		call = new(upstreamRequest)
	}
	call.attempt = attempt{t: t, c: c, x: x, reused: c.reused, deadline: t.eng.At(x.Deadline)}
	call.in.s, call.in.r, call.in.w, call.in.done = &c.sock, 0, 0, false
	c.call = call
	x.Keep(call)
	return call
}

// start sends the request and receives the response's head. again: the
// connection was dead and nothing was sent.
func (call *upstreamRequest) start() (again bool, failure *exchange.Error) {
	call.prepare()
	call.headUntil = codec.Sooner(call.t.eng.After(call.x.Timeouts.Head), call.deadline)
	if failure, again = call.send(); failure == nil && !again {
		if !call.whole {
			call.startUpload()
		}
		failure = call.receive()
	}
	if failure != nil {
		failure.Wrote, failure.Reused, failure.RetrySame = call.wrote > 0, call.reused, call.reused
	}
	if again || failure != nil {
		call.x.Response.Reset()
		call.keep = false
		call.finish()
		call.dropOut()
		call.dropIn()
	}
	return again, failure
}

func (call *upstreamRequest) dropOut() {
	if call.outBuffer != nil {
		call.t.eng.PutBuffer(call.outBuffer)
		call.outBuffer, call.out = nil, nil
	}
}

func (call *upstreamRequest) takeIn() {
	if call.inBuffer == nil {
		call.inBuffer = call.t.eng.GetBuffer(codec.BufferLarge)
		call.in.buf = call.inBuffer.B
	}
}

func (call *upstreamRequest) dropIn() {
	if call.inBuffer != nil {
		call.t.eng.PutBuffer(call.inBuffer)
		call.inBuffer, call.in.buf = nil, nil
	}
}

// failed says what an error of the connection means.
func (call *upstreamRequest) failed(phase exchange.Phase, err error) *exchange.Error {
	failure := &exchange.Error{Phase: phase, Fault: exchange.FaultUpstream, Wrote: true, Reused: call.reused, Err: err}
	switch {
	case errors.Is(err, exchange.ErrInterrupted):
		if cause := call.x.Cause(); cause != nil {
			return exchange.Cancelled(cause, phase, true)
		}
		if call.upload != nil {
			call.upload.abandon()
			if call.upload.failure != nil {
				return call.upload.failure
			}
		}
		failure.Fault = exchange.FaultGateway
	case errors.Is(err, exchange.ErrTimeout):
		failure.Timeout = true
	case errors.Is(err, io.EOF):
		failure.Err = errNoResponse
	}
	return failure
}

// finish parts the call from its connection, which is used again if the
// exchange has left it in a known state.
func (call *upstreamRequest) finish() {
	c := call.c
	if c == nil {
		return
	}
	call.c = nil
	sent := call.upload == nil || call.upload.abandon()
	_ = call.x.Await(nil) // it fails for a non-nil argument only
	c.call = nil
	call.in.s = nil
	if call.keep && sent && call.in.done && call.in.r == call.in.w && !c.stopped.Load() {
		call.t.put(c)
		return
	}
	call.t.discard(c)
}

// Release implements [exchange.Releaser]: nobody looks at the response any
// more.
func (call *upstreamRequest) Release() {
	call.finish()
	call.dropOut()
	call.dropIn()
	eng := call.t.eng
	call.attempt, call.in.ready = attempt{}, nil
	eng.HTTP1Requests.Put(call)
}
