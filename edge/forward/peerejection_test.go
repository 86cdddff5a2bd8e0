package forward

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// TestPeerEjection: one that fails is left alone, and tried again by a single
// request after each pause, which grows.
func TestPeerEjection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p peerPool
		a, b := &peer{edge: federation.Edge{ID: "a"}}, &peer{edge: federation.Edge{ID: "b"}}
		p.peers.Store(&[]*peer{a, b})
		expect := func(what string, want *peer) {
			t.Helper()
			if got := p.next(nil, true); got != want {
				t.Errorf("%s: the wrong edge", what)
			}
		}
		b.suspected.Store(true)
		expect("b is doubtful", a)
		b.suspected.Store(false)
		a.asEndpoint.inFlight.Store(1)
		expect("b is less busy", b)
		a.asEndpoint.inFlight.Store(0)
		b.asEndpoint.inFlight.Store(2)
		for n := range peerFailures {
			expect("a is well", a)
			if closed := a.failed(time.Now()); closed != (n == peerFailures-1) {
				t.Errorf("failure %d ejects the edge: %t", n+1, closed)
			}
		}
		expect("a is closed", b)
		if p.next(b, true) != nil {
			t.Error("an ejected edge gets requests")
		}
		time.Sleep(peerEjection)
		for range 2 {
			if p.next(nil, false) != a {
				t.Error("who only looks takes the trial")
			}
		}
		if p.hasOther(b) || !p.hasOther(a) {
			t.Error("a lets in whatever comes, or b does not")
		}
		expect("trial", a)
		expect("the trial is in flight", b)
		a.failed(time.Now())
		time.Sleep(peerEjection)
		expect("the second pause is longer", b)
		time.Sleep(peerEjection)
		expect("second trial", a)
		a.succeeded()
		expect("a is well again", a)
		for range 100 {
			b.failed(time.Now())
		}
		if pause := time.Until(*b.ejectionEnd(time.Now())); pause != maxPeerEjection {
			t.Errorf("the pause grows to %s", pause)
		}
	})
}

// TestFailureAndResponseAtOnce: whatever fails at the same moment, an edge that responds
// gets requests again.
func TestFailureAndResponseAtOnce(t *testing.T) {
	const rounds, enough = 200_000, 20 * time.Second
	peers := make([]peer, rounds)
	var at [2]atomic.Int64
	// last is the round that ends the test early; 0: none does.
	var last atomic.Int64
	meet := func(me, round int) { // both begin a round together
		at[me].Store(int64(round))
		for n := 0; at[1-me].Load() < int64(round); n++ {
			if n > 1000 {
				runtime.Gosched()
			}
		}
	}
	var both sync.WaitGroup
	now := time.Now()
	both.Go(func() {
		for n := range peers {
			peers[n].failures.Store(peerFailures)
			if n%100 == 99 && time.Since(now) > enough { // on a busy machine they seldom run together
				last.Store(int64(n + 1))
			}
			if meet(0, n+1); last.Load() == int64(n+1) {
				return
			}
			peers[n].failed(now)
		}
	})
	both.Go(func() {
		for n := range peers {
			if meet(1, n+1); last.Load() == int64(n+1) {
				return
			}
			for range n % 16 {
				_ = peers[n].failures.Load()
			}
			peers[n].succeeded()
		}
	})
	both.Wait()
	for n := range peers {
		if peers[n].succeeded(); peers[n].ejectedUntil.Load() != nil {
			t.Fatal("an edge that responds gets one request per second")
		}
	}
}
