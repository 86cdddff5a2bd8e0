package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	applyGoal      = 100 * time.Millisecond // p99
	applyLargeGoal = 250 * time.Millisecond // p99
	// loadConnections is the number of connections to each edge.
	loadConnections = 16
	floorKey        = "/peerbench/floor"
)

// applyForm is one way to apply a change.
type applyForm struct {
	name string
	args []string
}

var (
	wholeFolder = applyForm{"all files", []string{"-f", documentsFolder, "--prune"}}
	oneFile     = applyForm{"one file", []string{"-f", probeFile}}
)

func (b *bench) applySmall(ctx context.Context, r *report) error {
	return b.measureApplies(ctx, r, smallRoutes, applyGoal, wholeFolder)
}

func (b *bench) applyLarge(ctx context.Context, r *report) error {
	return b.measureApplies(ctx, r, b.Routes, applyLargeGoal, wholeFolder, oneFile)
}

// measureApplies measures the time from the start of grayfed apply until the data ports of three
// edges under load serve one changed route.
func (b *bench) measureApplies(ctx context.Context, r *report, routes int, goal time.Duration, forms ...applyForm) error {
	return b.inGroup(func(g *group) error {
		s, err := b.startSite(ctx, g, 1, routes)
		if err != nil {
			return err
		}
		etcd, err := clientv3.New(clientv3.Config{Endpoints: []string{s.members[0].client}, Logger: zap.NewNop()})
		if err != nil {
			return fmt.Errorf("connect to etcd: %w", err)
		}
		defer etcd.Close()
		first, err := s.applyNext(ctx, wholeFolder.args...)
		if err != nil {
			return fmt.Errorf("first import: %w", err)
		}
		r.figure(fmt.Sprintf("first import of %d routes, without load", len(s.paths)), ms(first.served), "ms")

		stop := s.startLoad(ctx, func(ctx context.Context, c *client, _ int) error {
			if rand.N(4) == 0 {
				return c.expectBody(ctx, probePath, "")
			}
			return c.expectBody(ctx, s.paths[rand.N(len(s.paths))], "")
		})
		t := r.table(spreadColumns...)
		for _, form := range forms {
			b.logf("%d changes among %d routes, %s", b.Changes, len(s.paths), form.name)
			var series applySeries
			if series, err = s.measureForm(ctx, etcd, form); err != nil {
				break
			}
			r.addApplies(t, form.name, series, goal)
		}
		r.addTraffic(stop())
		r.note("load: %d GET requests/s in all over %d connections to each edge, a quarter to the changing route, the rest to random ones", b.Rate, loadConnections)
		r.note("%d services with one instance each; 4 of 10 routes have filters; one etcd member with fsync", len(s.paths)/routesPerService)
		r.note("each change sets a response header of one route, and every second one also its methods")
		r.note("each apply starts when the last has exited; the edges take turns in receiving it, and are polled with pauses of %v", probeInterval)
		r.note("floor: grayfed version from start to exit, then one write to etcd until a watch sees it, after each change")
		return err
	})
}

// applySeries holds the measurements of all changes in one form.
type applySeries struct {
	served, exited, floor []time.Duration
	edgeCPU               time.Duration // of all edges, including the load
	written               int           // bytes of keys and values
}

func (s *site) measureForm(ctx context.Context, etcd *clientv3.Client, form applyForm) (series applySeries, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	start, err := etcd.Put(ctx, floorKey, "")
	if err != nil {
		return series, fmt.Errorf("write to etcd: %w", err)
	}
	watch := etcd.Watch(ctx, floorKey, clientv3.WithRev(start.Header.Revision+1))
	before, beforeErr := readUsage("/proc")
	var last int64
	for range s.Changes {
		a, err := s.applyNext(ctx, form.args...)
		if err != nil {
			return series, fmt.Errorf("change %d: %w", s.change, err)
		}
		began := time.Now()
		if last, err = s.runFloor(ctx, etcd, watch); err != nil {
			return series, fmt.Errorf("measure the floor: %w", err)
		}
		series.floor = append(series.floor, time.Since(began))
		series.served, series.exited = append(series.served, a.served), append(series.exited, a.exited)
	}
	after, afterErr := readUsage("/proc")
	for _, e := range s.edges {
		series.edgeCPU += after[e.pid].CPU - before[e.pid].CPU
	}
	series.written, err = bytesWritten(ctx, etcd, start.Header.Revision, last)
	return series, errors.Join(err, beforeErr, afterErr)
}

// runFloor does the least that any apply must do: it starts the program, writes to etcd, and waits
// until a watch of floorKey has the write. It returns the revision of the write.
func (s *site) runFloor(ctx context.Context, etcd *clientv3.Client, watch clientv3.WatchChan) (int64, error) {
	if err := s.run(ctx, peerGrayfed, "version"); err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	put, err := etcd.Put(ctx, floorKey, "")
	if err != nil {
		return 0, err
	}
	select {
	case seen := <-watch:
		return put.Header.Revision, seen.Err()
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// bytesWritten returns the size of all keys and values that were written between two revisions,
// except those of the floor. It reads etcd's history, so it does not disturb the measurement.
func bytesWritten(ctx context.Context, etcd *clientv3.Client, after, before int64) (size int, err error) {
	ctx, cancel := context.WithTimeout(ctx, servedTimeout)
	defer cancel()
	for response := range etcd.Watch(ctx, "/", clientv3.WithPrefix(), clientv3.WithRev(after+1)) {
		for _, event := range response.Events {
			if event.Kv.ModRevision >= before {
				return size, nil
			} else if string(event.Kv.Key) != floorKey {
				size += len(event.Kv.Key) + len(event.Kv.Value)
			}
		}
		err = response.Err()
	}
	return 0, fmt.Errorf("read the history of etcd: %w", errors.Join(err, ctx.Err()))
}

// addApplies adds the rows and the figures of one form.
func (r *report) addApplies(t *table, name string, s applySeries, goal time.Duration) {
	t.addSpread(name+": served by all edges", s.served)
	t.addSpread("  apply has exited", s.exited)
	t.addSpread("  floor", s.floor)
	count := float64(len(s.served))
	r.figure(name+": served by all edges, p50", ms(percentile(s.served, 50)), "ms")
	r.goal(name+": served by all edges, p99", ms(percentile(s.served, 99)), ms(goal), "ms")
	for _, percent := range []int{50, 99} {
		r.figure(fmt.Sprintf("  ratio to the floor, p%d", percent), ms(percentile(s.served, percent))/ms(percentile(s.floor, percent)), "")
	}
	r.figure("  written to etcd per change", math.Round(float64(s.written)/count), "bytes")
	r.figure("  CPU time of all edges per change, with the load", ms(s.edgeCPU)/count, "ms")
}

// traffic is the result of the load.
type traffic struct {
	latencies []time.Duration // from when each request was due
	failures  map[string]int64
}

// sender sends one request of a load to the edge with the given index.
type sender func(ctx context.Context, c *client, edge int) error

// startLoad runs sendLoad until stop is called. stop may be called more than once.
func (s *site) startLoad(ctx context.Context, send sender) (stop func() traffic) {
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan traffic)
	go func() { result <- s.sendLoad(ctx, send) }()
	return sync.OnceValue(func() traffic {
		cancel()
		return <-result
	})
}

// sendLoad sends requests to all edges at a fixed rate, until ctx ends.
func (s *site) sendLoad(ctx context.Context, send sender) traffic {
	var mu sync.Mutex
	var running sync.WaitGroup
	t := traffic{failures: make(map[string]int64)}
	queues := make([]chan time.Time, len(s.edges))
	for n, e := range s.edges {
		queues[n] = make(chan time.Time, s.Rate)
		for range loadConnections {
			running.Go(func() {
				c := newClient(e.Address)
				defer c.close()
				for due := range queues[n] {
					err := send(context.WithoutCancel(ctx), c, n)
					mu.Lock()
					if t.latencies = append(t.latencies, time.Since(due)); err != nil {
						t.failures[e.Zone+": "+err.Error()]++
					}
					mu.Unlock()
				}
			})
		}
	}
	pace(ctx, math.MaxInt32, s.Rate, func(n int, due time.Time) { queues[n%len(queues)] <- due })
	for _, queue := range queues {
		close(queue)
	}
	running.Wait()
	return t
}

func (r *report) addTraffic(loads ...traffic) {
	t, failed := traffic{failures: make(map[string]int64)}, 0
	for _, load := range loads {
		t.latencies = append(t.latencies, load.latencies...)
		for reason, count := range load.failures {
			t.failures[reason] += count
			failed += int(count)
		}
	}
	r.requireNone(fmt.Sprintf("failed requests of %d", len(t.latencies)), failed)
	r.figure("latency of these requests, p99", ms(percentile(t.latencies, 99)), "ms")
	r.noteFailures(t.failures)
}

func (r *report) noteFailures(failures map[string]int64) {
	reasons := describeCounts("%d times %s", failures)
	for _, reason := range reasons[:min(len(reasons), 10)] {
		r.note("%s", reason)
	}
}
