package forward

import (
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/breaker"
)

// permit is the permission for one attempt at an endpoint. All fields are optional.
type permit struct {
	breaker *breaker.Breaker // nil once it has the outcome
	ticket  breaker.Ticket
	peer    *peer   // the edge to go through
	upload  *upload // holds an upload slot
}

// acquire takes a slot. It fails if other requests took the last one since the endpoint was
// picked. u is nil unless the request needs an upload slot.
func (e *endpoint) acquire(u *upload) (p permit, ok bool) {
	l := e.limits.Load()
	if l == nil {
		e.inFlight.Add(1)
		return p, true
	}
	if l.breaker != nil {
		if p.ticket, ok = l.breaker.Enter(); !ok {
			return p, false
		}
		p.breaker = l.breaker
	}
	if l.peers != nil {
		if p.peer = l.peers.next(nil, true); p.peer == nil {
			return p, false
		}
	}
	if !e.inFlight.acquire(l.maxRequests(), u != nil) {
		p.returnTicket()
		return permit{}, false
	}
	if u != nil {
		u.endpointSlot.Store(e)
		p.upload = u
	}
	return p, true
}

func (e *endpoint) release(p permit) {
	p.returnTicket()
	e.inFlight.Add(-1)
	if p.upload != nil {
		p.upload.releaseEndpoint()
	}
}

// releaseEndpoint releases the request's slot at its endpoint, if it has one.
func (r *Request) releaseEndpoint() {
	if e := r.endpointSlot; e != nil {
		r.endpointSlot = nil
		e.release(r.at.permit)
		r.Route.service.slotFreed(e)
	}
}

// report gives the breaker the attempt's outcome. Only the first call counts.
func (p *permit) report(success bool, now time.Time) {
	switch {
	case p.breaker == nil:
		return
	case success:
		p.breaker.Success(p.ticket, now)
	default:
		p.breaker.Failure(p.ticket)
	}
	p.breaker = nil
}

// returnTicket ends an attempt for which the breaker got no outcome.
func (p *permit) returnTicket() {
	if p.breaker != nil {
		p.breaker.Ignore(p.ticket)
	}
}

// load counts requests in flight and, among them, uploads: requests whose bodies are still
// arriving. Both counts share one word, so an upload takes both slots or neither.
type load struct{ atomic.Int64 }

// oneUpload is one in the upper half of the word. The lower half counts all requests.
const oneUpload = 1 << 32

// Load returns the number of requests in flight.
func (l *load) Load() int64 { return l.Int64.Load() % oneUpload }

func (l *load) uploads() int64 { return l.Int64.Load() / oneUpload }

// acquire counts one more request if there are fewer than limit. It never counts a rejected
// request, even briefly: a queued request could look just then and miss its slot.
func (l *load) acquire(limit int64, upload bool) bool {
	one := int64(1)
	if upload {
		one += oneUpload
	}
	for {
		word := l.Int64.Load()
		if word%oneUpload >= limit || upload && word/oneUpload >= uploadSlots(limit) {
			return false
		}
		if l.CompareAndSwap(word, word+one) {
			return true
		}
	}
}

// uploadSlots returns half of the slots, so that slow clients cannot take them all.
func uploadSlots(slots int64) int64 { return (slots + 1) / 2 }
