package gateway

import (
	"runtime"
	"sync"
	"weak"
)

// activeRequests finds the requests that wait for an endpoint's answer, so that those
// in a lost zone, or at an endpoint that nobody reaches, can be moved on.
// Requests take no lock for it: each state of an exchange is listed once, when
// it is made, by a weak pointer, and says with an atomic of its own what it
// waits for. Whoever moves it claims it there, and the request, which takes it
// back there, waits for a claim under way: a cancellation can never hit the next
// exchange.
type activeRequests struct {
	mu       sync.Mutex
	requests []weak.Pointer[activeRequest] // mu
	sweep    int                           // mu; the length at which the dead are dropped
	// claimed stands in call.awaits or call.lasts while the call is being moved
	// or ended.
	claimed endpoint
}

func (w *activeRequests) add(c *activeRequest) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.requests) >= max(w.sweep, 1024) {
		kept := w.requests[:0]
		for _, p := range w.requests {
			if p.Value() != nil {
				kept = append(kept, p)
			}
		}
		clear(w.requests[len(kept):])
		w.requests = kept
		w.sweep = 2 * len(kept)
	}
	w.requests = append(w.requests, weak.Make(c))
}

// reroute cancels, with the given cause, every request that can be tried again and
// waits for an endpoint of which lost says so, unless may says no; nil: it never
// does. It returns how many these are.
func (w *activeRequests) reroute(cause error, lost func(*endpoint) bool, may func(*activeRequest) bool) int {
	moved := 0
	for _, c := range w.list() {
		if c.move(cause, lost, may) {
			moved++
		}
	}
	return moved
}

func (c *activeRequest) move(cause error, lost func(*endpoint) bool, may func(*activeRequest) bool) bool {
	for {
		e := c.awaitedEndpoint.Load()
		switch {
		case e == &c.g.active.claimed:
			runtime.Gosched() // whoever has it may give it back
		case e == nil || !lost(e):
			return false
		case c.awaitedEndpoint.CompareAndSwap(e, &c.g.active.claimed):
			// While it is claimed it stays as it was when it began to wait.
			if may != nil && !may(c) {
				c.awaitedEndpoint.Store(e)
				return false
			}
			c.x.Cancel(cause)
			c.awaitedEndpoint.Store(nil)
			return true
		}
	}
}

// list is all calls there are.
func (w *activeRequests) list() []*activeRequest {
	w.mu.Lock()
	defer w.mu.Unlock()
	calls := make([]*activeRequest, 0, len(w.requests))
	for _, p := range w.requests {
		if c := p.Value(); c != nil {
			calls = append(calls, c)
		}
	}
	return calls
}

// await says what the call waits for from now on. It reports whether the zone
// or the endpoint is known to be lost already: whoever looked for waiting calls
// may have missed this one. It waits for nothing then.
func (c *activeRequest) await(e *endpoint) (lost bool) {
	c.awaitedEndpoint.Store(e)
	if !e.zone.Load().demoted.Load() && !e.tracker.Ejected() {
		return false
	}
	c.arrive()
	return true
}

// arrive ends the waiting and reports whether the call was moved meanwhile.
func (c *activeRequest) arrive() (moved bool) { return !c.detach(&c.awaitedEndpoint) }
