package forward

import (
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
)

// upload wraps a request body that is sent while it arrives. It holds an upload slot until
// the body ends. It also notes whether the client kept the transport waiting: a timeout is
// then the client's fault.
type upload struct {
	exchange.Body       // nil if the request is not an upload
	complete      bool  // the whole body had arrived before the current attempt
	remaining     int64 // bytes that the transport has yet to pull; negative if unknown
	service       *serviceState
	timed         bool // see Input.Timed
	// The transport pulls on another goroutine.
	endedAt      atomic.Int64 // Unix nanoseconds, if timed; 0 before the end
	endpointSlot atomic.Pointer[endpoint]
	serviceSlot  atomic.Bool
	stalled      atomic.Bool // the last pull of the current attempt got nothing from the client
	pulled       atomic.Bool // some pull has succeeded
}

var (
	_ exchange.Stopper   = (*upload)(nil)
	_ exchange.Restarter = (*upload)(nil)
)

// maxReceiving is how many requests may wait for their small bodies at once. Their buffers of
// 16 KiB then take 64 MiB. Further bodies are sent while they arrive.
const maxReceiving = 4096

// receiveBody waits for a small body before the request takes a slot. The request timeout
// starts afterwards.
func (r *Request) receiveBody() (waited bool, err error) {
	body, ok := r.x.Request.Body.(exchange.Receiver)
	if !ok || r.isGRPCCall() || r.bodyBuffered() {
		return false, nil
	}
	defer r.f.receiving.Add(-1)
	if r.f.receiving.Add(1) > maxReceiving {
		return false, nil
	}
	if err := body.Receive(); err != nil {
		return true, err
	}
	if r.bodyBuffered() && !r.timing.requestDeadline.IsZero() {
		r.timing.requestDeadline = time.Now().Add(r.Route.RequestTimeout)
	}
	return true, nil
}

// watchUpload wraps the request's body unless it has arrived completely.
func (r *Request) watchUpload() {
	u, request := &r.upload, &r.x.Request
	if u.complete = r.bodyBuffered(); u.complete {
		return
	}
	u.Body, u.remaining, u.service = request.Body, request.ContentLength, r.Route.service.serviceState
	u.pulled.Store(false)
	u.timed = r.Timed
	u.endedAt.Store(0)
	request.Body = u
	r.setStreaming()
}

// latency returns how long the response header took after the request had arrived in full. It is 0 if
// the request is still arriving. A slow client says nothing about the endpoint.
func (r *Request) latency(began time.Time) time.Duration {
	now := time.Now()
	if r.upload.Body == nil {
		return now.Sub(began)
	} else if ended := r.upload.endedAt.Load(); ended != 0 {
		return min(now.Sub(began), time.Duration(now.UnixNano()-ended))
	}
	return 0
}

// bodyBuffered reports whether the whole request has arrived and nothing of its body was
// pulled. It must not be called while a transport has the body.
func (r *Request) bodyBuffered() bool {
	if r.x.Request.Body == nil {
		return true
	}
	_, all := r.x.Request.Body.Buffered()
	return all
}

// replayable reports whether the body can be sent from its start after a failed attempt.
func (r *Request) replayable() bool {
	body, ok := r.x.Request.Body.(exchange.Restarter)
	return ok && body.Restarts() || r.bodyBuffered()
}

// clientStalled reports whether a timeout happened because the rest of the request did not
// arrive. If the transport could not connect or has put the whole body back, it had stopped
// the pull itself.
func (r *Request) clientStalled(failure *exchange.Error) bool {
	return failure.Timeout && failure.Fault == exchange.FaultUpstream && failure.Phase != exchange.PhaseConnect &&
		r.upload.stalled.Load() && !r.bodyBuffered()
}

// asUpload returns the request's upload if it needs an upload slot, or nil. A gRPC call to
// HTTP/2 endpoints needs none.
func (r *Request) asUpload() *upload {
	if r.upload.complete || r.isGRPCCall() && r.search.plan.http2 || r.bodyBuffered() {
		return nil
	}
	return &r.upload
}

// releaseEndpoint releases the upload slot at the endpoint, if the upload has one.
func (u *upload) releaseEndpoint() {
	if e := u.endpointSlot.Swap(nil); e != nil {
		e.inFlight.Add(-oneUpload)
		u.service.slotFreed(e)
	}
}

// releaseService releases the upload slot of the service, and reports whether there was one.
func (u *upload) releaseService() bool {
	had := u.serviceSlot.Swap(false)
	if had {
		u.service.inFlight.Add(-oneUpload)
	}
	return had
}

// Next implements [exchange.Body].
func (u *upload) Next() ([]byte, error) {
	piece, err := u.Body.Next()
	ok := err == nil || errors.Is(err, io.EOF)
	u.stalled.Store(!ok)
	if ok {
		u.pulled.Store(true)
	}
	if u.remaining -= int64(len(piece)); u.remaining == 0 || errors.Is(err, io.EOF) {
		if u.timed {
			u.endedAt.CompareAndSwap(0, time.Now().UnixNano())
		}
		u.releaseEndpoint()
		if u.releaseService() {
			u.service.slotFreed(nil)
		}
	}
	return piece, err
}

// Restarts implements [exchange.Restarter].
func (u *upload) Restarts() bool { return !u.pulled.Load() }

// StopPulls implements [exchange.Stopper].
func (u *upload) StopPulls(stop bool) {
	if stopper, ok := u.Body.(exchange.Stopper); ok {
		stopper.StopPulls(stop)
	}
}

// isGRPCCall reports whether the request can really be a gRPC call, which needs HTTP/2.
func (r *Request) isGRPCCall() bool { return r.GRPC && r.x.Request.Proto == exchange.HTTP2 }
