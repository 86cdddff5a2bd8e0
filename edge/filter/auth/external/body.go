package external

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
)

const (
	// maxHeldBytes bounds the bodies of an authenticator's requests that have no verdict yet.
	maxHeldBytes = 64 << 20
	// bodyTimeout applies in addition to the listener's limits for slow bodies.
	bodyTimeout = 30 * time.Second
)

var (
	replyTooLarge = &filter.LocalReply{Status: 413, Reason: "body-too-large", Detail: "the body is larger than the authorization service accepts"}
	replyTimeout  = &filter.LocalReply{Status: 408, Reason: "body-timeout", Detail: "the body did not arrive in time"}
	replyBroken   = &filter.LocalReply{Status: 400, Reason: "malformed-body", Detail: "the body is malformed or incomplete"}
	errNoMemory   = errors.New("too many request bodies wait for the authorization service")
)

// heldBody is a request's body whose beginning has been read for the service.
type heldBody struct {
	filter.Body
	shown   []byte // for the service
	partial bool   // shown is not all of the body
	counted int64  // in method.heldBytes

	data          []byte // all that was read, until it is pulled
	ended, pulled bool
}

// hold reads the beginning of the body into b, which becomes the request's body. It returns nil if the
// service can be asked.
func (m *method) hold(r *filter.Request, b *heldBody) *auth.Result {
	tooLarge := &auth.Result{Outcome: auth.Malformed, Reply: replyTooLarge, Reason: "the body exceeds max_body_bytes"}
	if r.Request.ContentLength > int64(m.MaxBodyBytes) && !m.PartialBody {
		return tooLarge
	}
	b.Body.Body, r.Request.Body = r.Request.Body, b
	var err error
	reply := r.Wait(bodyTimeout, func(ctx context.Context) {
		stopped := make(chan struct{})
		stop := context.AfterFunc(ctx, func() { b.StopPulls(true); close(stopped) })
		if err = m.read(b); !stop() {
			<-stopped // the codec reuses the body after this request
			err = &exchange.Error{Timeout: true, Err: ctx.Err()}
		}
	})
	b.shown, b.partial = b.data[:min(len(b.data), m.MaxBodyBytes)], len(b.data) > m.MaxBodyBytes
	switch {
	case reply != nil:
		return &auth.Result{Outcome: auth.Answered, Reply: reply}
	case errors.Is(err, errNoMemory):
		return &auth.Result{Outcome: auth.Unavailable, Reason: err.Error()}
	case err != nil && exchange.AsError(err).Timeout:
		return &auth.Result{Outcome: auth.Answered, Reply: replyTimeout}
	case err != nil:
		return &auth.Result{Outcome: auth.Answered, Reply: replyBroken}
	case b.partial && !m.PartialBody:
		return tooLarge
	}
	return nil
}

// read pulls until the body ends or exceeds the limit. Memory is counted as bytes arrive, so that
// announcing a large body reserves none.
func (m *method) read(b *heldBody) error {
	for len(b.data) <= m.MaxBodyBytes {
		piece, err := b.Body.Next()
		if b.ended = errors.Is(err, io.EOF); b.ended {
			return nil
		} else if err != nil {
			return err
		}
		b.data = append(b.data, piece...)
		grown := int64(cap(b.data)) - b.counted
		if b.counted += grown; m.heldBytes.Add(grown) > maxHeldBytes {
			return errNoMemory
		}
	}
	return nil
}

// Next implements [exchange.Body].
func (b *heldBody) Next() ([]byte, error) {
	data := b.data
	b.data, b.shown, b.pulled = nil, nil, true
	switch {
	case len(data) > 0:
		return data, nil
	case b.ended:
		return nil, io.EOF
	}
	return b.Body.Next()
}

// Buffered implements [exchange.Body].
func (b *heldBody) Buffered() ([]byte, bool) { return b.data, b.ended && !b.pulled }

// Receive implements [exchange.Receiver]. A body that has not ended is sent while it arrives.
func (b *heldBody) Receive() error { return nil }

// Restarts implements [exchange.Restarter].
func (b *heldBody) Restarts() bool { return !b.pulled }

// Waits implements [exchange.Waiter].
func (b *heldBody) Waits() bool { return len(b.data) == 0 && !b.ended && b.Body.Waits() }
