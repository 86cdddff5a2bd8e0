package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// The services. Every scenario affects both.
const (
	Shop = "shop" // any instance can answer
	Cart = "cart" // an instance keeps the sessions of its users in memory
)

// The versions. Users with the tag [Tag] should get the canary.
const (
	Baseline = "v1"
	Canary   = "v2"
	Tag      = "v2-beta"
)

// Size of the world: instances of each service in each zone.
const (
	baselines = 4
	canaries  = 1
)

// discovery is how long it takes until every router knows of a registration.
const discovery = 200 * time.Millisecond

var (
	zones    = []string{"az1", "az2", "az3"}
	services = []string{Shop, Cart}
)

// fault is a failure that affects a request at every instance.
type fault uint8

const (
	faultNone    fault = iota
	faultURL           // the URL fails
	faultService       // a dependency of the service fails
)

// World is zones with instances, clients in each zone, and a router between them.
type World struct {
	router   Router
	rnd      *rand.Rand // of the clients
	until    time.Time  // when the clients stop
	done     chan struct{}
	tasks    sync.WaitGroup
	requests sync.WaitGroup
	users    []*user

	mu          sync.Mutex
	instances   []*Instance     // mu; the registered ones
	created     int             // mu
	badURL      map[string]bool // mu
	outage      bool            // mu; faultService
	failing     uint64          // mu; percent of the requests that fail at every instance
	brokenZone  string          // mu; the zone in which a dependency fails
	outageEnded time.Time       // mu
	tries       int             // mu; how often clients send a request that fails
	freeze      freeze          // mu
	figures     Figures         // mu
}

// freeze is a period in which the machine of a zone's proxy is paused.
type freeze struct {
	zone     string
	from, to time.Time
}

func newWorld(seed uint64, length time.Duration) *World {
	w := &World{
		rnd: rand.New(rand.NewPCG(seed, 0)), until: time.Now().Add(length),
		done: make(chan struct{}), tries: 1,
	}
	for _, service := range services {
		for _, zone := range zones {
			for range baselines {
				w.start(service, zone, Baseline)
			}
			for range canaries {
				w.start(service, zone, Canary)
			}
		}
	}
	w.addUsers()
	return w
}

// sleep waits for d. It returns false if the run ends first.
func (w *World) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-w.done:
		return false
	}
}

// start starts an instance and registers it.
func (w *World) start(service, zone, version string) *Instance {
	w.mu.Lock()
	n := w.created
	w.created++
	w.mu.Unlock()
	i := &Instance{
		Service: service, ID: fmt.Sprintf("%s-%s-%d", service, zone, n), Zone: zone, Version: version,
		world: w, index: n, known: time.Now().Add(2 * discovery), slow: 1,
	}
	i.start(0)
	w.mu.Lock()
	w.instances = append(w.instances, i)
	w.mu.Unlock()
	w.announce()
	return i
}

// drain makes routers stop sending new requests to an instance.
func (w *World) drain(i *Instance) {
	w.mu.Lock()
	i.draining = true
	w.mu.Unlock()
	w.announce()
}

// remove ends an instance's registration.
func (w *World) remove(i *Instance) {
	w.mu.Lock()
	w.instances = slices.DeleteFunc(slices.Clone(w.instances), func(o *Instance) bool { return o == i })
	w.mu.Unlock()
	w.announce()
}

// retire drains an instance and then stops it.
func (w *World) retire(i *Instance) {
	w.drain(i)
	time.Sleep(5 * time.Second)
	i.quit()
	w.remove(i)
}

// announce passes the registrations to the router after the discovery delay.
func (w *World) announce() {
	if w.router == nil {
		return // Run passes the initial list
	}
	w.tasks.Go(func() {
		if w.sleep(discovery) {
			w.router.Register(w.registered())
		}
	})
}

// Registration is an instance as it is registered.
type Registration struct {
	*Instance
	Draining bool
}

func (w *World) registered() []Registration {
	w.mu.Lock()
	defer w.mu.Unlock()
	list := make([]Registration, len(w.instances))
	for n, i := range w.instances {
		list[n] = Registration{i, i.draining}
	}
	return list
}

// find returns the registered instances of a service and version in a zone; an
// empty string stands for any.
func (w *World) find(service, zone, version string) (found []*Instance) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, i := range w.instances {
		if (service == "" || i.Service == service) && (zone == "" || i.Zone == zone) && (version == "" || i.Version == version) {
			found = append(found, i)
		}
	}
	return found
}

// fault returns the fault that affects a request. The caller holds mu.
func (w *World) fault(r *Request) fault {
	switch {
	case w.outage:
		return faultService
	case w.badURL[r.Path], r.Rand>>32%100 < w.failing:
		return faultURL
	}
	return faultNone
}

func (w *World) setOutage(outage bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.outage = outage
	if !outage {
		w.outageEnded = time.Now()
	}
}

// reportEjected counts that a proxy has stopped using an instance because of its health.
func (w *World) reportEjected(i *Instance) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ejected(i)
}

// ejected is reportEjected for callers that hold mu.
func (w *World) ejected(i *Instance) {
	if i.working() {
		w.figures.Ejected++
	}
}

// isLost reports whether the machine of a process has lost power.
func (w *World) isLost(p *process) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return p.lost
}

// arrival returns when a zone's proxy sees a packet that arrives at the given time.
func (w *World) arrival(zone string, at time.Time) time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := &w.freeze; s.zone == zone && !at.Before(s.from) && at.Before(s.to) {
		return s.to
	}
	return at
}
