package chaos

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/grayfed/grayfed/chaos/report"
)

// tick is the interval of progress updates and budget checks.
const tick = 200 * time.Millisecond

// errBudget ends a run that has used up its error budget.
var errBudget = errors.New("the error budget is exhausted")

// liveCounts counts requests while a run is in progress.
type liveCounts struct {
	mu          sync.Mutex
	lost, wrong int // of requests that entered surviving edges
	latencies   []time.Duration
}

// add counts a request that is complete.
func (c *liveCounts) add(o *outcome, lost [][]span) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.latencies = append(c.latencies, o.latency())
	switch {
	case o.wrong != "":
		c.wrong++
	case o.failure != "" && !inDeadEdge(o, lost):
		c.lost++
	}
}

// take returns the counts, and the latencies since the last call.
func (c *liveCounts) take() (lost, wrong int, latencies []time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	latencies = c.latencies
	c.latencies = make([]time.Duration, 0, len(latencies))
	return c.lost, c.wrong, latencies
}

// checkBudget returns errBudget if more than percent of the planned requests have failed
// or reached a wrong version.
func (c *liveCounts) checkBudget(percent float64, planned int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := c.lost + c.wrong; float64(n) > percent/100*float64(planned) {
		return fmt.Errorf("%w: %d of %d requests lost or answered by a wrong version, allowed %g%%", errBudget, n, planned, percent)
	}
	return nil
}

// follow shows the progress until ctx ends, or returns errBudget.
func (c *liveCounts) follow(ctx context.Context, r *runner, line *timeline, out *progressWriter, planned int) error {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		lost, wrong, latencies := c.take()
		slices.Sort(latencies)
		now := report.Live{
			Elapsed: line.now(), Of: r.drill.Load.Duration, Rate: float64(len(latencies)) / tick.Seconds(),
			P50: quantile(latencies, 0.5), P99: quantile(latencies, 0.99), Lost: lost, Wrong: wrong, Faults: line.activeFaults(),
		}
		out.enqueueIfIdle(func() { r.options.Progress.Update(now) })
		if err := c.checkBudget(r.drill.Budget, planned); err != nil {
			return err
		}
	}
}
