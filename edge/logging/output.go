package logging

import (
	"errors"
	"io"
	"sync"
	"time"
)

const (
	// bufferSize is how many bytes may wait for the reader.
	bufferSize = 1 << 20
	// stopTimeout is how long a stopping edge waits for the reader.
	stopTimeout = time.Second
)

var errBufferFull = errors.New("the log buffer is full")

// Output buffers lines and writes them in the background, so that a stalled reader, such as a log
// shipper or a paused terminal, delays nothing. Lines that do not fit are dropped and counted.
type Output struct {
	out  io.Writer
	lost func(lines int) // reports dropped lines
	done chan struct{}   // closed when the goroutine has ended

	mu        sync.Mutex
	changed   *sync.Cond // signals a change of the fields below
	buffer    []byte
	dropped   int
	running   bool
	unblocked bool // see Unblock
}

func newOutput(out io.Writer, lost func(lines int)) *Output {
	o := &Output{out: out, lost: lost, done: make(chan struct{})}
	o.changed = sync.NewCond(&o.mu)
	return o
}

// Write accepts whole lines. Between Start and Stop it does not block.
func (o *Output) Write(p []byte) (int, error) { return o.write(p, false) }

// Blocking is an [Output] for the access log, which has a queue of its own.
type Blocking struct{ *Output }

// Write accepts whole lines, and waits if the buffer is full.
func (o Blocking) Write(p []byte) (int, error) { return o.write(p, true) }

func (o *Output) write(p []byte, wait bool) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.running {
		return o.out.Write(p)
	}
	for wait && !o.unblocked && len(o.buffer)+len(p) > bufferSize {
		o.changed.Wait()
	}
	if len(o.buffer)+len(p) > bufferSize {
		o.dropped++
		return 0, errBufferFull
	}
	o.buffer = append(o.buffer, p...)
	o.changed.Broadcast()
	return len(p), nil
}

// Start begins writing in the background.
func (o *Output) Start() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.running = true
	go o.run()
}

func (o *Output) run() {
	defer close(o.done)
	o.mu.Lock()
	defer o.mu.Unlock()
	var spare []byte
	for {
		for len(o.buffer) == 0 && o.running {
			o.changed.Wait()
		}
		if len(o.buffer) == 0 {
			return
		}
		lines, dropped := o.buffer, o.dropped
		o.buffer, o.dropped = spare[:0], 0
		o.changed.Broadcast()
		o.mu.Unlock()
		_, _ = o.out.Write(lines) // there is nowhere to report a failure
		if dropped > 0 {
			o.lost(dropped)
		}
		o.mu.Lock()
		spare = lines
	}
}

// Unblock makes [Blocking] stop waiting after stopTimeout. It returns nil.
func (o *Output) Unblock() error {
	time.AfterFunc(stopTimeout, func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.unblocked = true
		o.changed.Broadcast()
	})
	return nil
}

// Stop returns when all lines are written, or after stopTimeout.
func (o *Output) Stop() {
	o.mu.Lock()
	o.running = false
	o.changed.Broadcast()
	o.mu.Unlock()
	select {
	case <-o.done:
	case <-time.After(stopTimeout):
	}
}
