package gateway

import (
	"errors"

	"github.com/grayfed/grayfed/edge/admission"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/route"
)

// The edge's answers to requests that get no place.
var (
	replyServiceFull  = localReply{503, "service-limit", "the service has as many requests in flight as it may (limits.max_requests_per_service)"}
	replyEndpointFull = localReply{503, "endpoint-limit", "each healthy endpoint has as many requests in flight as it may (limits.max_requests_per_endpoint, upstream.max_connections)"}
	replyQueueFull    = localReply{503, "queue-full", "the request queue of the service is full (limits.queue.size)"}
	replyQueueTimeout = localReply{503, "queue-timeout", "no endpoint had room in time"}
)

// isFull reports whether a request was refused for want of room alone.
func (r *localReply) isFull() bool {
	return r == &replyServiceFull || r == &replyEndpointFull || r == &replyQueueFull || r == &replyQueueTimeout
}

// entry is how a request fared that looked for a place.
type entry uint8

const (
	entered entry = iota
	serviceFull
	endpointsFull // they lack nothing but room
	noEndpoint
)

// queues are where requests to a service wait, by subset and kind. Those in one queue can all
// take the same places: else the first might keep others from one that it cannot take.
type queues []subsetQueues

type subsetQueues struct {
	subset string
	byKind [kinds]*admission.Queue
}

// kind is a set of reasons why a request cannot take every place.
type kind uint8

const (
	kindUpload kind = 1 << iota // uploads get a part of the places
	kindRetry                   // it does not go again to an endpoint that has failed it
	kindPeer                    // what other edges send is bounded by the instances' capacity, too
	kinds

	kindPlain kind = 0
)

func newSubsetQueues(subset string, o admission.Options) subsetQueues {
	q := subsetQueues{subset: subset}
	for k := range q.byKind {
		q.byKind[k] = admission.NewQueue(o)
	}
	return q
}

func (q queues) of(subset string) *subsetQueues {
	for i := range q {
		if q[i].subset == subset {
			return &q[i]
		}
	}
	return nil
}

// currentQueues returns the queues that a service has now; nil: none.
func (m *serviceMemory) currentQueues() queues {
	if q := m.queues.Load(); q != nil {
		return *q
	}
	return nil
}

// freed tells those who wait that a place was given back, at the endpoint if it is not nil.
func (m *serviceMemory) freed(at *endpoint) {
	if m.waiting.Load() == 0 {
		return
	}
	for _, q := range m.currentQueues() {
		for k, queue := range q.byKind {
			if kind(k)&kindUpload == 0 || at == nil || at.takesUploads() {
				queue.Freed()
			}
		}
	}
}

// stirred tells those who wait that any number of places may have come.
func (m *serviceMemory) stirred() {
	for _, q := range m.currentQueues() {
		for _, queue := range q.byKind {
			queue.Changed()
		}
	}
}

// setPlaces brings the queues up to date. Held under Gateway.mu.
func (s *service) setPlaces(plan *servicePlan, policy *Policy) {
	old := s.currentQueues()
	var next queues
	if policy.Queue.Size > 0 {
		next = make(queues, 0, len(plan.Lanes))
		for _, lane := range plan.Lanes {
			if q := old.of(lane.Subset); q != nil {
				for _, queue := range q.byKind {
					queue.SetOptions(policy.Queue)
				}
				next = append(next, *q)
				continue
			}
			next = append(next, newSubsetQueues(lane.Subset, policy.Queue))
		}
	}
	s.queues.Store(&next)
}

// closeBut closes the queues of subsets that have none among next. Requests that wait
// there look for another place at once.
func (q queues) closeBut(next queues) {
	for i := range q {
		if next.of(q[i].subset) == nil {
			for _, queue := range q[i].byKind {
				queue.Close()
			}
		}
	}
}

// first finds the endpoint of the first attempt, and waits for a place if need
// be.
func (g *Gateway) first(c *activeRequest) (candidate, *localReply) {
	if c.route.service.waiting.Load() > 0 {
		if queue := c.queue(); queue != nil && queue.Waiting() > 0 {
			return g.wait(c) // else it would take the place of one that waits
		}
	}
	next, how := g.enter(c)
	if (how == serviceFull || how == endpointsFull) && c.queue() != nil {
		return g.wait(c)
	}
	return next, c.refusalOf(how)
}

// pickOrWait is pick for a further attempt. If endpoints lack nothing but room, it waits
// for a place, unless there is a response that can be passed on.
func (g *Gateway) pickOrWait(c *activeRequest, in lanes) (candidate, bool) {
	next, ok := g.pick(c, in)
	if ok || c.x.Response.Status != 0 || c.busyLane() == nil {
		return next, ok
	}
	c.leaveService()
	next, refused := g.wait(c)
	c.retryAfter = 0 // else the failure before says what the client is told
	return next, refused == nil
}

// refusalOf returns the answer to a request that got no place, nil for one that did.
func (c *activeRequest) refusalOf(how entry) *localReply {
	if how == entered {
		c.retryAfter = 0
		return nil
	}
	c.retryAfter = retryIn
	switch how {
	case serviceFull:
		return &replyServiceFull
	case endpointsFull:
		return &replyEndpointFull
	default:
		return c.unusable()
	}
}

// enter takes a place within the service's limit and at an endpoint.
func (g *Gateway) enter(c *activeRequest) (candidate, entry) {
	s := c.route.service
	if c.plan.most > 0 {
		u := c.asUpload()
		if !s.inFlight.acquire(c.plan.most, u != nil) {
			return candidate{}, serviceFull
		}
		c.inside = s.serviceMemory
		if u != nil {
			u.inside.Store(true)
		}
	}
	var next candidate
	var ok bool
	if c.from != "" {
		next, ok = g.pickHere(c)
	} else {
		next, ok = g.pick(c, allLanes)
	}
	if ok {
		return next, entered
	}
	// Nobody is told of this place, which nobody had: the first in line may
	// be this very request, which would ask again and again.
	if c.inside != nil {
		c.upload.leaveService()
		c.inside.inFlight.Add(-1)
		c.inside = nil
	}
	if c.busyLane() != nil {
		return next, endpointsFull
	}
	return next, noEndpoint
}

// leaveService gives the place within the service's limit back.
func (c *activeRequest) leaveService() {
	if s := c.inside; s != nil {
		c.inside = nil
		c.upload.leaveService()
		s.inFlight.Add(-1)
		s.freed(nil)
	}
}

// busyLane returns the lane in which an endpoint for the request lacks nothing but room,
// or has that now; nil: none.
func (c *activeRequest) busyLane() *route.Lane {
	w := walk{decision: c.decision, tried: c.tried, failed: len(c.tried), excluded: c.excluded, here: c.from != ""}
	return w.busyLane()
}

// queue returns where the request waits for a place: in the lane that it would take if
// there were room. nil: it must not wait.
func (c *activeRequest) queue() *admission.Queue {
	if c.from != "" && !c.ask.waits {
		return nil
	}
	lane := c.busyLane()
	if lane == nil {
		lane = c.decision.Lane
	}
	q := c.route.service.currentQueues().of(lane.Subset)
	if q == nil {
		return nil
	}
	k := kindPlain
	if c.asUpload() != nil {
		k |= kindUpload
	}
	if len(c.tried) > 0 {
		k |= kindRetry
	}
	if c.from != "" {
		k |= kindPeer
	}
	return q.byKind[k]
}

// wait has the request wait its turn for a place.
func (g *Gateway) wait(c *activeRequest) (candidate, *localReply) {
	s := c.route.service
	s.waiting.Add(1) // before it looks for a place: who gives one back looks here after that
	defer s.waiting.Add(-1)
	for {
		queue := c.queue()
		if queue == nil {
			next, how := g.enter(c)
			return next, c.refusalOf(how)
		}
		next, refused, closed := g.waitInQueue(c, queue)
		if !closed {
			return next, refused
		}
		c.reload(g)
	}
}

// waitInQueue waits in a queue. closed: a new configuration has no such queue.
func (g *Gateway) waitInQueue(c *activeRequest, queue *admission.Queue) (next candidate, refused *localReply, closed bool) {
	service := c.route.service.name
	c.retryAfter = retryIn
	waiter, err := queue.Join()
	switch {
	case errors.Is(err, admission.ErrClosed):
		return next, nil, true
	case err != nil:
		g.metrics.queued.WithLabelValues(service, "full").Inc()
		return next, &replyQueueFull, false
	}
	defer waiter.Leave() // unless it has left
	c.queued = true
	if cause := c.x.Await(waiter); cause != nil {
		return next, c.interrupted(cause), false
	}
	defer func() { _ = c.x.Await(nil) }() // it fails for a non-nil argument only
	for {
		switch err := waiter.AwaitTurn(c.requestDeadline); {
		case errors.Is(err, admission.ErrClosed):
			return next, nil, true
		case errors.Is(err, admission.ErrInterrupted):
			return next, c.interrupted(c.x.Cause()), false
		case err != nil:
			g.metrics.queued.WithLabelValues(service, "timeout").Inc()
			if c.limit = setting("limits.queue.timeout", c.plan.wait); c.late() {
				c.limit = setting("timeouts.request", c.route.total)
			}
			return next, &replyQueueTimeout, false
		}
		c.reload(g)
		next, how := g.enter(c)
		switch how {
		case entered:
			waiter.Acquired()
			g.metrics.queued.WithLabelValues(service, "served").Inc()
			return next, c.refusalOf(how), false
		case noEndpoint:
			return next, c.refusalOf(how), false
		default: // it waits for the next place
		}
	}
}

// interrupted ends a request that was cancelled before an attempt.
func (c *activeRequest) interrupted(cause error) *localReply {
	if errors.Is(cause, exchange.ErrClientGone) {
		return &replyGone
	}
	return &replyClosing
}
