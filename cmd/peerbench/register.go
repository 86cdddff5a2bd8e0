package main

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	registerGoal = 30 * time.Millisecond // p99
	// registerTimeout is how long an edge may take to serve from a new instance.
	registerTimeout = 10 * time.Second
	pollInterval    = 500 * time.Microsecond
)

// registration holds the timings of one registration. They count from sent.
type registration struct {
	service  string
	sent     time.Time
	answered time.Duration
	served   [3]time.Duration // by each edge of threeZones; 0 if it never did
	err      error
}

// register measures the time from a registration until each of three edges has served a
// request from the new instance.
func (b *bench) register(ctx context.Context, r *report) error {
	r.note("each registration is the only instance of its service; edges are polled with pauses of %v", pollInterval)
	for _, home := range []int{0, 2} { // one edge of each region
		if err := b.inGroup(func(g *group) error {
			_, edges, err := b.startFederation(ctx, g, threeZones, setup{routes: serviceRoutes(b.Registrations)})
			if err != nil {
				return err
			}
			if err := awaitAll(ctx, edges, func(e *edge) error { return e.hasNoInstance(ctx) }); err != nil {
				return err
			}
			r.addRegistrations(edges[home].Zone, b.registerAt(ctx, r, edges[home], edges))
			return ctx.Err()
		}); err != nil {
			return err
		}
	}
	return nil
}

// hasNoInstance returns an error unless the edge answers 503 for the first service. That
// proves that it has its routes and does not answer 200 to everything.
func (e *edge) hasNoInstance(ctx context.Context) error {
	c := newClient(e.Address)
	defer c.close()
	r, err := c.do(ctx, http.MethodGet, "/"+serviceName(0)+"/x", "")
	if err == nil && r.status != http.StatusServiceUnavailable {
		err = fmt.Errorf("a service without instances got status %d, want 503: %.200s", r.status, r.body)
	}
	return err
}

// registerAt registers instances with home at a fixed rate, and polls all edges for them.
func (b *bench) registerAt(ctx context.Context, r *report, home *edge, edges []*edge) (list []*registration) {
	b.logf("%d registrations at the edge of %s, %d/s", b.Registrations, home.Zone, b.RegistrationRate)
	var running sync.WaitGroup
	queues := make([]chan *registration, len(edges))
	unexpected := make([]map[string]int64, len(edges))
	for n, e := range edges {
		queues[n] = make(chan *registration, b.Registrations)
		running.Go(func() { unexpected[n] = pollEdge(ctx, e.Address, n, queues[n]) })
	}
	pace(ctx, b.Registrations, b.RegistrationRate, func(n int, _ time.Time) {
		reg := &registration{service: serviceName(n), sent: time.Now()}
		list = append(list, reg)
		running.Go(func() {
			reg.err = home.register(ctx, reg.service, "i1", b.origins[0].address, stableRelease)
			reg.answered = time.Since(reg.sent)
		})
		for _, queue := range queues {
			queue <- reg
		}
	})
	for _, queue := range queues {
		close(queue)
	}
	running.Wait()
	for n, e := range edges {
		for _, text := range describeCounts("%d times %s", unexpected[n]) {
			r.note("registered at %s: polls of %s got %s", home.Zone, e.Zone, text)
		}
	}
	return list
}

// pollEdge requests each queued service until its instance answers, and then sets served[n].
// It returns how often it got something other than the instance's response or 503.
func pollEdge(ctx context.Context, address string, n int, queue <-chan *registration) map[string]int64 {
	c := newClient(address)
	defer c.close()
	unexpected := make(map[string]int64)
	finished := func(reg *registration) bool {
		switch r, err := c.do(ctx, http.MethodGet, "/"+reg.service+"/x", ""); {
		case err != nil:
			unexpected["no response"]++
		case r.status == http.StatusOK && r.header.Get("X-Origin") == stableRelease:
			reg.served[n] = time.Since(reg.sent)
			return true
		case r.status != http.StatusServiceUnavailable:
			unexpected[fmt.Sprint("status ", r.status)]++
		}
		return time.Since(reg.sent) >= registerTimeout || ctx.Err() != nil
	}
	for first := range queue {
		for pending := []*registration{first}; len(pending) > 0; pause(pollInterval) {
			for range len(queue) {
				pending = append(pending, <-queue)
			}
			pending = slices.DeleteFunc(pending, finished)
		}
	}
	return unexpected
}

// addRegistrations adds the table and the figures of the registrations at one zone's edge.
func (r *report) addRegistrations(zone string, list []*registration) {
	name := "registered at " + zone
	var answered, byAll []time.Duration
	var byEdge [3][]time.Duration
	unserved := 0.0
	for _, reg := range list {
		if reg.err != nil {
			r.Faults = append(r.Faults, fmt.Sprintf("%s: %s: %v", name, reg.service, reg.err))
			return
		}
		if slices.Contains(reg.served[:], 0) {
			unserved++
		}
		var last time.Duration
		for n, d := range reg.served {
			d = cmp.Or(d, registerTimeout)
			byEdge[n], last = append(byEdge[n], d), max(last, d)
		}
		answered, byAll = append(answered, reg.answered), append(byAll, last)
	}
	t := r.table(spreadColumns...)
	t.addSpread(name+": answered", answered)
	for n, values := range byEdge {
		t.addSpread("  served by "+threeZones[n].Zone, values)
	}
	t.addSpread("  served by all", byAll)
	r.goal(name+", served by all, p99", ms(percentile(byAll, 99)), ms(registerGoal), "ms")
	r.goal(fmt.Sprintf("%s, not served by all after %v", name, registerTimeout), unserved, 0, "")
}
