package simulation

import (
	"net/http"
	"time"
)

// Scenario is an everyday failure or change.
type Scenario struct {
	Name string
	// Script plays the scenario. It must return within the given time.
	Script func(w *World, length time.Duration)
}

// The names of the scenarios that must have no effect on users.
const (
	Nothing = "nothing happens"
	BadURL  = "one bad URL"
)

// Scenarios returns all scenarios.
func Scenarios() []Scenario {
	return []Scenario{
		{Nothing, func(*World, time.Duration) {}},
		{BadURL, badURL},
		{"one slow instance", slowInstance},
		{"a deploy of all instances", deploy},
		{"a cold cache after a restart", coldCache},
		{"an autoscaler", autoscaler},
		{"half of a zone gone", halfZone},
		{"a release that crashes", crashedRelease},
		{"a zone without its database", brokenZone},
		{"a third of all requests fail", partialOutage},
		{"a retry storm", retryStorm},
		{"a client that cancels everything", cancelsAll},
		{"clock steps", clockSteps},
	}
}

// badURL: one URL in ten fails at every instance, for as long as the run lasts.
func badURL(w *World, _ time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.badURL = map[string]bool{url(Shop, 3): true, url(Cart, 3): true}
}

// slowInstance: one instance of each service is 20 times as slow for half of the
// time: its machine swaps, say.
func slowInstance(w *World, length time.Duration) {
	time.Sleep(length / 10)
	for _, service := range services {
		w.find(service, zones[0], Baseline)[0].setSlow(20)
	}
	time.Sleep(length / 2)
	for _, service := range services {
		w.find(service, zones[0], Baseline)[0].setSlow(1)
	}
}

// deploy: all instances are replaced, one at a time in each zone. Each new one starts
// before the old one stops. The old one refuses requests shortly before routers learn of
// that.
func deploy(w *World, length time.Duration) {
	for _, service := range services {
		for _, zone := range zones {
			time.Sleep(137 * time.Millisecond)
			w.tasks.Go(func() {
				for _, i := range w.find(service, zone, "") {
					time.Sleep(length / 8)
					w.start(service, zone, i.Version)
					time.Sleep(time.Second)
					i.quit()
					w.remove(i)
				}
			})
		}
	}
}

// coldCache: an instance of each service in each zone crashes, is down for five
// seconds, and then has to fill its cache.
func coldCache(w *World, length time.Duration) {
	time.Sleep(length / 10)
	for _, service := range services {
		for _, zone := range zones {
			i := w.find(service, zone, Baseline)[1]
			i.crash()
			w.tasks.Go(func() {
				time.Sleep(5 * time.Second)
				i.start(100)
			})
		}
	}
}

// autoscaler: each zone gets twice as many instances for a while.
func autoscaler(w *World, length time.Duration) {
	time.Sleep(length / 10)
	var more []*Instance
	for _, service := range services {
		for _, zone := range zones {
			for range baselines {
				more = append(more, w.start(service, zone, Baseline))
			}
		}
	}
	time.Sleep(length / 4)
	for _, i := range more {
		time.Sleep(time.Millisecond)
		w.tasks.Go(func() { w.retire(i) })
	}
}

// halfZone: the machines of half of a zone's instances lose their power, and come
// back. The zone's canaries are among them.
func halfZone(w *World, length time.Duration) {
	time.Sleep(length / 10)
	var gone []*Instance
	for _, service := range services {
		gone = append(gone, w.find(service, zones[0], Baseline)[:baselines/2]...)
		gone = append(gone, w.find(service, zones[0], Canary)...)
	}
	for _, i := range gone {
		time.Sleep(time.Millisecond)
		i.powerOff()
	}
	time.Sleep(length / 2)
	for _, i := range gone {
		i.start(0)
	}
}

// crashedRelease: all instances of the new version crash at once, and their registrations end
// two seconds later. A fixed version follows.
func crashedRelease(w *World, length time.Duration) {
	time.Sleep(length / 10)
	for _, i := range w.find("", "", Canary) {
		i.crash()
		w.tasks.Go(func() {
			time.Sleep(2 * time.Second)
			w.remove(i)
			time.Sleep(length / 4)
			w.start(i.Service, i.Zone, Canary)
		})
		time.Sleep(time.Millisecond)
	}
}

// brokenZone: a dependency of one zone's instances fails for half of the time. Their
// health checks still pass.
func brokenZone(w *World, length time.Duration) {
	set := func(zone string) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.brokenZone = zone
	}
	time.Sleep(length / 10)
	set(zones[0])
	time.Sleep(length / 2)
	set("")
}

// partialOutage: from some time on, a third of all requests fail, whichever instance gets
// them.
func partialOutage(w *World, length time.Duration) {
	time.Sleep(length / 4)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.failing = 33
}

// retryStorm: a dependency of all services fails for ten seconds, and every client retries
// twice.
func retryStorm(w *World, length time.Duration) {
	w.mu.Lock()
	w.tries = 3
	w.mu.Unlock()
	time.Sleep(length / 10)
	w.setOutage(true)
	time.Sleep(10 * time.Second)
	w.setOutage(false)
}

// cancelsAll: a client without a session sends 50 requests a second, and waits for none
// of the answers.
func cancelsAll(w *World, length time.Duration) {
	end := time.Now().Add(length * 9 / 10)
	for n := uint64(0); time.Now().Before(end); n++ {
		time.Sleep(20 * time.Millisecond)
		service := services[n%2]
		r := &Request{
			Zone: zones[0], Service: service, Method: http.MethodGet, Path: url(service, 0),
			Work: meanWork, Rand: mix(n), Deadline: time.Now().Add(10 * time.Millisecond),
		}
		w.requests.Go(func() { w.router.Serve(r) })
	}
}

// clockSteps: the machine of one zone's proxy freezes for four seconds, as in a live
// migration. Its clock then jumps, and pending operations seem late.
func clockSteps(w *World, length time.Duration) {
	from := time.Now().Add(length / 4)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.freeze = freeze{zone: zones[0], from: from, to: from.Add(4 * time.Second)}
}
