package fault

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"

	"github.com/grayfed/grayfed/federation/guard"
)

// newKill kills processes. Reverting restarts them.
func newKill(b *builder) *plan { return b.kill("kill ", b.parts()) }

// newSubsetCrash kills the instances of a subset, so that they cannot deregister.
func newSubsetCrash(b *builder) *plan { return b.kill("crash ", b.parts()) }

// newEtcdGone kills every etcd member.
func newEtcdGone(b *builder) *plan { return b.kill("kill all of etcd: ", b.partsNamed("etcd")) }

// newConsulGone kills every Consul server.
func newConsulGone(b *builder) *plan { return b.kill("kill all of Consul: ", b.partsNamed("consul")) }

func (b *builder) kill(name string, parts []string) *plan {
	down := &stoppedParts{processes: b.processes()}
	return &plan{name: name + list(parts), effect: down.effect, do: func(ctx context.Context, u *undo) error {
		u.push("restart", down.start)
		return down.stop(ctx, parts, syscall.SIGKILL)
	}}
}

// newEtcdLeaderKill kills the member that leads etcd at the time of injection.
func newEtcdLeaderKill(b *builder) *plan {
	b.partsNamed("etcd") // the target must have some
	etcd := need[Leader](b, "way to find etcd's leader")
	down := &stoppedParts{processes: b.processes()}
	return &plan{name: "kill etcd's leader", effect: down.effect, do: func(ctx context.Context, u *undo) error {
		leader, err := etcd.EtcdLeader(ctx)
		if err != nil {
			return fmt.Errorf("find etcd's leader: %w", err)
		}
		u.push("restart", down.start)
		return down.stop(ctx, []string{leader}, syscall.SIGKILL)
	}}
}

// newRestart stops processes gracefully and starts them after a delay. There is something
// to revert only if that fails.
func newRestart(b *builder) *plan {
	parts, down := b.parts(), &stoppedParts{processes: b.processes()}
	return &plan{name: "restart " + list(parts), do: func(ctx context.Context, u *undo) error {
		u.push("restart", down.start)
		if err := down.stop(ctx, parts, syscall.SIGTERM); err != nil {
			return err
		}
		if err := pause(ctx, b.Delay); err != nil {
			return err
		}
		return down.start(ctx)
	}}
}

// stoppedParts holds the parts that a fault has stopped and not yet restarted.
type stoppedParts struct {
	processes Processes
	parts     []string
}

// stop signals all parts at once and waits until they have exited. A part that had
// exited before is an error, and will not be restarted.
func (d *stoppedParts) stop(ctx context.Context, parts []string, signal syscall.Signal) error {
	var errs []error
	first := len(d.parts)
	for _, part := range parts {
		if err := d.processes.Signal(part, signal); err != nil {
			errs = append(errs, fmt.Errorf("stop %s: %w", part, err))
			continue
		}
		d.parts = append(d.parts, part)
	}
	for _, part := range d.parts[first:] {
		errs = append(errs, d.awaitExit(ctx, part))
	}
	return errors.Join(errs...)
}

func (d *stoppedParts) awaitExit(ctx context.Context, part string) error {
	for {
		err := d.processes.Signal(part, 0)
		if errors.Is(err, os.ErrProcessDone) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("check whether %s has exited: %w", part, err)
		}
		if err := pause(ctx, pollInterval); err != nil {
			return fmt.Errorf("wait for %s to exit: %w", part, err)
		}
	}
}

// effect checks that nothing else has restarted a part.
func (d *stoppedParts) effect(context.Context) error {
	for _, part := range d.parts {
		switch err := d.processes.Signal(part, 0); {
		case err == nil:
			return fmt.Errorf("%s is running: something else restarted it", part)
		case !errors.Is(err, os.ErrProcessDone):
			return fmt.Errorf("check whether %s has exited: %w", part, err)
		}
	}
	return nil
}

// start starts all parts concurrently, because the members of a quorum wait for each
// other. It keeps the parts that fail for the next call.
func (d *stoppedParts) start(ctx context.Context) error {
	failed := make([]error, len(d.parts))
	var starting sync.WaitGroup
	for n, part := range d.parts {
		starting.Go(func() {
			failed[n] = guard.Do(func() error {
				if err := d.awaitExit(ctx, part); err != nil {
					return err
				}
				return d.processes.Start(ctx, part)
			})
		})
	}
	starting.Wait()
	var left []string
	for n, part := range d.parts {
		if failed[n] != nil {
			left = append(left, part)
			failed[n] = fmt.Errorf("start %s: %w", part, failed[n])
		}
	}
	d.parts = left
	return errors.Join(failed...)
}
