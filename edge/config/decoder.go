package config

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/federation"
)

// decoder reads one YAML document. It remembers the position of each field, so that
// errors of Validate methods can be reported with line and column.
type decoder struct {
	mode
	file     string
	problems *Problems
	nodes    map[string]*yaml.Node // by field path
	rejected map[string]bool       // field paths that have a problem
	origins  map[*yaml.Node]origin // values that contained variables
}

// mode holds the options of a decoder.
type mode struct {
	// describing visits every key of the schema, whatever the input: all forms of each
	// key, one item of each list, and the keys of absent mappings.
	describing     bool
	acceptOldNames bool      // see oldNames
	missingFiles   *Problems // collects files that are not on this machine; nil skips the check
}

// root returns the key for a whole document, with a decoder of its own.
func (m mode) root(file, field string, n *yaml.Node, problems *Problems) *key {
	d := &decoder{mode: m, file: file, problems: problems, nodes: map[string]*yaml.Node{field: n}, rejected: map[string]bool{}}
	return &key{d: d, field: field, node: resolve(n)}
}

// readEmpty decodes an empty mapping, which sets all defaults and declares the keys.
func (m mode) readEmpty(read func(*object)) *key {
	return m.root("", "", &yaml.Node{Kind: yaml.MappingNode}, new(Problems)).readMapping(read)
}

// reject reports a problem, unless the node's variables have been reported already.
func (d *decoder) reject(n *yaml.Node, field, found, allowed string) {
	if !d.origins[resolve(n)].failed {
		d.rejected[field] = true
		d.problems.add(d.problem(n, field, found, allowed))
	}
}

// problem returns a Problem at a node. It never shows the content of a secret file.
func (d *decoder) problem(n *yaml.Node, field, found, allowed string) Problem {
	if files := d.origins[resolve(n)].files; files != nil {
		found = "the content of " + strings.Join(files, " and ")
	}
	return Problem{File: d.file, Line: n.Line, Column: n.Column, Field: field, Found: found, Allowed: allowed}
}

// nearest returns the node of a field or, if it is absent, of its nearest parent.
func (d *decoder) nearest(field string) *yaml.Node {
	for d.nodes[field] == nil && field != "" {
		field = field[:max(strings.LastIndexAny(field, ".["), 0)]
	}
	return d.nodes[field]
}

// join joins two field paths.
func join(prefix, field string) string {
	if prefix == "" || field == "" || field[0] == '[' {
		return prefix + field
	}
	return prefix + "." + field
}

// itemField returns the field path of a list's item.
func itemField(list string, i int) string { return list + "[" + strconv.Itoa(i) + "]" }

// object is a mapping that is being read. Reading a key declares it, and keys that
// are never read are reported as unknown.
type object struct {
	*key
	entries  map[string]*entry
	order    []string // the entries' names as written
	userKeys bool     // the user chooses the keys, as with header names
}

type entry struct {
	name, value *yaml.Node
	used        bool
}

// readMapping calls read for the key's mapping. An absent mapping counts as empty.
func (k *key) readMapping(read func(*object)) *key {
	if o := k.open(); o != nil {
		read(o)
		o.rejectUnknown()
	}
	return k
}

// open returns the key's mapping. If the value is something else, it reports that and returns nil.
func (k *key) open() *object {
	o := &object{key: k}
	if k.node == nil {
		return o
	}
	if !k.expect(k.node.Kind == yaml.MappingNode, "a mapping") {
		return nil
	}
	o.entries = make(map[string]*entry)
	for pair := range slices.Chunk(k.node.Content, 2) {
		name := resolve(pair[0])
		switch first := o.entries[name.Value]; {
		case name.Kind != yaml.ScalarNode:
			k.d.reject(name, k.field, describe(name)+" as a key", "text")
		case name.Tag == "!!merge":
			k.d.reject(name, o.path("<<"), "a merge key", "keys written out")
		case first != nil:
			k.d.reject(name, o.path(name.Value), "the key again", fmt.Sprintf("once (first at %d:%d)", first.name.Line, first.name.Column))
		default:
			o.entries[name.Value], o.order = &entry{name: name, value: pair[1]}, append(o.order, name.Value)
			k.d.nodes[o.path(name.Value)] = pair[1]
		}
	}
	return o
}

func (o *object) path(name string) string {
	if !federation.ValidName(name) {
		name = federation.Quote(name)
	}
	return join(o.field, name)
}

// declare adds a key to the mapping. Declaring the same key twice adds an alternative form.
func (o *object) declare(name string, f form) *key {
	if len(o.children) == 0 || o.children[len(o.children)-1].name != name {
		o.children = append(o.children, &key{d: o.d, name: name, field: o.path(name)})
		o.checkOldName(name)
	}
	k := o.children[len(o.children)-1]
	k.forms = append(k.forms, f)
	if e := o.entries[name]; e != nil {
		e.used = true
		if n := resolve(e.value); !isNull(n) {
			k.node = n
		}
	}
	return k
}

// section reads a nested mapping whose defaults also apply when it is absent.
func (o *object) section(name, meaning string, read func(*object)) *key {
	return o.declare(name, form{is: aSection}).doc(meaning).readMapping(read)
}

// optional reads a nested mapping if it is present.
func (o *object) optional(name, meaning string, read func(*object)) *key {
	k := o.declare(name, form{is: aMapping}).doc(meaning)
	if k.node != nil || o.d.describing {
		k.readMapping(read)
	}
	return k
}

// intoNew returns a reader for an optional mapping, which allocates *into and decodes it.
func intoNew[T any](into **T, decode func(*T, *object)) func(*object) {
	return func(o *object) {
		*into = new(T)
		decode(*into, o)
	}
}

// mappings reads a list of mappings.
func mappings[T any](o *object, name string, into *[]T, most int, read func(*T, *object)) *key {
	k := o.declare(name, form{is: aMapping, list: most})
	if k.readItems(most); o.d.describing {
		k.items = []*key{{d: o.d, field: itemField(k.field, 0)}}
	}
	for _, item := range k.items {
		item.readMapping(func(o *object) {
			var value T
			read(&value, o)
			*into = append(*into, value)
		})
	}
	return k
}

// hasForm reports whether to read a key with two forms as a mapping, or as its other form.
func (o *object) hasForm(name string, mapping bool) bool {
	e := o.entries[name]
	return o.d.describing || mapping == (e != nil && resolve(e.value).Kind == yaml.MappingNode)
}

// names returns the keys of a mapping in which the user chooses them. In the reference,
// the upper-case placeholder stands for them.
func (o *object) names(placeholder string) []string {
	o.userKeys = true
	if o.d.describing {
		return []string{placeholder}
	}
	return o.order
}

// validNames is names for keys that name a zone or a service.
func (o *object) validNames(what string) []string {
	for _, name := range o.order {
		if !federation.ValidName(name) {
			o.rejectName(name, what+" "+federation.Quote(name), nameRule)
		}
	}
	return o.names(strings.ToUpper(what))
}

// rejectName reports a problem with a key itself, not its value, if the key is present.
func (o *object) rejectName(name, found, allowed string) {
	if e := o.entries[name]; e != nil {
		e.used = true
		o.d.reject(e.name, o.path(name), found, allowed)
	}
}

// planned rejects keys that are reserved for features that do not exist yet.
func (o *object) planned(names ...string) {
	for _, name := range o.order {
		if slices.Contains(names, name) {
			o.rejectName(name, name+", which is not supported yet", "no "+name+" in this version")
		}
	}
}

// rejectUnknown reports the keys that were not read, and suggests known ones, similar ones first.
func (o *object) rejectUnknown() {
	for _, name := range o.order {
		if o.entries[name].used || o.userKeys {
			continue
		}
		var known []string
		for _, k := range o.children {
			known = append(known, k.name)
		}
		similar := federation.Similar(name, known)
		others := slices.DeleteFunc(slices.Sorted(slices.Values(known)), func(k string) bool { return slices.Contains(similar, k) })
		o.rejectName(name, "an unknown field", suggest(similar, oneOf(others)))
	}
}

// rejectField reports a problem with a field below the mapping, unless the field has one already.
func (o *object) rejectField(field, found, allowed string) {
	if field = join(o.field, field); !o.d.rejected[field] {
		o.d.reject(o.d.nearest(field), field, found, allowed)
	}
}

// validate reports the result of a Validate method, and returns whether it is nil. The
// fields of a [federation.FieldErrors] are relative to the mapping.
func (o *object) validate(err error) bool {
	errs, ok := errors.AsType[federation.FieldErrors](err)
	if err != nil && !ok {
		o.rejectField("", err.Error(), "valid content")
	}
	for _, e := range errs {
		o.rejectField(e.Field, e.Found, e.Allowed)
	}
	return err == nil
}

// oneOf returns "a, b or c".
func oneOf(words []string) string {
	if len(words) < 2 {
		return strings.Join(words, "")
	}
	return strings.Join(words[:len(words)-1], ", ") + " or " + words[len(words)-1]
}

// suggest puts the likely names before the description of what else is allowed.
func suggest(likely []string, allowed string) string {
	if len(likely) == 0 || allowed == "" {
		return cmp.Or(allowed, oneOf(likely))
	}
	return oneOf(likely) + " (most likely), else " + allowed
}
