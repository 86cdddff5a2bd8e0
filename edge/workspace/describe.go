package workspace

import (
	"cmp"
	"iter"
	"net/http"
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/edge/exchange"
	"github.com/grayfed/grayfed/edge/route"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
)

// These limit what a plan lists.
const (
	maxDetailed = 200 // documents with their keys
	maxReroutes = 200
	maxExamples = 10
	maxSamples  = 10_000 // from the client
)

func compareDocuments(a, b config.Document) int { return a.Compare(b.Ref) }

// pairs returns the documents of two sorted lists that have the same name. One may be nil.
func pairs(older, newer []config.Document) iter.Seq2[*config.Document, *config.Document] {
	return func(yield func(a, b *config.Document) bool) {
		for len(older)+len(newer) > 0 {
			var a, b *config.Document
			order := len(newer) - len(older)
			if len(older) > 0 && len(newer) > 0 {
				order = older[0].Compare(newer[0].Ref)
			}
			if order <= 0 {
				a, older = &older[0], older[1:]
			}
			if order >= 0 {
				b, newer = &newer[0], newer[1:]
			}
			if !yield(a, b) {
				return
			}
		}
	}
}

// describe returns what the planned change does, for people.
func (p *planner) describe(generation int64) (api.Plan, error) {
	changes := config.Diff(p.before, p.after)
	plan := api.Plan{
		Workspace: p.workspace, Generation: generation, Action: p.actionText, Differences: p.differences(changes), Kept: len(p.kept),
		Reroutes: []api.Reroute{}, Warnings: []api.FileProblem{},
	}
	for _, ref := range p.kept[:min(len(p.kept), maxExamples)] {
		plan.KeptExamples = append(plan.KeptExamples, ref.String())
	}
	states := p.opts.ReleaseStates()
	before, after := rollout.NewBaselines(p.before.Services, states), rollout.NewBaselines(p.after.Services, states)
	reroutes := config.Reroutes(p.before, p.after, changes, samplesOf(p.Requests), federation.ReleaseStates{Promotions: before.Unsettled()})
	plan.Rerouted = len(reroutes)
	for _, r := range reroutes[:min(len(reroutes), maxReroutes)] {
		plan.Reroutes = append(plan.Reroutes, api.Reroute{Request: r.Request, Before: api.Destination(r.Before), After: api.Destination(r.After)})
	}
	p.checkProtection(&plan, reroutes)
	for _, warning := range p.after.Warnings {
		if !slices.Contains(p.before.Warnings, warning) || strings.HasPrefix(warning.File, p.workspace+"/") {
			plan.Warnings = append(plan.Warnings, api.FileProblem(p.inFile(warning)))
		}
	}
	err := p.checkInstances(&plan, changes, states, before, after)
	return plan, err
}

// inFile moves a warning about a stored document to the proposal's file that has the same text.
func (p *planner) inFile(warning config.Problem) config.Problem {
	kind, name, _ := strings.Cut(strings.TrimPrefix(warning.File, p.workspace+"/"), "/")
	if n, found := slices.BinarySearchFunc(p.files, config.Document{Ref: config.Ref{Kind: config.Kind(kind), Name: name}}, compareDocuments); found {
		warning.File, warning.Line = p.files[n].File, p.files[n].Line+max(warning.Line-1, 0)
	}
	return warning
}

// differences lists the documents whose text differs, and the routes that inherit a change.
func (p *planner) differences(changes config.Changes) []api.Difference {
	type entry struct {
		config.Ref
		api.Difference
	}
	inherited := make(map[config.Ref]bool)
	for _, ref := range changes.Changed {
		inherited[ref] = true
	}
	var entries []entry
	for older, newer := range pairs(p.older, p.newer) {
		switch {
		case newer == nil:
			entries = append(entries, entry{older.Ref, api.Difference{Type: api.Removed}})
		case older == nil:
			entries = append(entries, entry{newer.Ref, api.Difference{Type: api.Added, File: newer.File, Line: newer.Line}})
		case older.Text != newer.Text || inherited[newer.Ref]:
			_, repaired := slices.BinarySearchFunc(changes.Added, newer.Ref, config.Ref.Compare)
			entries = append(entries, entry{newer.Ref, api.Difference{Type: api.Changed, File: newer.File, Line: newer.Line, TextOnly: !inherited[newer.Ref] && !repaired}})
			delete(inherited, newer.Ref)
		}
	}
	for _, r := range p.after.Routes {
		if ref := (config.Ref{Kind: config.KindRoute, Name: r.ID}); r.Workspace != p.workspace && inherited[ref] {
			entries = append(entries, entry{ref, api.Difference{Type: api.Changed, Workspace: r.Workspace}})
		}
	}
	slices.SortFunc(entries, func(a, b entry) int { return a.Compare(b.Ref) })
	differences := make([]api.Difference, len(entries))
	for i, e := range entries {
		if e.Document = e.String(); i < maxDetailed && !e.TextOnly {
			e.Keys = keyChanges(p.before.SettingsOf(e.Ref).Settings, p.after.SettingsOf(e.Ref).Settings)
		}
		differences[i] = e.Difference
	}
	return differences
}

// keyChanges returns the effective values that differ. For a document that is added or removed, it
// leaves out the defaults.
func keyChanges(older, newer config.Settings) (keys []api.KeyChange) {
	if older == nil || newer == nil {
		isDefault := func(s config.Setting) bool { return s.Source != config.SourceFile }
		older, newer = slices.DeleteFunc(older, isDefault), slices.DeleteFunc(newer, isDefault)
	}
	for _, change := range older.Diff(newer) {
		keys = append(keys, api.KeyChange(change))
	}
	return keys
}

func samplesOf(requests []api.ExplainRequest) (samples []route.Sample) {
	for _, r := range requests {
		s := route.Sample{Method: cmp.Or(r.Method, http.MethodGet), Path: r.Path, Query: r.Query, Header: make(map[string]string)}
		s.Host, _ = exchange.SplitAuthority(r.Host)
		for name, value := range r.Headers {
			s.Header[strings.ToLower(name)] = value
		}
		if r.Tag != "" {
			s.Header["x-release-tag"] = r.Tag
		}
		samples = append(samples, s)
	}
	return samples
}
