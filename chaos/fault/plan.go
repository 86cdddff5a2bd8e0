package fault

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/grayfed/grayfed/edge/api"
)

const (
	// effectTimeout limits the wait for an effect. Edges check their files at least once a second.
	effectTimeout    = 10 * time.Second
	pollInterval     = 20 * time.Millisecond
	edgePollInterval = 200 * time.Millisecond // longer, because edges carry the drill's load
)

// undo is the stack of steps that revert an injection. Push a step before a call that may
// take effect and still fail.
type undo struct {
	steps []step
}

type step struct {
	what string
	run  func(ctx context.Context) error
}

func (u *undo) push(what string, run func(ctx context.Context) error) {
	u.steps = append(u.steps, step{what, run})
}

// revert runs the steps from the last to the first, and keeps those that fail.
func (u *undo) revert(ctx context.Context) error {
	var failed []step
	var errs []error
	for _, s := range slices.Backward(u.steps) {
		if err := s.run(ctx); err != nil {
			failed = append(failed, s)
			errs = append(errs, fmt.Errorf("%s: %w", s.what, err))
		}
	}
	slices.Reverse(failed)
	u.steps = failed
	return errors.Join(errs...)
}

// plan implements Fault for all built-in kinds.
type plan struct {
	name   string
	do     func(ctx context.Context, u *undo) error
	effect func(ctx context.Context) error // nil if the effect cannot be verified
	undo   undo
}

var _ Effective = (*plan)(nil)

func (p *plan) String() string { return p.name }

func (p *plan) Inject(ctx context.Context) error {
	if len(p.undo.steps) > 0 {
		return errors.New("the fault is already injected")
	}
	return p.do(ctx, &p.undo)
}

func (p *plan) Revert(ctx context.Context) error { return p.undo.revert(ctx) }

// Effect implements [Effective]. It returns nil if the target cannot verify the effect.
func (p *plan) Effect(ctx context.Context) error {
	if len(p.undo.steps) == 0 {
		return errors.New("the fault is not injected")
	}
	if p.effect == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, effectTimeout)
	defer cancel()
	return p.effect(ctx)
}

// injectEach returns an injection that handles the items in order, up to the first error.
func injectEach[T any](items []T, inject func(context.Context, *undo, T) error) func(context.Context, *undo) error {
	return func(ctx context.Context, u *undo) error { return each(ctx, u, items, inject) }
}

// checkEach returns an effect that checks every item, or nil if the target lacks capability C.
func checkEach[C, T any](b *builder, items []T, check func(context.Context, C, T) error) func(context.Context) error {
	capability, ok := b.target.(C)
	if !ok {
		return nil
	}
	return func(ctx context.Context) error { return each(ctx, capability, items, check) }
}

func each[A, T any](ctx context.Context, arg A, items []T, do func(context.Context, A, T) error) error {
	for _, item := range items {
		if err := do(ctx, arg, item); err != nil {
			return fmt.Errorf("%v: %w", item, err)
		}
	}
	return nil
}

// checkEdges returns an effect that waits until the status of each zone's edge passes check.
func (b *builder) checkEdges(zones []string, check func(*api.Federation) error) func(context.Context) error {
	return checkEach(b, zones, func(ctx context.Context, clients Clients, zone string) error {
		edge, err := clients.Client(zone)
		if err != nil {
			return err
		}
		defer edge.Close()
		return await(ctx, edgePollInterval, func() error {
			status, err := edge.Federation(ctx)
			if err != nil {
				return err
			}
			return check(status)
		})
	})
}

// await polls until check passes. If ctx ends first, it returns the last error.
func await(ctx context.Context, every time.Duration, check func() error) (last error) {
	for {
		err := check()
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil { // an error that the end of ctx caused says less
			last = err
		}
		if pause(ctx, every) != nil {
			return last
		}
	}
}

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
