package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/grayfed/grayfed/federation"
)

// decoder walks one YAML document. It remembers where each field was, so that
// what a Validate method finds later gets its place.
type decoder struct {
	file     string
	problems *Problems
	nodes    map[string]*yaml.Node // by field path
	refused  map[string]bool       // field paths with a problem
	// origins are values that expand has filled in, unset those that it could not.
	origins map[*yaml.Node]origin
	unset   map[*yaml.Node]bool
	// missingFiles gets the files that are not on this machine; nil: nobody looks.
	missingFiles *Problems
	// visitor, if there is one, is shown each key that is read, present or not.
	visitor  func(key)
	settings Settings // what the visitor record has seen
	// describing has it see each key of the schema once, whatever is there: one
	// item of each list, and what is below absent mappings.
	describing bool
	// acceptOldNames accepts the keys of earlier versions, see oldNames.
	acceptOldNames bool
}

func newDecoder(file string, problems *Problems) *decoder {
	return &decoder{file: file, problems: problems, nodes: make(map[string]*yaml.Node), refused: make(map[string]bool)}
}

func (d *decoder) problem(n *yaml.Node, field, found, allowed string) {
	if d.unset[resolve(n)] {
		return // there is nothing more to say
	}
	d.refused[field] = true
	d.problems.add(d.problemAt(n, field, found, allowed))
}

// problemAt is a problem that does not show the content of files.
func (d *decoder) problemAt(n *yaml.Node, field, found, allowed string) Problem {
	if files := d.origins[resolve(n)].files; files != nil {
		found = "the content of " + strings.Join(files, " and ")
	}
	return Problem{File: d.file, Line: n.Line, Column: n.Column, Field: field, Found: found, Allowed: allowed}
}

// wrong reports a value of the wrong form.
func (d *decoder) wrong(n *yaml.Node, field, allowed string) {
	d.problem(n, field, describe(n), allowed)
}

// invalid reports the findings of a Validate method whose field paths begin at
// prefix: each at the node of its field or of the nearest one above it. A
// field whose form was refused before kept its default, about which there is
// nothing more to say.
func (d *decoder) invalid(err error, prefix string) {
	var errs federation.FieldErrors
	if err != nil && !errors.As(err, &errs) {
		errs = federation.FieldErrors{{Found: err.Error(), Allowed: "valid content"}}
	}
	for _, e := range errs {
		field := join(prefix, e.Field)
		if d.refused[field] {
			continue
		}
		d.problem(d.nearest(field), field, e.Found, e.Allowed)
	}
}

// nearest is the node of a field, or of the nearest one above it that is
// there.
func (d *decoder) nearest(field string) *yaml.Node {
	n := d.nodes[field]
	for above := field; n == nil && above != ""; n = d.nodes[above] {
		above = above[:max(strings.LastIndexAny(above, ".["), 0)]
	}
	if n == nil {
		return &yaml.Node{Line: 1, Column: 1}
	}
	return n
}

func join(prefix, field string) string {
	if prefix == "" || field == "" || field[0] == '[' {
		return prefix + field
	}
	return prefix + "." + field
}

// resolve follows aliases; the expansion has been bounded before.
func resolve(n *yaml.Node) *yaml.Node {
	for n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	return n
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.Tag == "!!null" }

// describe is a node as Problem.Found has it.
func describe(n *yaml.Node) string {
	switch {
	case n.Kind == yaml.MappingNode:
		return "a mapping"
	case n.Kind == yaml.SequenceNode:
		return "a list"
	case isNull(n):
		return "nothing"
	case n.Tag == "!!str" || n.Value == "":
		return federation.Quote(n.Value)
	default: // a number or a truth value, as written
		return strings.Trim(federation.Quote(n.Value), `"`)
	}
}

// object is a mapping being read. Each key that is asked for is known; end
// reports the others.
type object struct {
	d      *decoder
	field  string
	node   *yaml.Node
	keys   map[string]*yaml.Node
	values map[string]*yaml.Node
	order  []string
	known  []string
	// userKeys is set if the user chooses the keys, such as header names.
	userKeys bool
	// required and instead are what require and absent said of keys.
	required []string
	instead  map[string]string
}

// object reads a mapping, or reports that the node is none.
func (d *decoder) object(n *yaml.Node, field string) (*object, bool) {
	d.nodes[field] = n
	n = resolve(n)
	if n.Kind != yaml.MappingNode {
		d.wrong(n, field, "a mapping")
		return nil, false
	}
	o := &object{
		d: d, field: field, node: n,
		keys:   make(map[string]*yaml.Node, len(n.Content)/2),
		values: make(map[string]*yaml.Node, len(n.Content)/2),
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := resolve(n.Content[i]), n.Content[i+1]
		switch {
		case key.Kind != yaml.ScalarNode:
			d.problem(key, field, describe(key)+" as a key", "text")
		case key.Tag == "!!merge":
			d.problem(key, o.path("<<"), "a merge key", "keys written out")
		case o.keys[key.Value] != nil:
			first := o.keys[key.Value]
			d.problem(key, o.path(key.Value), "the key again", fmt.Sprintf("once (first at %d:%d)", first.Line, first.Column))
		default:
			o.keys[key.Value], o.values[key.Value] = key, value
			o.order = append(o.order, key.Value)
			d.nodes[o.path(key.Value)] = value
		}
	}
	return o, true
}

func (o *object) path(name string) string {
	if !federation.ValidName(name) {
		name = federation.Quote(name)
	}
	return join(o.field, name)
}

// get returns a key's value, nil when it is absent or null.
func (o *object) get(name string) *yaml.Node {
	if !slices.Contains(o.known, name) {
		o.known = append(o.known, name)
		o.checkOldName(name)
	}
	n := o.values[name]
	if n == nil {
		return nil
	}
	if n = resolve(n); isNull(n) {
		return nil
	}
	return n
}

// require reports a key that is absent. It comes before the key is read.
func (o *object) require(name, allowed string) {
	if o.d.visitor != nil {
		o.required = append(o.required, name)
	}
	if o.get(name) == nil {
		at := o.node
		if n := o.values[name]; n != nil {
			at = n
		}
		o.d.problem(at, o.path(name), "nothing", allowed)
	}
}

// absent says what counts in place of an absent key that has no default of its
// own. It comes before the key is read.
func (o *object) absent(name, counts string) {
	if o.d.visitor == nil {
		return
	}
	if o.instead == nil {
		o.instead = make(map[string]string)
	}
	o.instead[name] = counts
}

// end reports the keys that nobody asked for. notYet are keys of the schema
// whose policy is not built yet.
func (o *object) end(notYet ...string) {
	for _, name := range o.order {
		if slices.Contains(o.known, name) {
			continue
		}
		key := o.keys[name]
		if slices.Contains(notYet, name) {
			o.d.problem(key, o.path(name), name+", which is not supported yet", "no "+name+" in this version")
			continue
		}
		o.d.problem(key, o.path(name), "an unknown field", suggest(name, o.known))
	}
}

// removed reports a key that does not exist any more.
func (o *object) removed(name, found, allowed string) {
	if key := o.keys[name]; key != nil {
		o.d.problem(key, o.path(name), found, allowed)
		o.order = slices.DeleteFunc(o.order, func(key string) bool { return key == name })
	}
}

func oneOf(words []string) string {
	if len(words) == 1 {
		return words[0]
	}
	return strings.Join(words[:len(words)-1], ", ") + " or " + words[len(words)-1]
}

// suggest names the known fields, the nearest ones first when there are any.
func suggest(name string, known []string) string {
	near := federation.Similar(name, known)
	rest := slices.DeleteFunc(slices.Sorted(slices.Values(known)), func(k string) bool { return slices.Contains(near, k) })
	switch {
	case len(near) == 0:
		return oneOf(rest)
	case len(rest) == 0:
		return oneOf(near)
	default:
		return oneOf(near) + " (most likely), else " + oneOf(rest)
	}
}
