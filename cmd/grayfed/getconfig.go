package main

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/grayfed/grayfed/edge/api"
)

func newGetConfigCommand() *cobra.Command {
	var to connection
	var changed bool
	command := &cobra.Command{
		Use:   "config [KEY|DOCUMENT]",
		Short: "Show the settings that the edge runs with, and where each comes from",
		Long: `Shows the effective value of every key of edge.yaml and of the active documents, and
its source: a file and line, an environment variable, another setting, or the default.
Secrets that are read from files are not shown.`,
		Example: `  grayfed get config --changed
  grayfed get config listen.timeouts
  grayfed get config Route/api-v1-users -o yaml`,
		Args:              argumentCount(0, 1, "name one key or document, or none for all"),
		ValidArgsFunction: firstArgument(to.live(configKeys)),
	}
	command.Flags().BoolVar(&changed, "changed", false, "omit settings that come from defaults")
	return query(command, &to, func(client *api.Client, ctx context.Context) (*api.Config, error) {
		key := command.Flags().Arg(0)
		settings, err := client.Config(ctx, key)
		switch {
		case err != nil:
			return nil, err
		case len(settings.Settings)+len(settings.Contents) == 0 && key != "":
			return nil, fmt.Errorf("the edge has no setting and no document %q; grayfed get config lists all", key)
		case changed:
			onlyChanged(settings)
		}
		return settings, nil
	}, func(c *api.Config) string { return configText(c, command.Flags().Arg(0) == "") })
}

// configKeys returns the keys of edge.yaml and the names of documents that begin with typed.
func configKeys(ctx context.Context, client *api.Client, typed string) (keys []string, err error) {
	settings, err := client.Config(ctx, "")
	if err != nil {
		return nil, err
	}
	for _, s := range settings.Settings {
		keys = append(keys, s.Key)
	}
	for _, d := range settings.Contents {
		keys = append(keys, d.Kind+"/"+d.Name)
	}
	return slices.DeleteFunc(keys, func(key string) bool { return !strings.HasPrefix(key, typed) }), nil
}

// onlyChanged leaves out defaults, and what was derived from a default.
func onlyChanged(c *api.Config) {
	defaults := make(map[string]bool)
	for _, s := range c.Settings {
		defaults[s.Key] = s.Source == "default"
	}
	unchanged := func(s api.Setting) bool { return s.Source == "default" || s.Source == "derived" && defaults[s.From] }
	c.Settings = slices.DeleteFunc(c.Settings, unchanged)
	for i := range c.Contents {
		c.Contents[i].Settings = slices.DeleteFunc(c.Contents[i].Settings, unchanged)
	}
}

// configText formats settings in groups. With status, it adds which documents are active.
func configText(c *api.Config, status bool) string {
	var text strings.Builder
	if len(c.Settings) > 0 {
		text.WriteString(c.File + "\n")
		writeSettings(&text, c.File, c.Settings, true)
		if len(c.NeedRestart) > 0 {
			fmt.Fprintf(&text, "\nThese changes in edge.yaml need a restart:\n  %s\n", strings.Join(c.NeedRestart, "\n  "))
		}
		if c.SettingsError != "" {
			fmt.Fprintf(&text, "\n%s\n%s\n", settingsRejected, c.SettingsError)
		}
	}
	if status {
		d := c.Documents
		fmt.Fprintf(&text, "\nDocuments %s, active since %s\n", short(d.Hash), d.AppliedAt.Format(time.RFC3339))
		if d.Error != "" {
			fmt.Fprintf(&text, "Newer documents are rejected:\n%s\n", d.Error)
		}
	}
	for i, d := range c.Contents {
		if i > 0 || status {
			text.WriteByte('\n')
		}
		fmt.Fprintf(&text, "%s/%s   %s:%d\n", d.Kind, d.Name, d.File, d.Line)
		writeSettings(&text, d.File, d.Settings, false)
	}
	return text.String()
}

// settingsRejected introduces the problems of edge.yaml.
const settingsRejected = "edge.yaml is invalid: the edge keeps its previous settings, but a restart would fail:"

// widestValue bounds the column of values; longer ones push the next column away.
const widestValue = 40

// writeSettings prints a line for each setting. With gaps, an empty line separates sections.
func writeSettings(text *strings.Builder, file string, settings []api.Setting, gaps bool) {
	keys, values := 0, 0
	for _, s := range settings {
		keys = max(keys, len(s.Key))
		values = max(values, min(len(valueText(s)), widestValue))
	}
	section := ""
	for i, s := range settings {
		name, _, nested := strings.Cut(s.Key, ".")
		if !nested {
			name = ""
		}
		if gaps && i > 0 && name != section {
			text.WriteByte('\n')
		}
		section = name
		fmt.Fprintf(text, "  %-*s   %-*s   %s\n", keys, s.Key, values, valueText(s), sourceText(s, file))
	}
}

func valueText(s api.Setting) string {
	switch v := s.Value.(type) {
	case nil:
		if s.Source == "secret" {
			return "(secret)"
		}
		return "-"
	case string:
		return v
	default:
		text, _ := json.Marshal(v) // it came as JSON
		return strings.ReplaceAll(strings.ReplaceAll(string(text), `"`, ""), ",", ", ")
	}
}

// sourceText returns "edge.yaml:12", "$PORT in edge.yaml:12", "from gossip.bind" or "default".
func sourceText(s api.Setting, file string) string {
	at := fmt.Sprintf("%s:%d", filepath.Base(file), s.Line)
	switch s.Source {
	case "file":
		return at
	case "variable":
		return "$" + strings.ReplaceAll(s.From, ", ", ", $") + " in " + at
	case "secret":
		return s.From + " in " + at
	case "derived":
		return "from " + s.From
	}
	if s.From != "" {
		return "default: " + s.From
	}
	return s.Source
}
