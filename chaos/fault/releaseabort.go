package fault

import (
	"context"

	"github.com/grayfed/grayfed/federation/rollout"
)

// newReleaseAbort aborts the drills' release at the edges of some zones, as an operator would.
func newReleaseAbort(b *builder) *plan {
	zones, clients := b.zones(), need[Clients](b, "API of the edges")
	return &plan{name: "abort the release at " + list(zones), do: injectEach(zones, func(ctx context.Context, u *undo, zone string) error {
		// An abort is final. The empty step marks the fault as injected.
		u.push("keep the abort", func(context.Context) error { return nil })
		return commandRelease(ctx, clients, zone, rollout.CommandAbort)
	})}
}
