// Package registrar keeps one instance registered, from the process that runs it. It registers the
// instance, sends heartbeats, fails over between edges, and finally drains and deregisters it.
package registrar

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

const (
	// beatsPerTTL leaves room for two lost heartbeats.
	beatsPerTTL = 3
	// firstRetry is the pause after all edges failed; it doubles up to the
	// pause between two heartbeats.
	firstRetry = 200 * time.Millisecond
	// returnWithin is the longest pause before a nearer edge is tried; the shortest is a
	// third of it. Instances that left an edge together return to it one after another.
	returnWithin = time.Minute
	// limitedPause is the Retry-After that edges send with status 429.
	limitedPause = time.Second
	// idlePoll is how often AwaitIdle checks for requests in flight.
	idlePoll = 100 * time.Millisecond
)

// Registrar keeps one instance registered. Its methods are safe for concurrent
// use.
type Registrar struct {
	opts   Options
	edges  []*api.Client
	drains chan drainRequest
	ended  chan struct{} // closed when Run returns
	queued atomic.Bool   // an edge keeps the registration until etcd answers, and none has shown it yet

	// The remaining fields belong to Run, and to Deregister or Fail after it has returned.
	current    int  // index of the edge that answered last
	attempted  bool // a registration was sent; it may have been stored even without a response
	accepted   bool // the instance was registered once, so its registration is valid
	registered bool
	// unconfirmed: only the queue of an edge has the registration, which would be lost with
	// the edge. It is repeated until etcd has it.
	unconfirmed  bool
	leaving      bool // it is draining and must not be registered again
	failure      failure
	loggedReason string // the last logged reason why it gets no requests
	retry        time.Duration
	returnAt     time.Time // when a nearer edge is tried again
}

type drainRequest struct {
	ctx  context.Context
	done chan error // 1-buffered
}

// New checks the options; it neither connects nor starts anything.
func New(opts Options) (*Registrar, error) {
	if err := opts.validate(); err != nil {
		return nil, err
	}
	r := &Registrar{
		opts:   opts,
		edges:  make([]*api.Client, len(opts.Edges)),
		drains: make(chan drainRequest),
		ended:  make(chan struct{}),
		retry:  firstRetry,
	}
	for n, url := range opts.Edges {
		client, err := api.NewClient(api.ClientOptions{
			URL: url, TokenFile: opts.TokenFile, CAFile: opts.CAFile,
			Timeout: opts.callTimeout(), WriteTimeout: max(opts.callTimeout(), writeTimeout),
		})
		if err != nil {
			return nil, err
		}
		r.edges[n] = client
	}
	return r, nil
}

// Run registers the instance and sends heartbeats until ctx ends. It does not deregister. If an
// edge does not answer, Run switches to the next one, and tries a nearer one every 20 to 60 s. If
// an edge does not know the instance, Run registers it again. Run retries all failures, except a
// first registration that is rejected for its content or its token. Call it once.
func (r *Registrar) Run(ctx context.Context) error {
	defer close(r.ended)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case request := <-r.drains:
			r.leaving = true
			request.done <- r.drain(request.ctx)
		case <-timer.C:
			pause, err := r.renew(ctx)
			if ctx.Err() != nil {
				return nil
			}
			if err != nil {
				return err
			}
			timer.Reset(pause)
		}
	}
}

// Drain stops new requests to the instance. Its heartbeats continue. If the instance is not
// registered, it stays that way.
func (r *Registrar) Drain(ctx context.Context) error {
	return whileLimited(ctx, func() error {
		request := drainRequest{ctx: ctx, done: make(chan error, 1)}
		select {
		case r.drains <- request:
			return <-request.done
		case <-r.ended:
			return nil
		case <-ctx.Done():
			return fmt.Errorf("drain %s: %w", r.opts.Key, ctx.Err())
		}
	})
}

// whileLimited repeats a call as long as edges answer that the service was changed too often.
func whileLimited(ctx context.Context, call func() error) error {
	for {
		err := call()
		if status(err) != http.StatusTooManyRequests {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(jitter(limitedPause)):
		}
	}
}

// AwaitIdle waits, after [Registrar.Drain], until all edges that answer know of the drain and have
// no requests in flight to the instance.
func (r *Registrar) AwaitIdle(ctx context.Context) error {
	ticker := time.NewTicker(idlePoll)
	defer ticker.Stop()
	for !r.idle(ctx) {
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait until %s is idle: %w", r.opts.Key, ctx.Err())
		case <-ticker.C:
		}
	}
	return nil
}

func (r *Registrar) idle(ctx context.Context) bool {
	answered := false
	for _, edge := range r.edges {
		i, err := edge.Instance(ctx, r.opts.Key)
		switch {
		case err == nil && r.isOurs(i) && (!i.Draining || i.InFlight > 0):
			return false
		case err == nil, status(err) == http.StatusNotFound:
			answered = true
		default: // an edge that is gone sends nothing
		}
	}
	return answered
}

// Deregister removes the instance. It first waits for Run, which would register it again, to end.
func (r *Registrar) Deregister(ctx context.Context) error {
	return r.leave(ctx, "deregister", func(edge *api.Client) (queued bool, err error) {
		queued, err = edge.Deregister(ctx, r.opts.Key, api.WriteOptions{})
		if err == nil && !queued {
			r.opts.Log.Info("instance is deregistered", "instance", r.opts.Key)
		}
		return queued, err
	})
}

// Fail reports that the instance's program has ended unexpectedly. The edges send it no
// more requests and count it as lost capacity until it registers again. Fail waits for
// Run to have returned.
func (r *Registrar) Fail(ctx context.Context) error {
	return r.leave(ctx, "report the failure of", func(edge *api.Client) (queued bool, err error) {
		queued, err = r.update(ctx, edge, federation.InstanceUpdate{Failed: new(true)})
		if err == nil && !queued {
			r.opts.Log.Info("instance is reported as failed; it gets no requests until it registers again", "instance", r.opts.Key)
		}
		return queued, err
	})
}

// leave makes the last call to the edges.
func (r *Registrar) leave(ctx context.Context, what string, call func(*api.Client) (queued bool, err error)) error {
	select {
	case <-r.ended:
	case <-ctx.Done():
		return fmt.Errorf("%s %s: %w", what, r.opts.Key, ctx.Err())
	}
	defer func() {
		for _, edge := range r.edges {
			edge.Close()
		}
	}()
	if !r.attempted {
		return nil
	}
	err := whileLimited(ctx, func() error { return r.atAnyEdge(ctx, what, call) })
	if errors.Is(err, errReplaced) {
		r.opts.Log.Info("another program has registered this id; its instance stays", "instance", r.opts.Key)
		return nil
	}
	return err
}

func (r *Registrar) drain(ctx context.Context) error {
	if !r.attempted {
		return nil
	}
	err := r.atAnyEdge(ctx, "drain", func(edge *api.Client) (queued bool, err error) {
		return r.update(ctx, edge, federation.InstanceUpdate{Draining: new(true)})
	})
	if errors.Is(err, errReplaced) {
		return nil
	}
	return err
}

func (r *Registrar) update(ctx context.Context, edge *api.Client, u federation.InstanceUpdate) (queued bool, err error) {
	i, err := edge.Update(ctx, r.opts.Key, u, api.WriteOptions{})
	return err == nil && i.Revision == 0, err
}

var errReplaced = errors.New("another program has registered the instance's id")

// atAnyEdge tries the edges in order until one has written the change to etcd. If an edge only
// queues it, another may still reach etcd; if none does, the queued change counts as success. So
// does an instance that is not registered. If another program has its id, it returns errReplaced.
func (r *Registrar) atAnyEdge(ctx context.Context, what string, call func(*api.Client) (queued bool, err error)) error {
	var errs []error
	queuedAt := ""
	for n := range r.edges {
		edge := r.edges[(r.current+n)%len(r.edges)]
		i, err := edge.Instance(ctx, r.opts.Key)
		queued := false
		switch {
		case err == nil && !r.isOurs(i):
			return errReplaced
		case err == nil, status(err) == http.StatusNotFound: // the edge's view may be behind
			queued, err = call(edge)
		}
		switch {
		case queued:
			queuedAt = edge.URL()
		case err == nil, status(err) == http.StatusNotFound:
			return nil
		default:
			errs = append(errs, err)
		}
	}
	if queuedAt != "" {
		r.opts.Log.Warn("etcd does not answer; an edge has queued the change until it does", "change", what, "instance", r.opts.Key, "edge", queuedAt)
		return nil
	}
	return fmt.Errorf("%s %s: %w", what, r.opts.Key, errors.Join(errs...))
}

// renew sends a heartbeat to the first edge that accepts it, and returns the time until the next.
func (r *Registrar) renew(ctx context.Context) (time.Duration, error) {
	if r.leaving && !r.registered {
		return r.heartbeatInterval(), nil
	}
	if r.tryNearerEdge(ctx) {
		return r.heartbeatInterval(), nil
	}
	var errs []error
	for n := range r.edges {
		at := (r.current + n) % len(r.edges)
		err := r.renewAt(ctx, r.edges[at])
		if err == nil {
			r.succeeded(at, errors.Join(errs...))
			return r.heartbeatInterval(), nil
		}
		if ctx.Err() != nil {
			return 0, err
		}
		errs = append(errs, err)
		if kind := classify(err); kind != noEdge {
			if kind == rejected && !r.accepted {
				return 0, fmt.Errorf("register %s: %w", r.opts.Key, err)
			}
			break // the others would say the same
		}
	}
	r.failed(errors.Join(errs...))
	pause := jitter(r.retry)
	r.retry = min(2*r.retry, r.heartbeatInterval())
	return pause, nil
}

// tryNearerEdge sends the heartbeat to a nearer edge if that is due, and reports whether it switched to
// that edge. It tries only one, at random: several timeouts could delay the heartbeat beyond the
// TTL.
func (r *Registrar) tryNearerEdge(ctx context.Context) bool {
	if r.current == 0 || !r.registered || time.Now().Before(r.returnAt) {
		return false
	}
	r.returnAt = time.Now().Add(r.opts.returnPause())
	nearer := rand.IntN(r.current)
	i, err := r.edges[nearer].Heartbeat(ctx, r.opts.Key)
	if err != nil {
		return false
	}
	r.opts.Log.Info("nearer edge answers again; heartbeats return to it", "edge", r.edges[nearer].URL(), "instance", r.opts.Key)
	r.current, r.failure, r.retry = nearer, noFailure, firstRetry
	r.logStatus(r.edges[nearer], i)
	return true
}

// renewAt sends a heartbeat, or a registration where the edge has none.
func (r *Registrar) renewAt(ctx context.Context, edge *api.Client) error {
	if r.registered {
		i, err := edge.Heartbeat(ctx, r.opts.Key)
		if status(err) != http.StatusNotFound {
			r.logStatus(edge, i)
			if err != nil || i == nil || !r.unconfirmed || r.leaving {
				return err
			}
		} else {
			r.registered = false
			if r.leaving {
				return nil
			}
			r.opts.Log.Warn("edge no longer knows the instance, registering it again", "edge", edge.URL(), "instance", r.opts.Key)
		}
	}
	registration, options := r.opts.Registration, api.WriteOptions{}
	if r.accepted {
		// A registration ends a drain, but repeating one must not. The edge may not have seen
		// the newest drain yet, so the revision must still be the same.
		i, err := edge.Instance(ctx, r.opts.Key)
		switch {
		case err == nil && r.isOurs(i):
			registration.Draining, options.IfMatch = i.Draining, i.Revision
		case err != nil && status(err) != http.StatusNotFound:
			return err
		}
	}
	r.attempted = true
	i, err := edge.Register(ctx, r.opts.Key, registration, options)
	if code := status(err); r.registered && (code == http.StatusPreconditionFailed || code == http.StatusTooManyRequests || code == http.StatusServiceUnavailable) {
		return nil // the edge has accepted the heartbeat; the registration is repeated after the next one
	}
	if err != nil {
		return err
	}
	queued := i.Revision == 0
	switch {
	case !queued:
		r.opts.Log.Info("instance is registered", "edge", edge.URL(), "instance", r.opts.Key,
			"address", r.opts.Registration.Address, "zone", r.opts.Registration.Zone, "weight", i.Weight)
	case !r.unconfirmed:
		r.opts.Log.Warn("etcd does not answer; the edge has queued the registration", "edge", edge.URL(), "instance", r.opts.Key)
	}
	r.unconfirmed = queued
	r.queued.Store(queued)
	if !r.accepted {
		for _, warning := range i.Warnings {
			r.opts.Log.Warn("instance is likely to get no requests", "instance", r.opts.Key, "reason", warning)
		}
	}
	r.registered, r.accepted, r.failure = true, true, noFailure
	return nil
}

// succeeded records which edge accepted the heartbeat. before has the errors of those tried first.
func (r *Registrar) succeeded(at int, before error) {
	if at != r.current {
		r.opts.Log.Warn("heartbeat failed, switching to another edge",
			"edge", r.edges[r.current].URL(), "new_edge", r.edges[at].URL(), "instance", r.opts.Key, "error", before)
		r.returnAt = time.Now().Add(r.opts.returnPause())
	} else if r.failure != noFailure {
		r.opts.Log.Info("edge accepts the instance again", "edge", r.edges[at].URL(), "instance", r.opts.Key)
	}
	r.current, r.failure, r.retry = at, noFailure, firstRetry
}

// failed logs an error, unless the previous one was of the same kind.
func (r *Registrar) failed(err error) {
	kind := classify(err)
	if kind == r.failure {
		return
	}
	r.failure = kind
	switch kind {
	case owned:
		r.opts.Log.Warn("another instance has this id at another edge; trying again until it is gone", "instance", r.opts.Key, "error", err)
	case rejected:
		r.opts.Log.Error("edge rejects the instance; trying again", "instance", r.opts.Key, "error", err)
	default:
		r.opts.Log.Warn("no edge accepts the instance; trying again", "instance", r.opts.Key, "error", err)
	}
}

// heartbeatInterval returns the time between two heartbeats.
func (r *Registrar) heartbeatInterval() time.Duration { return jitter(r.opts.ttl() / beatsPerTTL) }

// jitter shortens a pause by up to a tenth, so that instances that started
// together do not stay in step.
func jitter(d time.Duration) time.Duration {
	return d - rand.N(d/10+1)
}
