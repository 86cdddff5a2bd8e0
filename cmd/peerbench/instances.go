package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
)

const (
	instanceServices = 10
	registerWorkers  = 64
	startGoal        = 2 * time.Second
	startTimeout     = 2 * time.Minute
	heapGoal         = 1000 // bytes per instance
)

// instances measures the start time and the memory of an edge that knows many instances.
func (b *bench) instances(ctx context.Context, r *report) error {
	r.note("%d instances in %d services, all in another zone, so the edge probes none", b.Instances, instanceServices)
	r.note("heap: go_memstats_heap_alloc_bytes right after a collection, minus that without instances; MB of 1,000,000 bytes")
	r.note("to time one update in a service of 10,000: make bench BENCH='BenchmarkCatalogUpdate|BenchmarkUpdate'")
	return b.inGroup(func(g *group) error { return b.measureInstances(ctx, g, r) })
}

func (b *bench) measureInstances(ctx context.Context, g *group, r *report) error {
	etcd, edges, err := b.startFederation(ctx, g, threeZones[:1], setup{routes: serviceRoutes(instanceServices)})
	if err != nil {
		return err
	}
	e := edges[0]
	heapBefore, before, err := b.footprint(ctx, e)
	if err != nil {
		return err
	}

	b.logf("registering %d instances", b.Instances)
	start := time.Now()
	if err := e.registerMany(ctx, b.Instances); err != nil {
		return err
	}
	took := time.Since(start).Seconds()
	if err := e.poll(ctx, 50*time.Millisecond, startTimeout, func() error { return e.knows(ctx, b.Instances) }); err != nil {
		return err
	}

	fromEtcd, err := b.restarts(ctx, g, e)
	if err != nil {
		return err
	}
	heapAfter, after, err := b.footprint(ctx, e)
	if err != nil {
		return err
	}
	e.stop() // on SIGTERM the edge writes its snapshot
	etcd.stop()
	fromSnapshot, err := b.restarts(ctx, g, e)
	if err != nil {
		return err
	}

	t, count := r.table(spreadColumns...), float64(b.Instances)
	t.addSpread("start to ready, from etcd", fromEtcd)
	t.addSpread("start to ready, etcd down", fromSnapshot)
	r.goal("start to ready from etcd, worst", ms(slices.Max(fromEtcd)), ms(startGoal), "ms")
	r.goal("start to ready with etcd down, worst", ms(slices.Max(fromSnapshot)), ms(startGoal), "ms")
	r.goal("heap per instance", (heapAfter-heapBefore)/count, heapGoal, "bytes")
	r.figure("RssAnon per instance", float64(after-before)/count, "bytes")
	r.figure("RssAnon without instances", mb(before), "MB")
	r.figure("RssAnon with all instances", mb(after), "MB")
	r.figure("time to register them", took, "s")
	r.figure("registrations per second", count/took, "")
	return nil
}

// registerMany registers count instances, spread evenly over the services.
func (e *edge) registerMany(ctx context.Context, count int) error {
	workers, ctx := errgroup.WithContext(ctx)
	for first := range registerWorkers {
		workers.Go(func() error {
			// A shared client would keep too few connections alive.
			c, err := api.NewClient(api.ClientOptions{URL: e.api.URL()})
			for n := first; n < count && err == nil; n += registerWorkers {
				service := serviceName(n % instanceServices)
				key := federation.Key{Service: service, ID: fmt.Sprintf("%s-i%05d", service, n/instanceServices)}
				_, err = c.Register(ctx, key, farInstance(n), api.WriteOptions{})
			}
			return err
		})
	}
	return workers.Wait()
}

// farInstance returns instance number n. It has no process, so it has no TTL and is in a zone
// that the edge does not probe.
func farInstance(n int) api.Registration {
	version := stableRelease
	if n/instanceServices%10 == 0 {
		version = canaryRelease
	}
	return api.Registration{Cluster: "far", Zone: "far", Region: "east", Version: version, TTL: new(federation.Duration),
		Address: fmt.Sprintf("10.%d.%d.%d:8080", n>>16, n>>8&0xff, n&0xff)}
}

// restarts kills and starts the edge once per round, and returns the times until it was
// ready. It is an error if the edge is ready before it knows all instances.
func (b *bench) restarts(ctx context.Context, g *group, e *edge) (took []time.Duration, err error) {
	for round := range b.Rounds {
		e.signal(syscall.SIGKILL)
		<-e.exited
		start := time.Now()
		if err := b.startEdge(g, e); err != nil {
			return nil, err
		}
		if err := e.poll(ctx, time.Millisecond, startTimeout, func() error { return e.api.Ready(ctx) }); err != nil {
			return nil, err
		}
		took = append(took, time.Since(start))
		b.logf("start %d/%d: ready after %v", round+1, b.Rounds, took[round].Round(time.Millisecond))
		if err := e.knows(ctx, b.Instances); err != nil {
			return nil, fmt.Errorf("ready, but %w", err)
		}
	}
	return took, nil
}

// footprint returns the edge's live heap and its RssAnon, in bytes.
func (b *bench) footprint(ctx context.Context, e *edge) (heap float64, anonymous int64, err error) {
	heap, heapErr := liveHeap(ctx, e.api.URL()+"/metrics")
	used, err := b.settledMemory(ctx, e.process)
	return heap, used.Anonymous, errors.Join(heapErr, err)
}

// liveHeap returns the lowest heap size of a Go program after its second garbage collection
// from now. The first may have started while work was in progress. The scrapes themselves
// create the garbage that triggers collections, a little at a time.
func liveHeap(ctx context.Context, url string) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute) // Go collects at least every two minutes
	defer cancel()
	c := &http.Client{Transport: &http.Transport{DisableCompression: true}} // gzip's buffers would count
	defer c.CloseIdleConnections()
	_, first, err := scrapeHeap(ctx, c, url)
	lowest := math.Inf(1)
	for cycles := first; err == nil && cycles < first+3; {
		var heap float64
		if heap, cycles, err = scrapeHeap(ctx, c, url); cycles >= first+2 {
			lowest = min(lowest, heap)
		}
	}
	return lowest, err
}

// scrapeHeap returns a Go program's heap size and its number of garbage collections.
func scrapeHeap(ctx context.Context, c *http.Client, url string) (heap, cycles float64, err error) {
	err = scrape(ctx, c, url, map[string]*float64{"go_memstats_heap_alloc_bytes": &heap, "go_gc_duration_seconds_count": &cycles})
	return heap, cycles, err
}

// scrape reads metrics without labels into values, by name.
func scrape(ctx context.Context, c *http.Client, url string, values map[string]*float64) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	r, err := c.Do(request)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	for name, into := range values {
		_, value, _ := strings.Cut("\n"+string(text), "\n"+name+" ")
		if _, scanErr := fmt.Sscan(value, into); scanErr != nil {
			err = errors.Join(err, fmt.Errorf("GET %s (%s): no value of %s", url, r.Status, name))
		}
	}
	return err
}
