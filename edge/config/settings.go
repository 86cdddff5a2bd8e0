package config

import (
	"cmp"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"time"
)

// SettingSource says where a setting's value comes from.
type SettingSource string

// The sources of settings.
const (
	SourceDefault  SettingSource = "default"
	SourceFile     SettingSource = "file"     // written in the file
	SourceVariable SettingSource = "variable" // ${NAME}
	SourceSecret   SettingSource = "secret"   // ${file:/path}
	SourceDerived  SettingSource = "derived"  // from another setting or document
)

// Setting is a key with its effective value.
type Setting struct {
	Key    string // "listen.timeouts.idle", "listeners[0].name"
	Value  any    // a string, bool or number, or a slice of them; nil if unset or secret
	Source SettingSource
	Line   int // 0 if the key is absent from the file
	// From names the variables, files or setting that the value comes from. For a default
	// without a value, it describes what applies instead.
	From string

	secret any // the value, if it is secret
}

// Settings lists the keys of a file or document in the order of REFERENCE.md.
type Settings []Setting

// settings returns the settings below k, with the prefix removed from their keys.
func (k *key) settings(prefix string) (all Settings) {
	for _, child := range slices.Concat(k.children, k.items) {
		// Mappings are shown by their keys, unless they are optional and absent or empty.
		below := child.settings(prefix)
		if child.forms != nil && (below == nil || child.forms[0].is == aMapping && len(child.node.Content) == 0) { // list items have no form
			all = append(all, child.setting(prefix))
		}
		all = append(all, below...)
	}
	return all
}

func (k *key) setting(prefix string) Setting {
	s := Setting{Key: strings.TrimPrefix(k.field, prefix), Value: k.plainValue(), Source: SourceDefault, From: k.defaultText}
	if k.derivedFrom != "" {
		s.Source, s.From = SourceDerived, k.derivedFrom
	}
	if k.node == nil {
		return s
	}
	s.Source, s.Line, s.From = SourceFile, k.node.Line, ""
	from := k.d.origins[k.node]
	for _, item := range k.items {
		from.variables = append(from.variables, k.d.origins[item.node].variables...)
		from.files = append(from.files, k.d.origins[item.node].files...)
	}
	switch {
	case from.files != nil:
		s.Source, s.From, s.Value, s.secret = SourceSecret, strings.Join(from.files, ", "), nil, s.Value
	case from.variables != nil:
		s.Source, s.From = SourceVariable, strings.Join(from.variables, ", ")
	}
	return s
}

// plainValue returns the key's value as a user would write it. It returns nil for a zero value
// that means "unset", such as 0 for a number that starts at 1.
func (k *key) plainValue() any {
	if f := k.forms[0]; k.value != nil && reflect.ValueOf(k.value).IsZero() {
		if f.off {
			return "off"
		}
		if k.value == "" || f.list > 0 || !f.contains(0) {
			return nil
		}
	}
	switch v := k.value.(type) {
	case time.Duration:
		return formatDuration(v)
	case []netip.Prefix, []netip.Addr:
		return strings.Fields(strings.Trim(fmt.Sprint(v), "[]"))
	}
	return k.value
}

// Find returns the setting of a key, or nil.
func (s Settings) Find(key string) *Setting {
	if i := slices.IndexFunc(s, func(s Setting) bool { return s.Key == key }); i >= 0 {
		return &s[i]
	}
	return nil
}

// derive records that an absent key got its value because of another key.
func (s Settings) derive(key string, value any, from string) {
	setting := s.Find(key)
	setting.Value, setting.Source, setting.From = value, SourceDerived, from
	if s.Find(from).Source == SourceSecret {
		setting.Value, setting.secret = nil, value
	}
}

// Change is a setting whose value has changed.
type Change struct {
	Key      string
	From, To any // nil if unset or secret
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

// Diff returns the settings that differ in newer, followed by those that newer lacks.
func (s Settings) Diff(newer Settings) (changes []Change) {
	compare := func(key string, old, now *Setting) {
		if !reflect.DeepEqual(old.Value, now.Value) || !reflect.DeepEqual(old.secret, now.secret) {
			changes = append(changes, Change{key, old.Value, now.Value})
		}
	}
	for _, now := range newer {
		compare(now.Key, cmp.Or(s.Find(now.Key), &Setting{}), &now)
	}
	for _, old := range s {
		if newer.Find(old.Key) == nil {
			compare(old.Key, &old, &Setting{})
		}
	}
	return changes
}

// DocumentSettings holds the effective settings of one document.
type DocumentSettings struct {
	Ref
	File     string
	Line     int
	Settings Settings // with keys relative to spec
}

// Settings returns the effective settings of all documents, sorted by kind and name. It decodes
// them again, because a running edge has no other use for the origins of values.
func (d *Documents) Settings() (all []DocumentSettings) {
	if d.Files != nil {
		b := newSetBuilder(mode{acceptOldNames: true}, 0)
		b.onRead = func(doc *draft) { all = append(all, doc.settings()) }
		_, _ = b.build(d.Files) // they were valid before
	} else {
		for ref := range d.byRef {
			all = append(all, d.SettingsOf(ref))
		}
	}
	slices.SortFunc(all, func(a, b DocumentSettings) int { return a.Compare(b.Ref) })
	return all
}

// SettingsOf returns the effective settings of one document of a set from [Merge]. They are
// empty if the set does not have it.
func (d *Documents) SettingsOf(ref Ref) DocumentSettings {
	known := d.byRef[ref]
	if known == nil || known.text == "" {
		return DocumentSettings{Ref: ref}
	}
	b := newSetBuilder(mode{}, 0)
	for _, l := range known.lookups {
		b.services[l.name] = l.found
	}
	if known.route != nil {
		for _, a := range known.route.authenticators {
			b.authenticators[a.Name] = a
		}
	}
	doc := b.parse(&Document{Ref: ref, Workspace: known.workspace, Text: known.text})
	if doc == nil {
		return DocumentSettings{Ref: ref}
	}
	b.readSpec(doc)
	return doc.settings()
}

func (doc *draft) settings() DocumentSettings {
	settings := slices.DeleteFunc(doc.spec.settings(doc.spec.field+"."), func(s Setting) bool { return s.Key == "id" })
	return DocumentSettings{doc.Ref, doc.name.file, doc.name.line, settings}
}
