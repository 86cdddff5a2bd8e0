package edge

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
)

// stops is a stack of named functions that undo what was opened or started.
type stops []namedStop

type namedStop struct {
	name string
	stop func() error
}

func (s *stops) push(name string, stop func() error) {
	*s = append(*s, namedStop{name, stop})
}

// run calls all functions, the latest first, and joins their errors.
func (s *stops) run() error {
	var errs []error
	for _, next := range slices.Backward(*s) {
		if err := next.stop(); err != nil {
			errs = append(errs, fmt.Errorf("stop %s: %w", next.name, err))
		}
	}
	*s = nil
	return errors.Join(errs...)
}

// group runs the components of an edge. The first error cancels failed and becomes its cause.
type group struct {
	failed context.Context
	cancel context.CancelCauseFunc
}

func newGroup(ctx context.Context) *group {
	failed, cancel := context.WithCancelCause(ctx)
	return &group{failed: failed, cancel: cancel}
}

// start runs a component and pushes the function that stops it. A component may return early. If it
// returns an error, the edge stops.
func (g *group) start(stops *stops, name string, run func(context.Context) error) {
	// Not derived from the edge's context, because components must stop in order.
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	var err error
	wg.Go(func() {
		err = run(ctx)
		if err != nil && ctx.Err() == nil {
			g.cancel(fmt.Errorf("%s: %w", name, err))
		}
	})
	stops.push(name, func() error {
		cancel()
		wg.Wait()
		if errors.Is(err, context.Canceled) || errors.Is(context.Cause(g.failed), err) {
			return nil // stopped on request, or already reported as the cause
		}
		return err
	})
}
