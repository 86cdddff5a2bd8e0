package codec

import (
	"slices"
	"sync"
)

// Job is work that may block.
type Job interface{ Run() }

// workers is a pool of goroutines. A goroutine that has served a request already has a
// stack that is large enough for the next one.
type workers struct {
	mu      sync.Mutex
	idle    []chan Job // mu; one per goroutine, the most recently used last
	unused  int        // mu; the lowest len(idle) since the last trim
	stopped bool       // mu; workers exit after their job
}

// Go runs job on a worker goroutine.
func (e *Engine) Go(job Job) {
	p := &e.workers
	p.mu.Lock()
	n := len(p.idle) - 1
	if n < 0 {
		p.mu.Unlock()
		go e.work(job)
		return
	}
	next := p.idle[n]
	p.idle = p.idle[:n]
	p.unused = min(p.unused, n)
	p.mu.Unlock()
	next <- job // it is buffered
}

func (e *Engine) work(job Job) {
	for next := make(chan Job, 1); job != nil; job = <-next {
		e.OnPanic.Do(job.Run)
		e.workers.park(next)
	}
}

// StopWorkers makes idle workers exit now, and busy ones after their job.
func (e *Engine) StopWorkers() { e.workers.trim(true) }

// park makes a worker available for another job, or makes it exit if the pool has stopped.
func (p *workers) park(next chan Job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped {
		close(next)
		return
	}
	p.idle = append(p.idle, next)
}

// trim ends the workers that have been idle since the last call, or all if stop is true.
func (p *workers) trim(stop bool) {
	p.mu.Lock()
	if stop {
		p.stopped, p.unused = true, len(p.idle)
	}
	unused := p.idle[:p.unused]
	p.idle = slices.Clone(p.idle[p.unused:])
	p.unused = len(p.idle)
	p.mu.Unlock()
	for _, next := range unused {
		close(next)
	}
}
