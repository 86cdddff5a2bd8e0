// Package codec holds the parts that the HTTP/1 and HTTP/2 codecs share: the engine,
// the grammar of fields and targets, the reasons for rejecting a message, the options,
// and the code that opens and drains connections.
package codec

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/federation/guard"
)

// SweepInterval is the time between two ticks of an [Engine]. A deadline expires up to
// two ticks late, and never early.
const SweepInterval = 100 * time.Millisecond

// trimTicks is the number of ticks after which unused workers exit.
const trimTicks = 50

// Engine provides a coarse clock, a sweeper that enforces deadlines, buffers and worker
// goroutines. Any number of servers and transports of both protocols can share one.
//
// Engine time is the number of nanoseconds since Epoch. It is never 0, so a deadline
// of 0 means none.
type Engine struct {
	// OnPanic receives the panics of servers, transports and the sweeper. A panic ends at
	// most one request or connection. If it is nil, a panic ends the process. Set it before
	// the engine is used.
	OnPanic guard.Handler
	// Poison clears released buffers, so that tests find code that still reads them.
	Poison bool
	// Epoch is the start of engine time. It must not change once the engine is in use.
	Epoch time.Time

	now      atomic.Int64
	dateLine atomic.Pointer[string]
	buffers  [len(bufferSizes)]sync.Pool // of *Buffer

	// HTTP1Requests and HTTP2Requests pool the upstream requests of all transports.
	HTTP1Requests, HTTP2Requests sync.Pool
	// Buffered is the number of HTTP/2 body bytes that were received and not yet pulled.
	Buffered atomic.Int64
	workers  workers

	sweeping []Sweepable // memory that Tick reuses
	mu       sync.Mutex
	swept    []Sweepable // mu
}

// Sweepable is a connection or a pool with deadlines. It must embed [SweepEntry].
type Sweepable interface {
	// Sweep is called at each tick with the engine time. It must not block.
	Sweep(now int64)
	entry() *SweepEntry
}

// SweepEntry is the position of a [Sweepable] in the engine's list.
type SweepEntry struct{ index int }

func (s *SweepEntry) entry() *SweepEntry { return s } //nolint:unused // the codecs embed SweepEntry

// NewEngine returns an engine. No timeout fires until Run is called.
func NewEngine() *Engine {
	e := &Engine{Epoch: time.Now()}
	for class, size := range bufferSizes {
		e.buffers[class].New = func() any { return &Buffer{B: make([]byte, size), class: uint8(class)} }
	}
	e.Tick(e.Epoch)
	return e
}

// Run enforces deadlines until ctx ends. It then stops the workers and returns nil.
func (e *Engine) Run(ctx context.Context) error {
	ticker := time.NewTicker(SweepInterval)
	defer ticker.Stop()
	defer e.StopWorkers()
	for n := 1; ; n++ {
		select {
		case <-ctx.Done():
			return nil
		case now := <-ticker.C:
			e.Tick(now)
			if n%trimTicks == 0 {
				e.workers.trim(false)
			}
		}
	}
}

// Tick sets the clock and sweeps once. Only one goroutine may call it at a time.
func (e *Engine) Tick(now time.Time) {
	at := int64(now.Sub(e.Epoch)) + 1
	e.now.Store(at)
	e.dateLine.Store(new(now.UTC().Format("Date: " + http.TimeFormat + "\r\n")))
	e.sweeping = e.AppendSwept(e.sweeping[:0]) // a copy, because a sweep may call Remove
	for _, item := range e.sweeping {
		e.OnPanic.Do(func() { item.Sweep(at) })
	}
	clear(e.sweeping)
}

// Now returns the engine time of the last tick.
func (e *Engine) Now() int64 { return e.now.Load() }

// DateLine returns the current Date field as an HTTP/1 field line.
func (e *Engine) DateLine() string { return *e.dateLine.Load() }

// Date returns the value of the current Date field.
func (e *Engine) Date() string { return e.DateLine()[len("Date: "):][:len(http.TimeFormat)] }

// After returns the deadline that is d from now, or 0 if d is 0 or less.
func (e *Engine) After(d time.Duration) int64 {
	if d <= 0 {
		return 0
	}
	return e.now.Load() + int64(d+SweepInterval) // the clock may be one tick behind
}

// At returns the engine time of t, or 0 for the zero time.
func (e *Engine) At(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return max(int64(t.Sub(e.Epoch)), 1)
}

// Sooner returns the earlier of two deadlines.
func Sooner(a, b int64) int64 {
	if a == 0 || (b != 0 && b < a) {
		return b
	}
	return a
}

// Expired reports whether a deadline has passed.
func Expired(deadline, now int64) bool { return deadline != 0 && now >= deadline }

// Add starts sweeping item.
func (e *Engine) Add(item Sweepable) {
	e.mu.Lock()
	defer e.mu.Unlock()
	item.entry().index = len(e.swept)
	e.swept = append(e.swept, item)
}

// Remove stops sweeping item. A tick in progress may still sweep it.
func (e *Engine) Remove(item Sweepable) {
	e.mu.Lock()
	defer e.mu.Unlock()
	index, last := item.entry().index, len(e.swept)-1
	e.swept[index] = e.swept[last]
	e.swept[index].entry().index = index
	e.swept[last] = nil
	e.swept = e.swept[:last]
}

// AppendSwept appends the items that are being swept to list.
func (e *Engine) AppendSwept(list []Sweepable) []Sweepable {
	e.mu.Lock()
	defer e.mu.Unlock()
	return append(list, e.swept...)
}

// The size classes of buffers, and the sizes that the codecs depend on.
const (
	BufferSmall = iota // a small body
	BufferLarge        // a piece of a body, or a typical HTTP/1 head with the first piece
	BufferIO           // input or output of an HTTP/2 connection

	SmallBufferSize = 2 << 10
	LargeBufferSize = 16 << 10
)

var bufferSizes = [...]int{SmallBufferSize, LargeBufferSize, 64 << 10}

// Buffer is pooled memory. B[R:W] is its content. B itself must not be resliced.
type Buffer struct {
	B     []byte
	R, W  int
	class uint8
}

// GetBuffer returns an empty buffer of a size class.
func (e *Engine) GetBuffer(class int) *Buffer { return e.buffers[class].Get().(*Buffer) }

// PutBuffer releases a buffer.
func (e *Engine) PutBuffer(b *Buffer) {
	if e.Poison {
		clear(b.B)
	}
	b.R, b.W = 0, 0
	e.buffers[b.class].Put(b)
}
