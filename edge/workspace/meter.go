package workspace

import (
	"sync"
	"time"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/bundle"
)

// noRoute is the route of the requests that match none. Every trial looks at them, because a
// wrong path moves requests there.
const noRoute = "none"

// counts is an edge's traffic since its start, by route.
type counts map[string]federation.Traffic

// meter measures this edge's traffic before and during trials. "Before" is the last one to two minutes.
type meter struct {
	read func() map[string]federation.Traffic

	mu           sync.Mutex
	older, newer counts
	rotated      time.Time
	trials       map[string]*trial // by workspace
}

type trial struct {
	*federation.Generation
	began          time.Time
	earlier, start counts
}

func (m *meter) tick(now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if now.Sub(m.rotated) >= time.Minute {
		m.older, m.newer, m.rotated = m.newer, m.read(), now
	}
}

// observe starts or ends the measurement of a workspace. Call it before the generation is activated.
func (m *meter) observe(workspace string, g *federation.Generation) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if g.State == federation.GenerationReverted && m.trials[workspace] != nil {
		// The errors of this trial must not excuse the next one.
		m.older, m.rotated = m.read(), time.Now()
		m.newer = m.older
	}
	if g.State != federation.GenerationTrial {
		delete(m.trials, workspace)
	} else if t := m.trials[workspace]; t == nil || t.ID != g.ID {
		m.trials[workspace] = &trial{g, time.Now(), m.older, m.read()}
	}
}

// measure returns the traffic of each trial, by the generation's id.
func (m *meter) measure(active *config.Documents) map[string]*bundle.Measurement {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.trials) == 0 {
		return nil
	}
	now, all := m.read(), make(map[string]*bundle.Measurement)
	for workspace, t := range m.trials {
		window := func(routes map[string]bool) (w bundle.Window) {
			w.Before.Unrouted, w.During.Unrouted = t.start[noRoute].Since(t.earlier[noRoute]).Requests, now[noRoute].Since(t.start[noRoute]).Requests
			for id := range routes {
				w.Before, w.During = w.Before.Add(t.start[id].Since(t.earlier[id])), w.During.Add(now[id].Since(t.start[id]))
			}
			return w
		}
		affected, owned := make(map[string]bool), make(map[string]bool)
		for _, id := range t.Routes {
			affected[id], owned[id] = true, true
		}
		for _, r := range active.Routes {
			if r.Workspace == workspace {
				owned[r.ID] = true
			}
		}
		all[t.ID] = &bundle.Measurement{Workspace: window(owned), Routes: window(affected), Complete: time.Since(t.began) >= time.Duration(t.For)}
	}
	return all
}
