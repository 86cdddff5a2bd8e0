package registry

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// checkedSink passes on to a catalog and checks what Sink promises.
type checkedSink struct {
	t        testing.TB
	to       *federation.Catalog
	busy     atomic.Bool
	revision int64
	replaced atomic.Int64
	called   atomic.Pointer[time.Time] // when the last call ended
}

func (s *checkedSink) Replace(all []*federation.Instance, revision int64) {
	defer s.enter()()
	s.revision = revision
	s.to.Replace(all, revision)
	s.replaced.Add(1)
}

func (s *checkedSink) Apply(changes []federation.Change, revision int64) {
	defer s.enter()()
	if revision < s.revision {
		s.t.Errorf("revision went from %d back to %d", s.revision, revision)
	}
	for _, c := range changes {
		if c.Revision <= s.revision || c.Revision > revision {
			s.t.Errorf("a change at %d came with the step from %d to %d", c.Revision, s.revision, revision)
		}
	}
	s.revision = revision
	s.to.Apply(changes, revision)
}

func (s *checkedSink) Anticipate(i *federation.Instance) { s.to.Anticipate(i) }

func (s *checkedSink) enter() func() {
	if !s.busy.CompareAndSwap(false, true) {
		s.t.Error("the sink is called by two goroutines at once")
	}
	return func() {
		now := time.Now()
		s.called.Store(&now)
		s.busy.Store(false)
	}
}

// eventLog keeps the events in the order in which they came.
type eventLog struct {
	mu  sync.Mutex
	all []Event
}

func (l *eventLog) add(e Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(l.all, e)
}

func (l *eventLog) of(id string, kinds ...EventKind) []Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	var found []Event
	for _, e := range l.all {
		if e.ID == id && (len(kinds) == 0 || slices.Contains(kinds, e.Kind)) {
			found = append(found, e)
		}
	}
	return found
}

// shared returns the events that every edge is told, shortened to what must be
// the same everywhere.
func (l *eventLog) shared() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []string
	for _, e := range l.all {
		switch e.Kind {
		case EventSuperseded, EventReplayRejected, EventReplayExpired:
		default:
			out = append(out, fmt.Sprintf("%d %s %s %s<%s", e.Revision, e.Kind, e.Stamp, e.Owner, e.Previous))
		}
	}
	return out
}
