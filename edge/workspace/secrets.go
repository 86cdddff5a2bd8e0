package workspace

import (
	"fmt"
	"maps"
	"slices"

	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/registry/bundle"
)

// readKeys reads secrets.key_file, if there is one. After an error the previous keys stay.
func (m *Manager) readKeys() error {
	if m.opts.Bootstrap.Secrets.KeyFile == "" {
		return nil
	}
	keys, err := bundle.ReadKeys(m.opts.Bootstrap.Secrets.KeyFile)
	if err == nil {
		m.keys.Store(&keys)
	}
	return err
}

// secretReader returns the reader of a state's secrets, and of the files for all others.
func (m *Manager) secretReader(s *state) config.SecretReader {
	keys := *m.keys.Load()
	return func(workspace, name string) (string, error) {
		if secret, ok := s.workspace(workspace).Secrets[name]; ok && !secret.Deleted {
			return keys.Open(workspace, name, secret)
		}
		return m.opts.Bootstrap.Secrets.ReadFile(workspace, name)
	}
}

// isLost reports whether etcd has lost the write that gave this edge a secret.
func isLost(mine, stored bundle.Secret, exists bool) bool {
	return mine.Err == nil && (!exists && !mine.Deleted || exists && stored.Err == nil && stored.Time.Before(mine.Time))
}

// followSecrets replaces w.Secrets with those in etcd. It keeps the ones that etcd has lost, that
// this edge cannot decrypt there, and that were deleted although the active documents name them.
func (m *Manager) followSecrets(workspace string, w *status, active *config.Documents) {
	keys, before := *m.keys.Load(), w.Secrets
	w.Secrets = make(map[string]bundle.Secret, len(w.seen.Secrets))
	reject := func(name string, why any) {
		if w.secretErrors == nil {
			w.secretErrors = make(map[string]string)
		}
		w.secretErrors[name] = shorten(fmt.Sprintf("secret %s %v", name, why))
		if mine, ok := before[name]; ok && !mine.Deleted {
			w.Secrets[name] = mine
		}
	}
	for name, stored := range w.seen.Secrets {
		w.Secrets[name] = stored
		if mine, ok := before[name]; stored.Deleted && ok && !mine.Deleted && active.SecretUsers(workspace, name) != nil {
			reject(name, "was deleted, but documents name it")
		} else if _, err := keys.Open(workspace, name, stored); err != nil && !stored.Deleted {
			reject(name, err)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if stored, exists := w.seen.Secrets[name]; isLost(before[name], stored, exists) {
			w.Secrets[name], w.held = before[name], true
			w.err = fmt.Errorf("etcd has gone backwards, as after a restore from a backup: it has lost the last change of secret %s; %s", name, resolveHint(workspace))
		}
	}
}

// activateSecrets activates the documents of s again if the values of their secrets have changed,
// and reports whether s has changed.
func (m *Manager) activateSecrets(s *state) bool {
	// The documents have had their secrets before, so none can be missing.
	next, err := s.documents.WithSecrets(m.secretReader(s), s.documents)
	if err != nil || next.SameSecrets(s.documents) && slices.Equal(next.StaleSecrets, s.documents.StaleSecrets) {
		return false
	}
	before := s.documents
	s.documents = next
	if err := m.opts.Target.Activate(s.documents, m.opts.Now().UTC()); err != nil {
		m.log.Error("new secrets cannot be activated, keeping the previous ones", "error", err)
		s.documents = before
	}
	return s.documents == next
}

// refreshSecrets reads the key file and the files of secrets again. It reports whether the keys
// have changed.
func (m *Manager) refreshSecrets() (newKeys bool) {
	m.following.Lock()
	defer m.following.Unlock()
	before, problem := *m.keys.Load(), ""
	if err := m.readKeys(); err != nil {
		if problem = err.Error(); problem != m.keysError {
			m.log.Warn("keys for secrets are invalid, keeping the previous ones", "problem", problem)
		}
	}
	m.keysError = problem
	if old := m.state.Load(); m.opts.Bootstrap.Secrets.Folder != "" {
		if next := *old; m.activateSecrets(&next) {
			m.setState(old, &next)
		}
	}
	if newKeys = !slices.Equal(before.IDs(), m.keys.Load().IDs()); newKeys {
		m.log.Info("keys for secrets reloaded", "keys", m.keys.Load().IDs())
	}
	return newKeys
}
