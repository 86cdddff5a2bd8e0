package forward

import (
	"sync"
	"sync/atomic"
	"testing"
)

// TestLoadNeverCountsWhoDoesNotGetIn: else the last slot could come free and be missed by
// the one who is told of it.
func TestLoadNeverCountsWhoDoesNotGetIn(t *testing.T) {
	var l load
	var done sync.WaitGroup
	for range 4 {
		done.Go(func() {
			for range 500_000 {
				if !l.acquire(1, false) {
					continue
				}
				for range 3 {
					if n := l.Load(); n != 1 {
						t.Errorf("%d in one slot", n)
						return
					}
				}
				l.Add(-1)
			}
		})
	}
	done.Wait()
	if n := l.Int64.Load(); n != 0 {
		t.Errorf("%d in when all are gone", n)
	}
}

func TestEnterIsExact(t *testing.T) {
	var e endpoint
	e.limits.Store(&limits{limit: 5})
	enters := func() bool {
		_, ok := e.acquire(nil)
		return ok
	}
	var entered atomic.Int64
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			for range 3 {
				if enters() {
					entered.Add(1)
				}
			}
		})
	}
	all.Wait()
	if n := entered.Load(); n > 5 || n < 1 || e.inFlight.Load() != n {
		t.Errorf("%d entered, %d in flight", n, e.inFlight.Load())
	}
	for enters() {
		entered.Add(1)
	}
	if entered.Load() != 5 {
		t.Errorf("%d slots, want 5", entered.Load())
	}
	e.release(permit{})
	if !enters() || enters() {
		t.Error("a slot that is free again is to be had once")
	}
}
