package forward

import (
	"cmp"
	"errors"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/route"
)

// queues are a service's request queues, by subset and kind. All requests in one queue can
// use the same slots. Otherwise the first could block the others from a slot that it cannot use.
type queues []subsetQueues

type subsetQueues struct {
	subset string
	byKind [kinds]*admission.Queue
}

// kind is a set of reasons why a request cannot use every slot.
type kind uint8

const (
	kindUpload kind = 1 << iota // uploads get only half of the slots
	kindRetry                   // a retry avoids the endpoints that have failed it
	kindPeer                    // requests from other edges are also limited by capacity
	kinds

	kindPlain kind = 0
)

func (q queues) of(subset string) *subsetQueues {
	for i := range q {
		if q[i].subset == subset {
			return &q[i]
		}
	}
	return nil
}

// closeExcept closes the queues of subsets that next lacks. Their requests look for
// another slot at once.
func (q queues) closeExcept(next queues) {
	for i := range q {
		if next.of(q[i].subset) == nil {
			for _, queue := range q[i].byKind {
				queue.Close()
			}
		}
	}
}

func (s *serviceState) currentQueues() queues {
	if q := s.queues.Load(); q != nil {
		return *q
	}
	return nil
}

// updateQueues gives each subset of a plan its queues. The caller holds Forwarder.mu.
func (s *serviceState) updateQueues(plan *servicePlan) {
	options := plan.policy.Queue
	if options.Size == 0 {
		s.queues.Store(nil)
		return
	}
	next := make(queues, len(plan.Lanes))
	for i, lane := range plan.Lanes {
		old := s.currentQueues().of(lane.Subset)
		next[i].subset = lane.Subset
		for k := range kinds {
			if old == nil {
				next[i].byKind[k] = admission.NewQueue(options)
			} else {
				next[i].byKind[k] = old.byKind[k]
				old.byKind[k].SetOptions(options)
			}
		}
	}
	s.queues.Store(&next)
}

// slotFreed notifies the queues of one free slot at an endpoint, or with nil, of the service.
func (s *serviceState) slotFreed(at *endpoint) {
	if s.waiting.Load() == 0 {
		return
	}
	for _, q := range s.currentQueues() {
		for k, queue := range q.byKind {
			if kind(k)&kindUpload == 0 || at == nil || at.hasUploadSlot() {
				queue.Freed()
			}
		}
	}
}

// wakeQueues notifies the queues that any number of slots may be free.
func (s *serviceState) wakeQueues() {
	for _, q := range s.currentQueues() {
		for _, queue := range q.byKind {
			queue.Changed()
		}
	}
}

// pickFirst picks the endpoint of the first attempt, and waits for a slot if necessary.
func (r *Request) pickFirst() (candidate, Reason) {
	if r.Route.service.waiting.Load() > 0 {
		if queue := r.queue(); queue != nil && queue.Waiting() > 0 {
			return r.wait() // first come, first served
		}
	}
	next, reason := r.acquire()
	if reason != OK && reason != NoEndpoint && r.queue() != nil {
		return r.wait()
	}
	return next, reason
}

// pickOrWait picks the endpoint of a retry. If all are busy it waits for a slot, unless the
// last attempt has a response that can be passed on.
func (r *Request) pickOrWait(in lanes) (candidate, bool) {
	next, ok := r.pick(in)
	if ok || r.x.Response.Status != 0 || r.busyLane() == nil {
		return next, ok
	}
	r.releaseService()
	next, reason := r.wait()
	return next, reason == OK
}

// acquire takes a slot of the service and a slot at an endpoint. It returns OK,
// ServiceLimit, EndpointLimit or NoEndpoint.
func (r *Request) acquire() (next candidate, reason Reason) {
	if limit := int64(r.search.plan.policy.MaxRequestsPerService); limit > 0 {
		isUpload := r.asUpload() != nil
		if !r.Route.service.inFlight.acquire(limit, isUpload) {
			return next, ServiceLimit
		}
		r.serviceSlot = r.Route.service.serviceState
		if isUpload {
			r.upload.serviceSlot.Store(true)
		}
	}
	var ok bool
	if r.From != "" {
		next, ok = r.pickLocal()
	} else {
		next, ok = r.pick(allLanes)
	}
	if ok {
		return next, OK
	}
	// The queue is not notified. Its first request may be this one, which would spin.
	r.returnServiceSlot()
	if r.busyLane() != nil {
		return next, EndpointLimit
	}
	return next, NoEndpoint
}

// releaseService releases the request's slot of the service, if any, and notifies the queues.
func (r *Request) releaseService() {
	if s := r.serviceSlot; s != nil {
		r.returnServiceSlot()
		s.slotFreed(nil)
	}
}

func (r *Request) returnServiceSlot() {
	if s := r.serviceSlot; s != nil {
		r.serviceSlot = nil
		r.upload.releaseService()
		s.inFlight.Add(-1)
	}
}

// busyLane returns the lane in which waiting at this edge can get the request a slot, or nil.
func (r *Request) busyLane() *route.Lane {
	w := r.search.newWalk(0)
	w.busy, w.localOnly = nil, r.From != ""
	return w.busyLane()
}

// queue returns the queue of the lane that the request would take if a slot were free. It
// returns nil if the request must not wait.
func (r *Request) queue() *admission.Queue {
	if r.From != "" && !r.inbound.mayQueue {
		return nil
	}
	q := r.Route.service.currentQueues().of(cmp.Or(r.busyLane(), r.search.decision.Lane).Subset)
	if q == nil {
		return nil
	}
	k := kindPlain
	if r.asUpload() != nil {
		k |= kindUpload
	}
	if len(r.search.tried) > 0 {
		k |= kindRetry
	}
	if r.From != "" {
		k |= kindPeer
	}
	return q.byKind[k]
}

// queueClosed means that a new configuration has removed the queue. It does not leave wait.
const queueClosed Reason = "queue-closed"

// wait queues the request until it has a slot.
func (r *Request) wait() (candidate, Reason) {
	// Count first, then look for a slot. slotFreed runs in the opposite order.
	r.Route.service.waiting.Add(1)
	defer r.Route.service.waiting.Add(-1)
	for queue := r.queue(); queue != nil; queue = r.queue() {
		if next, reason := r.waitInQueue(queue); reason != queueClosed {
			return next, reason
		}
		r.reloadPlan()
	}
	return r.acquire()
}

func (r *Request) waitInQueue(queue *admission.Queue) (next candidate, reason Reason) {
	count := func(outcome string) { r.f.metrics.queued.WithLabelValues(r.Route.Service, outcome).Inc() }
	waiter, err := queue.Join()
	switch {
	case errors.Is(err, admission.ErrClosed):
		return next, queueClosed
	case err != nil:
		count("full")
		return next, QueueFull
	}
	defer waiter.Leave()
	r.Waited = true
	if cause := r.x.Await(waiter); cause != nil {
		return next, cancelled(cause)
	}
	defer func() { _ = r.x.Await(nil) }() // Await(nil) never fails
	for {
		switch err := waiter.AwaitTurn(r.timing.requestDeadline); {
		case errors.Is(err, admission.ErrClosed):
			return next, queueClosed
		case errors.Is(err, admission.ErrInterrupted):
			return next, cancelled(r.x.Cause())
		case err != nil:
			count("timeout")
			if r.Limit = setting("limits.queue.timeout", r.search.plan.policy.Queue.Wait); r.timing.expired() {
				r.Limit = setting("timeouts.request", r.Route.RequestTimeout)
			}
			return next, QueueTimeout
		}
		r.reloadPlan()
		if next, reason = r.acquire(); reason == OK {
			waiter.Acquired()
			count("served")
		}
		if !reason.IsOverflow() {
			return next, reason
		}
	}
}
