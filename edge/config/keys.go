package config

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
)

// The methods of object below read one key each. They get the key's name, where
// its value goes, what is allowed, and what the key means to an operator, in one
// sentence. REFERENCE.md, the JSON Schemas and `grayfed get config` are made from
// these calls, so that they cannot say anything else than the decoder does.

// text reads a text. Numbers and truth values count as what was written.
func (o *object) text(name string, into *string, meaning string) {
	if n := o.get(name); n != nil {
		o.d.text(n, o.path(name), into)
	}
	o.visit(name, meaning, form{is: aText}, into)
}

func (d *decoder) text(n *yaml.Node, field string, into *string) bool {
	n = resolve(n)
	if n.Kind != yaml.ScalarNode || isNull(n) || !strings.HasPrefix(n.Tag, "!!") || n.Tag == "!!binary" {
		d.wrong(n, field, "text")
		return false
	}
	*into = n.Value
	return true
}

// file reads the path of a file that the edge reads.
func (o *object) file(name string, into *string, meaning string) {
	o.location(name, into, meaning)
	n := o.get(name)
	if n == nil || *into == "" || o.d.missingFiles == nil {
		return
	}
	if _, err := os.Stat(*into); errors.Is(err, fs.ErrNotExist) {
		o.d.missingFiles.add(o.d.problemAt(n, o.path(name), *into+notHere, "a file that exists where the edge runs"))
	}
}

// notHere follows a path in warnings.
const notHere = ", which is not on this machine"

// location reads the path of a file or folder. Relative ones start from the folder of
// the file that is read.
func (o *object) location(name string, into *string, meaning string) {
	n := o.get(name)
	if n != nil && o.d.text(n, o.path(name), into) && *into != "" && !filepath.IsAbs(*into) {
		*into = filepath.Join(filepath.Dir(o.d.file), *into)
	}
	o.visit(name, meaning, form{is: aPath}, into)
}

// choice reads one of a few words; the empty word is none of them.
func (o *object) choice(name string, into *string, words []string, meaning string) {
	if n := o.get(name); n != nil {
		o.d.choice(n, o.path(name), into, words)
	}
	o.visit(name, meaning, form{is: aWord, words: words}, into)
}

func (d *decoder) choice(n *yaml.Node, field string, into *string, words []string) {
	var text string
	if !d.text(n, field, &text) {
		return
	}
	if !slices.Contains(words, text) {
		d.wrong(resolve(n), field, oneOf(words))
		return
	}
	*into = text
}

// flag reads true or false, or on or off.
func (o *object) flag(name string, into *bool, meaning string) {
	if n := o.get(name); n != nil {
		o.d.flag(n, o.path(name), into)
	}
	o.visit(name, meaning, form{is: aFlag}, into)
}

func (d *decoder) flag(n *yaml.Node, field string, into *bool) {
	n = resolve(n)
	if n.Kind == yaml.ScalarNode {
		switch n.Value {
		case "true", "on":
			*into = true
			return
		case "false", "off":
			*into = false
			return
		}
	}
	d.wrong(n, field, "true or false (on or off)")
}

// integer reads a whole number within bounds.
func (o *object) integer(name string, into *int, least, most int, meaning string) {
	if n := o.get(name); n != nil {
		o.d.integer(n, o.path(name), into, least, most)
	}
	o.visit(name, meaning, form{is: anInteger, least: float64(least), most: float64(most)}, into)
}

func (d *decoder) integer(n *yaml.Node, field string, into *int, least, most int) {
	n = resolve(n)
	value, err := strconv.Atoi(n.Value)
	if n.Kind != yaml.ScalarNode || n.Tag != "!!int" || err != nil || strconv.Itoa(value) != n.Value || value < least || value > most {
		d.wrong(n, field, fmt.Sprintf("a whole number, %d to %d", least, most))
		return
	}
	*into = value
}

// number reads a number within bounds.
func (o *object) number(name string, into *float64, least, most float64, meaning string) {
	if n := o.get(name); n != nil {
		value, err := strconv.ParseFloat(n.Value, 64)
		if n.Kind != yaml.ScalarNode || n.Tag != "!!int" && n.Tag != "!!float" || err != nil || !(value >= least && value <= most) {
			o.d.wrong(n, o.path(name), fmt.Sprintf("a number, %g to %g", least, most))
		} else {
			*into = value
		}
	}
	o.visit(name, meaning, form{is: aNumber, least: least, most: most}, into)
}

// duration reads a time with a unit within bounds; 0 may stand without one.
func (o *object) duration(name string, into *time.Duration, least, most time.Duration, meaning string) {
	allowed := form{is: aDuration, least: float64(least), most: float64(most)}
	if n := o.get(name); n != nil {
		o.d.duration(n, o.path(name), into, allowed)
	}
	o.visit(name, meaning, allowed, into)
}

// durationOrOff reads a duration or off, which is 0.
func (o *object) durationOrOff(name string, into *time.Duration, least, most time.Duration, meaning string) {
	allowed := form{is: aDuration, least: float64(least), most: float64(most), off: true}
	if n := o.get(name); n != nil && (n.Value == "off" || n.Value == "false") {
		*into = 0
	} else if n != nil {
		o.d.duration(n, o.path(name), into, allowed)
	}
	o.visit(name, meaning, allowed, into)
}

func (d *decoder) duration(n *yaml.Node, field string, into *time.Duration, allowed form) {
	value, err := time.ParseDuration(n.Value)
	if n.Kind == yaml.ScalarNode && err == nil && float64(value) >= allowed.least && float64(value) <= allowed.most {
		*into = value
		return
	}
	text := "a time with a unit, " + allowed.span()
	if allowed.off {
		text += ", or off"
	}
	d.wrong(n, field, text)
}

// spell is a duration without zero units: "24h", not "24h0m0s".
func spell(d time.Duration) string {
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}

// items returns the items of a list of at most most.
func (o *object) items(name string, most int) []*yaml.Node {
	n := o.get(name)
	switch {
	case n == nil:
		return nil
	case n.Kind != yaml.SequenceNode:
		o.d.wrong(n, o.path(name), "a list")
		return nil
	case len(n.Content) > most:
		o.d.problem(n, o.path(name), fmt.Sprintf("a list of %d", len(n.Content)), fmt.Sprintf("a list of at most %d", most))
		return nil
	}
	for i, item := range n.Content {
		o.d.nodes[o.item(name, i)] = item
	}
	return n.Content
}

func (o *object) item(name string, i int) string { return itemField(o.path(name), i) }

// itemField is the field path of a list's item.
func itemField(list string, i int) string { return list + "[" + strconv.Itoa(i) + "]" }

// plainList reads a list of values that read makes of their nodes. An empty list
// is not nil.
func plainList[T any](o *object, name string, into *[]T, most int, read func(n *yaml.Node, field string) (T, bool)) {
	if o.get(name) == nil {
		return
	}
	list := []T{}
	for i, n := range o.items(name, most) {
		if value, ok := read(resolve(n), o.item(name, i)); ok {
			list = append(list, value)
		}
	}
	*into = list
}

// texts reads a list of texts.
func (o *object) texts(name string, into *[]string, most int, meaning string) {
	plainList(o, name, into, most, func(n *yaml.Node, field string) (text string, ok bool) {
		ok = o.d.text(n, field, &text)
		return text, ok
	})
	o.visit(name, meaning, form{is: aText, list: most}, into)
}

// integers reads a list of whole numbers within bounds.
func (o *object) integers(name string, into *[]int, least, most int, meaning string) {
	plainList(o, name, into, maxList, func(n *yaml.Node, field string) (int, bool) {
		value := least
		o.d.integer(n, field, &value, least, most)
		return value, true
	})
	o.visit(name, meaning, form{is: anInteger, least: float64(least), most: float64(most), list: maxList}, into)
}

// prefixes reads a list of CIDRs; an address alone stands for itself. An empty
// list allows nothing.
func (o *object) prefixes(name string, into *[]netip.Prefix, meaning string) {
	plainList(o, name, into, maxList, func(n *yaml.Node, field string) (prefix netip.Prefix, ok bool) {
		var text string
		if !o.d.text(n, field, &text) {
			return prefix, false
		}
		prefix, err := netip.ParsePrefix(text)
		if addr, addrErr := netip.ParseAddr(text); err != nil && addrErr == nil && addr.Zone() == "" {
			prefix, err = addr.Prefix(addr.BitLen())
		}
		switch {
		case err != nil:
			o.d.wrong(n, field, "a network like 10.0.0.0/8 or fd00::/8, or one address")
		case prefix != prefix.Masked():
			o.d.wrong(n, field, prefix.Masked().String()+" (no bits behind the mask)")
		default:
			return prefix, true
		}
		return prefix, false
	})
	o.visit(name, meaning, form{is: aNetwork, list: maxList}, into)
}

// addresses reads a list of IP addresses.
func (o *object) addresses(name string, into *[]netip.Addr, most int, meaning string) {
	plainList(o, name, into, most, func(n *yaml.Node, field string) (address netip.Addr, ok bool) {
		var text string
		if !o.d.text(n, field, &text) {
			return address, false
		}
		address, err := netip.ParseAddr(text)
		if err != nil || address.Zone() != "" {
			o.d.wrong(n, field, "an IP address")
			return address, false
		}
		return address.Unmap(), true
	})
	o.visit(name, meaning, form{is: anAddress, list: most}, into)
}

// list reads a list of mappings.
func (o *object) list(name string, most int, meaning string, read func(*object)) {
	o.visit(name, meaning, form{is: aMapping, list: most}, nil)
	items := o.items(name, most)
	if o.d.describing {
		items = []*yaml.Node{{Kind: yaml.MappingNode}}
	}
	for i, n := range items {
		if inner, ok := o.d.object(n, o.item(name, i)); ok {
			read(inner)
		}
	}
}

// below reads a nested mapping whose keys have their defaults when it is absent.
func (o *object) below(name, meaning string, read func(*object)) {
	o.visit(name, meaning, form{is: aSection}, nil)
	o.nested(name, o.d.visitor != nil, read)
}

// optional reads a nested mapping that means something by being there.
func (o *object) optional(name, meaning string, read func(*object)) {
	o.visit(name, meaning, form{is: aMapping}, nil)
	o.nested(name, o.d.describing, read)
}

// nested reads a nested mapping. Of an absent one it shows the defaults to the
// visitor, if wanted.
func (o *object) nested(name string, absent bool, read func(*object)) {
	n := o.get(name)
	if n == nil {
		if absent {
			read(&object{d: o.d, field: o.path(name), node: o.node})
		}
		return
	}
	if inner, ok := o.d.object(n, o.path(name)); ok {
		read(inner)
	}
}

// names returns the keys of a mapping that are names of the operator's own. In
// descriptions the placeholder, in capitals, stands for them.
func (o *object) names(placeholder string) []string {
	o.userKeys = true
	if o.d.describing {
		return []string{placeholder}
	}
	return o.order
}
