package gateway

import (
	"log/slog"
	"sync"
	"time"
)

// limitLog counts the requests that a time limit or a full queue ended. The log has them at
// once when they begin, and then once a minute.
type limitLog struct {
	mu     sync.Mutex
	counts map[limitedBy]*limitedCount // mu
}

// limitedBy is bounded by the configuration: requests have no part in it.
type limitedBy struct{ route, service, limit string }

type limitedCount struct {
	requests int
	quiet    time.Time // nothing is logged before
}

// limitReached returns the limit that ended the request; empty: none did.
func (c *activeRequest) limitReached() string {
	if c.refused != nil && c.refused.isFull() {
		return c.detailOf(c.refused)
	}
	if c.failure != nil {
		return c.limit
	}
	return ""
}

func (l *limitLog) count(by limitedBy) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.counts == nil {
		l.counts = make(map[limitedBy]*limitedCount)
	}
	if l.counts[by] == nil {
		l.counts[by] = new(limitedCount)
	}
	l.counts[by].requests++
}

// report logs what was counted.
func (l *limitLog) report(log *slog.Logger, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for by, n := range l.counts {
		switch {
		case now.Before(n.quiet):
		case n.requests == 0:
			delete(l.counts, by)
		default:
			log.Warn("requests reached a limit", "limit", by.limit, "route", by.route, "service", by.service, "requests", n.requests)
			n.requests, n.quiet = 0, now.Add(time.Minute)
		}
	}
}
