package filter

import (
	"context"
	"errors"
	"net/http"
	"net/netip"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/identity"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
)

// Request is a filter's view of a request. It is reused, and its strings may point into
// buffers, so a filter must keep nothing of it after the request has ended.
type Request struct {
	*exchange.Exchange

	ID      string // the value of X-Request-ID
	Peer    string // the IP address at the other end of the connection, or "unknown"
	Trusted bool   // Peer is a trusted proxy
	Client  string // the IP address behind the trusted proxies
	// Authority and Path are those that the route matched, before any rewrite.
	Authority, Path string
	// DryRun is set for "grayfed explain". A filter must then consume nothing, such as a
	// quota. Response does not run.
	DryRun bool

	// Identity has the client's claims. It is nil unless the filter auth has accepted credentials.
	Identity *identity.Identity
	// Refusal is the exact reason for a filter's reply. Only the access log and "grayfed explain" show it.
	Refusal string

	// Tag is the input of the release decision. [Filter.Request] may change it. That does
	// not change the x-release-tag that the upstream gets.
	Tag route.RequestTag
	// Release is the result of the decision; "" is the baseline. It can change after Decided,
	// if the configuration changes while the request waits.
	Release string
	// AutoHost may be set to send each attempt with the endpoint's address as its host.
	AutoHost bool
	// Instance got the last attempt. It is nil before Response, and if there was none.
	Instance *federation.Instance

	// ReplyHeader is added to a [LocalReply], and to no other response.
	ReplyHeader exchange.Fields
	// Text is memory for header values. Append to it and use [exchange.View] on the new part.
	Text []byte

	slots      []interface{ reset() }
	waited     bool
	client     string // the text that clientAddr was parsed from
	clientBuf  [45]byte
	clientAddr netip.Addr
}

// MaxIdleText is how many bytes of [Request.Text] are kept for the next request.
const MaxIdleText = 4 << 10

// Reset forgets the request, and keeps its memory and its peer.
func (r *Request) Reset() {
	r.ID, r.Client, r.Authority, r.Path, r.waited = "", "", "", "", false
	r.Tag, r.Release, r.AutoHost, r.Instance = route.RequestTag{}, "", false, nil
	r.Identity, r.Refusal = nil, ""
	r.ReplyHeader.Reset()
	if r.Text = r.Text[:0]; cap(r.Text) > MaxIdleText {
		r.Text = nil
	}
	for _, s := range r.slots {
		s.reset()
	}
}

// ClientAddr returns Client as an address, without IPv4 mapping and zone. It is the zero value if
// the address is unknown.
func (r *Request) ClientAddr() netip.Addr {
	if r.Client != r.client { // usually the same as in the previous request
		addr, _ := netip.ParseAddr(r.Client)
		r.clientAddr, r.client = addr.Unmap().WithZone(""), exchange.View(append(r.clientBuf[:0], r.Client...))
	}
	return r.clientAddr
}

type slot[T any] struct{ value T }

func (s *slot[T]) reset() { *s = slot[T]{} }

// State returns a filter's state for this request. T must be a type of the filter's own
// package. The value is zero at the start of each request, and is allocated once per exchange.
func State[T any](r *Request) *T {
	for _, s := range r.slots {
		if s, ok := s.(*slot[T]); ok {
			return &s.value
		}
	}
	s := new(slot[T])
	r.slots = append(r.slots, s)
	return &s.value
}

// Wait runs work that may block, such as a call to another server. Its context ends after
// timeout, or when the request is cancelled. After a cancellation Wait returns the reply that
// the filter must return. After the timeout it returns nil, and the filter decides.
//
// Only Request and Decided may wait. The time counts against the route's request timeout, but
// that timeout does not end the wait.
func (r *Request) Wait(timeout time.Duration, work func(context.Context)) *LocalReply {
	r.waited = true
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if r.Await(interrupter(cancel)) == nil {
		defer func() { _ = r.Await(nil) }() // Await(nil) never fails
		work(ctx)
	}
	switch cause := r.Cause(); {
	case cause == nil:
		return nil
	case errors.Is(cause, exchange.ErrClientGone):
		return ClientGone
	}
	return Interrupted
}

// Waited reports whether a filter has called Wait.
func (r *Request) Waited() bool { return r.waited }

type interrupter context.CancelFunc

// Interrupt implements [exchange.Interrupter].
func (i interrupter) Interrupt() { i() }

// PreflightMethod returns the method that a CORS preflight asks about, or "" for any other request.
func (r *Request) PreflightMethod() (method string) {
	if r.Request.Method != http.MethodOptions {
		return ""
	}
	if _, ok := r.Request.Header.GetName("Origin"); ok {
		method, _ = r.Request.Header.GetName("Access-Control-Request-Method")
	}
	return method
}
