package quota

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const roundTrip = 4 * time.Millisecond

// simulatedRedis does what redis/take.lua does, by the clock of a synctest bubble.
type simulatedRedis struct {
	mu     sync.Mutex
	fullAt map[Name]time.Time
}

func (r *simulatedRedis) Do(_ context.Context, calls []Call) error {
	time.Sleep(roundTrip)
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range calls {
		c := &calls[i]
		if fullAt, ok := r.fullAt[c.Name]; ok {
			c.Debt = max(time.Until(fullAt), 0)
		}
		c.Debt = max(c.Debt+time.Duration(c.Charge)*c.Interval, 0)
		if granted := min(int64((c.Window-c.Debt)/c.Interval), c.Most); granted >= max(c.Least, 1) {
			c.Granted, c.Debt = granted, c.Debt+time.Duration(granted)*c.Interval
		}
		r.fullAt[c.Name], c.Answered = time.Now().Add(c.Debt), true
	}
	return nil
}

// globalLimit returns a limit on one of three edges.
func globalLimit(t *testing.T, rate Rate) *Limit {
	s := NewStore(Options{Redis: &simulatedRedis{fullAt: make(map[Name]time.Time)}, Timeout: time.Second})
	s.SetEdges(3)
	var running sync.WaitGroup
	running.Go(func() { _ = s.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return s.Limit("", "a", rate, true)
}

// send makes n requests at the same time.
func send(l *Limit, n int) (passed, waited int) {
	var waiters []*Waiter
	for range n {
		if d := l.Take(new(Key), 1); d.Pending != nil {
			waiters = append(waiters, d.Pending)
		} else if d.Allowed {
			passed++
		}
	}
	for _, w := range waiters {
		if w.Wait(context.Background()); w.End(false).Allowed {
			passed++
		}
	}
	return passed, len(waiters)
}

func TestClientThatSendsInBurstsGetsItsRate(t *testing.T) {
	for _, rate := range []Rate{{600, time.Minute, 10}, {100, time.Second, 100}} {
		synctest.Test(t, func(t *testing.T) {
			l, began, total := globalLimit(t, rate), time.Now(), 0
			for range 100 {
				time.Sleep(200 * time.Millisecond)
				passed, _ := send(l, 2*rate.Burst)
				total += passed
			}
			if most := rate.Burst + int(time.Since(began)/l.interval); total > most || total < most*95/100 {
				t.Errorf("%v: %d passed, want nearly %d", rate, total, most)
			}
		})
	}
}

func TestClientWithPausesDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := globalLimit(t, Rate{600, time.Minute, 10})
		for i := range 10 {
			if passed, waited := send(l, 1); passed != 1 || i > 1 && waited > 0 {
				t.Errorf("request %d: %d passed and %d waited", i, passed, waited)
			}
			time.Sleep(2 * time.Second)
		}
	})
}

func TestTokensOnTheirWayBackCanBeUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const burst = 3000
		l, used := globalLimit(t, Rate{1, time.Hour, burst}), 0
		for range burst - 6 {
			passed, _ := send(l, 1)
			used += passed
			time.Sleep(2 * roundTrip)
		}
		calls := func() bool {
			b := bucket{Limit: l}
			b.lock(new(Key))
			defer b.shard.mu.Unlock()
			return b.shard.leases[b.slot].calling
		}
		for !calls() {
			time.Sleep(roundTrip / 4)
		}
		synctest.Wait()
		if passed, _ := send(l, 10); used+passed != burst {
			t.Errorf("%d and %d passed of %d", used, passed, burst)
		}
	})
}
