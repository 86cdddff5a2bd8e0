package reload

import (
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
)

// Settings is the state of edge.yaml.
type Settings struct {
	Active      config.Settings
	NeedRestart []config.Change // changes in the file that are not active
	Problem     error           // why the file was rejected, or nil
}

// Settings returns the state of edge.yaml.
func (r *Reloader) Settings() *Settings { return r.settings.Load() }

// Valid reports whether the newest edge.yaml and documents were both accepted.
func (r *Reloader) Valid() bool { return r.Settings().Problem == nil && r.Documents().Problem == nil }

// Reload reads edge.yaml, calls reloadSecrets, reads the documents and logs the outcome.
func (r *Reloader) Reload(reloadSecrets func()) {
	changed := r.reloadSettings()
	reloadSecrets()
	before := r.Documents()
	if r.Source != nil {
		r.Source.Reload()
	}
	docs := r.Documents()
	if docs.Problem != nil && before.Problem != nil && docs.Problem.Error() == before.Problem.Error() {
		r.opts.Log.Warn("documents are still invalid, keeping the active ones", "problem", config.Summary(docs.Problem), "config", docs.Hash)
	}
	if r.Valid() {
		r.opts.Log.Info("configuration reloaded", "changed", changed, "config", docs.Hash)
	} else {
		r.opts.Log.Warn("configuration reloaded, except for what is invalid", "changed", changed, "config", docs.Hash)
	}
}

// reloadable reports whether a setting can change without a restart.
func reloadable(key string) bool { return key == "log.level" || strings.HasPrefix(key, "shutdown.") }

// reloadSettings applies the reloadable changes in edge.yaml and returns them.
func (r *Reloader) reloadSettings() (changed []string) {
	file, before := r.opts.Bootstrap.File, r.Settings()
	if file == "" {
		return nil // the settings were built in code
	}
	read, err := config.LoadBootstrap(file)
	if err != nil {
		r.settings.Store(&Settings{Active: before.Active, Problem: err})
		r.opts.Publish(api.Event{Type: api.EventSettingsRejected, Detail: config.Summary(err)})
		r.opts.Log.Warn("edge.yaml is invalid, keeping the previous settings, but a restart would fail",
			"problem", config.Summary(err), "check", "grayfed validate "+file)
		return nil
	}
	next := &Settings{Active: slices.Clone(before.Active)}
	var restart []string
	for _, change := range before.Active.Diff(read.Settings) {
		if reloadable(change.Key) {
			changed = append(changed, change.String())
		} else {
			restart = append(restart, change.String())
			next.NeedRestart = append(next.NeedRestart, change)
		}
	}
	for i, s := range next.Active {
		if reloadable(s.Key) {
			next.Active[i] = *read.Settings.Find(s.Key)
		}
	}
	r.settings.Store(next)
	if before.Problem != nil {
		r.opts.Publish(api.Event{Type: api.EventSettingsApplied})
	}
	r.opts.ActivateSettings(read.Log.Level, read.Shutdown)
	if len(restart) > 0 {
		r.opts.Log.Warn("settings have changed that need a restart", "settings", restart)
	}
	return changed
}
