package workspace

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/wait"
	"github.com/grayfed/grayfed/registry/bundle"
)

const (
	// maxSecrets bounds the names that a workspace has ever used, since tombstones stay.
	maxSecrets = 2000
	// secretTimeout is how long edges have to confirm a secret.
	secretTimeout = 8 * time.Second
)

// Secrets returns the secrets of a workspace without their values, sorted by name.
func (m *Manager) Secrets(workspace string) api.Secrets {
	all, secrets := api.Secrets{Secrets: []api.Secret{}}, m.snapshot.Load().Workspace(workspace).Secrets
	for _, name := range slices.Sorted(maps.Keys(secrets)) {
		if !secrets[name].Deleted {
			all.Secrets = append(all.Secrets, m.describeSecret(workspace, name, secrets[name]))
		}
	}
	return all
}

func (m *Manager) describeSecret(workspace, name string, s bundle.Secret) api.Secret {
	described := api.Secret{Workspace: workspace, Name: name, Time: s.Time, Client: s.Client, Key: s.Key, UsedBy: []string{}}
	for _, ref := range m.state.Load().documents.SecretUsers(workspace, name) {
		described.UsedBy = append(described.UsedBy, ref.String())
	}
	return described
}

// SetSecret encrypts and stores a secret, if the documents that name it can use its value. It
// returns when all living edges have it. If one cannot decrypt it, the previous value comes back.
func (m *Manager) SetSecret(ctx context.Context, workspace, name, value, client string) (*api.Secret, error) {
	if value == "" || len(value) > api.MaxSecret {
		return nil, federation.FieldErrors{{Field: "value", Found: fmt.Sprint(len(value), " bytes"), Allowed: fmt.Sprint("1 to ", api.MaxSecret)}}
	}
	keys, err := m.sealingKeys()
	if err != nil {
		return nil, err
	}
	next, err := m.changeSecret(ctx, workspace, name, "set", func(s *state, stored map[string]bundle.Secret) (next bundle.Secret, err error) {
		if _, exists := stored[name]; !exists && len(stored) >= maxSecrets {
			return next, problem(http.StatusForbidden, api.ProblemLimit, "Too Many Secrets", fmt.Sprintf("a workspace has at most %d names of secrets, including deleted ones", maxSecrets))
		}
		next = bundle.Secret{Time: m.timeAfter(stored[name].Time, s.workspace(workspace).Secrets[name].Time), Client: client}
		keys.Seal(workspace, name, &next, value)
		return next, m.checkSecret(s, workspace, name, value)
	})
	if err != nil {
		return nil, err
	}
	return new(m.describeSecret(workspace, name, next)), nil
}

// checkSecret returns an error if a document that names a secret cannot use a value.
func (m *Manager) checkSecret(s *state, workspace, name, value string) error {
	read := m.secretReader(s)
	with, err := s.documents.WithSecrets(func(w, n string) (string, error) {
		if w == workspace && n == name {
			return value, nil
		}
		return read(w, n)
	}, s.documents)
	if err != nil {
		return problemOf(err)
	}
	if stale := slices.DeleteFunc(with.StaleSecrets, func(p config.Problem) bool { return slices.Contains(s.documents.StaleSecrets, p) }); len(stale) > 0 {
		return problemOf(stale)
	}
	return m.checkValidity(with, s.documents)
}

// checkValidity returns an error if next has a certificate that is not valid now and not active.
func (m *Manager) checkValidity(next, active *config.Documents) error {
	for _, c := range next.Certificates {
		leaf, now := next.KeyPair(c).Leaf, m.opts.Now()
		isSame := func(other *config.Certificate) bool { return leaf.Equal(active.KeyPair(other).Leaf) }
		if (now.Before(leaf.NotBefore) || now.After(leaf.NotAfter)) && !slices.ContainsFunc(active.Certificates, isSame) {
			return secretProblem("nothing was changed: certificate %s would be valid only from %s to %s", c.Name, leaf.NotBefore.Format(time.RFC3339), leaf.NotAfter.Format(time.RFC3339))
		}
	}
	return nil
}

// DeleteSecret removes a secret that no active document names.
func (m *Manager) DeleteSecret(ctx context.Context, workspace, name, client string) error {
	_, err := m.changeSecret(ctx, workspace, name, "delete", func(s *state, stored map[string]bundle.Secret) (next bundle.Secret, err error) {
		if secret, exists := stored[name]; !exists || secret.Deleted {
			return next, problem(http.StatusNotFound, api.ProblemNoSecret, "No Such Secret", fmt.Sprintf("workspace %s has no secret %s", workspace, name))
		}
		if users := s.documents.SecretUsers(workspace, name); users != nil {
			return next, secretProblem("nothing was changed: secret %s is named by %v; apply documents without it first", name, users[:min(len(users), maxExamples)])
		}
		return bundle.Secret{Time: m.timeAfter(stored[name].Time), Client: client, Deleted: true}, nil
	})
	return err
}

// changeSecret writes the secret that decide returns. If the workspace's documents or secrets have
// changed meanwhile, it decides again: values that are each valid may not be valid together.
func (m *Manager) changeSecret(ctx context.Context, workspace, name, action string, decide func(*state, map[string]bundle.Secret) (bundle.Secret, error)) (bundle.Secret, error) {
	retry := wait.Backoff{First: 5 * time.Millisecond, Max: 200 * time.Millisecond}
	for try := 1; ; try++ {
		s, view, err := m.settled(ctx, workspace)
		if err != nil {
			return bundle.Secret{}, err
		}
		stored := view.Workspace(workspace).Secrets
		next, err := decide(s, stored)
		if err == nil {
			err = m.replaceSecret(ctx, workspace, name, stored[name], next, view.Revision, action)
		}
		if !errors.Is(err, bundle.ErrConflict) || try == maxTries || !retry.Sleep(ctx) {
			return next, problemOf(err)
		}
	}
}

// Reencrypt encrypts a workspace's secrets with the first key, and returns those that had another.
func (m *Manager) Reencrypt(ctx context.Context, workspace string) (*api.Secrets, error) {
	keys, err := m.sealingKeys()
	if err != nil {
		return nil, err
	}
	_, view, err := m.settled(ctx, workspace)
	if err != nil {
		return nil, err
	}
	stored := view.Workspace(workspace).Secrets
	done := &api.Secrets{Secrets: []api.Secret{}}
	for _, name := range slices.Sorted(maps.Keys(stored)) {
		next := stored[name]
		if next.Deleted || next.Key == keys.IDs()[0] {
			continue
		}
		value, err := keys.Open(workspace, name, next)
		if err != nil {
			return nil, secretProblem("secret %s %s", name, err)
		}
		keys.Seal(workspace, name, &next, value)
		if err := m.replaceSecret(ctx, workspace, name, stored[name], next, bundle.Unchecked, "reencrypt"); err != nil {
			return nil, problemOf(err)
		}
		done.Secrets = append(done.Secrets, m.describeSecret(workspace, name, next))
	}
	return done, nil
}

func secretProblem(format string, args ...any) *api.Problem {
	return problem(http.StatusConflict, api.ProblemSecret, "Secret Rejected", fmt.Sprintf(format, args...))
}

func (m *Manager) sealingKeys() (bundle.Keys, error) {
	if keys := *m.keys.Load(); keys != nil {
		return keys, nil
	}
	return nil, secretProblem("edge %s has no key to encrypt secrets: give all edges the same secrets.key_file, as from openssl rand -base64 32", m.self)
}

// settled returns what this edge runs and the view that it is from, once the edge has followed the
// workspace's pointer. While a change is in progress, edges may name different secrets.
func (m *Manager) settled(ctx context.Context, workspace string) (s *state, view *bundle.View, err error) {
	base, err := m.readPointers(ctx)
	if err != nil {
		return nil, nil, problemOf(err)
	}
	pointer := &base.Workspace(workspace).Pointer
	if pointer.InProgress() {
		return nil, nil, changedProblem(&pointer.Generation, "change secrets after that change has ended")
	}
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	if !m.await(ctx, func(snap *snapshot) bool {
		s, view = m.state.Load(), snap.View
		return snap.Workspace(workspace).Pointer.Revision >= pointer.Revision && s.follows(snap.View)
	}) {
		return nil, nil, problemOf(errors.New("this edge is behind etcd"))
	}
	return s, view, nil
}

// timeAfter returns the current time, or a later one if a clock was ahead.
func (m *Manager) timeAfter(earlier ...time.Time) time.Time {
	now := m.opts.Now().UTC()
	for _, t := range earlier {
		if !now.After(t) {
			now = t.Add(time.Nanosecond)
		}
	}
	return now
}

// restamped returns an earlier value of a secret as a new one, or a tombstone if there was none.
func (m *Manager) restamped(workspace, name string, earlier bundle.Secret, after time.Time) (bundle.Secret, error) {
	next := bundle.Secret{Time: m.timeAfter(after), Client: earlier.Client, Deleted: earlier.Revision == 0 || earlier.Deleted}
	if next.Deleted {
		return next, nil
	}
	keys := *m.keys.Load()
	value, err := keys.Open(workspace, name, earlier)
	if err != nil {
		return next, secretProblem("the earlier value of secret %s %s", name, err)
	}
	keys.Only(earlier.Key).Seal(workspace, name, &next, value)
	return next, nil
}

// replaceSecret writes a secret and waits for the edges. If one rejects it, it writes the previous
// value again. previous must be the value that next.Time was chosen after: if a later value were
// replaced, the edges would conclude that etcd has gone backwards.
func (m *Manager) replaceSecret(ctx context.Context, workspace, name string, previous, next bundle.Secret, since int64, action string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*secretTimeout)
	defer cancel()
	next.Revision = previous.Revision
	revision, err := m.store.PutSecret(ctx, workspace, name, next, since)
	if err != nil {
		return err
	}
	m.opts.Changes.Info("secret changed", "workspace", workspace, "name", name, "action", action, "client", next.Client)
	silent, rejection := m.awaitSecret(ctx, workspace, name, revision)
	if rejection == "" && silent != nil {
		return problem(http.StatusGatewayTimeout, api.ProblemInDoubt, "Edges Are Silent",
			fmt.Sprintf("secret %s is stored, but edge %s did not confirm it within %s", name, strings.Join(silent, ", "), secretTimeout))
	} else if rejection == "" {
		return nil
	}
	back, err := m.restamped(workspace, name, previous, next.Time)
	if back.Revision = revision; err == nil {
		revision, err = m.store.PutSecret(ctx, workspace, name, back, bundle.Unchecked)
	}
	if err != nil {
		return secretProblem("%s; the previous value could not be restored: %s", rejection, err)
	}
	m.opts.Changes.Warn("secret rejected, its previous value is active again", "workspace", workspace, "name", name, "reason", rejection)
	m.awaitSecret(ctx, workspace, name, revision)
	return secretProblem("the change was reverted: %s", rejection)
}

// awaitSecret waits until the living edges have read a revision of a secret, or one rejects it.
func (m *Manager) awaitSecret(ctx context.Context, workspace, name string, revision int64) (silent []string, rejection string) {
	ctx, cancel := context.WithTimeout(ctx, secretTimeout)
	defer cancel()
	m.await(ctx, func(snap *snapshot) bool {
		silent = nil
		for _, e := range m.opts.Edges() {
			switch r := snap.Workspace(workspace).Reports[e.ID]; {
			case e.Down || !e.Follows:
			case r.Secrets < revision:
				silent = append(silent, e.ID)
			case r.SecretErrors[name] != "":
				rejection = "on edge " + e.ID + ", " + r.SecretErrors[name]
			}
		}
		return silent == nil || rejection != ""
	})
	return silent, rejection
}
