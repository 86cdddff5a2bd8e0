// Package simulation runs everyday failure scenarios against grayfed's real gateway, and
// against small models of Envoy and HAProxy with their default settings.
//
// Zones, instances and clients are simulated; see [World]. They use package time, so call
// [Run] in a testing/synctest bubble, where an hour takes seconds.
package simulation

import "time"

// Router answers the requests of all zones, by one proxy in each.
type Router interface {
	// Register sets the complete list of registered instances.
	Register([]Registration)
	// Serve forwards a request to an instance, or replies locally.
	Serve(*Request)
	// Close stops the router's goroutines. No request may follow.
	Close()
}

// Options describe a run.
type Options struct {
	Seed   uint64        // for all random decisions
	Length time.Duration // how long clients send requests
	// Router creates the router under test.
	Router func(*World) (Router, error)
}

// Run sends requests through a router during a scenario, and returns the results.
func Run(s Scenario, o Options) (Figures, error) {
	w := newWorld(o.Seed, o.Length)
	router, err := o.Router(w)
	if err != nil {
		return Figures{}, err
	}
	w.router = router
	router.Register(w.registered())
	time.Sleep(settle)
	w.until = time.Now().Add(o.Length)
	w.tasks.Go(func() { s.Script(w, o.Length) })
	w.send()
	w.requests.Wait()
	close(w.done)
	w.tasks.Wait()
	router.Close()
	return w.figures, nil
}

// settle is how long health checks have before the first request.
const settle = 5 * time.Second
