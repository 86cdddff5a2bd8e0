package fault

import (
	"context"
	"errors"
	"os"
	"strings"
	"syscall"
	"time"
)

// newRollingUpgrade replaces one edge after another with another version of the program:
// it stops the edge gracefully, starts the new one, waits until that is ready, and
// pauses for the spec's delay. Reverting rolls them back likewise, in reverse order.
func newRollingUpgrade(b *builder) *plan {
	if len(b.Parts) == 0 {
		b.Parts = []string{"*/edge"}
	}
	processes, parts := b.processes(), b.parts()
	binaries, clients := need[Binaries](b, "replaceable binaries"), need[Clients](b, "API")
	if info, err := os.Stat(b.Binary); err != nil {
		b.fail("binary: %w", err)
	} else if !info.Mode().IsRegular() || info.Mode()&0o111 == 0 {
		b.fail("binary %s is not a program", b.Binary)
	}
	replace := func(ctx context.Context, u *undo, part string) error {
		up := &upgrade{part: part, down: stoppedParts{processes: processes}, binaries: binaries, clients: clients}
		if part != parts[0] {
			up.delay = b.Delay
			if err := pause(ctx, up.delay); err != nil {
				return err
			}
		}
		u.push("roll back "+part, up.rollBack)
		return up.to(ctx, b.Binary)
	}
	return &plan{name: "upgrade " + list(parts) + " to " + b.Binary, do: injectEach(parts, replace)}
}

// upgrade is the state of one part's upgrade.
type upgrade struct {
	part     string
	down     stoppedParts
	binaries Binaries
	clients  Clients
	delay    time.Duration // between this part and the previous one, also when rolling back
	replaced bool          // it was stopped, and may be running the other binary
	restored bool          // it was restarted with the target's own binary
}

func (p *upgrade) to(ctx context.Context, binary string) error {
	if err := p.binaries.SetBinary(p.part, binary); err != nil {
		return err
	}
	if err := p.down.stop(ctx, []string{p.part}, syscall.SIGTERM); err != nil {
		p.replaced = len(p.down.parts) > 0
		return err
	}
	p.replaced = true
	if err := p.down.start(ctx); err != nil {
		return err
	}
	return p.ready(ctx)
}

func (p *upgrade) rollBack(ctx context.Context) error {
	if err := p.binaries.SetBinary(p.part, ""); err != nil {
		return err
	}
	if !p.replaced {
		return nil
	}
	if !p.restored {
		if len(p.down.parts) == 0 {
			err := p.down.stop(ctx, []string{p.part}, syscall.SIGTERM)
			if errors.Is(err, os.ErrProcessDone) { // the other program has crashed
				p.down.parts, err = []string{p.part}, nil
			}
			if err != nil {
				return err
			}
		}
		if err := p.down.start(ctx); err != nil {
			return err
		}
		p.restored = true
	}
	if err := p.ready(ctx); err != nil {
		return err
	}
	return pause(ctx, p.delay)
}

// ready waits until an edge reports that it is ready. Other parts are ready once they
// listen.
func (p *upgrade) ready(ctx context.Context) error {
	zone, ok := strings.CutSuffix(p.part, "/edge")
	if !ok {
		return nil
	}
	edge, err := p.clients.Client(zone)
	if err != nil {
		return err
	}
	defer edge.Close()
	return await(ctx, pollInterval, func() error { return edge.Ready(ctx) })
}
