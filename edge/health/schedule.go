package health

import (
	"container/heap"
	"slices"
)

// scheduleEntry is the part of an endpoint's state that says when it is probed.
type scheduleEntry struct {
	probing bool
	index   int32  // in the schedule, or -1
	wakeAt  moment // when Run looks at the endpoint next
	next    moment // when the next probe is due
	began   moment // when the last probe began
}

// schedule is a heap of trackers, ordered by state.wakeAt. Each is in it at most once.
type schedule []*Tracker

var _ heap.Interface = (*schedule)(nil)

func (s schedule) Len() int           { return len(s) }
func (s schedule) Less(i, j int) bool { return s[i].state.wakeAt < s[j].state.wakeAt }

func (s schedule) Swap(i, j int) {
	s[i], s[j] = s[j], s[i]
	s[i].state.index, s[j].state.index = int32(i), int32(j)
}

func (s *schedule) Push(x any) {
	t := x.(*Tracker)
	t.state.index = int32(len(*s))
	*s = append(*s, t)
}

func (s *schedule) Pop() any {
	last := len(*s) - 1
	t := (*s)[last]
	*s = slices.Delete(*s, last, last+1)
	t.state.index = -1
	return t
}

func (s *schedule) put(t *Tracker, at moment) {
	t.state.wakeAt = at
	if t.state.index < 0 {
		heap.Push(s, t)
	}
	heap.Fix(s, int(t.state.index))
}

func (s *schedule) remove(t *Tracker) {
	if t.state.index >= 0 {
		heap.Remove(s, int(t.state.index))
	}
}
