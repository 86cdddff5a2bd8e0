package consistency

import (
	"testing"
	"time"
)

func TestWhenACheckIsDue(t *testing.T) {
	type step func(*tracker, *time.Time)
	own := func(revision int64, content string) step {
		return func(t *tracker, now *time.Time) { t.record(Summary{Revision: revision, Digest: digest(content)}, *now) }
	}
	theirs := func(revision int64, content string) step {
		return func(t *tracker, now *time.Time) {
			t.observe("sibling", Summary{Revision: revision, Digest: digest(content)}, *now)
		}
	}
	after := func(d time.Duration) step { return func(_ *tracker, now *time.Time) { *now = now.Add(d) } }
	checked := func(r result) step {
		return func(t *tracker, now *time.Time) {
			due, _ := t.next(*now)
			t.finish(due, r, *now)
		}
	}
	const late = MaxLag + time.Millisecond
	for name, c := range map[string]struct {
		steps []step
		want  reason
		lag   time.Duration
	}{
		"equal":                          {steps: []step{own(5, "a"), theirs(5, "a"), after(time.Hour)}},
		"equal digest, later revision":   {steps: []step{own(5, "a"), theirs(9, "a"), after(time.Hour)}},
		"other digest, equal revision":   {steps: []step{own(5, "a"), theirs(5, "x")}, want: reasonDigest},
		"other digest in the past":       {steps: []step{own(5, "a"), own(6, "b"), theirs(5, "x")}, want: reasonDigest},
		"other digest, reached later":    {steps: []step{own(5, "a"), theirs(6, "x"), theirs(7, "y"), own(6, "b")}, want: reasonDigest},
		"sibling is behind":              {steps: []step{own(5, "a"), own(6, "b"), theirs(5, "a"), after(time.Hour)}},
		"skipped revision":               {steps: []step{own(5, "a"), own(7, "c"), theirs(6, "b"), after(MaxLag)}},
		"skipped revision, idle":         {steps: []step{own(5, "a"), own(7, "c"), theirs(6, "b"), after(idleAfter)}, want: reasonDigest},
		"behind within the limit":        {steps: []step{own(5, "a"), theirs(6, "b"), after(MaxLag)}, lag: MaxLag},
		"behind for longer":              {steps: []step{own(5, "a"), theirs(6, "b"), after(late)}, want: reasonLag, lag: late},
		"behind, but moving":             {steps: []step{own(5, "a"), theirs(6, "b"), after(MaxLag), theirs(7, "c"), own(6, "b"), after(MaxLag)}, lag: MaxLag},
		"caught up with a list":          {steps: []step{own(5, "a"), theirs(9, "b"), own(6, "b"), after(time.Hour)}},
		"no view here":                   {steps: []step{theirs(6, "b"), after(time.Hour)}},
		"sibling is gone":                {steps: []step{own(5, "a"), theirs(6, "b"), theirs(0, ""), after(time.Hour)}},
		"etcd was restored":              {steps: []step{own(4, "z"), own(5, "a"), theirs(6, "b"), own(3, "c"), theirs(3, "c"), own(4, "d"), theirs(4, "d"), own(5, "e"), after(time.Hour)}},
		"etcd refutes a later revision":  {steps: []step{own(5, "a"), theirs(1<<60, "x"), after(late), checked(result{}), after(time.Hour)}},
		"only a part was read":           {steps: []step{own(5, "a"), theirs(5, "x"), checked(result{partial: true}), after(minPause)}, want: reasonDigest},
		"corrupted after a futile check": {steps: []step{own(5, "a"), theirs(5, "x"), checked(result{}), after(minPause), own(5, "y")}, want: reasonDigest},
		"digests from before a repair":   {steps: []step{own(5, "x"), theirs(5, "a"), own(6, "y"), own(7, "c"), checked(result{ranges: []string{"r"}, repaired: 1}), theirs(6, "b"), after(minPause)}},
	} {
		tr, now := newTracker(), time.Unix(1e9, 0)
		for _, step := range c.steps {
			step(&tr, &now)
		}
		if due, _ := tr.next(now); due.reason != c.want || tr.lag(now) != c.lag {
			t.Errorf("%s: reason %q and lag %s, want %q and %s", name, due.reason, tr.lag(now), c.want, c.lag)
		}
	}
}
