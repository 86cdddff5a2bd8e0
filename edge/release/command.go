package release

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

const (
	// confirmWait is how long the answer to an abort waits for etcd. The abort itself does not.
	confirmWait = 250 * time.Millisecond
	// maxOwnNames bounds the names of one workspace's releases in progress, in bytes. One user may be in
	// all of them, and the other workspaces need their part of the tag.
	maxOwnNames = route.MaxTagLength / 2
)

// Spec returns a release's document. If only a state is left of the release, it returns a document
// without steps. Otherwise the error is an [*api.Problem].
func (m *Manager) Spec(name string) (*rollout.Spec, error) {
	v := m.view.Load()
	if spec := v.specs[name]; spec != nil {
		return spec, nil
	}
	if s, exists := v.states[name]; exists && (s.Phase().InProgress() || v.overrides(name) != nil || s.Phase() == rollout.Aborted && m.opts.Now().Sub(s.Latest().Time) < time.Hour) {
		return &rollout.Spec{Release: &federation.Release{Name: name, Services: s.Run.Services, Fallback: federation.Strict}, Workspace: s.Run.Workspace}, nil
	}
	return nil, m.undeclared(name)
}

func (m *Manager) undeclared(name string) *api.Problem {
	detail := "no document of edge " + m.self + " declares release " + federation.Quote(name)
	if similar := federation.Similar(name, slices.Collect(maps.Keys(m.view.Load().specs))); len(similar) > 0 {
		detail += "; is it " + strings.Join(similar, " or ") + "?"
	} else {
		detail += "; grayfed release status lists the releases, and grayfed apply adds one"
	}
	return &api.Problem{Type: api.ProblemNoRelease, Title: "No Such Release", Status: http.StatusNotFound, Detail: detail}
}

// Command changes the state of a release. client is the caller's address and token. The error is an
// [*api.Problem] or [federation.FieldErrors].
func (m *Manager) Command(ctx context.Context, spec *rollout.Spec, command rollout.Command, body api.ReleaseCommand, client string) error {
	by := m.cause(oneLine(body.Reason))
	by.Author, by.Client = shorten(cmp.Or(oneLine(body.Author), "unknown")), client
	if command == rollout.CommandAbort { // nothing in the body may keep it from happening
		v, revoke := m.view.Load(), rollout.RevokeNewest
		if body.Force {
			revoke = rollout.RevokeAny
		} else if m.keepsBaseline(v, spec) != "" {
			revoke = rollout.RevokeNone
		}
		m.abort(v.states[spec.Name].Aborted(spec, by, revoke))
		m.save()
		if m.opts.Federation.ReachesEtcd() {
			ctx, cancel := context.WithTimeout(ctx, confirmWait)
			defer cancel()
			_ = m.confirm(ctx, spec.Name) // maintain tries again
		}
		return nil
	}
	if m.view.Load().specs[spec.Name] == nil {
		return m.undeclared(spec.Name)
	}
	if body.Force {
		return federation.FieldErrors{{Field: "force", Found: "true", Allowed: "only with abort"}}
	}
	if body.Full && command != rollout.CommandPromote {
		return federation.FieldErrors{{Field: "full", Found: "true", Allowed: "only with promote"}}
	}
	expected := body.IfGeneration
	err := m.update(ctx, spec.Name, command == rollout.CommandStart, func(v *view, s rollout.State) (rollout.State, error) {
		if err := s.Allows(spec, command); err != nil {
			return s, stateProblem(err.Error())
		}
		if c := s.Latest(); expected != nil && *expected != s.Generation {
			return s, &api.Problem{Type: api.ProblemChanged, Title: "Release Was Changed", Status: http.StatusConflict, Detail: fmt.Sprintf(
				"nothing was changed: release %s has generation %d by now, and is %s at %s (%s: %s)", spec.Name, s.Generation, c.Phase, formatPercent(c.Percent), c.Author, c.Reason)}
		}
		if command == rollout.CommandPromote { // a second try must not skip a step that has just begun
			expected = &s.Generation
		}
		return m.next(v, spec, s, command, body.Full, by)
	})
	if _, isProblem := errors.AsType[*api.Problem](err); err == nil || isProblem {
		return err
	} else if errors.Is(err, errInDoubt) {
		return &api.Problem{Type: api.ProblemInDoubt, Title: "Outcome Unknown", Status: http.StatusGatewayTimeout, Detail: err.Error() + "; grayfed release status shows whether it happened"}
	}
	return &api.Problem{Type: api.ProblemUnavailable, Title: "Etcd Unavailable", Status: http.StatusServiceUnavailable,
		Detail: fmt.Sprintf("nothing was changed: %s needs etcd, and only abort works without it (%s)", command, err)}
}

// keepsBaseline returns why an abort must not bring back the baselines that a complete release has
// replaced, or "". That would be an outage, or the abort may be meant for another version.
func (m *Manager) keepsBaseline(v *view, spec *rollout.Spec) string {
	if state := v.states[spec.Name]; !state.Phase().InProgress() {
		if edge := m.agreement(v, spec.Name).dissenter; edge != "" && v.overrides(spec.Name) != nil {
			return "edge " + edge + " has another document for the release"
		}
		if _, settles := state.Settle(v.baselines, rollout.Cause{}); settles && m.isTentative(v) {
			return "a change of its Service documents may still be reverted"
		}
	}
	// Other edges may have completed a release that is still in progress here.
	states := maps.Clone(v.states)
	states[spec.Name] = states[spec.Name].Aborted(spec, rollout.Cause{Client: m.self}, rollout.RevokeNewest)
	after := rollout.NewBaselines(v.documents.Services, states)
	for _, service := range slices.Sorted(maps.Keys(spec.Services)) {
		if old := after.Of(service); !m.hasInstance(v, service, old) {
			return fmt.Sprintf("the old baseline of %s (%s) has no healthy instance", service, old)
		}
	}
	return ""
}

func (m *Manager) hasInstance(v *view, service string, selector federation.Selector) bool {
	return m.missing(v, &rollout.Spec{Release: &federation.Release{Services: map[string]federation.Selector{service: selector}}}) == nil
}

// next returns the state after a command that fits.
func (m *Manager) next(v *view, spec *rollout.Spec, s rollout.State, command rollout.Command, full bool, by rollout.Cause) (rollout.State, error) {
	switch command {
	case rollout.CommandPause:
		return s.Pause(by), nil
	case rollout.CommandResume:
		return s.Resume(by), nil
	case rollout.CommandPromote:
		if reason := s.Blocked(spec, m.missing(v, spec)); reason != "" {
			return s, stateProblem("release " + spec.Name + " cannot be promoted now: " + reason)
		}
		if a := m.agreement(v, spec.Name); a.dissenter != "" {
			return s, stateProblem("release " + spec.Name + " cannot be promoted now: " + a.dissent())
		}
		if full {
			return s.Advance(100, v.baselines, by), nil
		}
		return s.Advance(spec.PercentAfter(s.Latest().Percent), v.baselines, by), nil
	default:
		if reason := v.obstacle(spec); reason != "" && len(spec.Steps) > 0 {
			return s, stateProblem("release " + spec.Name + " cannot start: " + reason)
		}
		return s.Start(spec, by), nil
	}
}

// obstacle returns why a release cannot begin, or "".
func (v *view) obstacle(spec *rollout.Spec) string {
	if rival, service := rollout.Rival(spec, v.states); rival != "" {
		return fmt.Sprintf("release %s of the same service %s is %s; abort that one, or wait until it is complete", rival, service, v.states[rival].Phase())
	}
	length, own := len(spec.Name), len(spec.Name)
	for name, s := range v.states {
		if s.Phase().InProgress() && name != spec.Name {
			if length += len(name) + 1; s.Run.Workspace == spec.Workspace {
				own += len(name) + 1
			}
		}
	}
	switch {
	case v.isBaseline(spec):
		return "its subsets are the baselines already"
	case length > route.MaxTagLength || own > maxOwnNames:
		return fmt.Sprintf("the names of releases in progress may take %d bytes of x-release-tag, and %d in one workspace; wait until some have ended", route.MaxTagLength, maxOwnNames)
	}
	return ""
}

func stateProblem(detail string) *api.Problem {
	return &api.Problem{Type: api.ProblemReleaseState, Title: "Command Does Not Fit", Status: http.StatusConflict, Detail: detail}
}

func oneLine(text string) string {
	return strings.Join(strings.FieldsFunc(text, func(c rune) bool { return unicode.IsControl(c) || c == ' ' }), " ")
}

func shorten(text string) string {
	if len(text) <= rollout.MaxText {
		return text
	}
	return strings.ToValidUTF8(text[:rollout.MaxText-3], "") + "..."
}

func formatPercent(percent float64) string { return fmt.Sprintf("%g%%", percent) }
