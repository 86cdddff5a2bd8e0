package failover_test

import (
	"testing"
	"time"

	"github.com/grayfed/grayfed/failover"
)

// loadedZone is a primary whose clients follow the answers of DNS.
type loadedZone struct {
	opts     failover.Options
	state    failover.State
	decision failover.Decision
	carries  float64 // load that it can carry
	load     float64
}

// loadedZones share the clients of one name.
type loadedZones struct {
	at    time.Time
	zones []*loadedZone
	// move is how long most clients take to follow a new answer.
	move time.Duration
}

// newLoadedZones returns zones in service, each with a load of 1.
func newLoadedZones(move time.Duration, carries ...float64) *loadedZones {
	w := &loadedZones{at: epoch, move: move}
	for range carries {
		opts := withDefaults(failover.Options{Role: failover.Primary})
		w.zones = append(w.zones, &loadedZone{opts: opts, carries: 2, load: 1})
	}
	w.run(time.Minute, float64(len(carries)), func() {})
	for n, zone := range w.zones {
		zone.carries = carries[n]
	}
	return w
}

// run has clients send a load, each zone observe its part at every heartbeat, and look after
// each.
func (w *loadedZones) run(span time.Duration, load float64, look func()) {
	const heartbeat = 500 * time.Millisecond
	for end := w.at.Add(span); w.at.Before(end); {
		w.at = w.at.Add(heartbeat)
		total := 0
		for _, z := range w.zones {
			obs := failover.Observation{At: w.at, Ready: true, Capacity: 100, Healthy: 100, Overloaded: z.load > z.carries}
			z.state, z.decision = failover.Next(&z.opts, z.state, &obs)
			total += z.decision.Weight
		}
		for _, z := range w.zones {
			target := load * float64(z.decision.Weight) / float64(total)
			z.load += (target - z.load) * min(1, float64(heartbeat)/float64(w.move))
		}
		look()
	}
}

// TestOverloadedZone: a zone with twice the load that it can carry gives it away in steps,
// keeps about half of it, and has its old share again when the load is gone.
func TestOverloadedZone(t *testing.T) {
	for _, move := range []time.Duration{time.Second, 5 * time.Second, 30 * time.Second} {
		t.Run(move.String(), func(t *testing.T) {
			w := newLoadedZones(move, 0.5, 10)
			zone := w.zones[0]
			weight, changed, falls := zone.decision.Weight, time.Time{}, 0
			look := func() {
				now := zone.decision.Weight
				if now == weight {
					return
				}
				if !zone.decision.InService || now < weight*6/10 || w.at.Sub(changed) < zone.opts.StepInterval || now == zone.opts.Weight {
					t.Fatalf("weight %d %s after %d: %+v", now, w.at.Sub(changed), weight, zone.decision)
				}
				if now < weight {
					falls++
				}
				weight, changed = now, w.at
			}
			w.run(10*time.Minute, 2, look)
			if falls < 3 {
				t.Errorf("%d steps, want at least 3", falls)
			}
			overloaded, beats := 0, 0
			w.run(30*time.Minute, 2, func() {
				look()
				if zone.load < 0.3 || zone.load > 0.55 {
					t.Fatalf("after %s the load is %.2f, of 0.5 that it can carry: %+v", w.at.Sub(epoch), zone.load, zone.decision)
				}
				beats++
				if zone.load > zone.carries {
					overloaded++
				}
			})
			if overloaded*10 > beats {
				t.Errorf("overloaded in %d of %d observations", overloaded, beats)
			}
			if other := w.zones[1].decision; other.Weight != 50 {
				t.Errorf("the other zone: %+v", other)
			}
			w.run(10*time.Minute, 0.5, func() {})
			if zone.decision.Weight != zone.opts.Weight || zone.decision.Reason != "serving" {
				t.Errorf("without overload: %+v", zone.decision)
			}
		})
	}
}

// TestAllZonesOverloaded: none of them is taken out, and no zone gets the load of the others.
func TestAllZonesOverloaded(t *testing.T) {
	w := newLoadedZones(5*time.Second, 0.5, 0.6, 0.4)
	w.run(30*time.Minute, 3, func() {
		for _, z := range w.zones {
			if !z.decision.InService || z.load < 0.5 || z.load > 1.6 {
				t.Fatalf("after %s a zone has a load of %.2f: %+v", w.at.Sub(epoch), z.load, z.decision)
			}
		}
	})
}
