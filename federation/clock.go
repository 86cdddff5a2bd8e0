package federation

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"sync"
)

// clockBlock is how many ticks are reserved on disk at a time: ten minutes' worth at 100
// writes a second. A crash skips the rest of a block, which is harmless, because stamps only
// need to grow.
const clockBlock = 1 << 16

// maxWitnessed is the latest time accepted from others. No edge reaches a later one, and a
// clock that continued from there could wrap around.
const maxWitnessed = 1 << 63

// ErrClockJump is wrapped by the error of [Clock.WitnessBounded].
var ErrClockJump = errors.New("implausible clock jump")

// Clock is an edge's Lamport clock. Its high-water mark is on disk before a
// stamp above it is given out, so an edge that restarts without etcd never
// mints a stamp twice. It is safe for concurrent use. A stalled disk
// delays only Tick, and only when the stamps that Run has reserved are used up.
type Clock struct {
	origin string
	path   string        // "" keeps the mark in memory only
	low    chan struct{} // 1-buffered: few reserved stamps are left

	storing sync.Mutex // held while the mark is written; taken before mu

	mu       sync.Mutex
	now      uint64 // mu
	reserved uint64 // mu; stamps up to here may be minted without a write
}

// OpenClock returns the clock of the edge with the id origin. It continues above the
// high-water mark in the file at path, which is created when needed. An empty path keeps the
// mark in memory. A file without a valid number is an error, because starting from zero could
// mint a stamp twice.
func OpenClock(origin, path string) (*Clock, error) {
	c := &Clock{origin: origin, path: path, low: make(chan struct{}, 1)}
	if path == "" {
		return c, nil
	}
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return c, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read clock's high-water mark: %w", err)
	}
	mark, err := strconv.ParseUint(strings.TrimSpace(string(data)), 10, 64)
	if err != nil {
		return nil, fmt.Errorf("clock's high-water mark in %s: %w", path, err)
	}
	c.now, c.reserved = mark, mark
	return c, nil
}

// Run reserves stamps in advance until ctx ends, and returns nil. If reserving fails, the
// first Tick without a reserved stamp returns the error.
func (c *Clock) Run(ctx context.Context) error {
	for {
		_ = c.reserve()
		select {
		case <-ctx.Done():
			return nil
		case <-c.low:
		}
	}
}

// Tick mints the next stamp. It fails if the mark cannot be written.
func (c *Clock) Tick() (Stamp, error) {
	for {
		if stamp, ok := c.mint(); ok {
			return stamp, nil
		}
		if err := c.reserve(); err != nil {
			return Stamp{}, err
		}
	}
}

// mint returns the next stamp if it is reserved.
func (c *Clock) mint() (Stamp, bool) {
	c.mu.Lock()
	defer c.unlock()
	if c.now >= c.reserved {
		return Stamp{}, false
	}
	c.now++
	return Stamp{Lamport: c.now, Origin: c.origin}, true
}

// unlock unlocks mu, and wakes Run when it is time to reserve more.
func (c *Clock) unlock() {
	low := c.isLow()
	c.mu.Unlock()
	if low {
		select {
		case c.low <- struct{}{}:
		default:
		}
	}
}

// isLow reports whether less than half a block is reserved. The caller holds mu.
func (c *Clock) isLow() bool { return c.reserved < c.now+clockBlock/2 }

// Witness advances the clock to a time read from etcd. It ignores times above 2^63.
func (c *Clock) Witness(lamport uint64) {
	if lamport > maxWitnessed {
		return
	}
	c.mu.Lock()
	defer c.unlock()
	c.now = max(c.now, lamport)
}

// WitnessBounded advances the clock to a time from gossip or a replay. If the time is more
// than maxJump ahead, it returns an error that wraps [ErrClockJump]: one broken clock must not
// push all others to the end of the range.
func (c *Clock) WitnessBounded(lamport, maxJump uint64) error {
	c.mu.Lock()
	defer c.unlock()
	if lamport > maxWitnessed || lamport > c.now && lamport-c.now > maxJump {
		return fmt.Errorf("%w: from %d to %d, at most %d allowed", ErrClockJump, c.now, lamport, maxJump)
	}
	c.now = max(c.now, lamport)
	return nil
}

// Now returns the highest time minted or witnessed.
func (c *Clock) Now() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

// reserve writes a new mark, unless another goroutine has.
func (c *Clock) reserve() error {
	c.storing.Lock()
	defer c.storing.Unlock()
	c.mu.Lock()
	low, mark := c.isLow(), c.now+clockBlock
	c.mu.Unlock()
	if !low {
		return nil
	}
	if c.path != "" {
		if err := ReplaceFile(c.path, func(w io.Writer) error { _, err := fmt.Fprintln(w, mark); return err }); err != nil {
			return fmt.Errorf("reserve clock stamps up to %d: %w", mark, err)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reserved = mark
	return nil
}
