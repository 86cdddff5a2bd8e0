package gateway

import (
	"sync"
	"time"
)

// limitLog counts the requests that a timeout or a request limit has ended.
type limitLog struct {
	mu     sync.Mutex
	counts map[limitKey]*limitCount // mu
}

// limitKey has only values from the configuration, so the map is bounded.
type limitKey struct{ route, service, limit string }

type limitCount struct {
	requests   int
	quietUntil time.Time
}

func (l *limitLog) count(key limitKey) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.counts[key] == nil {
		l.counts[key] = new(limitCount)
	}
	l.counts[key].requests++
}

// LogLimits warns about each limit that requests have reached, at most once a minute per
// route. Call it once a second.
func (g *Gateway) LogLimits(now time.Time) {
	l := &g.limitLog
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, n := range l.counts {
		switch {
		case now.Before(n.quietUntil):
		case n.requests == 0:
			delete(l.counts, key)
		default:
			g.opts.Log.Warn("requests reached a limit", "limit", key.limit, "route", key.route, "service", key.service, "requests", n.requests)
			n.requests, n.quietUntil = 0, now.Add(time.Minute)
		}
	}
}
