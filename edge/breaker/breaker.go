package breaker

import (
	"cmp"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sony/gobreaker/v2"
)

// State is the state of a breaker.
type State uint8

// The states.
const (
	StateUnknown State = iota
	// Closed: everything passes.
	Closed
	// HalfOpen: a few requests are tried.
	HalfOpen
	// Open: nothing passes.
	Open
)

var stateNames = [...]string{"unknown", "closed", "half-open", "open"}

// String returns the name in logs, metrics and the API.
func (s State) String() string {
	if int(s) >= len(stateNames) {
		return "unknown"
	}
	return stateNames[s]
}

// Ticket is the permission for one request. Report the request's outcome with it, once.
// Outcomes are ignored for the zero Ticket and for tickets from before the last change of
// state.
type Ticket uint64

// Trial reports whether a half-open breaker issued the ticket. The breaker waits for its
// outcome, so report that as soon as the response's header arrives.
func (t Ticket) Trial() bool { return stateOf(uint64(t)) == HalfOpen }

// Breaker is the circuit breaker of one endpoint. It is safe for concurrent use.
//
// It behaves like a gobreaker whose Interval is Options.Window and that, while closed, counts
// requests when they end. The library sees only the outcomes that can change the state:
// failures, and all outcomes while half-open. Successes while closed are counted here, without
// a lock, and readyToTrip combines both counts.
type Breaker struct {
	opts     Options
	onChange func(from, to State)
	base     time.Time // the origin of end

	// mode holds the state in its lowest two bits, and above them an epoch that grows with
	// each change of state. A ticket is the mode at the time it was issued.
	mode atomic.Uint64
	// end is when the window or the open time is over, in nanoseconds since
	// base. It is never before the library's own end.
	end       atomic.Int64
	successes atomic.Uint64 // of the window
	trials    atomic.Int64  // tickets issued while half-open, minus ignored ones; written under mu

	mu       sync.Mutex // serialises calls of the library
	library  *gobreaker.CircuitBreaker[struct{}]
	failures uint32 // mu; of the window
	changed  change // mu; not yet passed to onChange
}

// change is a change of the state; without one, to is StateUnknown.
type change struct{ from, to State }

const stateBits = 2

func stateOf(mode uint64) State { return State(mode & (1<<stateBits - 1)) }

var errFailed = errors.New("request failed")

func succeeded() (struct{}, error) { return struct{}{}, nil }
func failed() (struct{}, error)    { return struct{}{}, errFailed }

// New returns a closed breaker. The options must be valid. onChange is optional. The goroutine
// that changes the state calls it, without holding a lock.
func New(o Options, onChange func(from, to State)) *Breaker {
	o.Window = cmp.Or(o.Window, o.OpenFor)
	o.HalfOpenRequests = cmp.Or(o.HalfOpenRequests, DefaultHalfOpenRequests)
	b := &Breaker{opts: o, onChange: onChange, base: time.Now()}
	b.library = gobreaker.NewCircuitBreaker[struct{}](gobreaker.Settings{
		MaxRequests:   uint32(o.HalfOpenRequests),
		Interval:      o.Window,
		Timeout:       o.OpenFor,
		ReadyToTrip:   b.readyToTrip,
		OnStateChange: b.onStateChange,
	})
	b.mode.Store(1<<stateBits | uint64(Closed))
	b.newWindow()
	return b
}

// State returns the current state, after checking whether the open time has ended.
func (b *Breaker) State() State {
	now := time.Now()
	if !b.expired(now) {
		return stateOf(b.mode.Load())
	}
	b.mu.Lock()
	defer b.unlock()
	b.catchUp(now)
	return stateOf(b.mode.Load())
}

// Admits reports whether a request would get a ticket now. It is cheap: one
// atomic load while the breaker is closed.
func (b *Breaker) Admits() bool {
	if stateOf(b.mode.Load()) == Closed {
		return true
	}
	state := b.State()
	return state == Closed || state == HalfOpen && b.trials.Load() < int64(b.opts.HalfOpenRequests)
}

// Enter returns a ticket, or false if the breaker admits no request.
func (b *Breaker) Enter() (Ticket, bool) {
	if mode := b.mode.Load(); stateOf(mode) == Closed {
		return Ticket(mode), true
	}
	b.mu.Lock()
	defer b.unlock()
	b.catchUp(time.Now())
	mode := b.mode.Load()
	if stateOf(mode) == HalfOpen && b.trials.Load() < int64(b.opts.HalfOpenRequests) {
		b.trials.Add(1)
	} else if stateOf(mode) != Closed {
		return 0, false
	}
	return Ticket(mode), true
}

// Success reports a successful request. now must come from time.Now.
func (b *Breaker) Success(t Ticket, now time.Time) {
	if mode := b.mode.Load(); uint64(t) == mode && stateOf(mode) == Closed && !b.expired(now) {
		b.successes.Add(1)
		return
	}
	b.report(t, false)
}

// Failure reports that the endpoint failed. For failures of the client, use [Breaker.Ignore].
func (b *Breaker) Failure(t Ticket) { b.report(t, true) }

// Ignore returns a ticket without an outcome: the client left, or nothing was sent.
func (b *Breaker) Ignore(t Ticket) {
	if !t.Trial() {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if uint64(t) == b.mode.Load() {
		b.trials.Add(-1)
	}
}

// report counts an outcome.
func (b *Breaker) report(t Ticket, failure bool) {
	b.mu.Lock()
	defer b.unlock()
	b.catchUp(time.Now())
	switch mode := b.mode.Load(); {
	case uint64(t) != mode:
	case stateOf(mode) == Closed && !failure:
		b.successes.Add(1)
	case failure:
		_, _ = b.library.Execute(failed) // the error is the outcome itself
	default:
		_, _ = b.library.Execute(succeeded)
	}
}

// catchUp applies the end of the window or of the open time. The caller holds mu.
func (b *Breaker) catchUp(now time.Time) {
	if !b.expired(now) {
		return
	}
	// The library's time has ended too, so this makes it half-open or resets its counts.
	b.library.State()
	if stateOf(b.mode.Load()) == Closed {
		b.newWindow()
	}
}

// expired reports whether the window or the open time has ended.
func (b *Breaker) expired(now time.Time) bool { return int64(now.Sub(b.base)) > b.end.Load() }

// newWindow resets the counts, just after the library did. The caller holds mu.
func (b *Breaker) newWindow() {
	b.failures = 0
	b.successes.Store(0)
	b.end.Store(int64(time.Since(b.base) + b.opts.Window))
}

// readyToTrip reports whether a failure opens a closed breaker. The library calls it under mu.
func (b *Breaker) readyToTrip(counts gobreaker.Counts) bool {
	if counts.TotalFailures != b.failures+1 {
		// The library's window ends slightly earlier, and has just done so.
		b.newWindow()
	}
	b.failures = counts.TotalFailures
	failures, finished := float64(b.failures), float64(b.failures)+float64(b.successes.Load())
	return finished >= float64(b.opts.MinRequests) && failures/finished >= b.opts.FailureRatio
}

// onStateChange copies the library's new state. The library calls it under mu.
func (b *Breaker) onStateChange(_ string, _, to gobreaker.State) {
	mode := b.mode.Load()
	b.changed.from = stateOf(mode)
	b.trials.Store(0)
	switch to {
	case gobreaker.StateClosed:
		b.changed.to = Closed
		b.newWindow()
	case gobreaker.StateHalfOpen:
		b.changed.to = HalfOpen
		b.end.Store(math.MaxInt64)
	case gobreaker.StateOpen:
		b.changed.to = Open
		b.end.Store(int64(time.Since(b.base) + b.opts.OpenFor))
	}
	b.mode.Store((mode>>stateBits+1)<<stateBits | uint64(b.changed.to))
}

// unlock releases mu, and then reports a change of state to onChange.
func (b *Breaker) unlock() {
	c := b.changed
	b.changed = change{}
	b.mu.Unlock()
	if c.to != StateUnknown && b.onChange != nil {
		b.onChange(c.from, c.to)
	}
}
