package gateway

import (
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter/rewrite"
)

// upload is a request's body that comes while it is sent on, or whose trailer
// is the route's to change. It notes whether the client kept the transport
// waiting: a timeout is the client's fault then, and not the endpoint's.
type upload struct {
	body exchange.Body // nil: the request has none, or nothing is to be watched
	// changes of the request's fields, which must not come back as trailers.
	changes []rewrite.Change
	// whole: all of the body had come before the current attempt.
	whole bool
	// left is how many bytes the transport has yet to pull; negative: nobody knows.
	left int64
	// at is where it takes the place of an upload, until the transport has pulled all of
	// the body; nil: nowhere.
	at      atomic.Pointer[endpoint]
	service *serviceMemory // of at
	// inside: it takes the place of one within the service's limit, for as long.
	inside atomic.Bool
	// broken: the last pull of the current attempt got nothing, because the client
	// sent nothing, or not in time.
	broken atomic.Bool
	pulled atomic.Bool // some of it was
}

var (
	_ exchange.Body      = (*upload)(nil)
	_ exchange.Stopper   = (*upload)(nil)
	_ exchange.Restarter = (*upload)(nil)
)

// maxReceiving is how many requests may wait for their small bodies at once: with their
// buffers of 16 KiB, they take 64 MiB. Further ones are sent on as they come.
const maxReceiving = 4096

// receiveBody waits for a small body before the request takes anybody's place. The time
// for the response begins after that. waited: the configuration may be another one now.
func (c *activeRequest) receiveBody() (waited bool, _ *localReply) {
	body, ok := c.x.Request.Body.(exchange.Receiver)
	if !ok || c.isGRPC() || c.complete() {
		return false, nil
	}
	defer c.g.receiving.Add(-1)
	if c.g.receiving.Add(1) > maxReceiving {
		return false, nil
	}
	if err := body.Receive(); err != nil {
		return true, c.conclude(c.noteFailure(err))
	}
	if c.complete() && !c.requestDeadline.IsZero() {
		c.requestDeadline = time.Now().Add(c.route.total)
	}
	return true, nil
}

// isGRPC reports whether the request may be a gRPC call, whatever it says itself: they come
// by HTTP/2.
func (c *activeRequest) isGRPC() bool { return c.grpc && c.x.Request.Proto == exchange.HTTP2 }

func (c *activeRequest) watchUpload() {
	body := c.x.Request.Body
	c.upload.whole = c.complete()
	if body == nil {
		return
	}
	c.upload.changes = nil
	if w := c.rewriter(); w != nil {
		c.upload.changes = w.Request
	}
	if c.upload.whole && len(c.upload.changes) == 0 {
		return
	}
	c.upload.body, c.upload.left, c.upload.service = body, c.x.Request.ContentLength, c.route.service.serviceMemory
	c.upload.pulled.Store(false)
	c.x.Request.Body = &c.upload
	if !c.upload.whole && !c.sending {
		c.boundSending()
	}
}

// complete reports whether all of the request has come, and nothing of its body was
// pulled. No transport may have the body.
func (c *activeRequest) complete() bool {
	if c.x.Request.Body == nil {
		return true
	}
	_, all := c.x.Request.Body.Buffered()
	return all
}

// replayable reports whether the request can be sent once more from its beginning. After
// a response that is so only if the body had come completely before: the transport may
// still be sending any other.
func (c *activeRequest) replayable(responded bool) bool {
	if responded {
		return c.upload.whole
	}
	body, ok := c.x.Request.Body.(exchange.Restarter)
	return ok && body.Restarts() || c.complete()
}

// stalled reports whether a failure is a timeout that the client caused, because the
// rest of its request did not come. It is not if the transport could not connect, or has
// put the whole body back: it had stopped a pull before.
func (c *activeRequest) stalled(failure *exchange.Error) bool {
	return failure.Timeout && failure.Fault == exchange.FaultUpstream && failure.Phase != exchange.PhaseConnect &&
		c.upload.broken.Load() && !c.complete()
}

// asUpload returns the request's upload if it takes the place of one, else nil. A gRPC
// call may last for as long as it likes, where endpoints speak HTTP/2.
func (c *activeRequest) asUpload() *upload {
	if c.upload.whole || c.isGRPC() && c.plan.http2 || c.complete() {
		return nil
	}
	return &c.upload
}

// leave gives back the place of an upload, if it has one.
func (u *upload) leave() {
	if e := u.at.Swap(nil); e != nil {
		e.inFlight.Add(-oneUpload)
		u.service.freed(e)
	}
}

// leaveService gives back the place of an upload within the service's limit. It reports
// false if the upload has none.
func (u *upload) leaveService() bool {
	had := u.inside.Swap(false)
	if had {
		u.service.inFlight.Add(-oneUpload)
	}
	return had
}

// Next implements [exchange.Body].
func (u *upload) Next() ([]byte, error) {
	piece, err := u.body.Next()
	got := err == nil || errors.Is(err, io.EOF)
	u.broken.Store(!got)
	if got {
		u.pulled.Store(true)
	}
	if u.left -= int64(len(piece)); u.left == 0 || errors.Is(err, io.EOF) {
		u.leave()
		if u.leaveService() {
			u.service.freed(nil)
		}
	}
	return piece, err
}

// Buffered implements [exchange.Body].
func (u *upload) Buffered() ([]byte, bool) { return u.body.Buffered() }

// Trailer implements [exchange.Body].
func (u *upload) Trailer() *exchange.Fields {
	trailer := u.body.Trailer()
	if trailer == nil {
		return nil
	}
	for i := range u.changes {
		if change := &u.changes[i]; change.Action != rewrite.ActionAdd {
			trailer.DelLike(change.Name)
		}
	}
	return trailer
}

// Close implements [exchange.Body].
func (u *upload) Close() error { return u.body.Close() }

// Restarts implements [exchange.Restarter].
func (u *upload) Restarts() bool { return !u.pulled.Load() }

// StopPulls implements [exchange.Stopper].
func (u *upload) StopPulls(stop bool) {
	if stopper, ok := u.body.(exchange.Stopper); ok {
		stopper.StopPulls(stop)
	}
}
