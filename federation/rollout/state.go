package rollout

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Phase is how far a release has come.
type Phase string

// The phases.
const (
	Idle     Phase = "idle"     // not started; only tags reach it
	Waiting  Phase = "waiting"  // started; the first step has not begun
	Running  Phase = "running"  // a share of users gets it, and the share grows
	Paused   Phase = "paused"   // the share stays; the analysis can still abort it
	Complete Phase = "complete" // its subsets are the baselines
	Aborted  Phase = "aborted"  // nobody gets it, not even by tag
)

// InProgress reports whether the phase is between a start and an end.
func (p Phase) InProgress() bool { return p == Waiting || p == Running || p == Paused }

// State is what happened to a release, apart from its document. It is immutable, and its JSON is
// stored in etcd and sent between edges.
//
// Its parts merge separately. The run changes only by compare-and-swap in etcd. An abort needs
// no agreement: it ends every run that was started before it, whatever that run did meanwhile.
type State struct {
	Release string `json:"release"`
	// Generation grows with each change.
	Generation uint64 `json:"generation"`
	Run        Run    `json:"run,omitzero"`
	Abort      *Abort `json:"abort,omitempty"`
	// Bars has the subsets that were aborted last, the oldest first. Edges may have had different documents.
	Bars []Bar `json:"bars,omitempty"`
	// Revoked has the latest of Abort.Revoked of all aborts, so that a later abort does not undo them.
	Revoked []time.Time `json:"revoked,omitempty"`
}

// Bar keeps requests from aborted subsets until an operator starts them again. So a rollback of the
// document does not release them either.
type Bar struct {
	Subsets uint64    `json:"subsets"` // a hash
	Covers  time.Time `json:"covers"`  // see Abort
}

const maxBars, maxRevoked = 8, 8

// mergeRevoked returns the latest times of two lists, in order.
func mergeRevoked(a, b []time.Time) []time.Time {
	all := slices.CompactFunc(slices.SortedFunc(slices.Values(slices.Concat(a, b)), time.Time.Compare), time.Time.Equal)
	return all[max(0, len(all)-maxRevoked):]
}

// mergeBars returns the latest bar of each of the latest subsets.
func mergeBars(a, b []Bar) (bars []Bar) {
	all := slices.SortedFunc(slices.Values(slices.Concat(a, b)), func(x, y Bar) int {
		return cmp.Or(y.Covers.Compare(x.Covers), cmp.Compare(x.Subsets, y.Subsets))
	})
	for _, bar := range all {
		if len(bars) < maxBars && !slices.ContainsFunc(bars, func(later Bar) bool { return later.Subsets == bar.Subsets }) {
			bars = append(bars, bar)
		}
	}
	slices.Reverse(bars)
	return bars
}

// Run is the progress of a release since its last start.
type Run struct {
	// Workspace had the document at the start. It is empty for documents in files.
	Workspace string `json:"workspace,omitempty"`
	// Started is the time of the start. It is later than every abort that the starting edge knew.
	Started time.Time `json:"started"`
	// Subsets is the hash of the subsets that the operator has started.
	Subsets uint64 `json:"subsets"`
	// Services are the subsets that are being released, and Measured is since when. A document that
	// selects other instances replaces both.
	Services map[string]federation.Selector `json:"services"`
	Measured time.Time                      `json:"measured"`
	// StepBegan moves forward by the length of each pause.
	StepBegan  time.Time   `json:"step_began"`
	Promotions []Promotion `json:"promotions,omitempty"`
	// History has the latest changes, also of earlier runs. The last one has phase and percentage.
	History []Change `json:"history"`
}

// Abort takes a release back.
type Abort struct {
	Change
	// Covers ends all runs that were started at this time or before.
	Covers time.Time `json:"covers"`
	// Revoked has the starts of complete runs that operators have taken back. Their promotions do not
	// count, even if a later run has taken them over.
	Revoked []time.Time `json:"revoked,omitempty"`
	// Knew is the start of the newest run that the aborting edge knew. If a later run has completed, that is
	// revoked too.
	Knew time.Time `json:"knew"`
	// Automatic is set for a decision of the edges. It does not undo a completion: it may come from a
	// zone that was cut off for hours, and the old instances may be gone by then.
	Automatic bool `json:"automatic,omitempty"`
}

// Change is one entry of a release's history.
type Change struct {
	Generation uint64 `json:"generation"`
	// Action is a [Command], or one of step, complete, restart, stop and settle.
	Action string `json:"action"`
	// Phase and Percent are those after the change.
	Phase   Phase   `json:"phase"`
	Percent float64 `json:"percent"`
	Cause
}

// Cause says who changed a release, why and when.
type Cause struct {
	Reason string `json:"reason"`
	// Author is the name that the caller gave, or "grayfed" for a decision of the edges.
	Author string `json:"author"`
	// Client is the caller's address and token. It is empty for a decision of the edges.
	Client string    `json:"client,omitempty"`
	Edge   string    `json:"edge"`
	Time   time.Time `json:"time"`
}

const (
	// MaxHistory is how many changes a state keeps.
	MaxHistory = 40
	// MaxText is the longest reason or author, in bytes.
	MaxText = 500
	// MaxServices is how many services a release with steps may have.
	MaxServices = 100
	maxRunSize  = 512 << 10 // bytes of JSON; etcd takes three times as much
)

// last returns the run's newest change.
func (r Run) last() Change {
	if len(r.History) == 0 {
		return Change{Phase: Idle}
	}
	return r.History[len(r.History)-1]
}

// Generation returns the generation of the run's newest change.
func (r Run) Generation() uint64 { return r.last().Generation }

func (s State) covered() bool { return s.Abort != nil && !s.Abort.Covers.Before(s.Run.Started) }

func (s State) aborted() bool {
	return s.covered() && (!s.Abort.Automatic || s.Run.last().Phase != Complete)
}

// Overruled returns an automatic abort that came too late for a complete release, or nil.
func (s State) Overruled() *Abort {
	if s.covered() && !s.aborted() {
		return s.Abort
	}
	return nil
}

// Latest returns the change that decides phase and percentage.
func (s State) Latest() Change {
	if s.aborted() {
		return s.Abort.Change
	}
	return s.Run.last()
}

// Phase returns how far the release has come.
func (s State) Phase() Phase { return s.Latest().Phase }

// History returns the latest changes, the oldest first. The caller may modify the result.
func (s State) History() []Change {
	history := slices.Clone(s.Run.History)
	if s.aborted() && !slices.ContainsFunc(history, func(c Change) bool { return isSame(c, s.Abort.Change) }) {
		history = append(history, s.Abort.Change)
	}
	return history
}

// Outdated reports whether the document selects other instances than the run.
func (s State) Outdated(spec *Spec) bool { return !SameSubsets(spec.Services, s.Run.Services) }

// barred reports whether the document's subsets were aborted, and have not been started since.
func (s State) barred(spec *Spec) bool {
	if len(s.Bars) == 0 {
		return false
	}
	subsets := hashSubsets(spec.Services)
	return slices.ContainsFunc(s.Bars, func(b Bar) bool {
		return b.Subsets == subsets && (s.Run.Subsets != subsets || !s.Run.Started.After(b.Covers)) && !s.completedAfter(spec, b.Covers)
	})
}

// completedAfter reports whether runs that started after a time have made all of the document's subsets baselines.
func (s State) completedAfter(spec *Spec, after time.Time) bool {
	promotions := s.Promotions()
	for service, selector := range spec.Services {
		if !slices.ContainsFunc(promotions, func(p Promotion) bool {
			return p.Service == service && p.Baseline.Equal(selector) && p.Started.After(after)
		}) {
			return false
		}
	}
	return true
}

// PhaseOf returns the phase of the version in the document. Once a run has ended, the document may
// select other instances, which have not been started.
func (s State) PhaseOf(spec *Spec) Phase {
	switch phase := s.Phase(); {
	case phase == Aborted && !s.Outdated(spec) && !s.barred(spec) && s.completedAfter(spec, s.Run.Started.Add(-1)): // the abort was for another version
		return Complete
	case phase.InProgress() || !s.Outdated(spec) && phase != Idle:
		return phase
	case s.barred(spec):
		return Aborted
	}
	return Idle
}

// Percent returns the share of users in the release's cohort. It is 0 unless the release is in
// progress with these subsets. So a new version never begins at the percentage of an old one.
func (s State) Percent(spec *Spec) float64 {
	if !s.Phase().InProgress() || s.Outdated(spec) || spec.Paused || len(spec.Steps) == 0 {
		return 0
	}
	return s.Latest().Percent
}

// Closed returns why tags do not reach the release, or [federation.ReleaseOpen]. Readiness only
// matters until the first step: later, the loss of a zone must not move users.
func (s State) Closed(spec *Spec, ready bool) federation.Closure {
	switch phase := s.PhaseOf(spec); {
	case phase == Aborted:
		return federation.ReleaseAborted
	case phase.InProgress() && s.Outdated(spec): // other edges may still give its tag to many users
		return federation.ReleaseChanged
	case spec.Ready != nil && !ready && (phase == Idle || s.Latest().Percent == 0):
		return federation.ReleaseNotReady
	}
	return federation.ReleaseOpen
}

// Merge combines two states of one release, and reports whether the result differs from s. It is
// idempotent, commutative and associative.
func (s State) Merge(other State) (merged State, changed bool) {
	merged = State{Release: cmp.Or(s.Release, other.Release), Generation: max(s.Generation, other.Generation), Run: s.Run, Abort: s.Abort}
	a, b := s.Run.last(), other.Run.last()
	if cmp.Or(cmp.Compare(a.Generation, b.Generation), a.Time.Compare(b.Time)) < 0 || a.Generation == b.Generation && a.Time.Equal(b.Time) && breakTie(a, b, s.Run, other.Run) < 0 {
		merged.Run, changed = other.Run, true
	}
	// Of two aborts of the same run, the first one has the reason that matters.
	if a, b := s.Abort, other.Abort; b != nil && (a == nil || cmp.Or(a.Covers.Compare(b.Covers), b.Time.Compare(a.Time), breakTie(a.Change, b.Change, a, b)) < 0) {
		merged.Abort, changed = b, true
	}
	merged.Bars, merged.Revoked = mergeBars(s.Bars, other.Bars), mergeRevoked(s.Revoked, other.Revoked)
	sameBars := slices.EqualFunc(merged.Bars, s.Bars, func(a, b Bar) bool { return a.Subsets == b.Subsets && a.Covers.Equal(b.Covers) })
	return merged, changed || merged.Generation != s.Generation || !sameBars || !slices.EqualFunc(merged.Revoked, s.Revoked, time.Time.Equal)
}

// breakTie orders the results of two changes. Mostly they are the same change, whose edge and time in
// nanoseconds identify it. Comparing the results would then make each merge slow.
func breakTie(a, b Change, resultA, resultB any) int {
	if a.Edge != "" && isSame(a, b) {
		return 0
	}
	return compareJSON(resultA, resultB)
}

func isSame(a, b Change) bool {
	return a.Generation == b.Generation && a.Action == b.Action && a.Edge == b.Edge && a.Time.Equal(b.Time)
}

// compareJSON orders any two values, so that all edges choose the same one.
func compareJSON(a, b any) int {
	x, _ := json.Marshal(a) // valid states always encode
	y, _ := json.Marshal(b)
	return bytes.Compare(x, y)
}

// Validate checks a state from etcd, a file or another edge. The limits for generations and times
// grow with now, so an operator can always continue above a forged value.
func (s State) Validate(now time.Time) error {
	limit, history := now.AddDate(10, 0, 0), s.Run.History
	times := append([]time.Time{s.Run.Started, s.Run.Measured, s.Run.StepBegan}, s.Revoked...)
	if s.Abort != nil {
		history, times = append(slices.Clip(history), s.Abort.Change), append(append(times, s.Abort.Covers, s.Abort.Knew), s.Abort.Revoked...)
	}
	for _, b := range s.Bars {
		times = append(times, b.Covers)
	}
	for _, p := range s.Run.Promotions {
		times = append(times, p.Time, p.Started)
	}
	for i, c := range history {
		times = append(times, c.Time)
		isAbort := i == len(s.Run.History)
		if known := c.Phase.InProgress() || slices.Contains([]Phase{Idle, Complete, Aborted}, c.Phase); !known || isAbort && c.Phase != Aborted {
			return fmt.Errorf("unexpected phase %s", federation.Quote(string(c.Phase)))
		}
		if c.Generation > s.Generation || c.Percent < 0 || c.Percent > 100 || len(c.Reason) > MaxText || len(c.Action)+len(c.Author)+len(c.Client)+len(c.Edge) > 2*MaxText {
			return fmt.Errorf("change %d is out of range", c.Generation)
		}
	}
	switch last := s.Run.last(); {
	case !federation.ValidName(s.Release):
		return fmt.Errorf("%s is not the name of a release", federation.Quote(s.Release))
	case last.Phase == Aborted && !s.covered() || last.Phase == Running && last.Percent == 0:
		return fmt.Errorf("a run cannot be %s at %g%%", last.Phase, last.Percent)
	case len(history) == 0 || len(s.Run.History) > MaxHistory:
		return fmt.Errorf("%d changes, allowed 1 to %d", len(history), MaxHistory)
	case s.Generation > uint64(limit.UnixNano()) || slices.ContainsFunc(times, limit.Before):
		return errors.New("a generation or a time is implausibly high")
	case slices.ContainsFunc(times, func(t time.Time) bool { return t.Location() != time.UTC }): // some offsets cannot be encoded again
		return errors.New("a time is not in UTC")
	case len(s.Bars) > maxBars || slices.ContainsFunc(s.Bars, func(b Bar) bool { return s.Abort == nil || b.Covers.After(s.Abort.Covers) }):
		return errors.New("it bars subsets that were not aborted")
	case len(s.Run.Services) > MaxServices || len(s.Run.Promotions) > 4*MaxServices || s.Abort != nil && len(s.Abort.Revoked) > 4*MaxServices+1:
		return errors.New("too many services")
	}
	if data, err := json.Marshal(s.Run); err != nil || len(data) > maxRunSize {
		return fmt.Errorf("its selectors take more than %d bytes", maxRunSize)
	}
	return nil
}

// keepFor is how long the state of a release outlives its last change, if its document is gone.
const keepFor = 30 * 24 * time.Hour

// Owner returns the workspace that the release's name must stay with, or "". That is so while its state
// decides where requests go.
func (s State) Owner() string {
	if s.Phase().InProgress() || s.hasUnsettled() {
		return s.Run.Workspace
	}
	return ""
}

func (s State) hasUnsettled() bool {
	return slices.ContainsFunc(s.Promotions(), func(p Promotion) bool { return !p.Settled })
}

// Expired reports whether the state may be forgotten if no document declares the release.
func (s State) Expired(now time.Time) bool {
	return now.Sub(s.Latest().Time) > keepFor && !s.hasUnsettled()
}
