package auth_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/filter"
	"github.com/grayfed/grayfed/edge/filter/auth"
	"github.com/grayfed/grayfed/edge/filter/auth/methodtest"
)

// slowCheck takes a second, and counts its calls.
type slowCheck struct{ running, calls atomic.Int32 }

func (c *slowCheck) check(ctx context.Context) auth.Result {
	c.calls.Add(1)
	c.running.Add(1)
	defer c.running.Add(-1)
	if time.Sleep(time.Second); ctx.Err() != nil {
		return auth.Result{Outcome: auth.Unavailable}
	}
	return auth.Result{Outcome: auth.Accepted}
}

func TestQueueSharesACheckWhoseClientHasLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, c, results := auth.NewQueue(4), new(slowCheck), make(chan auth.Result)
		ask := func() *filter.Request {
			r := methodtest.Request("192.0.2.1")
			go func() { results <- q.Do(r, auth.DigestOf("same"), time.Minute, c.check) }()
			synctest.Wait()
			return r
		}
		first, second, _ := ask(), ask(), ask()
		first.Cancel(exchange.ErrClientGone)
		second.Cancel(exchange.ErrClientGone)
		outcomes := make(map[auth.Outcome]int)
		for range 3 {
			outcomes[(<-results).Outcome]++
		}
		if outcomes[auth.Accepted] != 1 || outcomes[auth.Answered] != 2 || c.calls.Load() != 1 {
			t.Errorf("%d calls with the outcomes %v", c.calls.Load(), outcomes)
		}
	})
}

func TestQueueBoundsFloodsAndServesOthers(t *testing.T) {
	for _, c := range []struct {
		name, address        string
		slots, waiting, runs int
		served               bool
	}{
		{"one network", "2001:db8::%x", 8, 512, 4, true},
		{"one network and one slot", "2001:db8::%x", 1, 512, 1, true},
		{"many networks", "2001:db8:%x::1", 8, 4096, 8, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q, slow := auth.NewQueue(c.slots), new(slowCheck)
				ask := func(client string) auth.Result {
					return q.Do(methodtest.Request(client), auth.DigestOf(client), 10*time.Second, slow.check)
				}
				var waiting atomic.Int32
				for i := range c.waiting + 50 {
					waiting.Add(1)
					go func() { ask(fmt.Sprintf(c.address, i)); waiting.Add(-1) }()
				}
				synctest.Wait()
				if int(waiting.Load()) != c.waiting || int(slow.running.Load()) != c.runs {
					t.Errorf("%d checks wait and %d run", waiting.Load(), slow.running.Load())
				}
				began := time.Now()
				if got := ask("192.0.2.1"); (got.Outcome == auth.Accepted) != c.served || time.Since(began) > 2*time.Second {
					t.Errorf("another client got %+v after %v", got, time.Since(began))
				}
				time.Sleep(12 * time.Second)
				if got := ask(fmt.Sprintf(c.address, 0)); got.Outcome != auth.Accepted || waiting.Load() != 0 {
					t.Errorf("after the flood: %+v, and %d wait", got, waiting.Load())
				}
			})
		})
	}
}
