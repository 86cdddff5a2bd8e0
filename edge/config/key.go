package config

import (
	"cmp"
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

	"github.com/grayfed/grayfed/federation"
)

// key is a key or list item that has been read. One statement declares and reads it:
//
//	o.integer("weight", &f.Weight, 10, 1000).or(50).doc("The edge's share of the clients.")
//
// REFERENCE.md, the JSON Schemas and `grayfed get config` are generated from the resulting
// tree of keys, so they cannot disagree with the decoder.
type key struct {
	d           *decoder
	name        string
	field       string     // path from the top of the YAML document: "listeners[0].tls"
	node        *yaml.Node // nil if the key is absent or null
	value       any        // the value that was read, or the default
	forms       []form
	meaning     string
	isRequired  bool
	hasDefault  bool
	defaultText string // see otherwise
	derivedFrom string // the document that an absent key inherits its value from
	children    []*key // of a mapping
	items       []*key // of a list
}

// form describes the values that a key accepts.
type form struct {
	is          kind
	words       []string // the allowed words; an integer accepts them in addition
	off         bool     // a duration may be "off", which is 0
	least, most float64  // bounds of a number, or of a duration in nanoseconds
	list        int      // the maximum length of a list; 0 for a single value
}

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
	aSection // a mapping whose defaults also apply when it is absent
)

// span returns the bounds of a number or duration: "10ms to 24h".
func (f form) span() string {
	if f.is == aDuration {
		return formatDuration(time.Duration(f.least)) + " to " + formatDuration(time.Duration(f.most))
	}
	return strconv.FormatFloat(f.least, 'f', -1, 64) + " to " + strconv.FormatFloat(f.most, 'f', -1, 64)
}

func (f form) contains(value float64) bool { return value >= f.least && value <= f.most }

// formatDuration omits trailing zero units: "24h", not "24h0m0s".
func formatDuration(d time.Duration) string {
	return strings.Replace(strings.Replace(d.String(), "h0m0s", "h", 1), "m0s", "m", 1)
}

// doc sets the key's description for operators, which is one sentence.
func (k *key) doc(meaning string) *key {
	k.meaning = meaning
	return k
}

// otherwise describes what applies when a key without a default value is absent.
func (k *key) otherwise(text string) *key {
	k.defaultText = text
	return k
}

// required rejects an absent key.
func (k *key) required(allowed string) *key {
	k.isRequired = true
	if k.node == nil {
		k.reject("nothing", allowed)
	}
	return k
}

// notEmpty rejects an empty text, list or mapping.
func (k *key) notEmpty(found, allowed string) *key {
	if k.accepted() && k.node.Value == "" && len(k.node.Content) == 0 {
		k.reject(found, allowed)
	}
	return k
}

// check rejects an invalid text, or the invalid items of a list. For an optional key
// without a default, an empty text counts as absent, so call required first.
func (k *key) check(valid func(string) bool, allowed string) *key {
	for _, item := range k.items {
		item.check(valid, allowed)
	}
	if k.accepted() && k.node.Kind == yaml.ScalarNode && (k.node.Value != "" || k.isRequired || k.hasDefault) && !valid(k.node.Value) {
		k.reject(federation.Quote(k.node.Value), allowed)
	}
	return k
}

// accepted reports whether the key is present and has no problem so far.
func (k *key) accepted() bool { return k.node != nil && !k.d.rejected[k.field] }

func (k *key) position() *yaml.Node { return cmp.Or(k.node, k.d.nearest(k.field)) }

func (k *key) place() place {
	return place{file: k.d.file, field: k.field, line: k.position().Line, column: k.position().Column}
}

func (k *key) reject(found, allowed string) { k.d.reject(k.position(), k.field, found, allowed) }

// expect rejects the key's value unless ok is true. It returns ok.
func (k *key) expect(ok bool, allowed string) bool {
	if !ok {
		k.reject(describe(k.node), allowed)
	}
	return ok
}

// child returns a key of the mapping, or an empty key if it was not read.
func (k *key) child(name string) *key {
	if i := slices.IndexFunc(k.children, func(c *key) bool { return c.name == name }); i >= 0 {
		return k.children[i]
	}
	return new(key)
}

// readItems fills k.items from a list.
func (k *key) readItems(most int) {
	if k.node == nil || !k.expect(k.node.Kind == yaml.SequenceNode, "a list") {
		return
	}
	if len(k.node.Content) > most {
		k.reject(fmt.Sprintf("a list of %d", len(k.node.Content)), fmt.Sprintf("a list of at most %d", most))
		return
	}
	for i, n := range k.node.Content {
		item := &key{d: k.d, field: itemField(k.field, i), node: resolve(n), isRequired: true}
		k.d.nodes[item.field], k.items = n, append(k.items, item)
	}
}

// typedKey is a key together with the variable that it was read into.
type typedKey[T any] struct {
	*key
	into *T
	set  bool
}

// or sets the default.
func (k typedKey[T]) or(value T) *key {
	k.hasDefault = true
	if !k.set {
		*k.into, k.value = value, value
	}
	return k.key
}

// parser converts the value of a key that is present, or rejects it and returns false.
type parser[T any] func(*key, form) (T, bool)

// read declares a key and reads its value. An absent or invalid key leaves *into unchanged.
func read[T any](o *object, name string, into *T, f form, parse parser[T]) typedKey[T] {
	k := typedKey[T]{key: o.declare(name, f), into: into}
	if k.node != nil {
		if value, ok := parse(k.key, f); ok {
			*into, k.set = value, true
		}
	}
	k.value = *into
	return k
}

// listOf returns a parser for lists. An empty list is not nil. Invalid items stay in the
// list, so that later problems are reported at the right index.
func listOf[T any](parse parser[T]) parser[[]T] {
	return func(k *key, f form) ([]T, bool) {
		k.readItems(f.list)
		list := make([]T, len(k.items))
		for i, item := range k.items {
			list[i], _ = parse(item, f)
		}
		return list, true
	}
}

// text reads a text. Numbers and booleans are taken as they are written.
func (o *object) text(name string, into *string) typedKey[string] {
	return read(o, name, into, form{is: aText}, parseText)
}

func (o *object) texts(name string, into *[]string, most int) typedKey[[]string] {
	return read(o, name, into, form{is: aText, list: most}, listOf(parseText))
}

func parseText(k *key, _ form) (string, bool) {
	n := k.node
	return n.Value, k.expect(n.Kind == yaml.ScalarNode && !isNull(n) && strings.HasPrefix(n.Tag, "!!") && n.Tag != "!!binary", "text")
}

// identifier reads a required name.
func (o *object) identifier(name string, into *string) *key {
	return o.text(name, into).required(nameRule).check(federation.ValidName, nameRule)
}

// filePath reads the path of a file or folder, relative to the file that is being read.
func (o *object) filePath(name string, into *string) typedKey[string] {
	return read(o, name, into, form{is: aPath}, func(k *key, f form) (string, bool) {
		path, ok := parseText(k, f)
		return k.d.resolvePath(path), ok
	})
}

func (d *decoder) resolvePath(path string) string {
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(filepath.Dir(d.file), path)
}

const notOnThisMachine = ", which is not on this machine"

// file reads the path of a file that must exist where the edge runs.
func (o *object) file(name string, into *string) *key {
	k := o.filePath(name, into)
	if *into != "" && o.d.missingFiles != nil && !exists(*into) {
		o.d.missingFiles.add(o.d.problem(k.node, k.field, *into+notOnThisMachine, "a file that exists where the edge runs"))
	}
	return k.key
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// choice reads one of the words.
func (o *object) choice(name string, into *string, words ...string) typedKey[string] {
	return read(o, name, into, form{is: aWord, words: words}, parseWord)
}

func parseWord(k *key, f form) (string, bool) {
	word, ok := parseText(k, f)
	return word, ok && k.expect(slices.Contains(f.words, word), oneOf(f.words))
}

var booleans = map[string]bool{"true": true, "on": true, "false": false, "off": false}

func (o *object) flag(name string, into *bool) typedKey[bool] {
	return read(o, name, into, form{is: aFlag}, func(k *key, _ form) (bool, bool) {
		value, ok := booleans[k.node.Value]
		return value, k.expect(ok, "true or false (on or off)")
	})
}

func (o *object) integer(name string, into *int, least, most int) typedKey[int] {
	return read(o, name, into, form{is: anInteger, least: float64(least), most: float64(most)}, parseInteger)
}

func parseInteger(k *key, f form) (int, bool) {
	value, err := strconv.Atoi(k.node.Value)
	ok := k.node.Tag == "!!int" && err == nil && strconv.Itoa(value) == k.node.Value && f.contains(float64(value))
	return value, k.expect(ok, "a whole number, "+f.span())
}

func (o *object) number(name string, into *float64, least, most float64) typedKey[float64] {
	return read(o, name, into, form{is: aNumber, least: least, most: most}, func(k *key, f form) (float64, bool) {
		value, err := strconv.ParseFloat(k.node.Value, 64)
		return value, k.expect((k.node.Tag == "!!int" || k.node.Tag == "!!float") && err == nil && f.contains(value), "a number, "+f.span())
	})
}

// duration reads a duration. Only 0 may be written without a unit.
func (o *object) duration(name string, into *time.Duration, least, most time.Duration) typedKey[time.Duration] {
	return read(o, name, into, form{is: aDuration, least: float64(least), most: float64(most)}, parseDuration)
}

func parseDuration(k *key, f form) (time.Duration, bool) {
	allowed := "a duration with a unit, " + f.span()
	if f.off {
		if on, ok := booleans[k.node.Value]; ok && !on {
			return 0, true
		}
		allowed += ", or off"
	}
	value, err := time.ParseDuration(k.node.Value)
	return value, k.expect(err == nil && f.contains(float64(value)), allowed)
}

// networks reads a list of CIDRs or single addresses.
func (o *object) networks(name string, into *[]netip.Prefix) typedKey[[]netip.Prefix] {
	return read(o, name, into, form{is: aNetwork, list: maxList}, listOf(func(k *key, f form) (netip.Prefix, bool) {
		text, ok := parseText(k, f)
		network, err := netip.ParsePrefix(text)
		if addr, isAddr := parseIP(text); isAddr {
			network, err = addr.Prefix(addr.BitLen())
		}
		return network, ok && k.expect(err == nil, "a network like 10.0.0.0/8 or fd00::/8, or one address") &&
			k.expect(network == network.Masked(), network.Masked().String()+" (without host bits)")
	}))
}

func (o *object) addresses(name string, into *[]netip.Addr, most int) typedKey[[]netip.Addr] {
	return read(o, name, into, form{is: anAddress, list: most}, listOf(func(k *key, f form) (netip.Addr, bool) {
		text, ok := parseText(k, f)
		addr, isAddr := parseIP(text)
		return addr.Unmap(), ok && k.expect(isAddr, "an IP address")
	}))
}
