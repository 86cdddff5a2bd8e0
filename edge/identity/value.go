package identity

import (
	"iter"
	"strings"
)

// Kind is the JSON type of a value.
type Kind uint8

// The kinds. Absent is that of a member which does not exist.
const (
	Absent Kind = iota
	Null
	Bool
	Number
	String
	Array
	Object
)

// span is a part of an identity's text.
type span struct{ start, end uint32 }

// node is one value. The nodes of a container's contents follow its own. A node has no pointers,
// so that the garbage collector need not read a cache full of them.
type node struct {
	name, text span
	next       uint16 // the node after the contents
	kind       Kind
}

// Value is a claim or a part of one. The zero value is absent. No method allocates.
type Value struct {
	of    *Identity
	index int
}

// Kind returns the value's type.
func (v Value) Kind() Kind {
	if v.of == nil {
		return Absent
	}
	return v.of.nodes[v.index].kind
}

// Text returns a string without quotes and escapes, "" for null or an absent value, and
// otherwise the JSON.
func (v Value) Text() string {
	if v.Kind() <= Null {
		return ""
	}
	return v.of.read(v.of.nodes[v.index].text)
}

// Empty reports whether the value is absent, null, or an empty string, array or object.
func (v Value) Empty() bool {
	if kind := v.Kind(); kind == Array || kind == Object {
		return int(v.of.nodes[v.index].next) == v.index+1
	}
	return v.Text() == ""
}

// Items yields the items of an array, nothing for an absent value, and any other value itself.
func (v Value) Items() iter.Seq[Value] {
	return func(yield func(Value) bool) {
		if v.of == nil {
			return
		}
		nodes, i := v.of.nodes, v.index
		if nodes[i].kind == Array {
			i++
		}
		for i < int(nodes[v.index].next) && yield(Value{v.of, i}) {
			i = int(nodes[i].next)
		}
	}
}

// member returns the member of an object that has exactly this name.
func (v Value) member(name string) Value {
	if v.Kind() != Object {
		return Value{}
	}
	nodes := v.of.nodes[:v.of.nodes[v.index].next]
	for i := v.index + 1; i < len(nodes); i = int(nodes[i].next) {
		if s := nodes[i].name; int(s.end-s.start) == len(name) && v.of.read(s) == name {
			return Value{v.of, i}
		}
	}
	return Value{}
}

// find returns the value at a path of names with dots between them. A name may have dots itself,
// as "https://example.com/roles" does: at each level the longest name that exists is taken.
func (v Value) find(path string) Value {
	for end := len(path); end >= 0; end = strings.LastIndexByte(path[:end], '.') {
		switch member := v.member(path[:end]); {
		case member.of == nil:
		case end == len(path):
			return member
		default:
			return member.find(path[end+1:])
		}
	}
	return Value{}
}
