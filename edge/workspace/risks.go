package workspace

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// problemAt returns a problem with a field of a document of this workspace, at its place in the proposal's files.
func (p *planner) problemAt(ref config.Ref, field, found, allowed string) config.Problem {
	line, column := p.after.Position(ref, field)
	return p.inFile(config.Problem{File: p.workspace + "/" + ref.String(), Line: line, Column: column, Field: field, Found: found, Allowed: allowed})
}

// checkInstances adds to a plan what only the running federation can know about the changed documents.
// The error is a [config.Problems].
func (p *planner) checkInstances(plan *api.Plan, changes config.Changes, states map[string]rollout.State, before, after rollout.Baselines) error {
	var problems config.Problems
	for _, ref := range slices.Concat(changes.Added, changes.Changed) {
		if ref.Kind == config.KindService {
			p.checkBaseline(plan, ref, states, before, after)
		} else if spec := specOf(p.after, ref); spec != nil {
			problems = append(problems, p.checkRelease(plan, ref, spec, states)...)
		}
	}
	for _, ref := range changes.Removed {
		if state := states[ref.Name]; ref.Kind == config.KindRelease && state.Phase().InProgress() {
			plan.Warnings = append(plan.Warnings, api.FileProblem{File: p.workspace + "/" + ref.String(),
				Found: fmt.Sprintf("no document for a release that is %s at %g%%", state.Phase(), state.Latest().Percent), Allowed: "the document, or the release stops and its users get the baseline"})
		}
	}
	if problems != nil && p.files != nil { // nothing may block a rollback or a resolve
		return problems
	}
	return nil
}

// checkProtection adds a risk if a change opens what was protected, as removing a narrow route can.
func (p *planner) checkProtection(plan *api.Plan, reroutes []config.Reroute) {
	seen := make(map[string]bool)
	for _, r := range reroutes {
		if seen[r.Before.Route] || len(seen) == maxExamples || !p.opens(r) {
			continue
		}
		seen[r.Before.Route] = true
		plan.Risks = append(plan.Risks, api.Risk{Kind: api.RiskUnprotected, FileProblem: api.FileProblem(p.problemAt(config.Ref{Kind: config.KindRoute, Name: r.After.Route}, "spec",
			fmt.Sprintf("a route that needs no credentials for %s, which route %s has protected with %s", r.Request, r.Before.Route, cmp.Or(r.Before.Auth, "an allow list")), "auth, or anybody can send these requests"))})
	}
}

// opens reports whether a request needs fewer credentials than before, and the change does not say that
// this is meant. It says so by giving the request's new route auth: public or optional.
func (p *planner) opens(r config.Reroute) bool {
	before, after := accessOf(p.before, r.Before.Route), accessOf(p.after, r.After.Route)
	if !before.Protected || r.After.Route == "" || after.Replaces(&before) {
		return false
	}
	return r.After.Auth == "" || accessOf(p.before, r.After.Route) == after
}

// accessOf returns the zero value if there is no such route.
func accessOf(docs *config.Documents, id string) route.Access {
	if n, found := slices.BinarySearchFunc(docs.Routes, id, func(r *config.Route, id string) int { return strings.Compare(r.ID, id) }); found {
		return docs.Routes[n].Access()
	}
	return route.Access{}
}

func specOf(docs *config.Documents, ref config.Ref) *rollout.Spec {
	if n, found := slices.BinarySearchFunc(docs.Specs, ref.Name, func(s *rollout.Spec, name string) int { return strings.Compare(s.Name, name) }); found && ref.Kind == config.KindRelease {
		return docs.Specs[n]
	}
	return nil
}

func (p *planner) checkBaseline(plan *api.Plan, ref config.Ref, states map[string]rollout.State, before, after rollout.Baselines) {
	const field = "spec.baseline"
	baseline := after.Of(ref.Name)
	if undone := before.Regression(ref.Name, after); undone != nil {
		plan.Risks = append(plan.Risks, api.Risk{Kind: api.RiskOlderBaseline, FileProblem: api.FileProblem(p.problemAt(ref, field,
			fmt.Sprintf("%s, which release %s replaced by %s on %s", baseline, undone.Release, undone.Baseline, undone.Time.Format("2006-01-02")),
			fmt.Sprintf("%s, or all users go back to the older version", before.Of(ref.Name))))})
	}
	for name, s := range states {
		if selector, covers := s.Run.Services[ref.Name]; covers && s.Phase().InProgress() && selector.Equal(baseline) && !baseline.Equal(before.Of(ref.Name)) {
			plan.Risks = append(plan.Risks, api.Risk{Kind: api.RiskSkippedSteps, FileProblem: api.FileProblem(p.problemAt(ref, field,
				fmt.Sprintf("%s, while release %s is %s with it at %g%%", baseline, name, s.Phase(), s.Latest().Percent),
				"the old baseline until the release is complete, or all users get it now and no abort takes it back"))})
		}
	}
	if versions := p.unmatched(ref.Name, baseline); versions != "" {
		plan.Warnings = append(plan.Warnings, api.FileProblem(p.problemAt(ref, field, baseline.String()+", which matches no instance",
			"a baseline that does, or untagged requests get 503; the instances have the versions "+versions)))
	}
}

// checkRelease returns the problems of a new or changed release, and adds its risks and warnings to the plan.
func (p *planner) checkRelease(plan *api.Plan, ref config.Ref, spec *rollout.Spec, states map[string]rollout.State) (problems config.Problems) {
	old, state := specOf(p.before, ref), states[spec.Name]
	if owner := state.Owner(); owner != "" && owner != p.workspace {
		return config.Problems{p.problemAt(ref, "metadata.name", fmt.Sprintf("release %s, which still decides where requests of workspace %s go", federation.Quote(spec.Name), owner), "another name")}
	}
	for _, service := range slices.Sorted(maps.Keys(spec.Services)) {
		selector := spec.Services[service]
		if versions := p.unmatched(service, selector); versions != "" && len(spec.Steps) > 0 && (old == nil || len(old.Steps) == 0 || !old.Services[service].Equal(selector)) {
			plan.Risks = append(plan.Risks, api.Risk{Kind: api.RiskNoInstances, FileProblem: api.FileProblem(p.problemAt(ref, "spec.services."+service,
				selector.String()+", which matches no instance", "a selector that does, unless its instances come later; the instances have the versions "+versions))})
		}
	}
	if !state.Phase().InProgress() {
		return nil
	}
	now := fmt.Sprintf("while the release is %s at %g%%", state.Phase(), state.Latest().Percent)
	warn := func(field, found, allowed string) {
		plan.Warnings = append(plan.Warnings, api.FileProblem(p.problemAt(ref, field, found+" "+now, allowed)))
	}
	switch rival, service := rollout.Rival(spec, states); {
	case len(spec.Steps) == 0:
		warn("spec", "no steps", "steps, or the release stops and its users get the baseline")
	case rival != "":
		problems = append(problems, p.problemAt(ref, "spec.services."+service, fmt.Sprintf("service %s, of which release %s is %s too", service, rival, states[rival].Phase()),
			"one release in progress for each service; abort one, or wait until it is complete"))
	case state.Outdated(spec):
		warn("spec.services", "other instances", "the same ones, or the release begins again at its first step")
	case old != nil && state.Latest().Percent > 0 && (!slices.Equal(old.Users.StickyBy, spec.Users.StickyBy) || (old.Users.CookieMaxAge > 0) != (spec.Users.CookieMaxAge > 0)):
		plan.Risks = append(plan.Risks, api.Risk{Kind: api.RiskMovedUsers, FileProblem: api.FileProblem(p.problemAt(ref, "spec.users",
			"other keys for users "+now, "the same keys until it has ended, or users change sides"))})
	}
	return problems
}

// unmatched returns the versions of a service's instances if it has some, and the selector matches none.
func (p *planner) unmatched(service string, selector federation.Selector) string {
	view := p.opts.Instances().Service(service)
	if view == nil || len(view.Endpoints) == 0 {
		return ""
	}
	versions := make(map[string]bool)
	for _, e := range view.Endpoints {
		if selector.Matches(e.Instance) {
			return ""
		}
		versions[cmp.Or(e.Version, `""`)] = true
	}
	return strings.Join(slices.Sorted(maps.Keys(versions))[:min(len(versions), maxExamples)], ", ")
}

// checkAccepted returns an error if a change has risks that the caller has not accepted.
func (p *planner) checkAccepted(plan *api.Plan) error {
	open := slices.DeleteFunc(slices.Clone(plan.Risks), func(r api.Risk) bool { return slices.Contains(p.Accept, r.Kind) || !r.Kind.Blocks(p.action) })
	if len(open) == 0 {
		return nil
	}
	refused := problem(http.StatusConflict, api.ProblemRisk, "Risk Not Accepted", fmt.Sprintf("nothing was changed: accept the risk %s if this is meant: %s", open[0].Kind, config.Problem(open[0].FileProblem)))
	refused.Risks = open
	return refused
}
