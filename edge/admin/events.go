package admin

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/edge/api"
)

// keptEvents is how far a slow or disconnected subscriber may fall behind. At etcd's limit of
// 2,000 changes per second, it lasts for two seconds.
const keptEvents = 4096

// Events keeps the latest events of this edge in a ring buffer. A subscriber only has a cursor in
// it, so it costs no memory and cannot block publishers. One that falls too far behind is
// notified.
type Events struct {
	run      string // prefix of ids; differs for each run of the edge
	capacity uint64

	subscribers atomic.Int64
	missed      atomic.Uint64

	mu        sync.Mutex
	ring      []api.Event   // mu; the event of number n is at n % capacity
	next      uint64        // mu; number of the next event; the first is 1
	published chan struct{} // mu; closed by the next event
}

// NewEvents returns an empty buffer.
func NewEvents() *Events { return newEvents(keptEvents) }

func newEvents(capacity uint64) *Events {
	return &Events{
		run: strconv.FormatInt(time.Now().UnixNano(), 36), capacity: capacity,
		ring: make([]api.Event, capacity), next: 1, published: make(chan struct{}),
	}
}

// Publish gives an event its id and wakes the subscribers. It never blocks. Time defaults to now.
func (e *Events) Publish(event api.Event) {
	if event.Time.IsZero() {
		event.Time = time.Now()
	}
	event.Time = event.Time.UTC()
	e.mu.Lock()
	defer e.mu.Unlock()
	event.ID = e.id(e.next)
	e.ring[e.next%e.capacity] = event
	e.next++
	close(e.published)
	e.published = make(chan struct{})
}

func (e *Events) id(number uint64) string { return e.run + "-" + strconv.FormatUint(number, 10) }

// last returns the number of the latest event, or 0.
func (e *Events) last() uint64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.next - 1
}

// resume returns the cursor after the event with an id, and whether the id is from this run.
func (e *Events) resume(id string) (cursor uint64, ok bool) {
	run, number, found := strings.Cut(id, "-")
	cursor, err := strconv.ParseUint(number, 10, 64)
	if !found || run != e.run || err != nil || cursor > e.last() {
		return 0, false
	}
	return cursor, true
}

// after returns up to limit events after a cursor, the new cursor, and a channel that the next
// event closes. If the cursor has left the ring, the first event is of the type missed.
func (e *Events) after(cursor uint64, limit int) (events []api.Event, next uint64, published <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	oldest := max(e.next, e.capacity+1) - e.capacity
	if cursor+1 < oldest {
		lost := oldest - cursor - 1
		e.missed.Add(lost)
		cursor = oldest - 1
		events = append(events, e.missedEvent(cursor, fmt.Sprintf("%d events were missed: read the current state again", lost)))
	}
	for ; cursor+1 < e.next && len(events) < limit; cursor++ {
		events = append(events, e.ring[(cursor+1)%e.capacity])
	}
	return events, cursor, e.published
}

// latest returns up to limit events, the oldest first.
func (e *Events) latest(limit uint64) []api.Event {
	e.mu.Lock()
	defer e.mu.Unlock()
	events := []api.Event{}
	limit = min(limit, e.capacity)
	for n := max(e.next, limit+1) - limit; n < e.next; n++ {
		events = append(events, e.ring[n%e.capacity])
	}
	return events
}

// missedEvent returns the event that replaces all events up to a cursor.
func (e *Events) missedEvent(cursor uint64, detail string) api.Event {
	return api.Event{ID: e.id(cursor), Type: api.EventMissed, Time: time.Now().UTC(), Detail: detail}
}
