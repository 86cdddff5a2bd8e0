package http1

import (
	"errors"
	"io"
	"syscall"

	"github.com/grayfed/grayfed/edge/codec"
	"github.com/grayfed/grayfed/edge/exchange"
)

// sendStep is the progress of upstreamConn.step.
type sendStep uint8

const (
	stepCheck    sendStep = iota // check the connection, then send
	stepReceive                  // sent, nothing received yet
	stepReceived                 // the response's first bytes are there
)

// upstreamRequest is one request on an upstream connection, and its response body. The
// response's strings are valid until Release, even if the connection is reused before.
type upstreamRequest struct {
	attempt
	// The next exchange uses the memory of these fields again.
	in   inbound
	head head
}

// attempt is the state of an upstreamRequest that belongs to one exchange. It is replaced
// as a whole, so that no state of one exchange reaches the next.
type attempt struct {
	t *Transport
	c *upstreamConn // nil after finish
	x *exchange.Exchange

	step        sendStep
	allBuffered bool // out is all of the request: only the response is awaited after it
	dead        bool // the connection had ended or had unread bytes before anything was sent
	wrote       int
	sendErr     syscall.Errno

	outBuffer, inBuffer *codec.Buffer
	out                 []byte
	headUntil, deadline int64
	reusable            bool // the endpoint allows reuse of the connection
	reused              bool
	upload              *upload
}

// newRequest returns a pooled upstreamRequest for x on c. x.Release puts it back.
func (t *Transport) newRequest(c *upstreamConn, x *exchange.Exchange) *upstreamRequest {
	ur, _ := t.eng.HTTP1Requests.Get().(*upstreamRequest)
	if ur == nil {
		ur = new(upstreamRequest)
	}
	ur.attempt = attempt{t: t, c: c, x: x, reused: c.reused, deadline: t.eng.At(x.Deadline)}
	ur.in.s, ur.in.r, ur.in.w, ur.in.done = &c.sock, 0, 0, false
	c.request = ur
	x.Keep(ur)
	return ur
}

// start sends the request and receives the response's head. retry means that the
// connection was dead and nothing was sent.
func (ur *upstreamRequest) start() (retry bool, failure *exchange.Error) {
	ur.prepare()
	ur.headUntil = codec.Sooner(ur.t.eng.After(ur.x.Timeouts.Head), ur.deadline)
	if failure, retry = ur.send(); failure == nil && !retry {
		if !ur.allBuffered {
			ur.startUpload()
		}
		failure = ur.receive()
	}
	if failure != nil {
		failure.Wrote, failure.Reused, failure.RetrySame = ur.wrote > 0, ur.reused, ur.reused
	}
	if retry || failure != nil {
		ur.x.Response.Reset()
		ur.reusable = false
		ur.finish()
		ur.dropOut()
		ur.dropIn()
	}
	return retry, failure
}

func (ur *upstreamRequest) dropOut() {
	if ur.outBuffer != nil {
		ur.t.eng.PutBuffer(ur.outBuffer)
		ur.outBuffer, ur.out = nil, nil
	}
}

func (ur *upstreamRequest) takeIn() {
	if ur.inBuffer == nil {
		ur.inBuffer = ur.t.eng.GetBuffer(codec.BufferLarge)
		ur.in.buf = ur.inBuffer.B
	}
}

func (ur *upstreamRequest) dropIn() {
	if ur.inBuffer != nil {
		ur.t.eng.PutBuffer(ur.inBuffer)
		ur.inBuffer, ur.in.buf = nil, nil
	}
}

// classify converts an error of the connection to an exchange error.
func (ur *upstreamRequest) classify(phase exchange.Phase, err error) *exchange.Error {
	failure := &exchange.Error{Phase: phase, Fault: exchange.FaultUpstream, Wrote: true, Reused: ur.reused, Err: err}
	switch {
	case errors.Is(err, exchange.ErrInterrupted):
		if cause := ur.x.Cause(); cause != nil {
			return exchange.Cancelled(cause, phase, true)
		}
		if ur.upload != nil {
			ur.upload.abandon()
			if ur.upload.failure != nil {
				return ur.upload.failure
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

// finish detaches the request from its connection, which is reused if its state is clean.
func (ur *upstreamRequest) finish() {
	c := ur.c
	if c == nil {
		return
	}
	ur.c = nil
	sent := ur.upload == nil || ur.upload.abandon()
	_ = ur.x.Await(nil) // Await(nil) cannot fail
	c.request = nil
	ur.in.s = nil
	if ur.reusable && sent && ur.in.done && ur.in.r == ur.in.w && !c.stopped.Load() {
		ur.t.put(c)
		return
	}
	ur.t.discard(c)
}

// Release implements [exchange.Releaser].
func (ur *upstreamRequest) Release() {
	ur.finish()
	ur.dropOut()
	ur.dropIn()
	eng := ur.t.eng
	ur.attempt, ur.in.ready = attempt{}, nil
	eng.HTTP1Requests.Put(ur)
}
