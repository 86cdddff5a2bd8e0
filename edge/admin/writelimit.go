package admin

import (
	"fmt"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	// writesPerSecond is what a service may write to etcd in the long run. A write counts once, and
	// once more for each KB. So the history of a service takes up to 50 MB for each edge, at the
	// default of etcd.compaction_retention, and 30 MB more after a pause.
	writesPerSecond = 50
	// minWriteBurst is more than one write can count.
	minWriteBurst = 100
)

// writeLimits bound what the tokens for single services write to etcd, or one of them could fill
// it by changing the same instances again and again. edge/filter/ratelimit does not fit: it counts all
// requests alike.
type writeLimits struct {
	burst int

	mu       sync.Mutex
	services map[string]*rate.Limiter // mu; only those that tokens name
}

// allow returns a problem if a service has written too much to write size bytes more.
func (l *writeLimits) allow(service string, size int) error {
	l.mu.Lock()
	limit := l.services[service]
	if limit == nil {
		limit = rate.NewLimiter(writesPerSecond, l.burst)
		l.services[service] = limit
	}
	l.mu.Unlock()
	if limit.AllowN(time.Now(), 1+size>>10) {
		return nil
	}
	return plainProblem(http.StatusTooManyRequests, fmt.Sprintf(
		"tokens with the role register have changed instances of %s too often: repeat this request after the time in Retry-After; heartbeats are not limited", service))
}
