package edge

import (
	"os"
	"strings"
	"sync"
	"time"
)

// clockInterval is how often an offset clock reads its file.
const clockInterval = 100 * time.Millisecond

// OffsetClock returns a wall clock that is shifted by the duration in a file, such as "+1h" or
// "-30s". The file may change at any time. If it is missing or invalid, the offset is 0. Drills use
// this to make a clock jump. The clock is safe for concurrent use.
func OffsetClock(file string) func() time.Time {
	var mu sync.Mutex
	var lastRead time.Time   // guarded by mu
	var offset time.Duration // guarded by mu
	return func() time.Time {
		now := time.Now()
		mu.Lock()
		defer mu.Unlock()
		if now.Sub(lastRead) >= clockInterval {
			data, _ := os.ReadFile(file)
			offset, _ = time.ParseDuration(strings.TrimSpace(string(data))) // 0 after an error
			lastRead = now
		}
		// Round drops the monotonic reading, which a real jump would not move.
		return now.Round(0).Add(offset)
	}
}
