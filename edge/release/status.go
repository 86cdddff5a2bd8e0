package release

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// lostTagsShown is how long the status names a service after it has last dropped a tag.
const lostTagsShown = 15 * time.Minute

// Status returns how far a release has come. The caller may modify its history.
func (m *Manager) Status(spec *rollout.Spec) api.ReleaseStatus {
	v := m.view.Load()
	state, facts, statuses := v.states[spec.Name], m.facts(v, spec), m.statuses(v)
	s := api.ReleaseStatus{
		Phase: state.PhaseOf(spec), Generation: state.Generation, Percent: state.Percent(spec), Commands: state.Commands(spec),
		Confirmed: m.isConfirmed(state), Missing: notNil(facts.Missing), Analysis: notNil(facts.Verdicts), Checks: notNil(facts.Checks),
		LostTags: lostTags(statuses, facts.Now), Warnings: notNil(m.warnings(v, spec, facts.Verdicts)), History: notNil(state.History()),
	}
	if s.StillBaseline = s.Phase == rollout.Aborted && v.isBaseline(spec); s.StillBaseline || v.specs[spec.Name] == nil {
		s.Commands = []rollout.Command{rollout.CommandAbort}
	}
	if s.Step = spec.StepAt(s.Percent); s.Phase == rollout.Complete {
		s.Percent = 100
	}
	for _, e := range m.opts.Federation.Edges() {
		status, known := statuses[e.ID]
		s.Edges = append(s.Edges, api.ReleaseEdge{Edge: e.ID, Zone: e.Zone, Current: known && status.Digest == v.digest})
	}
	hold := v.summarize(spec, state, facts)
	if hold.Reason == "" && !slices.ContainsFunc(slices.Collect(maps.Values(statuses)), func(s status) bool { return s.ReachesEtcd }) {
		hold.Reason = "the next step waits for etcd, which no edge reaches; abort works without it"
	}
	agreement := m.agreement(v, spec.Name)
	if hold.Reason == "" && agreement.dissent() != "" && facts.Now.Sub(state.Run.StepBegan) >= tick {
		hold.Reason = "the next step waits, because " + agreement.dissent()
	}
	if hold.Reason == "" && agreement.tentative {
		hold.Reason = "the next step waits until the change of documents that all edges are trying has ended"
	}
	for _, result := range facts.Checks {
		if hold.Reason == "" && result.Outcome != rollout.CheckPass {
			hold.Reason = "webhook " + result.Name + " has not agreed, and is called again: " + result.Detail
		}
	}
	s.Summary, s.Remaining = cmp.Or(hold.Reason, "beginning the step to "+formatPercent(spec.PercentAfter(s.Percent))), federation.Duration(hold.Remaining.Round(time.Second))
	if hold.Reason == "" && spec.Webhooks != nil {
		s.Summary = "calling the webhooks for the step to " + formatPercent(spec.PercentAfter(s.Percent))
	}
	return s
}

// summarize returns what a release waits for, or how it has ended.
func (v *view) summarize(spec *rollout.Spec, state rollout.State, facts rollout.Facts) rollout.Hold {
	var text string
	switch c, phase := state.Latest(), state.PhaseOf(spec); {
	case phase.InProgress():
		return state.Hold(spec, facts)
	case phase == rollout.Aborted && c.Phase == phase:
		text = "aborted by " + c.Author + ": " + c.Reason
	case phase == rollout.Aborted:
		text = "the document selects instances that were aborted before"
	case phase == rollout.Complete:
		text = "all users have it"
		for _, service := range slices.Sorted(maps.Keys(spec.Services)) {
			if baseline := v.baselines.Of(service); !baseline.Equal(spec.Services[service]) {
				text = fmt.Sprintf("it reached all users, and the baseline of %s has changed to %s since", service, baseline)
			}
		}
	case spec.Paused:
		text = "its document has paused: true, so nobody gets it"
	case spec.Ready != nil && len(facts.Missing) > 0:
		text = "not ready, so not even tags reach it: " + rollout.DescribeMissing(facts.Missing)
	case len(spec.Steps) == 0:
		text = "only tags reach it, because its document has no steps"
	default:
		text = "not started, so only tags reach it"
	}
	return rollout.Hold{Reason: text}
}

// isBaseline reports whether each subset of a release is the baseline of its service.
func (v *view) isBaseline(spec *rollout.Spec) bool {
	for service, selector := range spec.Services {
		if !selector.Equal(v.baselines.Of(service)) {
			return false
		}
	}
	return true
}

// overrides returns the promotions of a release that decide a baseline.
func (v *view) overrides(release string) (promotions []rollout.Promotion) {
	for _, p := range v.states[release].Promotions() {
		if active := v.baselines.Override(p.Service); active != nil && active.Release == release && active.Time.Equal(p.Time) {
			promotions = append(promotions, p)
		}
	}
	return promotions
}

func (m *Manager) warnings(v *view, spec *rollout.Spec, verdicts []rollout.Verdict) (warnings []string) {
	warn := func(format string, args ...any) { warnings = append(warnings, fmt.Sprintf(format, args...)) }
	state := v.states[spec.Name]
	isAborted := state.PhaseOf(spec) == rollout.Aborted
	if v.specs[spec.Name] == nil {
		warn("no document of edge %s declares this release", m.self)
	}
	if a := state.Overruled(); a != nil {
		warn("edge %s found harm, but the others had completed the release before they learned of it; abort it if that is right: %s", a.Edge, a.Reason)
	}
	for _, p := range v.overrides(spec.Name) {
		if !isAborted || !p.Baseline.Equal(spec.Services[p.Service]) {
			warn("the baseline of %s is %s only because this release has completed with it; name it in the Service document", p.Service, p.Baseline)
		}
	}
	for _, service := range slices.Sorted(maps.Keys(spec.Services)) {
		switch baseline := v.baselines.Of(service); {
		case !isAborted:
		case !baseline.Equal(spec.Services[service]):
			if !m.hasInstance(v, service, baseline) {
				warn("the baseline of %s (%s) has no healthy instance, so its users get 503", service, baseline)
			}
		case !v.isBaseline(spec):
			warn("users still get %s of %s, which is its baseline", baseline, service)
		case v.baselines.Override(service) == nil:
			warn("users still get %s of %s, because its Service document names that as the baseline; change it, or use grayfed rollback", baseline, service)
		default:
			warn("users still get %s of %s, which a complete run has made its baseline; %s; abort --force takes it back anyway", baseline, service,
				cmp.Or(m.keepsBaseline(v, spec), "the abort has left that in place"))
		}
	}
	for _, verdict := range verdicts {
		total, percent := float64(verdict.Canary.Requests+verdict.Baseline.Requests), state.Percent(spec)
		if share := 100 * float64(verdict.Canary.Requests) / max(total, 1); total*percent/100 >= 20 && (share < percent/10 || share > 50+percent/2) {
			warn("the canaries of %s get %.0f%% of the requests at %s; if many clients share an address, set trusted_proxies or users.sticky_by", verdict.Service, share, formatPercent(percent))
		}
	}
	return warnings
}

// lostTags adds up what the edges have counted.
func lostTags(statuses map[string]status, now time.Time) []api.LostTags {
	sums := make(map[string]api.LostTags)
	for _, s := range statuses {
		for _, l := range s.LostTags {
			sum := sums[l.Service]
			if sum.Service, sum.Lost, sum.Restored = l.Service, sum.Lost+l.Lost, sum.Restored+l.Restored; l.Last.After(sum.Last) {
				sum.Last = l.Last
			}
			sums[l.Service] = sum
		}
	}
	maps.DeleteFunc(sums, func(_ string, l api.LostTags) bool { return now.Sub(l.Last) > lostTagsShown })
	return notNil(slices.SortedFunc(maps.Values(sums), func(a, b api.LostTags) int { return cmp.Compare(a.Service, b.Service) }))
}

func notNil[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}
