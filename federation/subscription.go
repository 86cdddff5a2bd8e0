package federation

import (
	"slices"
	"sync"
)

// subscriptionLimit bounds the service names kept for a slow subscriber. Beyond it, Take
// reports that all services may have changed.
const subscriptionLimit = 10_000

// Subscription notifies one reader of the services that changed since its last snapshot. It is
// safe for concurrent use.
type Subscription struct {
	catalog *Catalog
	wake    chan struct{}

	mu      sync.Mutex
	changed map[string]struct{} // mu
	all     bool                // mu
}

// Subscribe returns a subscription whose first Take reports all services.
func (c *Catalog) Subscribe() *Subscription {
	s := &Subscription{
		catalog: c,
		wake:    make(chan struct{}, 1),
		changed: make(map[string]struct{}),
		all:     true,
	}
	s.wake <- struct{}{}
	c.mu.Lock()
	c.subs = append(slices.Clone(c.subs), s)
	c.mu.Unlock()
	return s
}

// C returns a channel that receives when there is a change to take.
func (s *Subscription) C() <-chan struct{} { return s.wake }

// Take returns the current snapshot and the services that changed since the last call. If all
// is true, any service may have changed.
func (s *Subscription) Take() (snap *Snapshot, changed []string, all bool) {
	s.mu.Lock()
	changed, all = keysOf(s.changed), s.all
	clear(s.changed)
	s.all = false
	s.mu.Unlock()
	// The snapshot is loaded last, so a concurrent change may be reported twice but is never
	// missed.
	return s.catalog.Snapshot(), changed, all
}

// Close ends the subscription.
func (s *Subscription) Close() {
	c := s.catalog
	c.mu.Lock()
	defer c.mu.Unlock()
	c.subs = slices.DeleteFunc(slices.Clone(c.subs), func(o *Subscription) bool { return o == s })
}

func (s *Subscription) notify(changed []string) {
	s.mu.Lock()
	for _, name := range changed {
		if s.all {
			break
		}
		s.changed[name] = struct{}{}
		if len(s.changed) > subscriptionLimit {
			s.all = true
			clear(s.changed)
		}
	}
	s.mu.Unlock()
	select {
	case s.wake <- struct{}{}:
	default: // already signalled
	}
}
