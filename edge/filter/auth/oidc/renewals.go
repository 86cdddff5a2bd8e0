package oidc

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"math"
	"sync"
	"time"

	"github.com/grayfed/grayfed/edge/filter"
)

const (
	maxRenewals = 10_000 // sessions that an edge remembers
	maxCalls    = 64     // refreshes and revocations in flight
	maxQueued   = 1024   // calls that wait for a slot; a refresh beyond that fails, and is tried again later

	// retention is how long new tokens wait for a browser that left before it got them.
	retention = time.Hour
	// grace is how long the old cookie stands for the new one after the browser has shown that one.
	grace = time.Minute
	// retryDelay is the pause after a refresh has failed.
	retryDelay = 5 * time.Second
)

var (
	errLoggedOut = errors.New("the user has logged out")
	errReplaced  = errors.New("a refresh has replaced this cookie")
	errBusy      = errors.New("too many calls to the provider are in flight")
)

// renewals is what one edge knows of sessions beyond their cookies: refreshes and logouts.
// Sessions work without it. It makes sure that the edge uses each refresh token once.
type renewals struct {
	edge  string // random, because a restarted edge has forgotten its refreshes
	host  *filter.Host
	queue chan func(context.Context)

	mu      sync.RWMutex
	entries map[string]renewal // by session ID
}

// renewal is the state of one session.
type renewal struct {
	// latest stands for the cookies from the generation oldest on.
	latest *session
	oldest int
	ended  error // why no cookie up to latest is valid

	done    chan struct{} // closed at the end of the refresh in flight; nil without one
	failure error         // of the last refresh
	changed time.Time     // when that began, if it is in flight, or else ended
	expires time.Time     // when the entry is forgotten
}

var _ filter.Task = (*renewals)(nil)

func newRenewals(host *filter.Host) *renewals {
	return &renewals{edge: rand.Text()[:12], host: host, queue: make(chan func(context.Context), maxQueued), entries: map[string]renewal{}}
}

// Run implements [filter.Task]. Refreshes run here, so that a client that leaves cannot cancel
// one: the provider may already have replaced the refresh token.
func (t *renewals) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	slots := make(chan struct{}, maxCalls)
	sweep := time.NewTicker(grace)
	defer sweep.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-sweep.C:
			t.mu.Lock()
			maps.DeleteFunc(t.entries, func(_ string, e renewal) bool { return !now.Before(e.expires) })
			t.mu.Unlock()
		case call := <-t.queue:
			slots <- struct{}{}
			running.Go(func() {
				defer func() { <-slots }()
				defer t.host.OnPanic.Recover()
				call(ctx)
			})
		}
	}
}

// lookUp returns the state of the session in a cookie.
func (t *renewals) lookUp(shown *session, now time.Time) renewal {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.find(shown, now)
}

func (t *renewals) find(shown *session, now time.Time) renewal {
	switch e := t.entries[shown.ID]; {
	case !now.Before(e.expires) || shown.Generation > e.latest.Generation:
		return renewal{latest: shown, oldest: shown.Generation}
	case e.ended == nil && shown.Generation < e.oldest:
		return renewal{latest: shown, ended: errReplaced}
	case shown.Generation == e.latest.Generation:
		e.latest = shown // another edge may have made a generation of the same number
		return e
	default:
		return e
	}
}

// confirm notes that the browser has the latest cookie. That starts the grace of the older ones.
func (t *renewals) confirm(shown *session, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.find(shown, now); e.awaits(shown, now) {
		e.expires = now.Add(grace)
		t.entries[shown.ID] = e
	}
}

// awaits reports whether a cookie is the result of a refresh, and is shown for the first time.
func (e *renewal) awaits(shown *session, now time.Time) bool {
	return e.latest == shown && e.oldest < shown.Generation && e.done == nil && e.ended == nil && e.expires.Sub(now) > grace
}

// refresher returns the successor of a session. It may return one together with an error.
type refresher func(context.Context, *session) (*session, error)

// start begins a refresh, unless one is in flight, has just failed, or is no longer needed.
func (t *renewals) start(shown *session, now func() time.Time, refresh refresher) renewal {
	t.mu.Lock()
	e := t.find(shown, now())
	if e.ended != nil || e.done != nil || !e.latest.isDue(t.edge, now()) || e.failure != nil && now().Sub(e.changed) < retryDelay {
		t.mu.Unlock()
		return e
	}
	e.oldest, e.done, e.changed, e.expires = shown.Generation, make(chan struct{}), now(), now().Add(retention)
	t.put(shown.ID, e)
	t.mu.Unlock()
	queued := t.enqueue(func(ctx context.Context) {
		next, err := (*session)(nil), errors.New("the refresh has panicked")
		defer func() { t.finish(e, next, err, now()) }()
		next, err = refresh(ctx, e.latest)
	})
	if !queued {
		t.finish(e, nil, errBusy, now())
	}
	return e
}

// enqueue hands a call to Run. It reports false if too many are waiting.
func (t *renewals) enqueue(call func(context.Context)) bool {
	select {
	case t.queue <- call:
		return true
	default:
		return false
	}
}

func (t *renewals) finish(e renewal, next *session, err error, now time.Time) {
	defer close(e.done)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.entries[e.latest.ID].done != e.done {
		return // the user has logged out meanwhile
	}
	if e.done, e.failure, e.changed = nil, err, now; next != nil {
		e.latest = next
	}
	if errors.Is(err, errRefused) || errors.Is(err, errUnusable) {
		e.ended = err
	}
	t.entries[e.latest.ID] = e
}

// end refuses all cookies of a session from now on.
func (t *renewals) end(id string, now, until time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.put(id, renewal{latest: &session{Generation: math.MaxInt}, ended: errLoggedOut, changed: now, expires: until})
}

// put stores an entry. If the table is full, the oldest of a few random entries makes room.
func (t *renewals) put(id string, e renewal) {
	if t.entries[id] = e; len(t.entries) <= maxRenewals {
		return
	}
	oldest, sampled := "", 0
	for other, candidate := range t.entries {
		if oldest == "" || candidate.changed.Before(t.entries[oldest].changed) {
			oldest = other
		}
		if sampled++; sampled == 16 {
			break
		}
	}
	delete(t.entries, oldest)
}
