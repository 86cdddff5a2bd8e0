package fault

import (
	"context"
	"fmt"
)

// newSubsetErrors makes instances fail a share of their requests.
func newSubsetErrors(b *builder) *plan { return b.misbehave(fmt.Sprintf("%d%% errors: ", b.Percent)) }

// newSubsetSlow delays the responses of instances.
func newSubsetSlow(b *builder) *plan { return b.misbehave(fmt.Sprintf("%s slower: ", b.Delay)) }

// misbehave returns a fault that sets the error rate and the delay of instances. Two such
// faults on one instance overwrite each other.
func (b *builder) misbehave(name string) *plan {
	parts, instances := b.parts(), need[Instances](b, "instances that can simulate errors and delays")
	return &plan{name: name + list(parts), do: injectEach(parts, func(ctx context.Context, u *undo, part string) error {
		u.push("reset "+part, func(ctx context.Context) error { return instances.Behave(ctx, part, 0, 0) })
		return instances.Behave(ctx, part, b.Percent, b.Delay)
	})}
}
