// Package observe writes the access log and the request metrics.
package observe

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/grayfed/grayfed/federation/wait"
)

const (
	// batchDelay is how long the first line of a batch waits for others, so that the writer
	// wakes a few times a second instead of once per request.
	batchDelay = 50 * time.Millisecond
	// wakeAt is how many lines wake the writer before that.
	wakeAt = 256
	// writeSize is about how many bytes go to the output at once.
	writeSize = 64 << 10
	// textPerLine is the average room for a line's strings in a full queue, in bytes.
	textPerLine = 1 << 10

	defaultQueue = 8192
	maxQueue     = 1_000_000
)

// AccessLogOptions configure an [AccessLog].
type AccessLogOptions struct {
	// Output gets whole lines, many with one Write, from one goroutine.
	Output io.Writer
	// Queue is how many lines, and KiB of their strings, may wait to be written, 1 to
	// 1,000,000. Defaults to 8192. Further lines are dropped and counted: a request never
	// waits for the log.
	Queue int
	// Query adds the query string. It often holds secrets (tokens, e-mail
	// addresses, signatures), so it is left out unless asked for.
	Query bool
	// Registerer gets the log's own metrics. Optional.
	Registerer prometheus.Registerer
}

func (o AccessLogOptions) validate() error {
	switch {
	case o.Output == nil:
		return fmt.Errorf("access log options: output is required")
	case o.Queue < 1 || o.Queue > maxQueue:
		return fmt.Errorf("access log options: queue %d: allowed 1 to %d lines", o.Queue, maxQueue)
	}
	return nil
}

// AccessLog writes one JSON line per request, off the request path.
// It is safe for concurrent use.
type AccessLog struct {
	output  io.Writer
	queue   int
	metrics logMetrics

	first chan struct{} // a batch got its first line
	many  chan struct{} // a batch has wakeAt lines

	mu      sync.Mutex
	filling *batch // guarded by mu
	writing int    // guarded by mu: lines taken out, but not yet written

	// Only the goroutine of Run uses the rest.
	spare   *batch
	encoder encoder
	lines   []byte
}

// NewAccessLog returns a log that queues lines. [AccessLog.Run] writes them.
func NewAccessLog(o AccessLogOptions) (*AccessLog, error) {
	o.Queue = cmp.Or(o.Queue, defaultQueue)
	if err := o.validate(); err != nil {
		return nil, err
	}
	metrics, err := newLogMetrics(o.Registerer)
	if err != nil {
		return nil, fmt.Errorf("register access log metrics: %w", err)
	}
	return &AccessLog{
		output:  o.Output,
		queue:   o.Queue,
		first:   make(chan struct{}, 1),
		many:    make(chan struct{}, 1),
		filling: &batch{},
		spare:   &batch{},
		encoder: encoder{query: o.Query},
		metrics: metrics,
	}, nil
}

// Log queues a copy of the record. It never blocks on the output.
func (l *AccessLog) Log(r *Record) {
	size := r.textSize()
	l.mu.Lock()
	waiting := len(l.filling.records) + l.writing
	if waiting >= l.queue || l.filling.size+size > l.queue*textPerLine {
		l.mu.Unlock()
		l.metrics.dropped.Inc()
		return
	}
	l.filling.add(r, size)
	n := len(l.filling.records)
	l.mu.Unlock()
	switch n {
	case 1:
		wait.Wake(l.first)
	case wakeAt:
		wait.Wake(l.many)
	}
}

// Run writes each line within 100 ms. When ctx ends, it writes the remaining lines and returns
// nil. Lines of a failed write are counted and lost. An output that blocks forever keeps Run
// from returning. Run must not be called concurrently.
func (l *AccessLog) Run(ctx context.Context) error {
	timer := time.NewTimer(batchDelay)
	defer timer.Stop()
	for wait.For(ctx, l.first) {
		timer.Reset(batchDelay)
		select {
		case <-ctx.Done():
		case <-l.many:
		case <-timer.C:
		}
		l.writeBatch()
	}
	l.writeBatch()
	return nil
}

// writeBatch writes the queued lines.
func (l *AccessLog) writeBatch() {
	l.mu.Lock()
	b := l.filling
	l.filling, l.writing = l.spare, len(b.records)
	l.mu.Unlock()
	encoded := 0
	for i := range b.records {
		l.lines = l.encoder.encode(l.lines, &b.records[i])
		encoded++
		if len(l.lines) >= writeSize || i == len(b.records)-1 {
			l.flush(encoded)
			encoded = 0
		}
	}
	b.reset()
	l.spare = b
	l.mu.Lock()
	l.writing = 0
	l.mu.Unlock()
}

// flush gives n whole lines to the output.
func (l *AccessLog) flush(n int) {
	data := l.lines
	accepted, err := l.output.Write(data)
	l.lines = data[:0]
	if err == nil {
		l.metrics.written.Add(float64(n))
		return
	}
	l.metrics.failed.Add(float64(n))
	if accepted > 0 && accepted < len(data) && data[accepted-1] != '\n' {
		l.lines = append(l.lines, '\n') // end the partial line, so that the next one is readable
	}
}
