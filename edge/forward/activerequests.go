package forward

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"weak"
)

// activeRequests lets other goroutines find and cancel requests, without a lock on the
// request path. Each Request is listed once, by a weak pointer, and publishes its endpoint
// in an atomic. A goroutine that wants to cancel it first swaps in claimed. The request
// waits for a claim to end before it clears the atomic, so a cancellation never hits the
// exchange's next request.
type activeRequests struct {
	mu       sync.Mutex
	requests []weak.Pointer[Request] // mu
	sweepAt  int                     // mu; the length at which collected requests are dropped
	claimed  endpoint                // only its address is used
}

func (a *activeRequests) add(r *Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.requests) >= max(a.sweepAt, 1024) {
		a.requests = slices.DeleteFunc(a.requests, func(p weak.Pointer[Request]) bool { return p.Value() == nil })
		a.sweepAt = 2 * len(a.requests)
	}
	a.requests = append(a.requests, weak.Make(r))
}

func (a *activeRequests) list() []*Request {
	a.mu.Lock()
	defer a.mu.Unlock()
	requests := make([]*Request, 0, len(a.requests))
	for _, p := range a.requests {
		if r := p.Value(); r != nil {
			requests = append(requests, r)
		}
	}
	return requests
}

// reroute cancels the requests that wait at an affected endpoint and are allowed to leave. It
// returns their number.
func (a *activeRequests) reroute(cause error, affected func(*endpoint) bool, allowed func(*Request) bool) (n int) {
	for _, r := range a.list() {
		if e := r.awaitedEndpoint.Load(); e == nil || e != &a.claimed && !affected(e) {
			continue // a claim would delay the request
		}
		if r.cancelIf(&r.awaitedEndpoint, cause, func(e *endpoint) bool { return affected(e) && allowed(r) }) {
			n++
		}
	}
	return n
}

// cancelIf claims a request that has published an endpoint in at, and cancels it if condition
// holds. While it is claimed, its route and search do not change.
func (r *Request) cancelIf(at *atomic.Pointer[endpoint], cause error, condition func(*endpoint) bool) bool {
	e := r.replace(at, &r.f.active.claimed)
	if e == nil {
		return false
	}
	if !condition(e) {
		at.Store(e)
		return false
	}
	r.x.Cancel(cause)
	at.Store(nil)
	return true
}

// detach clears at, and reports whether it was still set.
func (r *Request) detach(at *atomic.Pointer[endpoint]) bool { return r.replace(at, nil) != nil }

// replace waits until at is not claimed. It then returns the endpoint there, and replaces
// it unless it is nil.
func (r *Request) replace(at *atomic.Pointer[endpoint], with *endpoint) *endpoint {
	for {
		switch e := at.Load(); {
		case e == &r.f.active.claimed:
			runtime.Gosched()
		case e == nil, at.CompareAndSwap(e, with):
			return e
		}
	}
}
