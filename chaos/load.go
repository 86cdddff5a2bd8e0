package chaos

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/federation/guard"
)

// maxOutstanding limits the requests in flight to one edge, or via DNS. A silent edge
// holds each until its timeout. Further requests fail immediately.
const maxOutstanding = 4096

// sender sends requests and records their outcomes. It holds connections until it is closed.
type sender interface {
	send(ctx context.Context, j job, o *outcome)
	close()
}

// generator sends requests at a constant rate, however long responses take. Latency
// counts from a request's scheduled time, which avoids coordinated omission.
type generator struct {
	rate   int // requests/s
	count  int
	plan   *planner
	sender sender
	// onDone is called concurrently with each finished request. It must not panic.
	onDone func(*outcome)
}

// run returns when every request has finished. If ctx ends, it sends no more and returns
// only those it sent. Times count from start.
func (g *generator) run(ctx context.Context, start time.Time) []outcome {
	outcomes := make([]outcome, g.count)
	outstanding := make([]atomic.Int64, 1+g.plan.edges) // DNS, then each edge
	timer := time.NewTimer(0)
	defer timer.Stop()
	var requests sync.WaitGroup
	defer requests.Wait()
	for n := range outcomes {
		o := &outcomes[n]
		o.intended = time.Duration(n) * time.Second / time.Duration(g.rate)
		if !waitUntil(ctx, timer, start.Add(o.intended)) {
			return outcomes[:n]
		}
		o.late = time.Since(start) - o.intended
		j := g.plan.next()
		o.job, o.entry, o.zone, o.user = j, j.edge, -1, g.plan.user(j)
		inFlight := &outstanding[1+j.edge]
		if inFlight.Add(1) > maxOutstanding {
			inFlight.Add(-1)
			o.fail("not sent: too many requests in flight")
			o.done = time.Since(start)
			g.onDone(o)
			continue
		}
		requests.Go(func() {
			defer inFlight.Add(-1)
			if err := guard.Do(func() error { g.sender.send(ctx, j, o); return nil }); err != nil {
				o.fail("the load generator failed: " + err.Error())
			}
			o.done = time.Since(start)
			g.onDone(o)
		})
	}
	return outcomes
}

// waitUntil waits until at, reusing timer. It returns false if ctx ends first.
func waitUntil(ctx context.Context, timer *time.Timer, at time.Time) bool {
	left := time.Until(at)
	if left <= 0 {
		return ctx.Err() == nil
	}
	timer.Reset(left)
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	return waitUntil(ctx, time.NewTimer(d), time.Now().Add(d))
}
