package edge

import (
	"strings"

	"github.com/grayfed/grayfed/edge/api"
	"github.com/grayfed/grayfed/edge/config"
)

// Config returns the settings of edge.yaml below a key, or those of documents by kind
// and name; all for "".
func (d documents) Config(key string) api.Config {
	answer := api.Config{
		File: d.edge.bootstrap.File, Settings: []api.Setting{}, SettingsError: status(d).SettingsError(),
		Documents: status(d).Documents(), Contents: []api.DocumentSettings{},
	}
	state := d.edge.config.Settings()
	for _, s := range apiSettings(state.Active) {
		if under(s.Key, key) {
			answer.Settings = append(answer.Settings, s)
		}
	}
	for _, change := range state.NeedRestart {
		if under(change.Key, key) {
			answer.NeedRestart = append(answer.NeedRestart, change.String())
		}
	}
	if key != "" && len(answer.Settings) > 0 {
		return answer
	}
	for _, document := range d.edge.config.Documents().Settings() {
		if under(document.String(), key) {
			answer.Contents = append(answer.Contents, api.DocumentSettings{
				Kind: string(document.Kind), Name: document.Name, File: document.File, Line: document.Line,
				Settings: apiSettings(document.Settings),
			})
		}
	}
	return answer
}

// under reports whether a name is the key or below it.
func under(name, key string) bool {
	rest, below := strings.CutPrefix(name, key)
	return below && (key == "" || rest == "" || strings.ContainsRune(".[/", rune(rest[0])))
}

func apiSettings(settings config.Settings) []api.Setting {
	list := make([]api.Setting, len(settings))
	for i, s := range settings {
		list[i] = api.Setting{Key: s.Key, Value: s.Value, Source: string(s.Source), Line: s.Line, From: s.From}
	}
	return list
}
