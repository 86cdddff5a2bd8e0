package config

import (
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// SettingSource is where a setting's value comes from.
type SettingSource string

// The sources.
const (
	SourceDefault  SettingSource = "default"
	SourceFile     SettingSource = "file"     // written there
	SourceVariable SettingSource = "variable" // of the environment, in the file
	SourceSecret   SettingSource = "secret"   // the content of a file, by ${file:}
	SourceDerived  SettingSource = "derived"  // from another setting
)

// Setting is a key with the value that counts.
type Setting struct {
	Key string // "listen.timeouts.idle", "listeners[0].name"
	// Value is a text, truth value or number, or a list of them; nil: there is none,
	// or it is secret.
	Value  any
	Source SettingSource
	Line   int // in the file; 0: the key is not there
	// From names the variables, files or the setting that the value is from. Of a
	// default without a value it says what counts in its place.
	From string

	secret any // the value of a secret
}

// record is a visitor that remembers the settings.
func (d *decoder) record(k key) {
	if k.form.is == aSection || k.form.is == aMapping && k.node != nil && len(k.node.Content) > 0 {
		return // what is below says it
	}
	s := Setting{Key: k.field, Value: k.value, Source: SourceDefault, From: k.instead}
	if k.node == nil {
		d.settings = append(d.settings, s)
		return
	}
	s.Source, s.Line, s.From = SourceFile, k.node.Line, ""
	var from origin
	for _, n := range append([]*yaml.Node{k.node}, k.node.Content...) {
		from.variables = append(from.variables, d.origins[resolve(n)].variables...)
		from.files = append(from.files, d.origins[resolve(n)].files...)
	}
	switch {
	case from.files != nil:
		s.Source, s.From, s.Value, s.secret = SourceSecret, strings.Join(from.files, ", "), nil, s.Value
	case from.variables != nil:
		s.Source, s.From = SourceVariable, strings.Join(from.variables, ", ")
	}
	d.settings = append(d.settings, s)
}

// Settings are the keys of a file, in the order of its reference.
type Settings []Setting

// Find returns the setting of a key, nil when there is none.
func (s Settings) Find(key string) *Setting {
	if i := slices.IndexFunc(s, func(s Setting) bool { return s.Key == key }); i >= 0 {
		return &s[i]
	}
	return nil
}

// derive notes the value that an absent setting was given because of another one.
func (p *Bootstrap) derive(key string, value any, from string) {
	s, other := p.Settings.Find(key), p.Settings.Find(from)
	if s == nil || other == nil {
		return // not read from a file
	}
	s.Value, s.Source, s.From = value, SourceDerived, from
	if other.Source == SourceSecret {
		s.Value, s.secret = nil, value
	}
}

// Change is a setting that differs.
type Change struct {
	Key      string
	From, To any // nil: none, or secret
}

// String returns `listen.address: ":8081" -> ":8082"`.
func (c Change) String() string {
	if c.From == nil && c.To == nil {
		return c.Key + ": another secret"
	}
	text := func(value any) string {
		if value == nil {
			return "none"
		}
		return encode(value)
	}
	return c.Key + ": " + text(c.From) + " -> " + text(c.To)
}

// Diff returns what differs in newer, in its order, and then what it has no more.
func (s Settings) Diff(newer Settings) []Change {
	older := make(map[string]Setting, len(s))
	for _, setting := range s {
		older[setting.Key] = setting
	}
	var changes []Change
	compare := func(key string, old, now Setting) {
		if !reflect.DeepEqual(old.Value, now.Value) || !reflect.DeepEqual(old.secret, now.secret) {
			changes = append(changes, Change{key, old.Value, now.Value})
		}
	}
	for _, now := range newer {
		compare(now.Key, older[now.Key], now)
		delete(older, now.Key)
	}
	for _, old := range s {
		if _, gone := older[old.Key]; gone {
			compare(old.Key, old, Setting{})
		}
	}
	return changes
}

// DocumentSettings is what a document says, with its defaults.
type DocumentSettings struct {
	Ref
	File     string
	Line     int
	Settings Settings // keys as below spec
}

// Settings returns what the documents say, with their defaults, by kind and name.
// They are read anew: a running edge has no use for where each value came from.
func (d *Documents) Settings() []DocumentSettings {
	var problems Problems // the files have been valid before
	set := readDraft(d.Files, &problems, func(file string, problems *Problems) *decoder {
		d := newDecoder(file, problems)
		d.visitor, d.acceptOldNames = d.record, true
		return d
	})
	set.assemble()
	var all []DocumentSettings
	services := make(map[string]Settings)
	for i := range set.services {
		s := settingsOf(KindService, &set.services[i])
		services[s.Name] = s.Settings
		all = append(all, s)
	}
	for i := range set.releases {
		all = append(all, settingsOf(KindRelease, &set.releases[i]))
	}
	for i := range set.routes {
		x := &set.routes[i]
		s := settingsOf(KindRoute, x)
		deriveTimeouts(s.Settings, &x.value, services[x.value.Service])
		all = append(all, s)
	}
	slices.SortFunc(all, func(a, b DocumentSettings) int { return compareRefs(a.Ref, b.Ref) })
	return all
}

func settingsOf[T any](kind Kind, x *declared[T]) DocumentSettings {
	s := DocumentSettings{Ref: Ref{kind, x.name}, File: x.d.file, Line: x.at.Line}
	for _, setting := range x.d.settings {
		if key, below := strings.CutPrefix(setting.Key, x.prefix+"."); below && join(x.prefix, key) != x.field {
			setting.Key = key
			s.Settings = append(s.Settings, setting)
		}
	}
	return s
}

// deriveTimeouts fills in the timeouts that a route has from its service, whose
// settings are given, or from nowhere.
func deriveTimeouts(settings Settings, r *Route, service Settings) {
	d := newDecoder("", nil)
	d.visitor = d.record
	decodeTimeouts(&object{d: d}, new(Timeouts), r.Timeouts)
	for _, merged := range d.settings {
		s := settings.Find(merged.Key)
		if s.Source != SourceDefault {
			continue
		}
		s.Value, s.From = merged.Value, ""
		if of := service.Find(merged.Key); of != nil && of.Source != SourceDefault {
			s.Source, s.From = SourceDerived, Ref{KindService, r.Service}.String()
		}
	}
}
