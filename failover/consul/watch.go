package consul

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/grayfed/grayfed/federation/wait"
)

const (
	// watchWait is the wait time of a blocking query, and so how often a leader is confirmed.
	watchWait = 500 * time.Millisecond
	// watchTimeout limits a query. An agent would wait 7 s for a leader (rpc_hold_timeout), but the
	// next query may find one sooner.
	watchTimeout = watchWait + 1500*time.Millisecond
	// watchPause separates two queries, so that constant changes do not keep the edge busy.
	watchPause = 20 * time.Millisecond
	// The backoff after a failure.
	watchRetryMin, watchRetryMax = 100 * time.Millisecond, time.Second
	// The time for a published entry to become visible before it is published again. It doubles
	// while that does not help, for example with a token that cannot read the entry.
	minGrace, maxGrace = time.Second, 30 * time.Second
)

var errNoLeader = errors.New("there is no leader")

// watch reads the entries of all edges until ctx ends.
func (p *Publisher) watch(ctx context.Context) {
	backoff := wait.Backoff{First: watchRetryMin, Max: watchRetryMax}
	w := watcher{publisher: p, grace: minGrace}
	var index uint64
	for ctx.Err() == nil {
		asked := time.Now()
		found, reached, err := p.query(ctx, index)
		if err != nil {
			index = 0
			if p.record(ctx, &p.watchErr, err) {
				p.opts.Log.Warn("entries cannot be read from Consul", "service", p.opts.Service, "error", err)
			}
			backoff.Sleep(ctx)
			continue
		}
		backoff.Reset()
		if p.record(ctx, &p.watchErr, nil) {
			p.opts.Log.Info("entries are read from Consul again", "service", p.opts.Service)
		}
		// The index goes backwards when the servers are restored from a snapshot.
		if reached < index {
			reached = 0
		}
		index = reached
		w.handle(found, asked)
		wait.Sleep(ctx, watchPause)
	}
}

// query does a consistent blocking read of the service, and returns the new index.
func (p *Publisher) query(ctx context.Context, index uint64) ([]serviceHealth, uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, watchTimeout)
	defer cancel()
	options := &api.QueryOptions{
		RequireConsistent: true, WaitIndex: index, WaitTime: watchWait,
		// Since version 1.10, agents answer blocking queries from a local copy and ignore the
		// requested consistency, unless the query sorts by distance.
		Near: "_agent",
	}
	var found []serviceHealth
	meta, err := p.client.Raw().Query("/v1/health/service/"+p.opts.Service, &found, options.WithContext(ctx))
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok { // its text blames the request
		err = fmt.Errorf("the response is larger than %d MiB", maxResponseBytes>>20)
	}
	if err == nil && !meta.KnownLeader {
		err = errNoLeader
	}
	if err != nil {
		return nil, 0, fmt.Errorf("read service %s from a leader: %w", p.opts.Service, err)
	}
	return found, meta.LastIndex, nil
}

// watcher checks the results of queries. Only the goroutine of watch uses it.
type watcher struct {
	publisher *Publisher
	logged    map[string]struct{} // the rejections of the last result
	grace     time.Duration
	corrected bool // since the published entry was last seen
}

// handle turns the result of a query that was sent at asked into the current view.
func (w *watcher) handle(found []serviceHealth, asked time.Time) {
	p := w.publisher
	entries, rejected := decode(p.opts.Service, found)
	w.logRejected(rejected)
	w.verify(found, asked)
	view := View{Entries: entries, Confirmed: asked}
	p.mu.Lock()
	p.view = view
	p.mu.Unlock()
	if p.opts.OnView != nil {
		p.opts.OnView(view)
	}
}

// logRejected counts new rejections and logs them in one line, since there may be a thousand.
func (w *watcher) logRejected(rejected []rejection) {
	before := w.logged
	w.logged = make(map[string]struct{}, len(rejected))
	var fresh []rejection
	for _, r := range rejected {
		text := r.where + r.err.Error()
		if _, old := before[text]; !old {
			fresh = append(fresh, r)
		}
		w.logged[text] = struct{}{}
	}
	if len(fresh) == 0 {
		return
	}
	w.publisher.counters.rejected.Add(uint64(len(fresh)))
	w.publisher.opts.Log.Warn("ignoring invalid entries in Consul",
		"count", len(fresh), "example", fresh[0].where, "error", fresh[0].err)
}

// verify triggers a new registration if somebody has changed or removed this edge's entry.
func (w *watcher) verify(found []serviceHealth, asked time.Time) {
	p := w.publisher
	published := p.published.Load()
	if published == nil {
		return
	}
	for i := range found {
		if found[i].Service.ID == p.id && p.opts.matches(&found[i], published) {
			w.grace, w.corrected = minGrace, false
			return
		}
	}
	if asked.Sub(published.changed) < w.grace {
		return // it may be on its way
	}
	p.counters.corrections.Add(1)
	if !w.corrected {
		p.opts.Log.Warn("entry in Consul differs from the published one, publishing it again", "service", p.id)
	}
	w.corrected = true
	w.grace = min(2*w.grace, maxGrace)
	p.tampered.Store(true)
	wait.Wake(p.changed)
}
