package release

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/grayfed/grayfed/federation"
	"github.com/grayfed/grayfed/federation/rollout"
	"github.com/grayfed/grayfed/federation/wait"
)

// stateFile lets an edge that starts without etcd give users the same sides as before.
type stateFile struct {
	Prefix string          `json:"prefix"` // in etcd; the states of another federation do not count
	States []rollout.State `json:"states"`
}

func (m *Manager) path() string { return filepath.Join(m.opts.Bootstrap.DataDir, "releases.json") }

// load returns the valid states in the data folder.
func (m *Manager) load() []rollout.State {
	var file stateFile
	data, err := os.ReadFile(m.path())
	if err == nil {
		err = json.Unmarshal(data, &file)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.opts.Log.Warn("saved states of releases cannot be read, taking them from etcd or other edges", "file", m.path(), "error", err)
	}
	if err != nil || file.Prefix != m.opts.Bootstrap.Etcd.Prefix {
		return nil
	}
	return slices.DeleteFunc(file.States, func(s rollout.State) bool { return s.Validate(m.opts.Now()) != nil })
}

// save writes the states unless they are saved already, and reports whether they are on disk.
func (m *Manager) save() bool {
	m.saveMu.Lock()
	defer m.saveMu.Unlock()
	v := m.view.Load()
	if v.digest == m.saved {
		return true
	}
	err := federation.ReplaceFile(m.path(), func(w io.Writer) error {
		return json.NewEncoder(w).Encode(stateFile{m.opts.Bootstrap.Etcd.Prefix, slices.Collect(maps.Values(v.states))})
	})
	if err != nil {
		m.opts.Log.Warn("states of releases are active, but could not be saved for the next start; trying again", "error", err)
		return false
	}
	m.saved = v.digest
	return true
}

// keepSaved saves each change until ctx ends, and once more then.
func (m *Manager) keepSaved(ctx context.Context) {
	defer m.save()
	for wait.For(ctx, m.wakeSave) {
		for !m.save() && wait.Sleep(ctx, 10*time.Second) {
		}
	}
}
