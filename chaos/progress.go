package chaos

import (
	"fmt"
	"sync/atomic"

	"github.com/grayfed/grayfed/chaos/report"
)

// maxQueuedLines limits the output that waits for a blocked terminal.
const maxQueuedLines = 100

// progressWriter prints from its own goroutine, so that a blocked terminal (Ctrl-S,
// scrollback) cannot delay a revert.
type progressWriter struct {
	queue   chan func()
	dropped atomic.Int64 // because the queue was full
}

// enqueue queues a write, or drops it if the queue is full.
func (w *progressWriter) enqueue(do func()) {
	select {
	case w.queue <- do:
	default:
		w.dropped.Add(1)
	}
}

// enqueueIfIdle queues a status update unless other output waits: the next one replaces
// it.
func (w *progressWriter) enqueueIfIdle(do func()) {
	if len(w.queue) == 0 {
		w.enqueue(do)
	}
}

// run performs the queued writes until the queue is closed and empty.
func (w *progressWriter) run(progress *report.Progress) {
	for do := range w.queue {
		do()
	}
	if n := w.dropped.Load(); n > 0 {
		progress.Print(fmt.Sprintf("%d lines of output were dropped because the terminal was blocked", n))
	}
}
