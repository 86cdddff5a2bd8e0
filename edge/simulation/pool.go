package simulation

import "time"

// pool holds one proxy's connections to one instance. It reuses idle connections even if
// the instance's machine is off, because a proxy cannot know that.
type pool struct {
	instance *Instance
	zone     string   // of the proxy
	idle     int      // World.mu
	process  *process // World.mu; at the other end of the idle connections
}

// attempt holds the limits of one attempt.
type attempt struct {
	connect time.Duration   // for a connection
	until   time.Time       // for everything; zero: no limit
	stop    <-chan struct{} // cancels the attempt; may be nil
	fresh   bool            // it needs a new connection
}

// failure is how an attempt failed.
type failure uint8

const (
	failureNone           failure = iota
	failureRefused                // the connection was refused
	failureConnectTimeout         // connecting timed out
	failureReset                  // the connection was reset before the response
	failureTimeout                // the response did not come in time
	failureInterrupted            // the proxy cancelled the attempt
)

// outcome is the result of an attempt.
type outcome struct {
	failure failure
	status  int
	wrote   bool // the request may have reached the instance
	reused  bool // over a connection that was idle before
}

// take reports whether an idle connection can be used.
func (p *pool) take(fresh bool) bool {
	w := p.instance.world
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.process != nil && p.process.closed {
		p.idle, p.process = 0, nil
	}
	if p.idle == 0 {
		return false
	}
	p.idle--
	return !fresh
}

// put makes a connection idle.
func (p *pool) put(to *process) {
	w := p.instance.world
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.process != to {
		p.process, p.idle = to, 0
	}
	p.idle++
}

// send sends a request to the instance and waits for the response.
func (p *pool) send(r *Request, a attempt) (out outcome) {
	i, w := p.instance, p.instance.world
	trip := i.roundTrip(p.zone)
	if out.reused = p.take(a.fresh); !out.reused {
		if out.failure = p.connect(r, trip, a); out.failure != failureNone {
			return out
		}
	}
	out.wrote = true
	to, at, status := i.accept(r)
	switch {
	case to != nil:
		out.failure = r.wait(w.arrival(p.zone, at.Add(trip)), to.crashed, a)
		if w.isLost(to) && out.failure == failureNone {
			out.failure = r.wait(never, nil, a)
		}
		// A POST that the instance had begun to work on may not be sent again.
		r.unavoidable = r.Method == post && (out.failure == failureReset || w.isLost(to))
	case i.isSilent():
		out.failure = r.wait(never, nil, a)
	default:
		out.failure = failureReset
	}
	if out.failure == failureNone {
		out.status, r.AnsweredBy = status, i
		p.put(to)
	}
	return out
}

// connect opens a connection.
func (p *pool) connect(r *Request, trip time.Duration, a attempt) failure {
	up, silent := p.instance.state()
	limit, at := time.Now().Add(a.connect), p.instance.world.arrival(p.zone, time.Now().Add(trip))
	unreached := silent || at.After(limit)
	if unreached {
		at = limit
	}
	switch failed := r.wait(at, nil, a); {
	case failed != failureNone:
		return failed
	case unreached:
		return failureConnectTimeout
	case !up:
		return failureRefused
	}
	return failureNone
}

// never is the time of an event that does not happen.
var never time.Time

// wait waits until the given time, a reset, or the end of the attempt.
func (r *Request) wait(at time.Time, reset <-chan struct{}, a attempt) failure {
	until, failed := at, failureNone
	if at.IsZero() || !a.until.IsZero() && a.until.Before(at) {
		until, failed = a.until, failureTimeout
	}
	var over <-chan time.Time
	if !until.IsZero() {
		timer := time.NewTimer(time.Until(until))
		defer timer.Stop()
		over = timer.C
	}
	select {
	case <-over:
		return failed
	case <-reset:
		failed = failureReset
	case <-a.stop:
		failed = failureInterrupted
	}
	// Many requests may wake up at once. Staggering them keeps the run deterministic.
	time.Sleep(time.Duration(r.Rand % uint64(time.Millisecond)))
	return failed
}
