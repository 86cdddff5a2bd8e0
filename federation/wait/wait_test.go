package wait

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestBackoffDoublesUpToMax(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := Backoff{First: time.Second, Max: 5 * time.Second}
		for range 2 {
			for _, seconds := range []time.Duration{1, 2, 4, 5, 5} {
				start, most := time.Now(), seconds*time.Second
				if !b.Sleep(t.Context()) || time.Since(start) < most/2 || time.Since(start) > most {
					t.Errorf("slept for %s, want %s to %s", time.Since(start), most/2, most)
				}
			}
			b.Reset()
		}
	})
}

func TestWakeUpsAreMerged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		c := make(chan struct{}, 1)
		Wake(c)
		Wake(c)
		if first, second := For(ctx, c), For(ctx, c); !first || second {
			t.Errorf("woken up: %t, then %t", first, second)
		}
	})
}
