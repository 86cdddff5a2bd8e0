// Package consistency finds and repairs the parts of an edge's views of etcd that are wrong or late.
//
// Edges gossip a [Summary] of each view. If a sibling has another digest at the same revision, or
// has been ahead for more than [MaxLag], the [Checker] asks it which ranges differ and has the view
// read those from etcd again. Nothing that a sibling sends is ever stored in a view. A sibling that
// is wrong or forged can only cause reads, which are limited in size and rate.
package consistency

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
)

// The names of the views, in messages, metrics and logs.
const (
	Instances = "instances" // a range is a service
	Documents = "documents" // a range is a workspace
)

const (
	pollInterval  = 50 * time.Millisecond // how often an edge looks whether a check is due
	replyTimeout  = time.Second
	rereadTimeout = 5 * time.Second
	answerPause   = 10 * time.Millisecond // after each reply, because it costs a pass over the view
	requestQueue  = 64                    // one request of each edge in a large federation
)

// Summary is the revision and digest of a view. With revision 0, the edge has no such view yet, and
// it is not compared.
type Summary = federation.Summary

// View is this edge's copy of some keys in etcd, divided into named ranges. The names satisfy
// [federation.ValidName]. Its methods are safe for concurrent use.
type View interface {
	// Summary returns the current summary. It must be cheap, and must not call the Checker.
	Summary() Summary
	// Ranges returns the digest of each range by name. Their sum is the view's digest.
	Ranges() map[string]federation.Fingerprint
	// Reread reads ranges from etcd again, and returns how many of them were wrong in this view.
	// The names may be unknown to the view and to etcd. Without an error, the ranges are up to date.
	Reread(ctx context.Context, ranges []string) (repaired int, err error)
}

// Transport carries messages to other edges. Its methods do not block, and may lose a message.
type Transport interface {
	SendRangeRequest(edge string, request Request)
	SendRangeReply(edge string, reply Reply)
}

// Options configure a [Checker].
type Options struct {
	Views      map[string]View // by name
	Transport  Transport
	Log        *slog.Logger
	Registerer prometheus.Registerer // optional
}

// Checker compares this edge's views with those of its siblings. It is safe for concurrent use.
type Checker struct {
	transport Transport
	log       *slog.Logger
	metrics   metrics
	views     map[string]*checkedView
	requests  chan received // if it is full, the sibling times out and asks again
}

// received is a request and the id of the edge that sent it.
type received struct {
	Request
	from string
}

// checkedView is a view with the state of its checks.
type checkedView struct {
	View
	name string

	mu      sync.Mutex
	tracker tracker // mu
	waiting awaited // mu; the last request
}

// awaited identifies the reply to a request.
type awaited struct {
	edge  string
	id    uint64
	reply chan Reply // 1-buffered
}

// track calls use with the tracker, after recording the view's current summary. The summary is read
// under the lock, so that summaries are recorded in order.
func (v *checkedView) track(use func(t *tracker, now time.Time)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	now := time.Now()
	v.tracker.record(v.Summary(), now)
	use(&v.tracker, now)
}

func (v *checkedView) lag() (lag time.Duration) {
	v.track(func(t *tracker, now time.Time) { lag = t.lag(now) })
	return lag
}

// New returns a checker. It makes no checks and answers no requests before Run.
func New(opts Options) *Checker {
	c := &Checker{
		transport: opts.Transport,
		log:       opts.Log,
		views:     make(map[string]*checkedView),
		requests:  make(chan received, requestQueue),
	}
	for name, view := range opts.Views {
		c.views[name] = &checkedView{View: view, name: name, tracker: newTracker()}
	}
	c.metrics = newMetrics(opts.Registerer, c.views)
	return c
}

// Record remembers the current summaries of this edge's views. Call it after each change. While
// etcd keeps changing, a sibling's summary can only be compared with a remembered one.
func (c *Checker) Record() {
	for _, v := range c.views {
		v.track(func(*tracker, time.Time) {})
	}
}

// Observe records the summaries that a sibling has announced, by the name of the view. With nil, it
// forgets the sibling.
func (c *Checker) Observe(edge string, summaries map[string]Summary) {
	for name, v := range c.views {
		v.track(func(t *tracker, now time.Time) { t.observe(edge, summaries[name], now) })
	}
}

// Lag returns for how long this edge has lacked a change that a sibling has announced, in the view
// that is furthest behind. It returns 0 if all views are up to date.
func (c *Checker) Lag() (lag time.Duration) {
	for _, v := range c.views {
		lag = max(lag, v.lag())
	}
	return lag
}

// HandleRequest queues a sibling's request. It does not block.
func (c *Checker) HandleRequest(edge string, request Request) {
	select {
	case c.requests <- received{Request: request, from: edge}:
	default:
		c.metrics.dropped.Inc()
	}
}

// HandleReply passes a sibling's reply to the check that waits for it, if any. It does not block.
func (c *Checker) HandleReply(edge string, reply Reply) {
	v := c.views[reply.View]
	if v == nil {
		return
	}
	v.mu.Lock()
	waiting := v.waiting
	v.mu.Unlock()
	if waiting.edge == edge && waiting.id == reply.ID {
		select {
		case waiting.reply <- reply:
		default: // a duplicate
		}
	}
}

// Run checks the views and answers the requests of siblings until ctx ends. It returns nil.
func (c *Checker) Run(ctx context.Context) error {
	var running sync.WaitGroup
	for _, v := range c.views {
		running.Go(func() { c.checkLoop(ctx, v) })
	}
	c.answerLoop(ctx)
	running.Wait()
	return nil
}

func (c *Checker) answerLoop(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-c.requests:
			if v := c.views[r.View]; v != nil {
				c.transport.SendRangeReply(r.from, answer(r.Request, v.Ranges(), rand.N(Buckets)))
				wait.Sleep(ctx, answerPause)
			}
		}
	}
}

func (c *Checker) checkLoop(ctx context.Context, v *checkedView) {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for wait.For(ctx, ticker.C) {
		var due check
		var isDue bool
		v.track(func(t *tracker, now time.Time) { due, isDue = t.next(now) })
		if !isDue {
			continue
		}
		result := c.check(ctx, v, due.sibling)
		if ctx.Err() != nil {
			return
		}
		v.track(func(t *tracker, now time.Time) { t.finish(due, result, now) })
		c.report(v, due, result)
	}
}

// check asks a sibling which ranges differ, and reads them from etcd again.
func (c *Checker) check(ctx context.Context, v *checkedView, sibling string) (r result) {
	own := v.Ranges()
	reply, answered := c.ask(ctx, v, sibling, own)
	if !answered {
		return result{unanswered: true, err: fmt.Errorf("edge %s did not answer within %s", sibling, replyTimeout)}
	}
	r.ranges, r.partial = differing(own, reply), reply.Partial
	if len(r.ranges) > maxReread {
		// A random choice, so that ranges in which the sibling is wrong do not hide the others.
		rand.Shuffle(len(r.ranges), func(a, b int) { r.ranges[a], r.ranges[b] = r.ranges[b], r.ranges[a] })
		r.ranges, r.partial = r.ranges[:maxReread], true
	}
	if len(r.ranges) > 0 {
		ctx, cancel := context.WithTimeout(ctx, rereadTimeout)
		defer cancel()
		r.repaired, r.err = v.Reread(ctx, r.ranges)
	}
	return r
}

// ask sends the bucket sums of this edge's ranges to a sibling, and waits for its reply.
func (c *Checker) ask(ctx context.Context, v *checkedView, sibling string, own map[string]federation.Fingerprint) (_ Reply, answered bool) {
	waiting := awaited{edge: sibling, id: rand.Uint64(), reply: make(chan Reply, 1)}
	v.mu.Lock()
	v.waiting = waiting
	v.mu.Unlock()
	c.transport.SendRangeRequest(sibling, Request{View: v.name, ID: waiting.id, Sums: bucketSums(own)})
	select {
	case reply := <-waiting.reply:
		return reply, true
	case <-time.After(replyTimeout):
	case <-ctx.Done():
	}
	return Reply{}, false
}

// report counts and logs a check.
func (c *Checker) report(v *checkedView, done check, r result) {
	c.metrics.checks.WithLabelValues(v.name, string(done.reason)).Inc()
	c.metrics.repaired.WithLabelValues(v.name).Add(float64(r.repaired))
	log := c.log.With("view", v.name, "reason", done.reason, "sibling", done.sibling,
		"revision", done.revision, "lag", done.lag.Round(time.Millisecond).String())
	if len(r.ranges) > 0 {
		log = log.With("ranges", len(r.ranges), "examples", fmt.Sprint(r.ranges[:min(3, len(r.ranges))]))
	}
	if r.err != nil {
		c.metrics.failures.WithLabelValues(v.name).Inc()
		log = log.With("error", r.err)
	}
	switch {
	case r.repaired > 0:
		log.Warn("view differed from etcd and was repaired", "repaired", r.repaired)
	case r.err != nil && done.retry:
		log.Debug("view still cannot be checked")
	case r.err != nil:
		log.Warn("view differs from another edge's and cannot be checked, keeping it and trying again")
	case done.reason == reasonLag && v.Summary().Revision > done.revision:
		log.Warn("view lagged behind another edge's and has caught up; this edge or its etcd member is slow")
	case len(r.ranges) > 0:
		log.Info("view differs from another edge's but matches etcd, keeping it")
	}
}
