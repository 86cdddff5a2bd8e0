package release

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/grayfed/grayfed/federation/rollout"
	"github.com/grayfed/grayfed/federation/wait"
	"github.com/grayfed/grayfed/registry/releasestate"
)

var errInDoubt = errors.New("etcd did not confirm the write")

// maxTries bounds how often a change is decided again because others wrote.
const maxTries = 20

// update changes a release by compare-and-swap. decide gets the state that results from etcd's and this
// edge's, so an abort that etcd lacks is never undone. With rivals, no other release may change meanwhile.
func (m *Manager) update(ctx context.Context, name string, rivals bool, decide func(*view, rollout.State) (rollout.State, error)) error {
	key := name
	if rivals {
		key = ""
	}
	retry := wait.Backoff{First: 5 * time.Millisecond, Max: 100 * time.Millisecond}
	for try := 1; ; try++ {
		stored, err := m.opts.Store.Read(ctx, key)
		if err != nil {
			return err
		}
		m.mergeAll(stored.States)
		v := m.view.Load()
		next, err := decide(v, v.states[name])
		if err != nil {
			return err
		}
		if _, differs := stored.States[name].Merge(next); differs {
			if err := next.Validate(m.opts.Now()); err != nil {
				return stateProblem("the state of release " + name + " cannot be stored: " + err.Error())
			}
			err = m.opts.Store.Put(ctx, stored, next)
		}
		switch {
		case err == nil:
			m.noteStored(next)
			for _, s := range m.merge(next) {
				m.send("", message{States: []rollout.State{s}}) // to the edges that do not reach etcd
			}
			return nil
		case !errors.Is(err, releasestate.ErrConflict):
			return fmt.Errorf("%w: %w", errInDoubt, err)
		case try == maxTries || !retry.Sleep(ctx):
			return err
		}
	}
}

// noteStored records a write before the watch shows it.
func (m *Manager) noteStored(s rollout.State) {
	for {
		before := m.stored.Load()
		if before == nil || s.Release == "" {
			return
		}
		next := releasestate.View{States: maps.Clone(before.States), Unreadable: before.Unreadable}
		if next.States[s.Release], _ = before.States[s.Release].Merge(s); m.stored.CompareAndSwap(before, &next) {
			return
		}
	}
}

// isConfirmed reports whether etcd had all of a state when the edge last heard from it.
func (m *Manager) isConfirmed(s rollout.State) bool {
	stored := m.stored.Load()
	if stored == nil {
		return s.Release == ""
	}
	_, differs := stored.States[s.Release].Merge(s)
	return !differs
}

// confirm writes what this edge knows of a release and etcd does not: an abort, or what a restore from a backup has lost.
func (m *Manager) confirm(ctx context.Context, name string) error {
	return m.update(ctx, name, false, func(_ *view, s rollout.State) (rollout.State, error) { return s, nil })
}

// agreeFor is how long all edges must have had the same documents before a release stops or begins
// again for them. An editor may remove a file for a moment.
const agreeFor = time.Second

// maintain keeps etcd up to date until ctx ends. All edges decide alike, and one of them wins the write.
func (m *Manager) maintain(ctx context.Context) {
	var agreed map[string]time.Time // since when, by the releases that must follow their documents
	for ticks := time.Tick(tick); ; {
		select {
		case <-ctx.Done():
			return
		case <-ticks:
		case <-m.wakeEtcd:
		}
		v, before := m.view.Load(), agreed
		if agreed = nil; len(v.states) == 0 || m.stored.Load() == nil || !m.opts.Federation.ReachesEtcd() {
			continue
		}
		agreed = make(map[string]time.Time)
		for name, s := range v.states {
			if _, depends := v.hashes()[name]; depends && m.followDocuments(v, s).Generation != s.Generation && m.allAgree(v, name) {
				agreed[name] = cmp.Or(before[name], time.Now())
			}
		}
		for name, s := range v.states {
			since, follows := agreed[name]
			if err := m.write(ctx, v, s, follows && (!s.Phase().InProgress() || time.Since(since) >= agreeFor)); err != nil {
				m.opts.Log.Debug("state of a release not written, trying again", "release", name, "error", err)
				break
			}
		}
	}
}

// write makes the one change in etcd that a state needs, if any.
func (m *Manager) write(ctx context.Context, v *view, s rollout.State, followsDocuments bool) error {
	switch name := s.Release; {
	case v.specs[name] == nil && s.Expired(m.opts.Now()) && m.opts.Federation.Serves():
		return m.forget(ctx, name)
	case !m.isConfirmed(s):
		return m.confirm(ctx, name)
	case followsDocuments:
		return m.update(ctx, name, true, func(now *view, s rollout.State) (rollout.State, error) {
			if now.hashes()[name] != v.hashes()[name] {
				return s, nil
			}
			return m.followDocuments(now, s), nil
		})
	}
	return nil
}

// followDocuments returns a state after its document, or that of a service, has changed.
func (m *Manager) followDocuments(v *view, s rollout.State) rollout.State {
	spec, by := v.specs[s.Release], m.cause("")
	if spec != nil && s.Phase().InProgress() && s.Outdated(spec) {
		if reason := v.obstacle(spec); reason != "" {
			spec, by.Reason = nil, shorten("its document has changed, and "+reason)
		}
	}
	if next, changed := s.Follow(spec, by); changed {
		return next
	}
	s, _ = s.Settle(v.baselines, m.cause(""))
	return s
}

// forget removes an expired state from etcd and from this edge.
func (m *Manager) forget(ctx context.Context, name string) error {
	stored, err := m.opts.Store.Read(ctx, name)
	if s, exists := stored.States[name]; exists && s.Expired(m.opts.Now()) {
		err = m.opts.Store.Delete(ctx, stored, name)
	}
	if err == nil {
		m.change(func(v *view) {
			if s := v.states[name]; s.Expired(m.opts.Now()) {
				v.states, v.digest = maps.Clone(v.states), v.digest-digestOf(s)
				delete(v.states, name)
			}
		})
		wait.Wake(m.wakeSave)
	}
	return err
}
