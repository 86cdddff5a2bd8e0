package auth

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/grayfed/grayfed/edge/filter"
)

// Queue runs checks that are expensive, and that strangers can cause. It limits how many run at once.
// Requests with the same credentials share one check. One client address gets at most half of the
// slots, and its further checks wait behind those of other clients. It is safe for concurrent use.
type Queue struct {
	slots chan struct{}

	mu      sync.Mutex
	checks  map[Digest]*queuedCheck
	clients map[netip.Addr]*queuedClient
}

// The limits of checks that run or wait.
const (
	maxQueued          = 4096
	maxQueuedPerClient = 512
)

type queuedCheck struct {
	done   chan struct{}
	result Result
}

type queuedClient struct {
	slots  chan struct{}
	checks int
}

// NewQueue returns a queue that runs this many checks at once.
func NewQueue(slots int) *Queue {
	return &Queue{slots: make(chan struct{}, slots), checks: make(map[Digest]*queuedCheck), clients: make(map[netip.Addr]*queuedClient)}
}

// Do returns the result of check, or of a check with the same key that is in progress. timeout includes the
// time in the queue. A check continues when its client leaves, because others may wait for it, and because
// a client could otherwise start any number of them.
func (q *Queue) Do(r *filter.Request, key Digest, timeout time.Duration, check func(context.Context) Result) Result {
	address := r.ClientAddr()
	if address.Is6() { // a client usually has a whole /64
		address = netip.PrefixFrom(address, 64).Masked().Addr()
	}
	q.mu.Lock()
	c, client := q.checks[key], q.clients[address]
	isNew := c == nil
	if isNew {
		if len(q.checks) >= maxQueued || client != nil && client.checks >= maxQueuedPerClient {
			q.mu.Unlock()
			return Result{Outcome: Unavailable, Reason: "too many credentials wait to be checked"}
		}
		if client == nil {
			client = &queuedClient{slots: make(chan struct{}, max(cap(q.slots)/2, 1))}
		}
		c = &queuedCheck{done: make(chan struct{}), result: timedOut}
		q.checks[key], q.clients[address] = c, client
		client.checks++
	}
	q.mu.Unlock()

	if isNew {
		defer q.finish(key, address)
		c.result = q.run(client, timeout, check)
	}
	result := timedOut
	reply := r.Wait(timeout, func(ctx context.Context) {
		if isNew {
			result = c.result
			return
		}
		select {
		case <-c.done:
			result = c.result
		case <-ctx.Done():
		}
	})
	if reply != nil {
		return Result{Outcome: Answered, Reply: reply}
	}
	return result
}

var timedOut = Result{Outcome: Unavailable, Reason: "the credentials were not checked in time"}

func (q *Queue) run(client *queuedClient, timeout time.Duration, check func(context.Context) Result) Result {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for _, slots := range [...]chan struct{}{client.slots, q.slots} {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-ctx.Done():
			return timedOut
		}
	}
	return check(ctx)
}

func (q *Queue) finish(key Digest, address netip.Addr) {
	q.mu.Lock()
	defer q.mu.Unlock()
	close(q.checks[key].done)
	delete(q.checks, key)
	client := q.clients[address]
	if client.checks--; client.checks == 0 {
		delete(q.clients, address)
	}
}
