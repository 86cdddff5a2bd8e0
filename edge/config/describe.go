package config

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"go.yaml.in/yaml/v3"
)

// key is what the decoder says of a key while it reads it.
type key struct {
	// field is the path to it from the top of its YAML document:
	// "listeners[0].tls".
	field    string
	meaning  string
	form     form
	required bool
	// value is what counts: a text, truth value or number, or a list of them. Nil:
	// there is none, and instead says what counts in its place.
	value   any
	instead string
	node    *yaml.Node // nil: the key is absent
}

// kind is what a value is.
type kind uint8

const (
	aText kind = iota
	aPath
	aWord // one of form.words
	aFlag
	anInteger
	aNumber
	aDuration
	aNetwork
	anAddress
	aMapping
	aSection // a mapping whose keys count when it is absent, too
)

// form is what a value may be.
type form struct {
	is          kind
	words       []string // allowed words; of an integer: in addition
	off         bool     // of a duration: it may be off, which is 0
	least, most float64  // of numbers; of durations in nanoseconds
	list        int      // a list of up to so many; 0: one value
}

// visit shows a key to the visitor, if there is one.
func (o *object) visit(name, meaning string, is form, into any) {
	if o.d.visitor == nil {
		return
	}
	o.d.visitor(key{
		field: o.path(name), meaning: meaning, form: is, required: slices.Contains(o.required, name),
		value: plain(into, is), instead: o.instead[name], node: o.get(name),
	})
}

// plain returns what a pointer to a setting points at, as JSON has it. A value that
// nobody could write in its place is none: 0 of what begins at 1.
func plain(into any, is form) any {
	within := func(value float64) bool { return value >= is.least && value <= is.most }
	switch v := into.(type) {
	case *string:
		if *v != "" {
			return *v
		}
	case *bool:
		if v != nil {
			return *v
		}
	case *int:
		if within(float64(*v)) {
			return *v
		}
	case *float64:
		if within(*v) {
			return *v
		}
	case *time.Duration:
		if within(float64(*v)) {
			return spell(*v)
		}
		if is.off {
			return "off"
		}
	case *[]string:
		if *v != nil {
			return slices.Clone(*v)
		}
	case *[]int:
		if *v != nil {
			return slices.Clone(*v)
		}
	case *[]netip.Prefix:
		return texts(*v)
	case *[]netip.Addr:
		return texts(*v)
	}
	return nil
}

func texts[T interface{ String() string }](values []T) any {
	if values == nil {
		return nil
	}
	list := make([]string, len(values))
	for i, value := range values {
		list[i] = value.String()
	}
	return list
}

// describer returns a decoder that shows see every key once, whatever is there.
func describer(see func(key)) *decoder {
	d := newDecoder("", new(Problems))
	d.visitor, d.describing = see, true
	return d
}

// bootstrapKeys are the keys of edge.yaml with their defaults.
func bootstrapKeys() (keys []key) {
	d := describer(func(k key) { keys = append(keys, k) })
	if o, ok := d.object(&yaml.Node{Kind: yaml.MappingNode}, ""); ok {
		DefaultBootstrap().decode(o)
	}
	return keys
}

// documentKeys are the keys of a document of the kind with their defaults. Those of
// a bare route are in its spec, except for id.
func documentKeys(kind Kind) (keys []key) {
	var problems Problems
	set := &draft{problems: &problems, decoder: func(string, *Problems) *decoder {
		return describer(func(k key) { keys = append(keys, k) })
	}}
	text := fmt.Sprintf("{apiVersion: %s, kind: %s, metadata: {name: NAME}, spec: {}}", APIVersion, kind)
	for _, root := range parseYAML("", []byte(text), &problems) {
		set.root("", root)
	}
	return keys
}
