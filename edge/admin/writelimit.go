package admin

import (
	"fmt"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

const (
	// writesPerSecond is the sustained rate at which a service may write to etcd. A write costs 1,
	// plus 1 per KB. With the default etcd.compaction_retention, the history of a service
	// therefore takes up to 50 MB per edge, and 30 MB more after a burst.
	writesPerSecond = 50
	// minWriteBurst exceeds the cost of the largest write.
	minWriteBurst = 100
)

// writeLimits keeps tokens with the role register from filling etcd with changes. It does not use
// edge/ratelimit, where all requests cost the same.
type writeLimits struct {
	burst int

	mu       sync.Mutex
	services map[string]*rate.Limiter // mu; only those that tokens name
}

// allow returns a problem if writing size bytes would exceed the service's limit.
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
