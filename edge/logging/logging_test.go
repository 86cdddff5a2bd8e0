package logging

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestLogIsNotFlooded: of many lines with one message the first are written, and how many
// were left out. Other messages are not held up, nor is the same one later on.
func TestLogIsNotFlooded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		out := &strings.Builder{}
		log := New(out, "text", "info")
		worked := 0
		for range 500 {
			log.With("zone", "az1").Warn("instance ejected", "usable_others", Lazy(func() any { worked++; return worked }))
		}
		log.Info("edge alive again")
		if got := out.String(); strings.Count(got, "instance ejected") != Burst || worked != Burst || !strings.Contains(got, "edge alive again") {
			t.Errorf("%d values worked out, log:\n%s", worked, got)
		}
		time.Sleep(window)
		log.Flush(time.Now())
		log.Flush(time.Now())
		const summary = `level=WARN msg="lines with the same message left out" message="instance ejected" count=490`
		if got := out.String(); strings.Count(got, summary) != 1 {
			t.Errorf("no count, or two:\n%s", got)
		}
		log.Warn("instance ejected", "zone", "az2")
		if got := out.String(); !strings.Contains(got, `msg="instance ejected" zone=az2`) {
			t.Errorf("still silent:\n%s", got)
		}
	})
}
