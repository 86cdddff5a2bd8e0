package admission_test

import (
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/admission"
)

// limit bounds how many requests are in flight at once; 0: it does not.
type limit struct{ most, inFlight atomic.Int64 }

// enter never counts, not even for a moment, what does not get in: the holder of the last
// slot may leave in that moment, and who waits would be notified of a slot and find none.
func (l *limit) enter() bool {
	for {
		n := l.inFlight.Load()
		if most := l.most.Load(); most != 0 && n >= most {
			return false
		}
		if l.inFlight.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// service is a limit and the queue before it, used as a gateway does.
type service struct {
	limit limit
	queue *admission.Queue
}

func newService(slots int64, o admission.Options) *service {
	s := &service{queue: admission.NewQueue(o)}
	s.limit.most.Store(slots)
	return s
}

func (s *service) enter(deadline time.Time) error {
	if s.queue.Waiting() == 0 && s.limit.enter() {
		return nil
	}
	w, err := s.queue.Join()
	if err != nil {
		return err
	}
	return s.wait(w, deadline)
}

func (s *service) wait(w *admission.Waiter, deadline time.Time) error {
	for {
		if err := w.AwaitTurn(deadline); err != nil {
			return err
		}
		if s.limit.enter() {
			w.Acquired()
			return nil
		}
	}
}

func (s *service) leave() {
	s.limit.inFlight.Add(-1)
	s.queue.Freed()
}

var none time.Time // no deadline

func TestFirstComeFirstServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(2, admission.Options{Size: 10, Wait: time.Second})
		for range 2 {
			if err := s.enter(none); err != nil {
				t.Fatal(err)
			}
		}
		var order []int
		for i := range 10 {
			go func() {
				if err := s.enter(none); err != nil {
					t.Error(err)
				}
				order = append(order, i)
			}()
			synctest.Wait()
		}
		if n := s.queue.Waiting(); n != 10 || len(order) != 0 {
			t.Fatalf("%d wait, %d were let in", n, len(order))
		}
		for i := range 10 {
			s.leave()
			synctest.Wait()
			if len(order) != i+1 {
				t.Fatalf("%d let in after %d slots came free", len(order), i+1)
			}
		}
		if !slices.IsSorted(order) {
			t.Errorf("let in as %v", order)
		}
		if s.limit.inFlight.Load() != 2 || s.queue.Waiting() != 0 || s.queue.Timeouts() != 0 {
			t.Errorf("%d in, %d wait, %d timeouts", s.limit.inFlight.Load(), s.queue.Waiting(), s.queue.Timeouts())
		}
	})
}

// TestWhoComesLaterWaits: a slot that one who waits was notified of is not taken
// by one who comes in that moment.
func TestWhoComesLaterWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(1, admission.Options{Size: 10, Wait: time.Second})
		_ = s.enter(none)
		first := false
		go func() {
			first = s.enter(none) == nil
		}()
		synctest.Wait()
		s.leave() // the first is notified, and has not run yet
		w, err := s.queue.Join()
		if err != nil {
			t.Fatal(err)
		}
		if err := s.wait(w, time.Now().Add(100*time.Millisecond)); !errors.Is(err, admission.ErrTimeout) {
			t.Fatalf("the second got %v", err)
		}
		if synctest.Wait(); !first {
			t.Fatal("the first got nothing")
		}
	})
}

func TestFullQueueRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(1, admission.Options{Size: 2, Wait: time.Second})
		_ = s.enter(none)
		for range 2 {
			go func() {
				if err := s.enter(none); !errors.Is(err, admission.ErrTimeout) {
					t.Errorf("one that waits gets %v", err)
				}
			}()
		}
		synctest.Wait()
		for range 3 {
			if err := s.enter(none); !errors.Is(err, admission.ErrFull) {
				t.Fatalf("a third that waits gets %v", err)
			}
		}
		if s.queue.Rejected() != 3 {
			t.Errorf("%d refused are counted", s.queue.Rejected())
		}
		began := time.Now()
		time.Sleep(time.Second)
		synctest.Wait()
		if s.queue.Waiting() != 0 || s.queue.Timeouts() != 2 || time.Since(began) != time.Second {
			t.Errorf("after the wait %d still do, %d timeouts", s.queue.Waiting(), s.queue.Timeouts())
		}
		// Without a queue everything above the limit is refused at once.
		s.queue.SetOptions(admission.Options{})
		if err := s.enter(none); !errors.Is(err, admission.ErrFull) {
			t.Errorf("without a queue: %v", err)
		}
	})
}

func TestDeadlineEndsTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(1, admission.Options{Size: 2, Wait: time.Minute})
		_ = s.enter(none)
		began := time.Now()
		if err := s.enter(began.Add(3 * time.Second)); !errors.Is(err, admission.ErrTimeout) || time.Since(began) != 3*time.Second {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		// One that is later than the queue's own wait does not prolong it.
		if err := s.enter(began.Add(time.Hour)); !errors.Is(err, admission.ErrTimeout) || time.Since(began) != 63*time.Second {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
}

// TestWhoGoesPassesItsTurnOn: one that was notified of a slot and goes away
// without it tells the next.
func TestWhoGoesPassesItsTurnOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(1, admission.Options{Size: 10, Wait: time.Minute})
		_ = s.enter(none)
		gone, _ := s.queue.Join()
		var err error
		go func() { err = s.wait(gone, none) }()
		synctest.Wait()
		entered := false
		go func() { entered = s.enter(none) == nil }()
		synctest.Wait()
		s.leave()
		gone.Interrupt()
		synctest.Wait()
		if !errors.Is(err, admission.ErrInterrupted) || !entered {
			t.Fatalf("the one that went: %v; the next got in: %v", err, entered)
		}
		// In the middle and at the end of the queue, too.
		var waiters []*admission.Waiter
		errs := make([]error, 5)
		for i := range errs {
			w, _ := s.queue.Join()
			waiters = append(waiters, w)
			go func() { errs[i] = s.wait(w, none) }()
		}
		synctest.Wait()
		waiters[4].Interrupt()
		waiters[2].Interrupt()
		synctest.Wait()
		for range 3 {
			s.leave()
			synctest.Wait()
		}
		for i, err := range errs {
			if interrupted := i == 2 || i == 4; errors.Is(err, admission.ErrInterrupted) != interrupted || !interrupted && err != nil {
				t.Errorf("%d: %v", i, err)
			}
		}
		if s.queue.Waiting() != 0 {
			t.Errorf("%d still wait", s.queue.Waiting())
		}
	})
}

// TestSlotThatCameFreeBeforeJoining: nobody reported it, since nobody waited.
func TestSlotThatCameFreeBeforeJoining(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(2, admission.Options{Size: 10, Wait: time.Second})
		_, _ = s.enter(none), s.enter(none)
		s.leave()
		s.leave()
		first, _ := s.queue.Join()
		second, _ := s.queue.Join()
		var errs [2]error
		go func() { errs[1] = s.wait(second, none) }()
		synctest.Wait()
		go func() { errs[0] = s.wait(first, none) }()
		time.Sleep(2 * time.Second)
		synctest.Wait()
		if errs[0] != nil || errs[1] != nil {
			t.Errorf("slots are free, and: %v, %v", errs[0], errs[1])
		}
	})
}

// TestSlotThatComesFreeDuringATry: the try may have looked there before.
func TestSlotThatComesFreeDuringATry(t *testing.T) {
	s := newService(1, admission.Options{Size: 10, Wait: admission.MaxWait})
	_ = s.enter(none)
	w, _ := s.queue.Join()
	for range 3 {
		if err := w.AwaitTurn(none); err != nil || s.limit.enter() {
			t.Fatalf("got in while full, or %v", err)
		}
		s.queue.Freed()
	}
	s.limit.inFlight.Add(-1)
	if err := w.AwaitTurn(none); err != nil || !s.limit.enter() {
		t.Fatal("no turn though a slot came free")
	}
	w.Acquired()
}

func TestChangedLimitLetsAllIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(1, admission.Options{Size: 10, Wait: time.Second})
		_ = s.enter(none)
		var in atomic.Int64
		for range 5 {
			go func() {
				if s.enter(none) == nil {
					in.Add(1)
				}
			}()
		}
		synctest.Wait()
		s.limit.most.Store(4)
		s.queue.Changed()
		synctest.Wait()
		if in.Load() != 3 || s.queue.Waiting() != 2 {
			t.Errorf("%d let in, %d wait", in.Load(), s.queue.Waiting())
		}
		s.limit.most.Store(0)
		s.queue.Changed()
		synctest.Wait()
		if in.Load() != 5 {
			t.Errorf("without a limit %d of 5 are in", in.Load())
		}
	})
}

// TestNoSlotIsMissed: everybody gets a slot in the end, though all come and
// go at once, some give up, and nobody looks twice without being notified.
func TestNoSlotIsMissed(t *testing.T) {
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	for _, slots := range []int64{1, 3} {
		const workers, each = 16, 1500
		s := newService(slots, admission.Options{Size: workers, Wait: admission.MaxWait})
		var under, interrupted atomic.Int64
		var done sync.WaitGroup
		for worker := range uint64(workers) {
			done.Go(func() {
				random := rand.New(rand.NewPCG(seed, worker))
				for range each {
					err := error(nil)
					if s.queue.Waiting() > 0 || !s.limit.enter() {
						w, full := s.queue.Join()
						if full != nil {
							t.Error(full)
							return
						}
						if random.IntN(4) == 0 {
							go w.Interrupt()
						}
						err = s.wait(w, none)
					}
					switch {
					case errors.Is(err, admission.ErrInterrupted):
						interrupted.Add(1)
						continue
					case err != nil:
						t.Errorf("seed %d: %v", seed, err)
						return
					}
					if n := under.Add(1); n > slots {
						t.Errorf("%d in %d slots", n, slots)
					}
					for range random.IntN(3) {
						runtime.Gosched() // others come meanwhile
					}
					under.Add(-1)
					s.leave()
				}
			})
		}
		done.Wait()
		if s.limit.inFlight.Load() != 0 || s.queue.Waiting() != 0 {
			t.Errorf("%d in, %d wait when all are gone", s.limit.inFlight.Load(), s.queue.Waiting())
		}
		if n := interrupted.Load(); n == 0 || n == workers*each {
			t.Errorf("%d of %d were interrupted: the test shows nothing", n, workers*each)
		}
	}
}
