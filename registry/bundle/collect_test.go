package bundle

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// collect removes what keep allows. It treats all uploads as old, and knows only the edge "known".
func (r *rig) collect(keep Retention) error {
	keep.Uploaded, keep.HasEdge = r.view().Revision, func(id string) bool { return id == "known" }
	_, _, err := r.Collect(r.t.Context(), keep)
	return err
}

func TestCollectKeepsWhatPointersAndRollbacksNeed(t *testing.T) {
	future := time.Now().Add(time.Hour)
	for name, test := range map[string]struct {
		keep   Retention
		states []federation.GenerationState // of the generations after five applied ones
		want   []int64
	}{
		"all are recent":  {Retention{Generations: 10}, nil, []int64{5, 4, 3, 2, 1}},
		"by number":       {Retention{Generations: 3}, nil, []int64{5, 4, 3}},
		"by age":          {Retention{Generations: 10, Since: future}, nil, []int64{5, 4}},
		"one is pending":  {Retention{}, []federation.GenerationState{federation.GenerationPending}, []int64{6, 5, 4}},
		"two are reverts": {Retention{}, []federation.GenerationState{federation.GenerationReverted, federation.GenerationReverted}, []int64{7, 5, 4}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			var changes []*change
			for n, state := range append(slices.Repeat([]federation.GenerationState{federation.GenerationApplied}, 5), test.states...) {
				changes = append(changes, r.plan("a", state, routes(1, fmt.Sprint(n))))
				r.must(r.commit(changes[n]))
			}
			other := r.applied("b", "0") // it shares its chunk with generation 1
			r.must(r.PutReport(t.Context(), "a", "known", &Report{}))
			r.must(r.PutReport(t.Context(), "a", "former", &Report{}))
			r.must(r.collect(test.keep))

			history, _, err := r.History(t.Context(), "a", 0)
			r.must(err)
			var kept []int64
			for _, g := range history {
				kept = append(kept, g.Number)
				r.expectStored(changes[g.Number-1])
			}
			r.expectStored(other)
			if bundles, chunks := r.count(r.bundles), r.count(r.chunks); !slices.Equal(kept, test.want) || bundles != len(kept)+1 || chunks > bundles {
				t.Errorf("kept generations %v, %d bundles and %d chunks, want generations %v", kept, bundles, chunks, test.want)
			}
			if _, ok := r.view().Workspace("a").Reports["known"]; !ok || r.count(r.reports) != 1 {
				t.Errorf("reports: %v, want only that of the known edge", r.view().Workspace("a").Reports)
			}
		})
	}
}

func TestCollectDuringACommit(t *testing.T) {
	r := newRig(t)
	r.applied("a", "first")
	large := func(letter string) *change { // its chunks are uploaded before the pointer is written
		return r.plan("a", federation.GenerationApplied, routes(10, strings.Repeat(letter, 200<<10)))
	}
	c := large("x")
	r.onNextSwap(func(send func() error) error {
		_, _, err := r.Collect(t.Context(), Retention{Uploaded: c.base.Revision})
		return errors.Join(err, send())
	})
	r.must(r.commit(c)) // recent uploads stay
	r.expectStored(c)

	c = large("y")
	r.onNextSwap(func(send func() error) error { return errors.Join(r.collect(Retention{}), send()) })
	if err := r.commit(c); !errors.Is(err, ErrConflict) {
		t.Errorf("a commit whose chunks were removed: got %v, want a conflict", err)
	}

	r.applied("a", "third") // "first" is garbage now, until a rollback needs it
	r.onNextSwap(func(send func() error) error { c = r.applied("a", "first"); return send() })
	if err := r.collect(Retention{}); !errors.Is(err, ErrConflict) {
		t.Errorf("a collection that a commit overtook: got %v, want a conflict", err)
	}
	r.expectStored(c)
}

func TestCollectRemovesNothingWhileAPointerIsUnreadable(t *testing.T) {
	r := newRig(t)
	c := r.applied("a", "text")
	r.put(r.pointers+"a", `{"schema":2}`)
	expectError(t, "collect", r.collect(Retention{}), "a newer version")
	r.expectStored(c)
}
