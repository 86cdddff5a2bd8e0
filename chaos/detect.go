package chaos

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"time"

	"github.com/grayfed/grayfed/chaos/report"
	"github.com/grayfed/grayfed/edge/api"
)

const (
	// maxDetections limits the detections of a run. The earliest ones matter most.
	maxDetections = 500
	// reconnectDelay is the pause before reconnecting to an edge's event stream.
	reconnectDelay = 250 * time.Millisecond
)

// The mechanisms by which edges detect a fault, as named in drills and reports.
const (
	byGossip        = "gossip"        // an edge is suspect, dead, or has left
	byFailover      = "failover"      // an edge changed its DNS entry
	byRequests      = "requests"      // a zone is demoted
	byHealth        = "health"        // an instance is ejected
	byRegistry      = "registry"      // an instance is orphaned, stale, adopted or expired
	byConfiguration = "configuration" // documents are rejected
)

// watcher collects the edges' events that indicate a fault.
type watcher struct {
	start time.Time
	zones *zoneIndex

	mu   sync.Mutex
	seen []report.Detection
}

// follow reads one edge's events until ctx ends.
func (w *watcher) follow(ctx context.Context, e Edge) {
	for ctx.Err() == nil {
		for event, err := range e.Client.Events(ctx, "") {
			if err != nil {
				break // the edge is down or cut off, which is normal in a drill
			}
			if by, what := classify(&event); by != "" {
				// Use the local clock: the fault may have shifted the edge's.
				w.add(report.Detection{At: time.Since(w.start), By: by, Edge: e.Zone, Of: w.zones.zoneOf(&event, e.Zone), What: what})
			}
		}
		sleep(ctx, reconnectDelay)
	}
}

func (w *watcher) add(d report.Detection) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.seen) < maxDetections {
		w.seen = append(w.seen, d)
	}
}

// firstAffected returns the first failed, wrong or slow request after begun as a
// detection by the load generator.
func (m *measurement) firstAffected(begun time.Duration) []report.Detection {
	var first *outcome
	for i := range m.outcomes {
		o := &m.outcomes[i]
		affected := o.failure != "" || o.wrong != "" || o.took() > m.slow
		if affected && o.done > begun && (first == nil || o.done < first.done) {
			first = o
		}
	}
	if first == nil {
		return nil
	}
	return []report.Detection{{At: first.done, By: "load", What: cmp.Or(first.failure, first.wrong, "answered after "+round(first.latency()))}}
}

// classify returns the mechanism and a description of a detection; "" for a routine
// event.
func classify(e *api.Event) (by, what string) {
	switch e.Type {
	case api.EventEdge:
		if e.Status == "alive" {
			return "", ""
		}
		return byGossip, "edge " + e.Edge + " is " + e.Status
	case api.EventInstanceOrphaned, api.EventInstanceStale, api.EventInstanceExpired, api.EventInstanceOrphanExpired, api.EventInstanceAdopted:
		return byRegistry, "instance " + e.Instance + " " + strings.TrimPrefix(string(e.Type), "instance.")
	case api.EventDocumentsRejected:
		return byConfiguration, "documents rejected"
	case api.EventInstanceEjected:
		return byHealth, "instance " + e.Instance + " ejected"
	case api.EventZoneDemoted:
		return byRequests, "zone " + e.Zone + " demoted"
	case api.EventFailover:
		return byFailover, "edge " + e.Edge + " is " + e.Status + ": " + e.Detail
	default:
		return "", ""
	}
}
