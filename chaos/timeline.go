package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grayfed/grayfed/chaos/fault"
	"github.com/grayfed/grayfed/chaos/report"
	"github.com/grayfed/grayfed/federation/guard"
)

// revertTimeout limits the revert of one fault. A whole zone may have to start.
const revertTimeout = 90 * time.Second

// timeline injects and reverts the steps of one run.
type timeline struct {
	target *Target
	steps  []*liveStep
	faults []*liveFault // of all steps
	start  time.Time
	note   func(string)             // prints an event
	lost   atomic.Pointer[[][]span] // when each edge was dead, as known so far

	mu sync.Mutex // guards the steps' times and the faults' begun
}

// liveStep is a step with its progress.
type liveStep struct {
	Step
	faults []*liveFault
	times  stepTimes
}

// liveFault is a fault with its progress. While the load runs, only its step's goroutine uses
// the fields other than begun.
type liveFault struct {
	fault.Fault
	mark     report.Mark
	begun    bool // there may be something to revert
	verified bool
	noEffect error // the result of verify
}

// otherBinary stands for Options.Binary in a drill.
const otherBinary = "other"

// build creates the faults of run n without injecting them.
func (o *Options) build(n int) ([][]fault.Fault, error) {
	var all [][]fault.Fault
	var errs []error
	for i, s := range o.Drill.Faults {
		var faults []fault.Fault
		for j, spec := range s.Do {
			if spec.Binary == otherBinary {
				spec.Binary = o.Binary
			}
			if spec.Seed != 0 {
				spec.Seed = cmp.Or(o.Seed, spec.Seed) + int64(n)
			}
			f, err := fault.New(spec, o.Target.Faults)
			if err != nil {
				errs = append(errs, fmt.Errorf("drill %s, faults[%d].do[%d], target %s: %w", o.Drill.Name, i, j, o.Target.Name, err))
			}
			faults = append(faults, f)
		}
		all = append(all, faults)
	}
	return all, errors.Join(errs...)
}

func newTimeline(d *Drill, t *Target, faults [][]fault.Fault, start time.Time, note func(string)) *timeline {
	l := &timeline{start: start, note: note, target: t}
	for i, s := range d.Faults {
		step := &liveStep{Step: s}
		var names []string
		for _, f := range faults[i] {
			step.faults = append(step.faults, &liveFault{Fault: f, mark: report.Mark{Fault: f.String()}})
			names = append(names, f.String())
		}
		step.times.name = strings.Join(names, ", then ")
		for _, zone := range s.Loses {
			step.times.loses = append(step.times.loses, t.zone(zone))
		}
		l.steps, l.faults = append(l.steps, step), append(l.faults, step.faults...)
	}
	l.update(func() {})
	return l
}

// begun reports whether injection has started. While steps run, the caller holds mu.
func (s *liveStep) begun() bool { return len(s.faults) > 0 && s.faults[0].begun }

// update changes the state that mu guards and recomputes lost.
func (l *timeline) update(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
	m := measurement{target: l.target, steps: l.begunSteps()}
	lost := m.lostSpans()
	l.lost.Store(&lost)
}

// begunSteps returns the steps that have begun. It omits a step that only starts a release, because
// there is nothing to detect or to recover from. While steps run, the caller holds mu.
func (l *timeline) begunSteps() []stepTimes {
	var list []stepTimes
	for _, s := range l.steps {
		if s.begun() && !s.onlyStartsRelease() {
			list = append(list, s.times)
		}
	}
	return list
}

// activeFaults returns the names of the steps that have begun and are not reverted.
func (l *timeline) activeFaults() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var list []string
	for _, s := range l.steps {
		if s.begun() && s.times.revertDone == 0 {
			list = append(list, s.times.name)
		}
	}
	return list
}

// marks returns the faults that have begun. No step may be running.
func (l *timeline) marks() []report.Mark {
	var list []report.Mark
	for _, f := range l.faults {
		if f.begun {
			list = append(list, f.mark)
		}
	}
	return list
}

// lastRevert returns when the last revert began, or else now. No step may be running.
func (l *timeline) lastRevert() time.Duration {
	var last time.Duration
	for _, s := range l.steps {
		last = max(last, s.times.revertBegun)
	}
	return cmp.Or(last, l.now())
}

func (l *timeline) now() time.Duration { return time.Since(l.start) }

// play injects and reverts a step on schedule, until ctx ends.
func (l *timeline) play(ctx context.Context, s *liveStep) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	if !waitUntil(ctx, timer, l.start.Add(s.At)) {
		return nil
	}
	for _, f := range s.faults {
		l.update(func() {
			f.begun, f.mark.Begun = true, l.now()
			s.times.begun = s.faults[0].mark.Begun
		})
		l.note("inject: " + f.String())
		if err := f.Inject(ctx); err != nil {
			f.mark.Error = err.Error()
			return fmt.Errorf("inject %s: %w", f, err)
		}
		f.mark.Injected = l.now()
	}
	if s.For == 0 || !waitUntil(ctx, timer, l.start.Add(s.At+s.For)) {
		return nil
	}
	l.verify(ctx, s.faults)
	if ctx.Err() != nil {
		return nil // runOnce verifies and reverts what is left
	}
	return l.revertStep(ctx, s)
}

// revertStep reverts a step's active faults. It continues after errors.
func (l *timeline) revertStep(ctx context.Context, s *liveStep) error {
	var errs []error
	for _, f := range s.faults {
		if !f.begun || f.mark.Reverted > 0 {
			continue
		}
		l.update(func() { s.times.revertBegun = cmp.Or(s.times.revertBegun, l.now()) })
		l.note("revert: " + f.String())
		limited, cancel := context.WithTimeout(ctx, revertTimeout)
		err := guard.Do(func() error { return f.Revert(limited) })
		cancel()
		if err != nil && ctx.Err() == nil {
			l.note(fmt.Sprintf("not reverted: %s: %v", f, err))
		}
		if err != nil {
			f.mark.Error = err.Error()
			errs = append(errs, &NotRevertedError{Fault: f.String(), Err: err})
		} else {
			f.mark.Reverted, f.mark.Error = l.now(), ""
			if f.noEffect != nil {
				f.mark.Error = f.noEffect.Error()
			}
		}
	}
	if len(errs) == 0 {
		l.update(func() { s.times.revertDone = l.now() })
	}
	return errors.Join(errs...)
}

// revert reverts all active faults. Of overlapping steps the latest goes first, because
// it was injected on top of the others.
func (l *timeline) revert() error {
	var errs []error
	latest := func(a, b *liveStep) int { return cmp.Compare(b.times.begun, a.times.begun) }
	for _, s := range slices.SortedStableFunc(slices.Values(l.steps), latest) {
		if s.begun() && s.times.revertDone == 0 {
			errs = append(errs, l.revertStep(context.Background(), s))
		}
	}
	return errors.Join(errs...)
}

// NotRevertedError reports a fault that may still be active after the drill.
type NotRevertedError struct {
	Fault string
	Err   error
}

// Unwrap returns why it could not be reverted.
func (e *NotRevertedError) Unwrap() error { return e.Err }

// Error asks the operator to revert the fault.
func (e *NotRevertedError) Error() string {
	return fmt.Sprintf("NOT REVERTED, revert it by hand: %s: %v", e.Fault, e.Err)
}

// effectTimeout limits the verification of one fault, which delays its revert.
const effectTimeout = 5 * time.Second

// verify checks once that each active fault took effect, if the fault supports that.
func (l *timeline) verify(ctx context.Context, faults []*liveFault) {
	for _, f := range faults {
		able, ok := f.Fault.(fault.Effective)
		if !ok || f.verified || f.mark.Injected == 0 || f.mark.Reverted > 0 {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, effectTimeout)
		err := guard.Do(func() error { return able.Effect(limited) })
		cancel()
		if ctx.Err() != nil {
			return // interrupted, so the result means nothing
		}
		if err != nil {
			err = fmt.Errorf("had no effect: %s: %w", f, err)
			l.note(err.Error())
		}
		f.verified, f.noEffect = true, err
	}
}
