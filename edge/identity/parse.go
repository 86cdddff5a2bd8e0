package identity

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
	"unsafe"
)

// Limits of [Parse]. They bound its memory and its stack.
const (
	MaxBytes  = 64 << 10
	MaxDepth  = 32   // of objects and arrays, including the outermost
	MaxValues = 4096 // of all kinds, at all depths
)

// The errors of [Parse].
var (
	ErrSyntax    = errors.New("the claims are not one JSON object in UTF-8")
	ErrDuplicate = errors.New("the claims have a duplicate member")
	ErrTooDeep   = errors.New("the claims are nested too deeply")
	ErrTooLarge  = errors.New("the claims are too large")
)

// Parse returns the identity whose claims are a JSON object. It keeps text. It is stricter than
// encoding/json, so that no other parser can read the same text differently: as in I-JSON
// (RFC 7493), duplicate names, invalid UTF-8 and unpaired surrogates are errors.
func Parse(text string) (*Identity, error) {
	if len(text) > MaxBytes {
		return nil, ErrTooLarge
	}
	if !utf8.ValidString(text) {
		return nil, ErrSyntax
	}
	// Each value follows a comma or a bracket, so the nodes are allocated once.
	values := 1 + strings.Count(text, ",") + strings.Count(text, "{") + strings.Count(text, "[")
	p := parser{text: text, nodes: make([]node, 0, min(values, MaxValues))}
	if p.peek() != '{' {
		return nil, ErrSyntax
	}
	if err := p.value(span{}, 0); err != nil {
		return nil, err
	}
	if p.peek(); p.at < len(p.text) {
		return nil, ErrSyntax
	}
	if len(p.nodes) < cap(p.nodes)/2 { // the commas were in strings
		p.nodes = slices.Clone(p.nodes)
	}
	if len(p.unescaped) > 0 {
		p.text += string(p.unescaped)
	}
	id := &Identity{text: p.text, nodes: p.nodes}
	for name, v := range id.Members() {
		if name == "sub" && v.Kind() == String {
			id.subject = v.Text()
		} else if name == "scope" && v.Kind() == String {
			id.scope = v.Text()
		}
	}
	if len(id.subject)+len(id.scope) <= len(id.near) {
		n := copy(id.near[:], id.subject)
		both := unsafe.String(&id.near[0], n+copy(id.near[n:], id.scope))
		id.subject, id.scope = both[:n], both[n:]
	}
	return id, nil
}

type parser struct {
	text      string
	at        int
	nodes     []node
	unescaped []byte // the strings that have escapes; their spans continue after text
}

// peek skips white space and returns the next byte, or 0 at the end.
func (p *parser) peek() byte {
	for ; p.at < len(p.text); p.at++ {
		if c := p.text[p.at]; c > ' ' || c != ' ' && c != '\t' && c != '\n' && c != '\r' {
			return c
		}
	}
	return 0
}

// skip passes the next byte if it is c.
func (p *parser) skip(c byte) bool {
	if p.at < len(p.text) && p.text[p.at] == c {
		p.at++
		return true
	}
	return false
}

// value appends the node of the next value, and then those of its contents.
func (p *parser) value(name span, depth int) (err error) {
	index := len(p.nodes)
	if index == MaxValues {
		return ErrTooLarge
	}
	p.nodes = append(p.nodes, node{})
	c := p.peek()
	start, ok := p.at, true
	var kind Kind
	var text span
	switch c {
	case '"':
		kind = String
		text, ok = p.string()
	case '{':
		kind, err = Object, p.container('}', depth+1)
	case '[':
		kind, err = Array, p.container(']', depth+1)
	case 't':
		kind, ok = Bool, p.word("true")
	case 'f':
		kind, ok = Bool, p.word("false")
	case 'n':
		kind, ok = Null, p.word("null")
	default:
		kind, ok = Number, p.number()
	}
	if !ok {
		return ErrSyntax
	}
	if kind != String {
		text = span{uint32(start), uint32(p.at)}
	}
	p.nodes[index] = node{name: name, text: text, next: uint16(len(p.nodes)), kind: kind}
	return err
}

// container reads an object or an array, up to its closing bracket.
func (p *parser) container(closing byte, depth int) error {
	if depth > MaxDepth {
		return ErrTooDeep
	}
	p.at++
	if p.peek(); p.skip(closing) {
		return nil
	}
	seen := names{first: len(p.nodes)}
	for {
		var name span
		if closing == '}' {
			if p.peek() != '"' {
				return ErrSyntax
			}
			var ok bool
			name, ok = p.string()
			if p.peek(); !ok || !p.skip(':') {
				return ErrSyntax
			}
			if !seen.add(p, p.read(name)) {
				return ErrDuplicate
			}
		}
		if err := p.value(name, depth); err != nil {
			return err
		}
		if p.peek(); p.skip(closing) {
			return nil
		}
		if !p.skip(',') {
			return ErrSyntax
		}
	}
}

// names finds the duplicate members of one object.
type names struct {
	first int    // the node of the first member
	count int    // of the members so far
	bits  uint64 // a Bloom filter, which saves most comparisons
	all   map[string]bool
}

// fewMembers is how many names are compared one by one. Beyond that, the time would be quadratic.
const fewMembers = 32

// add reports whether name is new. The earlier members' nodes must be complete.
func (n *names) add(p *parser, name string) bool {
	if n.count++; n.count > fewMembers {
		if n.all == nil {
			n.all = make(map[string]bool)
			for i := n.first; i < len(p.nodes); i = int(p.nodes[i].next) {
				n.all[p.read(p.nodes[i].name)] = true
			}
		}
		n.all[name] = true
		return len(n.all) == n.count
	}
	bit := uint64(1)
	if name != "" {
		bit <<= (uint(name[0])*5 + uint(name[len(name)-1])*3 + uint(len(name))) % 64
	}
	if n.bits&bit != 0 {
		for i := n.first; i < len(p.nodes); i = int(p.nodes[i].next) {
			if p.read(p.nodes[i].name) == name {
				return false
			}
		}
	}
	n.bits |= bit
	return true
}

func (p *parser) read(s span) string {
	if n := uint32(len(p.text)); s.start >= n {
		return string(p.unescaped[s.start-n : s.end-n])
	}
	return p.text[s.start:s.end]
}

func (p *parser) word(w string) bool {
	if !strings.HasPrefix(p.text[p.at:], w) {
		return false
	}
	p.at += len(w)
	return true
}

func (p *parser) number() bool {
	p.skip('-')
	if !p.skip('0') && !p.digits() || p.skip('.') && !p.digits() {
		return false
	}
	if p.skip('e') || p.skip('E') {
		_ = p.skip('+') || p.skip('-')
		return p.digits()
	}
	return true
}

func (p *parser) digits() bool {
	start, end := p.at, p.at
	for end < len(p.text) && p.text[end]-'0' <= 9 {
		end++
	}
	p.at = end
	return end > start
}

// string reads a string from its opening quote, and returns where its value is.
func (p *parser) string() (span, bool) {
	text, start := p.text, p.at+1
	for i := start; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			p.at = i + 1
			return span{uint32(start), uint32(i)}, true
		case c == '\\' || c < ' ':
			p.at = start
			return p.escapedString()
		}
	}
	return span{}, false
}

func (p *parser) escapedString() (span, bool) {
	start := len(p.text) + len(p.unescaped)
	for p.at < len(p.text) {
		c := p.text[p.at]
		p.at++
		switch {
		case c == '"':
			return span{uint32(start), uint32(len(p.text) + len(p.unescaped))}, true
		case c < ' ':
			return span{}, false
		case c != '\\':
			p.unescaped = append(p.unescaped, c)
		default:
			r := p.escape()
			if utf16.IsSurrogate(r) && p.skip('\\') {
				if r = utf16.DecodeRune(r, p.escape()); r == utf8.RuneError {
					return span{}, false
				}
			}
			if !utf8.ValidRune(r) {
				return span{}, false
			}
			p.unescaped = utf8.AppendRune(p.unescaped, r)
		}
	}
	return span{}, false
}

// escape reads what follows a backslash. It returns -1 if that is no escape.
func (p *parser) escape() rune {
	rest := p.text[p.at:]
	if len(rest) >= 5 && rest[0] == 'u' {
		if n, err := strconv.ParseUint(rest[1:5], 16, 16); err == nil {
			p.at += 5
			return rune(n)
		}
	} else if rest != "" {
		if i := strings.IndexByte(`"\/bfnrt`, rest[0]); i >= 0 {
			p.at++
			return rune("\"\\/\b\f\n\r\t"[i])
		}
	}
	return -1
}
