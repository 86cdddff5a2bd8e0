package chaos

import (
	"fmt"
	"sync/atomic"

	"github.com/grayfed/grayfed/chaos/report"
)

// maxQueuedLines bounds what waits to be told while nobody reads.
const maxQueuedLines = 100

// progressWriter tells how a run goes, by a goroutine of its own: a terminal that stands
// still (Ctrl-S, a screen that is scrolled back) keeps nothing from being reverted.
type progressWriter struct {
	queue   chan func()
	dropped atomic.Int64 // for want of room; run says how many
}

// enqueue has do called after what was said before.
func (t *progressWriter) enqueue(do func()) {
	select {
	case t.queue <- do:
	default:
		t.dropped.Add(1)
	}
}

// enqueueIfIdle is say of what the next one replaces: never while anything waits.
func (t *progressWriter) enqueueIfIdle(do func()) {
	if len(t.queue) == 0 {
		t.enqueue(do)
	}
}

// run returns when the queue is closed and all of it is told.
func (t *progressWriter) run(progress *report.Progress) {
	for do := range t.queue {
		do()
	}
	if n := t.dropped.Load(); n > 0 {
		progress.Print(fmt.Sprintf("%d lines are left out: nobody read them in time", n))
	}
}
