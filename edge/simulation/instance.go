package simulation

import (
	"fmt"
	"time"
)

const (
	workers = 2 // requests that an instance works on at once; others wait
	// minLatency is how long an instance needs for a health check, or for a request that
	// fails at once.
	minLatency = 2 * time.Millisecond
	// missFactor is how much longer a request takes that misses the cache.
	missFactor = 4
)

// Instance is a simulated program that serves one service.
type Instance struct {
	Service, ID, Zone, Version string

	world *World
	index int       // in the order of creation
	known time.Time // when every router knows it

	// World.mu guards the rest.
	process  *process // nil: nothing listens, and connections are refused
	silent   bool     // its machine is off, so packets get no answer
	draining bool     // it is registered as draining
	slow     float64  // how much longer its work takes
	misses   int      // how many further requests will miss the cache
	free     [workers]time.Time
}

// address returns where the instance listens.
func (i *Instance) address() string {
	return fmt.Sprintf("10.0.%d.%d:80", i.index/256, i.index%256)
}

// process is one run of an instance's program.
type process struct {
	crashed chan struct{} // closed when it crashes: its connections are reset
	closed  bool          // World.mu; it takes no more requests and has closed its idle connections
	lost    bool          // World.mu; its machine lost power, so its connections were not reset
}

// start runs the program with a cache that misses the given number of requests.
func (i *Instance) start(misses int) {
	i.world.mu.Lock()
	defer i.world.mu.Unlock()
	i.process = &process{crashed: make(chan struct{})}
	i.silent, i.misses, i.free = false, misses, [workers]time.Time{}
}

// quit stops the program as frameworks do on SIGTERM: it refuses new connections and
// finishes the requests in flight.
func (i *Instance) quit() {
	i.world.mu.Lock()
	defer i.world.mu.Unlock()
	i.process.closed, i.process = true, nil
}

// crash kills the program, which resets its connections.
func (i *Instance) crash() {
	i.world.mu.Lock()
	defer i.world.mu.Unlock()
	close(i.process.crashed)
	i.process.closed, i.process = true, nil
}

// powerOff turns the machine off. Its connections hang.
func (i *Instance) powerOff() {
	i.world.mu.Lock()
	defer i.world.mu.Unlock()
	i.process.lost, i.process, i.silent = true, nil, true
}

func (i *Instance) setSlow(factor float64) {
	i.world.mu.Lock()
	defer i.world.mu.Unlock()
	i.slow = factor
}

// state reports whether the program accepts connections, and whether its machine is gone.
func (i *Instance) state() (up, silent bool) {
	i.world.mu.Lock()
	defer i.world.mu.Unlock()
	return i.process != nil, i.silent
}

func (i *Instance) isSilent() bool {
	_, silent := i.state()
	return silent
}

// working reports whether the instance has no fault and is not draining. High load and a
// cold cache are not faults. The caller holds mu.
func (i *Instance) working() bool {
	return i.process != nil && !i.draining && i.slow == 1 && i.Zone != i.world.brokenZone
}

// roundTrip is how long a packet takes from a proxy in a zone to the instance and back.
// No two instances are equally far, so that events do not coincide.
func (i *Instance) roundTrip(zone string) time.Duration {
	trip := 500*time.Microsecond + time.Duration(i.index)*997
	if i.Zone != zone {
		trip += 1500 * time.Microsecond
	}
	return trip
}

// accept takes a request and returns when it will be answered, with which status. by is
// nil if no program takes it.
func (i *Instance) accept(r *Request) (by *process, at time.Time, status int) {
	i.world.mu.Lock()
	defer i.world.mu.Unlock()
	if i.process == nil {
		return nil, never, 0
	}
	took, status := time.Duration(float64(r.Work)*i.slow), 200
	switch i.world.fault(r) {
	case faultURL:
		took, status = minLatency, 503
	case faultService:
		status = 503
	case faultNone:
		if i.Zone == i.world.brokenZone {
			took, status = minLatency, 503
		} else if i.misses > 0 {
			i.misses--
			took *= missFactor
		}
	}
	free := i.nextFree()
	*free = time.Now().Add(max(0, time.Until(*free)) + took)
	return i.process, *free, status
}

// nextFree returns the time at which the first worker becomes free. The caller holds mu.
func (i *Instance) nextFree() *time.Time {
	first := &i.free[0]
	for n := range i.free {
		if i.free[n].Before(*first) {
			first = &i.free[n]
		}
	}
	return first
}

// probe simulates an HTTP health check from a zone, including its duration. It reports
// whether the instance answered within the timeout.
func (i *Instance) probe(zone string, timeout time.Duration) bool {
	up, silent := i.state()
	took := i.roundTrip(zone)
	if up {
		i.world.mu.Lock()
		took += minLatency + max(0, time.Until(*i.nextFree())) // it waits for a worker like any request
		i.world.mu.Unlock()
	}
	took = time.Until(i.world.arrival(zone, time.Now().Add(took)))
	if silent || took > timeout {
		up, took = false, timeout
	}
	time.Sleep(took)
	return up
}
