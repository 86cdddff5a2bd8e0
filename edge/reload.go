package edge

import (
	"slices"
	"strings"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
	"github.com/grayfed/grayfed/federation/gossip"
)

// reload reads edge.yaml, documents, certificates, tokens and keys again and returns
// when all that can change in a running edge has changed. It logs what cannot. Whatever
// is invalid stays as it was.
func (e *Edge) reload() {
	changed, valid := e.reloadSettings()
	for _, store := range e.data.stores {
		store.Reload()
	}
	e.upstreamTLS.Reload()
	e.urlTLS.Reload()
	e.etcdTLS.Reload()
	if e.peer.listener != nil {
		e.peer.store.Reload()
		e.peer.tls.Reload()
	}
	e.admin.Reload()
	e.reloadKeys()

	before := e.config.Load()
	e.source.Reload()
	state := e.config.Load()
	if state == before && state.problem != nil {
		e.log.Warn("documents are still invalid, keeping the active ones", "problem", config.Summary(state.problem), "config", e.configHash())
	}
	if !valid || state.problem != nil {
		e.log.Warn("configuration reloaded, except for what is invalid", "changed", changed, "config", e.configHash())
		return
	}
	e.log.Info("configuration reloaded", "changed", changed, "config", e.configHash())
}

// settingsState is the settings of edge.yaml as they count now.
type settingsState struct {
	settings config.Settings
	// problem is why the newest edge.yaml was rejected; nil when it is valid.
	problem error
	// waiting are the changes in edge.yaml that need a restart.
	waiting []config.Change
}

// reloadable reports whether a setting can change in a running edge.
func reloadable(key string) bool { return key == "log.level" || strings.HasPrefix(key, "shutdown.") }

// reloadSettings applies what has changed in edge.yaml, and returns it, and whether
// the file is valid.
func (e *Edge) reloadSettings() (changed []string, valid bool) {
	if e.bootstrap.File == "" {
		return nil, true // made in code
	}
	before := e.settings.Load()
	read, err := config.LoadBootstrap(e.bootstrap.File)
	if err != nil {
		e.settings.Store(&settingsState{settings: before.settings, problem: err})
		e.events.Publish(api.Event{Type: api.EventSettingsRejected, Time: e.now().UTC(), Detail: config.Summary(err)})
		e.log.Warn("edge.yaml is invalid, keeping the previous settings, but a restart would fail",
			"problem", config.Summary(err), "check", "grayfed validate "+e.bootstrap.File)
		return nil, false
	}
	var restart []string
	var waiting []config.Change
	for _, change := range before.settings.Diff(read.Settings) {
		if reloadable(change.Key) {
			changed = append(changed, change.String())
		} else {
			restart = append(restart, change.String())
			waiting = append(waiting, change)
		}
	}
	next := slices.Clone(before.settings)
	for i, s := range next {
		if reloadable(s.Key) {
			next[i] = *read.Settings.Find(s.Key)
		}
	}
	e.settings.Store(&settingsState{settings: next, waiting: waiting})
	if before.problem != nil {
		e.events.Publish(api.Event{Type: api.EventSettingsApplied, Time: e.now().UTC()})
	}
	e.level.Set(logLevel(read.Log))
	e.bootstrap.Shutdown = read.Shutdown
	e.gateway.SetDrainTimeout(read.Shutdown.DrainTimeout)
	if len(restart) > 0 {
		e.log.Warn("settings have changed that need a restart", "settings", restart)
	}
	return changed, true
}

// reloadKeys reads the keys of gossip.
func (e *Edge) reloadKeys() {
	if file := e.bootstrap.Gossip.KeyFile; file != "" {
		keys, err := gossip.ReadKeys(file)
		changed := false
		if err == nil {
			changed, err = e.gossip.SetKeys(keys)
		}
		if err != nil {
			e.log.Warn("gossip keys are invalid, keeping the previous ones", "problem", err)
		} else if changed {
			e.log.Info("gossip keys reloaded", "file", file, "keys", len(keys))
		}
	}
}
