package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/federation"
)

// Command is what an operator tells a release.
type Command string

// The commands.
const (
	CommandStart   Command = "start"
	CommandPromote Command = "promote"
	CommandPause   Command = "pause"
	CommandResume  Command = "resume"
	CommandAbort   Command = "abort"
)

// Commands returns the commands that change something in this state. An abort is accepted always.
func (s State) Commands(spec *Spec) []Command {
	switch phase := s.PhaseOf(spec); {
	case phase == Paused:
		return []Command{CommandResume, CommandPromote, CommandAbort}
	case phase.InProgress():
		return []Command{CommandPromote, CommandPause, CommandAbort}
	case phase == Aborted:
		return []Command{CommandStart}
	case phase == Idle && len(spec.Steps) > 0:
		return []Command{CommandStart, CommandAbort}
	}
	return []Command{CommandAbort}
}

// Allows returns an error if a command does not fit the state. The error names those that do.
func (s State) Allows(spec *Spec, command Command) error {
	fit := s.Commands(spec)
	if command == CommandAbort || slices.Contains(fit, command) {
		return nil
	}
	var names []string
	for _, c := range fit {
		names = append(names, string(c))
	}
	state := string(s.PhaseOf(spec))
	if c := s.Latest(); c.Generation > 0 && c.Phase == s.PhaseOf(spec) {
		state += fmt.Sprintf(" since %s (%s: %s)", c.Time.Format(time.RFC3339), c.Author, c.Reason)
	}
	if len(spec.Steps) == 0 {
		state += ", and its document has no steps"
	}
	return fmt.Errorf("release %s is %s, so %s does not fit; these commands do: %s", spec.Name, state, command, strings.Join(names, ", "))
}

// with returns the state after one more change of its run. reason applies if the cause has none.
func (s State) with(action string, phase Phase, percent float64, by Cause, reason string) State {
	s.Generation++
	by.Reason = cmp.Or(by.Reason, reason)
	history := append(s.History(), Change{Generation: s.Generation, Action: action, Phase: phase, Percent: percent, Cause: by})
	s.Run.History = history[max(0, len(history)-MaxHistory):]
	return s
}

// Start begins a new run. For a release without steps, it only ends an abort.
func (s State) Start(spec *Spec, by Cause) State {
	phase := Waiting
	if len(spec.Steps) == 0 {
		phase = Idle
	}
	next := s.with(string(CommandStart), phase, 0, by, "started on request")
	// The clock of another edge may be ahead. A start must still outlast the abort before it.
	started := later(by.Time, s.Run.Started.Add(1))
	if s.Abort != nil {
		started = later(started, s.Abort.Covers.Add(1))
	}
	next.Release = spec.Name
	subsets := spec.Services
	if phase == Idle { // it may have any number of services
		subsets = nil
	}
	next.Run = Run{
		Workspace: spec.Workspace, Started: started, Subsets: hashSubsets(spec.Services), Services: subsets, Measured: later(by.Time, s.Run.Measured.Add(1)), StepBegan: by.Time,
		Promotions: latestOfEachService(s.Promotions()), History: next.Run.History,
	}
	return next
}

func later(a, b time.Time) time.Time {
	if a.Before(b) {
		return b
	}
	return a
}

// Pause holds the current percentage.
func (s State) Pause(by Cause) State {
	return s.with(string(CommandPause), Paused, s.Latest().Percent, by, "paused on request")
}

// Resume continues a paused release. The pause does not count towards the step's time.
func (s State) Resume(by Cause) State {
	paused, phase := s.Latest(), Running
	if paused.Percent == 0 {
		phase = Waiting
	}
	s.Run.StepBegan = s.Run.StepBegan.Add(max(0, by.Time.Sub(s.pausedAt())))
	return s.with(string(CommandResume), phase, paused.Percent, by, "resumed on request")
}

// pausedAt returns when the step's time stopped, if the release is paused.
func (s State) pausedAt() (at time.Time) {
	for _, c := range slices.Backward(s.Run.History) {
		if c.Phase != Paused || c.Time.Before(s.Run.StepBegan) {
			break
		}
		at = c.Time
	}
	return later(at, s.Run.StepBegan)
}

// Advance raises the percentage, and completes the release at 100. Without a client, the edges have
// decided it. baselines are needed to complete.
func (s State) Advance(percent float64, baselines Baselines, by Cause) State {
	action, phase := "step", Running
	if percent >= 100 {
		action, phase = "complete", Complete
		s.Run.Promotions = append(slices.Clip(s.Run.Promotions), baselines.promote(s, by.Time)...)
	}
	if by.Client != "" {
		action = string(CommandPromote)
	}
	s.Run.StepBegan = by.Time
	return s.with(action, phase, percent, by, "promoted on request")
}

// Follow returns the state of a release in progress after its document has changed, and whether it
// differs. spec is nil if the document is gone. Other subsets begin again at the first step. Other
// steps, users and analysis need no change: they apply from the current percentage on.
func (s State) Follow(spec *Spec, by Cause) (State, bool) {
	switch phase := s.Phase(); {
	case !phase.InProgress():
	case spec == nil || len(spec.Steps) == 0:
		return s.with("stop", Idle, 0, by, "its document was removed, or has no steps any more"), true
	case s.Outdated(spec) && s.barred(spec):
		return s.with("stop", Idle, 0, by, "its document selects instances that were aborted before"), true
	case s.Outdated(spec):
		if phase != Paused {
			phase = Waiting
		}
		s.Run.Services, s.Run.Measured, s.Run.StepBegan = spec.Services, later(by.Time, s.Run.Measured.Add(1)), by.Time
		return s.with("restart", phase, 0, by, "its document selects other instances, so it begins again at the first step"), true
	}
	return s, false
}

// Revocation says which complete runs an abort takes back, so that their old baselines return. It only
// applies to runs whose subsets the document selects.
type Revocation uint8

// The revocations.
const (
	RevokeNone Revocation = iota
	RevokeNewest
	RevokeAny
)

// Aborted returns the state after an abort. A decision of the edges, which has no client, ends only the
// run that it judged, and revokes nothing. An operator's abort also ends the runs that this edge has not
// learned of.
func (s State) Aborted(spec *Spec, by Cause, revoke Revocation) State {
	next, abort := s, Abort{Covers: s.Run.Started, Knew: s.Run.Started, Automatic: by.Client == ""}
	if s.covered() {
		abort.Covers = s.Abort.Covers.Add(1)
	}
	if !abort.Automatic {
		abort.Covers = later(abort.Covers.Add(1), by.Time)
	}
	if abort.Revoked = s.revoked(spec, revoke); revoke == RevokeNone {
		abort.Knew = abort.Covers
	}
	by.Reason = cmp.Or(by.Reason, "aborted on request")
	abort.Change = Change{Generation: s.Generation + 1, Action: string(CommandAbort), Phase: Aborted, Cause: by}
	bars := []Bar{{hashSubsets(spec.Services), abort.Covers}}
	if s.Phase().InProgress() { // the document may be ahead of the run
		bars = append(bars, Bar{hashSubsets(s.Run.Services), abort.Covers})
	}
	next.Release, next.Abort, next.Bars, next.Revoked = spec.Name, &abort, mergeBars(s.Bars, bars), mergeRevoked(s.Revoked, abort.Revoked)
	if s.aborted() && s.PhaseOf(spec) == Aborted && len(next.Promotions()) == len(s.Promotions()) {
		abort.Change = s.Abort.Change // a repetition
	} else {
		next.Generation++
	}
	return next
}

// revoked returns the starts of the runs whose promotions do not count after an abort.
func (s State) revoked(spec *Spec, revoke Revocation) (starts []time.Time) {
	subsets := make(map[int64]map[string]federation.Selector) // of the complete runs
	for _, p := range s.Run.Promotions {
		run := p.Started.UnixNano()
		if subsets[run] == nil {
			subsets[run] = make(map[string]federation.Selector)
		}
		subsets[run][p.Service] = p.Baseline
	}
	for _, p := range s.Run.Promotions {
		isMeant := revoke == RevokeAny || revoke == RevokeNewest && p.Started.Equal(s.Run.Started)
		if s.isRevoked(p) || isMeant && SameSubsets(subsets[p.Started.UnixNano()], spec.Services) {
			starts = append(starts, p.Started)
		}
	}
	if revoke != RevokeNone && !s.Run.Started.IsZero() && subsets[s.Run.Started.UnixNano()] == nil { // it may be completing at another edge
		starts = append(starts, s.Run.Started)
	}
	return slices.CompactFunc(starts, time.Time.Equal)
}

// Rival returns another release in progress that covers one of the services, or "".
func Rival(spec *Spec, states map[string]State) (release, service string) {
	for name, other := range states {
		if name == spec.Name || !other.Phase().InProgress() {
			continue
		}
		for shared := range other.Run.Services {
			if _, covers := spec.Services[shared]; covers && (release == "" || name+"/"+shared < release+"/"+service) {
				release, service = name, shared
			}
		}
	}
	return release, service
}
