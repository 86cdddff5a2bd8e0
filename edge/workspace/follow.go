package workspace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
	"github.com/grayfed/grayfed/registry/bundle"
)

// state is what this edge runs. It is immutable once it is stored.
type state struct {
	workspaces map[string]*status
	documents  *config.Documents // all bundles, merged
	applied    time.Time
	// usable says that the documents may be served and saved: they are the last good ones, or no
	// workspace was missing at some time.
	usable bool
	// revision is that of the last pointer or secret that was followed; 0 before the first list.
	revision int64
}

// status is one workspace of a state.
type status struct {
	bundle.Local
	seen         *bundle.Workspace // in the snapshot that was followed; nil before the first list
	err          error             // why Local is not what the pointer says
	held         bool              // err is that etcd has gone backwards
	secretErrors map[string]string // by name
}

func (s *state) workspace(name string) *status {
	if w := s.workspaces[name]; w != nil {
		return w
	}
	return &status{Local: bundle.Local{Bundle: new(bundle.Bundle)}}
}

// problem returns all reasons why the edge does not run what etcd has, or nil.
func (s *state) problem() error {
	var all []error
	for _, name := range slices.Sorted(maps.Keys(s.workspaces)) {
		w := s.workspaces[name]
		if w.err != nil {
			all = append(all, fmt.Errorf("workspace %s: %w", name, w.err))
		}
		for _, secret := range slices.Sorted(maps.Keys(w.secretErrors)) {
			all = append(all, fmt.Errorf("workspace %s: %s", name, w.secretErrors[secret]))
		}
	}
	if stale := s.documents.StaleSecrets; stale != nil {
		all = append(all, stale)
	}
	return errors.Join(all...)
}

// Tentative reports whether the edge runs a generation that may still be reverted. That includes any
// generation that is being activated, because the target has it before the state says what it is.
func (m *Manager) Tentative() bool {
	if m.activating.Load() { // before the state, which is stored first
		return true
	}
	for _, w := range m.state.Load().workspaces {
		if w.Pointer.InProgress() && w.Generation == w.Pointer.Number {
			return true
		}
	}
	return false
}

// follows reports whether s was made from the pointers and secrets of a view.
func (s *state) follows(view *bundle.View) bool {
	for name, w := range view.Workspaces {
		if s.workspaces[name] == nil && w.Digest != (federation.Fingerprint{}) {
			return false
		}
	}
	for name, w := range s.workspaces {
		if w.seen == nil || w.seen.Digest != view.Workspace(name).Digest {
			return false
		}
	}
	return s.revision != 0
}

// follow keeps the state equal to the snapshot. Each second it reads key and secret files again.
// It retries rejected bundles at growing intervals, because a missing file or chunk may appear.
func (m *Manager) follow(ctx context.Context) {
	var notImported string
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	retry := wait.Backoff{First: 20 * time.Millisecond, Max: 500 * time.Millisecond}
	for ticks, retryAt := 0, 1; ctx.Err() == nil; {
		snap := m.snapshot.Load()
		if !snap.listed.IsZero() && !m.state.Load().follows(snap.View) {
			if m.reconcile(ctx, nil) != nil {
				retry.Sleep(ctx)
				continue
			}
			retry.Reset()
			ticks, retryAt = 0, 1
		}
		if err := m.importFiles(ctx); err != nil && err.Error() != notImported && ctx.Err() == nil {
			notImported = err.Error()
			m.log.Warn("documents from files cannot be imported into etcd, keeping them and trying again", "problem", config.Summary(err))
		}
		select {
		case <-ctx.Done():
		case <-snap.replaced:
		case now := <-ticker.C:
			m.meter.tick(now)
			newKeys := m.refreshSecrets()
			if ticks++; !snap.listed.IsZero() && (newKeys || ticks >= retryAt && m.state.Load().problem() != nil) {
				retryAt = ticks + min(ticks, 30)
				_ = m.reconcile(ctx, nil) // the next retry repeats it
			}
		}
	}
}

// candidate is a bundle that a workspace is to run next.
type candidate struct {
	name   string
	bundle *bundle.Bundle
}

// reconcile runs what the newest snapshot says, as far as that is valid. It reads the bundles of
// the workspaces in reread from etcd even if it has them. An error means that etcd did not answer,
// and nothing has changed.
func (m *Manager) reconcile(ctx context.Context, reread []string) error {
	m.following.Lock()
	defer m.following.Unlock()
	view, old := m.snapshot.Load().View, m.state.Load()
	next := &state{workspaces: make(map[string]*status), documents: old.documents, applied: old.applied, usable: old.usable, revision: 1}
	var candidates []candidate
	for _, name := range slices.Concat(slices.Collect(maps.Keys(view.Workspaces)), slices.Collect(maps.Keys(old.workspaces))) {
		stored := view.Workspace(name)
		missing := !old.usable && isLostInEtcd(stored) // a new edge would answer its requests with 404
		if next.workspaces[name] != nil || old.workspaces[name] == nil && stored.Digest == (federation.Fingerprint{}) && !missing {
			continue
		}
		w := &status{Local: old.workspace(name).Local, seen: stored}
		next.workspaces[name], next.revision = w, max(next.revision, stored.Revision)
		if missing {
			w.err = errors.New("etcd has lost it, and other edges still run it; " + resolveHint(name))
		}
		m.meter.observe(name, &stored.Pointer.Generation)
		m.followSecrets(name, w, old.documents)
		b, err := m.load(ctx, name, w, slices.Contains(reread, name))
		if err != nil {
			return err
		} else if b != nil {
			candidates = append(candidates, candidate{name, b})
		}
	}
	// Where two workspaces claim the same, the earlier change wins on every edge.
	slices.SortFunc(candidates, func(a, b candidate) int {
		return cmp.Compare(view.Workspace(a.name).Pointer.Revision, view.Workspace(b.name).Pointer.Revision)
	})
	m.activating.Store(true)
	if len(reread) > 0 { // the target may run other documents, and every candidate may be rejected
		_ = m.activate(next) // they were valid before
	}
	m.activateCandidates(next, candidates)
	m.setState(old, next)
	return nil
}

// isLostInEtcd reports whether a workspace has no pointer, although an edge holds on to it.
func isLostInEtcd(w *bundle.Workspace) bool {
	return w.Pointer.Revision == 0 && slices.ContainsFunc(slices.Collect(maps.Values(w.Reports)), func(r bundle.Report) bool { return r.Held && r.Generation != 0 })
}

// load returns the bundle that a workspace is to run next. It returns nil if that is the one that
// it runs, or if w.err says why there is none.
func (m *Manager) load(ctx context.Context, name string, w *status, reread bool) (*bundle.Bundle, error) {
	p := &w.seen.Pointer
	number, hash := p.ActiveIn(m.zone)
	known := w.Bundle
	switch {
	case p.Err != nil:
		w.err = p.Err
		return nil, nil //nolint:nilerr // the result's error is only for an etcd that does not answer
	case w.isFromFiles():
		return nil, nil
	case hash != w.Bundle.Hash && p.Precedes(&w.Pointer):
		w.err, w.held = errBackwards(name, &p.Generation, w.Generation), true
		return nil, nil
	case hash == w.Bundle.Hash && !reread:
		w.Pointer, w.Generation = p.Generation, number
		return nil, nil
	case reread:
		known = new(bundle.Bundle)
	}
	b, err := m.store.Load(ctx, name, hash, known)
	if errors.Is(err, bundle.ErrUnusable) {
		w.err, err = fmt.Errorf("generation %d: %w", number, err), nil
	}
	return b, err
}

func errBackwards(workspace string, stored *federation.Generation, running int64) error {
	has := fmt.Sprintf("generation %d", stored.Number)
	if stored.Number == 0 {
		has = "no pointer"
	} else if stored.Number >= running {
		has = fmt.Sprintf("another generation %d", stored.Number)
	}
	return fmt.Errorf("etcd has gone backwards, as after a restore from a backup: it has %s, and this edge runs generation %d; %s", has, running, resolveHint(workspace))
}

// activateCandidates activates all candidates together or, if that fails, as many as it can.
func (m *Manager) activateCandidates(s *state, candidates []candidate) {
	try := func(candidates ...candidate) error {
		attempt := *s
		attempt.workspaces, attempt.applied = maps.Clone(s.workspaces), m.opts.Now().UTC()
		for _, c := range candidates {
			w := *s.workspaces[c.name]
			w.Pointer, w.Bundle = w.seen.Pointer.Generation, c.bundle
			w.Generation, _ = w.Pointer.ActiveIn(m.zone)
			attempt.workspaces[c.name] = &w
		}
		err := m.activate(&attempt)
		if err == nil {
			*s = attempt
		}
		return err
	}
	failures := make(map[string]error)
	if len(candidates) > 1 && try(candidates...) == nil {
		return
	}
	// One candidate may need another, so the rest is tried again while any succeeds.
	total := len(candidates)
	for left := total + 1; len(candidates) < left; {
		left = len(candidates)
		candidates = slices.DeleteFunc(candidates, func(c candidate) bool {
			failures[c.name] = try(c)
			return failures[c.name] == nil
		})
	}
	for _, c := range candidates {
		w := s.workspaces[c.name]
		number, _ := w.seen.Pointer.ActiveIn(m.zone)
		w.err = fmt.Errorf("generation %d: bundle %s is invalid: %s", number, bundle.Short(c.bundle.Hash), config.Summary(failures[c.name]))
	}
	if len(candidates) == total { // nothing was activated, but secrets may have changed
		m.activateSecrets(s)
	}
}

// activate merges the bundles of s into s.documents, and passes them to the target.
func (m *Manager) activate(s *state) error {
	var all []config.Document
	for _, name := range slices.Sorted(maps.Keys(s.workspaces)) {
		all = appendDocuments(all, name, s.workspaces[name].Bundle)
	}
	merged, err := config.Merge(all, s.documents)
	if err != nil {
		return err
	}
	if s.documents == nil { // the edge is starting
		merged, err = merged.WithUsableSecrets(m.secretReader(s))
	} else {
		merged, err = merged.WithSecrets(m.secretReader(s), s.documents)
	}
	if err != nil {
		return err
	}
	s.documents = merged
	return m.opts.Target.Activate(s.documents, s.applied)
}

// appendDocuments appends the documents of a bundle.
func appendDocuments(all []config.Document, workspace string, b *bundle.Bundle) []config.Document {
	all = slices.Grow(all, b.Len())
	for d := range b.Documents() {
		kind, name, _ := strings.Cut(d.Name, "/")
		all = append(all, config.Document{Ref: config.Ref{Kind: config.Kind(kind), Name: name}, Workspace: workspace, Text: d.Text})
	}
	return all
}

// setState stores the next state, and reports what is new in it.
func (m *Manager) setState(old, next *state) {
	complete := next.revision != 0
	for name, w := range next.workspaces {
		before := old.workspace(name)
		complete = complete && (w.err == nil || w.Generation != 0)
		if w.Generation != before.Generation && w.Generation == w.Pointer.Number && old.revision != 0 {
			m.metrics.observeEffective(&w.Pointer, m.opts.Now())
		}
		if w.Generation != before.Generation || w.Bundle.Hash != before.Bundle.Hash {
			m.log.Info("workspace follows its pointer", "workspace", name, "generation", w.Generation, "bundle", bundle.Short(w.Bundle.Hash))
		}
		if w.err != nil && (before.err == nil || before.err.Error() != w.err.Error()) {
			m.log.Warn("workspace in etcd rejected, keeping its previous documents", "workspace", name, "problem", w.err, "running_generation", w.Generation)
			m.opts.Publish(api.Event{Type: api.EventDocumentsRejected, Workspace: name, Generation: w.seen.Pointer.Number, Detail: w.err.Error()})
		}
		for secret, problem := range w.secretErrors {
			if before.secretErrors[secret] != problem {
				m.log.Warn("secret in etcd rejected, keeping its previous value", "workspace", name, "problem", problem)
			}
		}
	}
	for _, problem := range next.documents.StaleSecrets {
		if !slices.Contains(old.documents.StaleSecrets, problem) {
			text := problem.String()
			m.log.Warn("secret rejected, keeping its previous value", "problem", text)
			m.opts.Publish(api.Event{Type: api.EventDocumentsRejected, Detail: text})
		}
	}
	next.usable = next.usable || complete
	m.state.Store(next)
	m.activating.Store(false)
	m.opts.Target.SetProblem(next.problem())
	if next.usable && next.revision != 0 {
		m.markReady()
	}
	wait.Wake(m.wakeReport)
	wait.Wake(m.wakeSave)
	m.opts.OnChange()
}
