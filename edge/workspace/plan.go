package workspace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/registry/bundle"
)

// planner turns one proposal into a bundle, and validates it as the edges will.
type planner struct {
	*Manager
	*api.Proposal
	workspace, client string
	action            api.Action
	resolves          bool              // the action is a resolve, or its diff
	files             []config.Document // of the proposal, once they are split

	// These are set at each try.
	running       *state
	base          *bundle.View // the pointers
	current, next *bundle.Bundle
	currentNumber int64
	actionText    string
	older, newer  []config.Document // of current and next, sorted
	kept          []config.Ref      // the documents that are not in the files and stay
	before, after *config.Documents // all workspaces with current, and with next
}

func (p *planner) plan(ctx context.Context, pointer *bundle.Pointer) (err error) {
	own := p.running.workspace(p.workspace)
	p.current, p.currentNumber = own.Bundle, own.Generation
	if !p.resolves {
		var hash string
		p.currentNumber, hash = newest(&pointer.Generation)
		if p.current, err = p.store.Load(ctx, p.workspace, hash, own.Bundle); errors.Is(err, bundle.ErrUnusable) {
			return heldProblem(p.workspace, err.Error()+"; "+replaceHint(p.workspace))
		} else if err != nil {
			return err
		}
	}
	p.older = appendDocuments(nil, p.workspace, p.current)
	secrets := p.running
	switch {
	case p.resolves:
		secrets, err = p.planResolve(ctx, pointer)
	case p.Rollback:
		err = p.planRollback(ctx, pointer)
	default:
		err = p.planApply()
	}
	if err != nil {
		return err
	}
	return p.check(ctx, secrets)
}

// newest returns the generation and bundle that are active if a change in progress succeeds.
func newest(g *federation.Generation) (number int64, bundle string) { return g.ActiveIn(g.Zone) }

func (p *planner) planApply() (err error) {
	if p.files == nil {
		files := make([]config.File, len(p.Files))
		for i, f := range p.Files {
			if f.Name == "" || len(f.Content) > config.MaxFileSize {
				return federation.FieldErrors{{Field: fmt.Sprintf("files[%d]", i), Found: fmt.Sprintf("%q with %d bytes", f.Name, len(f.Content)), Allowed: "a name, and at most 16 MiB"}}
			}
			files[i] = config.File{Name: f.Name, Data: []byte(f.Content)}
		}
		if p.files, err = config.Split(p.workspace, files, p.older); err != nil {
			return err
		}
	}
	p.actionText, p.newer, p.kept = "apply", make([]config.Document, 0, len(p.older)+len(p.files)), nil
	for older, newer := range pairs(p.older, p.files) {
		if newer != nil {
			p.newer = append(p.newer, *newer)
		} else if !p.Prune {
			p.newer, p.kept = append(p.newer, *older), append(p.kept, older.Ref)
		}
	}
	if p.next, err = p.build(p.workspace, p.newer, p.current); err != nil {
		return problem(http.StatusRequestEntityTooLarge, api.ProblemLimit, "Documents Too Large", err.Error())
	}
	return nil
}

func (p *planner) planRollback(ctx context.Context, pointer *bundle.Pointer) (err error) {
	to, hash := pointer.Previous, pointer.PreviousBundle
	if p.To != 0 {
		g, err := p.generation(ctx, p.workspace, p.To)
		if err != nil {
			return err
		} else if g.State == federation.GenerationReverted {
			return problem(http.StatusGone, api.ProblemNoGeneration, "Generation Was Reverted", fmt.Sprintf(
				"generation %d was never active on all edges (%s); to try it again, apply the output of grayfed get documents --generation %[1]d -o yaml", g.Number, g.Reason))
		}
		to, hash = g.Number, g.Bundle
	} else if pointer.State == federation.GenerationReverted {
		// The caller may be a moment later than the edges, and must not undo the good change before.
		return problem(http.StatusConflict, api.ProblemNothingToDo, "Nothing To Roll Back", fmt.Sprintf(
			"generation %d is taken back already (%s); to go back further, name a generation from grayfed history", pointer.Number, pointer.Reason))
	}
	if to == 0 && !p.cancels(pointer) {
		return problem(http.StatusNotFound, api.ProblemNoGeneration, "No Earlier Generation", fmt.Sprintf("workspace %s has no generation before the active one", p.workspace))
	}
	p.actionText = fmt.Sprint("rollback to ", to)
	return p.loadNext(ctx, hash)
}

func (p *planner) loadNext(ctx context.Context, hash string) (err error) {
	if p.next, err = p.store.Load(ctx, p.workspace, hash, p.current); err == nil {
		p.newer = appendDocuments(nil, p.workspace, p.next)
	}
	return err
}

// check merges the next bundle with the other workspaces. A change in progress in one of them may
// end either way, so the bundle must fit both of its bundles.
func (p *planner) check(ctx context.Context, secrets *state) error {
	others, asRunning, err := p.otherDocuments(ctx, newest)
	if err != nil {
		return err
	}
	p.before = p.running.documents
	if !asRunning || p.current != p.running.workspace(p.workspace).Bundle {
		// If the current bundle is invalid here, the change is described against what the edge runs.
		if merged, err := config.Merge(p.among(others, p.older), p.before); err == nil {
			p.before = merged
		}
	}
	after, err := config.Merge(p.among(others, p.newer), cmp.Or(p.after, p.before))
	if err != nil {
		return err
	}
	p.after = after
	resolved, err := after.WithSecrets(p.secretReader(secrets), p.running.documents)
	if err == nil && p.files != nil { // an expired certificate must not block a rollback or a resolve
		err = p.checkValidity(resolved, p.running.documents)
	}
	if err != nil {
		return err
	}
	for name, w := range p.base.Workspaces {
		if name != p.workspace && w.Pointer.InProgress() {
			if others, _, err = p.otherDocuments(ctx, func(g *federation.Generation) (int64, string) {
				if g.InProgress() {
					return g.Previous, g.PreviousBundle
				}
				return newest(g)
			}); err == nil {
				_, err = config.Merge(p.among(others, p.newer), after)
			}
			return err
		}
	}
	return nil
}

// among inserts the workspace's documents where the edge has them, so that Merge finds the rest in
// its previous order.
func (p *planner) among(others, own []config.Document) []config.Document {
	if len(others) == 0 {
		return own
	}
	n, _ := slices.BinarySearchFunc(others, p.workspace, func(d config.Document, name string) int { return cmp.Compare(d.Workspace, name) })
	return slices.Concat(others[:n], own, others[n:])
}

// otherDocuments returns the documents of the other workspaces, and whether they are the ones that
// this edge runs. Where it rejects a pointer, it takes those that it runs, so that one broken
// workspace does not block the others.
func (p *planner) otherDocuments(ctx context.Context, choose func(*federation.Generation) (int64, string)) (all []config.Document, asRunning bool, err error) {
	names := slices.Concat(slices.Collect(maps.Keys(p.base.Workspaces)), slices.Collect(maps.Keys(p.running.workspaces)))
	slices.Sort(names)
	asRunning = true
	for _, name := range slices.Compact(names) {
		if name == p.workspace {
			continue
		}
		pointer, own := &p.base.Workspace(name).Pointer, p.running.workspace(name)
		b := own.Bundle
		rejected := own.err != nil && own.seen.Pointer.Fingerprint == pointer.Fingerprint
		if _, hash := choose(&pointer.Generation); pointer.Err == nil && !rejected && !pointer.Precedes(&own.Pointer) {
			if b, err = p.store.Load(ctx, name, hash, own.Bundle); errors.Is(err, bundle.ErrUnusable) {
				b = own.Bundle
			} else if err != nil {
				return nil, false, err
			}
		}
		all, asRunning = appendDocuments(all, name, b), asRunning && b == own.Bundle
	}
	return all, asRunning, nil
}
