package edge

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// openDataDir creates and locks the data folder, and reads the clock and the incarnation from it.
// Two edges that shared a folder would issue the same stamps.
func (e *Edge) openDataDir(context.Context) error {
	dir := e.bootstrap.DataDir
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return fmt.Errorf("make data folder (data_dir): %w", err)
	}
	lock, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_CREATE|os.O_RDWR, 0o640)
	if err != nil {
		return fmt.Errorf("open data folder (data_dir): %w", err)
	}
	e.opened.push("data folder", lock.Close)
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return fmt.Errorf("data folder %s is in use by another edge: %w; give each its own data_dir", dir, err)
	}
	if e.clock, err = federation.OpenClock(e.self.ID, filepath.Join(dir, "clock")); err != nil {
		return err
	}
	e.self.Incarnation, e.previousIncarnations, err = nextIncarnation(dir, e.now())
	return err
}

// keptIncarnations is how many incarnations are remembered. If an edge dies before it registers,
// etcd still has the registration of an earlier one.
const keptIncarnations = 8

// nextIncarnation returns a number higher than that of every earlier start: the time in
// milliseconds, or the last number plus one if the clock was set back. It also returns the earlier
// numbers. The folder's lock proves that those processes have ended.
func nextIncarnation(dir string, now time.Time) (next uint64, earlier []uint64, err error) {
	path := filepath.Join(dir, "incarnation")
	data, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, nil, fmt.Errorf("read incarnation: %w", err)
	}
	next = uint64(max(now.UnixMilli(), 1))
	for line := range strings.Lines(string(data)) {
		n, err := strconv.ParseUint(strings.TrimSpace(line), 10, 63)
		if err != nil {
			return 0, nil, fmt.Errorf("incarnation in %s: %w", path, err)
		}
		earlier = append(earlier, n)
		next = max(next, n+1)
	}
	var text strings.Builder
	for _, n := range append([]uint64{next}, earlier[:min(len(earlier), keptIncarnations-1)]...) {
		fmt.Fprintln(&text, n)
	}
	// The write need not be atomic: if a crash loses the numbers, the clock gives a higher one.
	if err := os.WriteFile(path, []byte(text.String()), 0o640); err != nil {
		return 0, nil, fmt.Errorf("write incarnation: %w", err)
	}
	return next, earlier, nil
}
