package fault

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/guard"
)

const (
	// stormService is the service of the storm's instances. No route leads to it.
	stormService = "drill-registration-storm"
	// stormAddress is private, so edges accept it by default, and is most likely unused.
	stormAddress = "10.255.255.254:9"
	// stormWorkers limits the calls in flight.
	stormWorkers = 16
)

// newRegistrationStorm registers instances at a fixed rate, with each edge in turn, and
// sends their heartbeats. Reverting deregisters them. The storm continues when edges
// reject calls or are slow. Only a failure of a zone's first registration stops it.
func newRegistrationStorm(b *builder) *plan { return b.storm(api.DefaultTTL) }

func (b *builder) storm(ttl time.Duration) *plan {
	clients, zones := need[Clients](b, "API"), b.zones()
	if b.Rate > maxRate {
		b.fail("rate is %d registrations/s, allowed at most %d", b.Rate, maxRate)
	}
	name := fmt.Sprintf("register %d instances, %d a second, in %s", b.Count, b.Rate, list(zones))
	var s *storm // of the latest injection
	effect := func(ctx context.Context) error { return s.effect(ctx) }
	return &plan{name: name, effect: effect, do: func(ctx context.Context, u *undo) error {
		s = &storm{zones: zones, id: time.Now().UnixNano(), ttl: ttl, count: b.Count}
		for _, zone := range zones {
			edge, err := clients.Client(zone)
			if err != nil {
				return err
			}
			s.edges = append(s.edges, edge)
		}
		u.push("deregister the storm's instances", s.stop)
		return s.start(ctx, b.Rate)
	}}
}

// storm is a running registration storm. Instance n belongs to edge n modulo the number
// of edges, and to worker n modulo stormWorkers.
type storm struct {
	zones []string
	edges []*api.Client
	id    int64 // makes instance ids unique across storms
	ttl   time.Duration
	count int // of instances

	cancel  context.CancelFunc
	workers sync.WaitGroup
	tried   [stormWorkers][]int // instances that may be registered; owned by the worker while it runs

	registered atomic.Int64 // instances whose last call succeeded
	firstError atomic.Pointer[error]
	crashed    atomic.Pointer[error] // the panic of a worker
}

func (s *storm) key(n int) federation.Key {
	return federation.Key{Service: stormService, ID: fmt.Sprintf("storm-%x-%d", s.id, n)}
}

func (s *storm) edge(n int) *api.Client { return s.edges[n%len(s.edges)] }

func (s *storm) register(ctx context.Context, n int) error {
	ttl := federation.Duration(s.ttl)
	_, err := s.edge(n).Register(ctx, s.key(n), api.Registration{
		Zone: s.zones[n%len(s.zones)], Address: stormAddress, Version: "v1", TTL: &ttl,
	}, api.WriteOptions{})
	return err
}

// start registers the first instance of each zone and starts the workers.
func (s *storm) start(ctx context.Context, rate int64) error {
	first := min(s.count, len(s.edges))
	for n := range first {
		s.tried[n%stormWorkers] = append(s.tried[n%stormWorkers], n)
		if err := s.register(ctx, n); err != nil {
			return fmt.Errorf("the storm's first registration in %s: %w", s.zones[n], err)
		}
		s.registered.Add(1)
	}
	// The storm lasts until it is reverted, whenever the context of Inject ends.
	ctx, s.cancel = context.WithCancel(context.WithoutCancel(ctx))
	began := time.Now()
	for w := range stormWorkers {
		var instances []stormInstance
		for n := w; n < s.count; n += stormWorkers {
			due := began.Add(time.Duration(int64(n) * int64(time.Second) / rate))
			instances = append(instances, stormInstance{n: n, due: due, tried: n < first, registered: n < first})
		}
		s.workers.Go(func() { s.runWorker(ctx, w, instances) })
	}
	return nil
}

// stormInstance is the state of one instance, with the time of its next call.
type stormInstance struct {
	n                 int
	due               time.Time
	tried, registered bool
}

// runWorker runs work and records a panic. The other workers continue.
func (s *storm) runWorker(ctx context.Context, worker int, instances []stormInstance) {
	if err := guard.Do(func() error { s.work(ctx, worker, instances); return nil }); err != nil {
		s.crashed.CompareAndSwap(nil, &err)
	}
}

// work makes the call that is due next, until ctx ends.
func (s *storm) work(ctx context.Context, worker int, instances []stormInstance) {
	for len(instances) > 0 {
		next := &instances[0]
		for n := range instances {
			if instances[n].due.Before(next.due) {
				next = &instances[n]
			}
		}
		if pause(ctx, time.Until(next.due)) != nil {
			return
		}
		if !next.tried {
			s.tried[worker] = append(s.tried[worker], next.n)
			next.tried = true
		}
		var err error
		if !next.registered {
			if err = s.register(ctx, next.n); err == nil {
				s.registered.Add(1)
			}
		} else if _, err = s.edge(next.n).Heartbeat(ctx, s.key(next.n)); err != nil {
			s.registered.Add(-1) // the edge may have forgotten it, so it registers again
		}
		if err != nil {
			s.firstError.CompareAndSwap(nil, &err)
		}
		next.registered, next.due = err == nil, time.Now().Add(s.ttl/3)
	}
}

// stormMinPercent is the share of instances that must be registered for the storm to
// count as effective. Edges may reject a few, or be slow.
const stormMinPercent = 90

// effect waits until enough instances are registered.
func (s *storm) effect(ctx context.Context) error {
	missing := await(ctx, pollInterval, func() error {
		registered := s.registered.Load()
		if s.crashed.Load() != nil || registered*100 >= int64(s.count)*stormMinPercent {
			return nil
		}
		err := fmt.Errorf("%d of %d instances were registered", registered, s.count)
		if first := s.firstError.Load(); first != nil {
			err = fmt.Errorf("%w; first error: %w", err, *first)
		}
		return err
	})
	if crashed := s.crashed.Load(); crashed != nil {
		return fmt.Errorf("a worker of the storm crashed: %w", *crashed)
	}
	return missing
}

// stop ends the storm and deregisters all instances that may be registered. The next
// call retries those that fail.
func (s *storm) stop(ctx context.Context) error {
	if s.cancel != nil {
		s.cancel()
		s.workers.Wait()
	}
	var failed [stormWorkers]error
	for w := range stormWorkers {
		s.workers.Go(func() { failed[w] = guard.Do(func() error { return s.clear(ctx, w) }) })
	}
	s.workers.Wait()
	for _, edge := range s.edges {
		edge.Close()
	}
	return errors.Join(failed[:]...)
}

// clear deregisters one worker's instances and returns the first error.
func (s *storm) clear(ctx context.Context, worker int) (first error) {
	s.tried[worker] = slices.DeleteFunc(s.tried[worker], func(n int) bool {
		err := s.deregister(ctx, n)
		first = cmp.Or(first, err)
		return err == nil
	})
	return first
}

// deregister asks the edge that registered n first, then the others.
func (s *storm) deregister(ctx context.Context, n int) error {
	var errs []error
	for other := range s.edges {
		_, err := s.edge(n+other).Deregister(ctx, s.key(n), api.WriteOptions{})
		if problem, ok := errors.AsType[*api.Problem](err); err == nil || ok && problem.Status == http.StatusNotFound {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
