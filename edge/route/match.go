package route

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// Input holds the parts of a request that routes match.
type Input struct {
	Method string
	// Host is the authority without its port, as received: letter case and a
	// final dot do not matter. IPv6 addresses keep their brackets.
	Host string
	// Path is in the normal form of [NormalisePath].
	Path string
	// Query is what follows "?", still encoded.
	Query string
	// Header returns the first value of a header and whether it is present. Names are passed in
	// lower case. It may be nil if no route has header matchers.
	Header func(name string) (string, bool)

	skip func(index int) bool // leaves routes out; may be nil
}

// Result is the outcome of a match.
type Result uint8

// The results. [Table.Match] never returns the zero value.
const (
	ResultUnknown Result = iota
	// Matched: the index is the route's.
	Matched
	// NoRoute: nothing matches (404).
	NoRoute
	// MethodNotAllowed: routes match except for their methods (405 with Allow).
	MethodNotAllowed
)

// matcher is a compiled [Match]. Without exact and regex, it only tests for presence.
type matcher struct {
	name   string
	absent bool
	exact  string
	regex  *regexp.Regexp
}

// newMatcher compiles a Match. The error says which expressions are allowed.
func newMatcher(m Match, header bool) (c matcher, err error) {
	c = matcher{name: m.Name, absent: m.Present != nil && !*m.Present, exact: m.Exact}
	if header {
		c.name = strings.ToLower(m.Name)
	}
	if m.Regex != "" {
		if _, err = parseRegex(m.Regex); err == nil {
			c.regex, err = CompileWhole(m.Regex)
		}
	}
	return c, err
}

// match tests a value that needs no decoding.
func (m *matcher) match(value string, present bool) bool {
	switch {
	case m.exact != "":
		return present && value == m.exact
	case m.regex != nil:
		return present && m.regex.MatchString(value)
	}
	return present != m.absent
}

// matchQuery tests the first occurrence of the parameter in a raw query.
func (m *matcher) matchQuery(query string) bool {
	value, present := queryValue(query, m.name)
	if m.exact != "" {
		return present && equalDecoded(value, m.exact)
	}
	if m.regex != nil && strings.ContainsAny(value, "%+") {
		value, _ = url.QueryUnescape(value) // queryValue has checked the escapes
	}
	return m.match(value, present)
}

// queryValue returns the encoded value of the first parameter with this name. Only "&"
// separates parameters. Parameters with malformed escapes are skipped.
func queryValue(query, name string) (raw string, present bool) {
	for query != "" {
		var pair string
		pair, query, _ = strings.Cut(query, "&")
		key, value, _ := strings.Cut(pair, "=")
		if equalDecoded(key, name) && validEscapes(value) {
			return value, true
		}
	}
	return "", false
}

// equalDecoded compares form-encoded text with a decoded one; malformed
// escapes equal nothing.
func equalDecoded(raw, want string) bool {
	n := 0
	for i := 0; i < len(raw); i++ {
		c := raw[i]
		switch c {
		case '+':
			c = ' '
		case '%':
			if i+2 >= len(raw) || !hex(raw[i+1]) || !hex(raw[i+2]) {
				return false
			}
			c = unhex(raw[i+1])<<4 | unhex(raw[i+2])
			i += 2
		}
		if n >= len(want) || want[n] != c {
			return false
		}
		n++
	}
	return n == len(want)
}

func validEscapes(raw string) bool {
	for i := range len(raw) {
		if raw[i] == '%' && (i+2 >= len(raw) || !hex(raw[i+1]) || !hex(raw[i+2])) {
			return false
		}
	}
	return true
}

// MethodSet is a set of the methods that a table's routes name; see
// [Table.Allow].
type MethodSet uint64

// methodTable numbers the methods that the routes of one table name: at most
// 64, the bits of a MethodSet.
type methodTable []string

// standardMethods come first in every table, so that the common ones are
// found without a search.
var standardMethods = [...]string{"GET", "HEAD", "POST", "PUT", "DELETE", "PATCH", "OPTIONS", "TRACE"}

const maxTableMethods = 64

// add returns the method's bit, or 0 when the table is full.
func (t *methodTable) add(method string) MethodSet {
	if bit := t.bit(method); bit != 0 {
		return bit
	}
	if len(*t) == 0 {
		*t = slices.Clone(standardMethods[:])
		return t.add(method)
	}
	if len(*t) == maxTableMethods {
		return 0
	}
	*t = append(*t, method)
	return 1 << (len(*t) - 1)
}

// bit returns the method's bit, or 0 if it is not in the table.
func (t methodTable) bit(method string) MethodSet {
	for i, name := range t {
		if name == method {
			return 1 << i
		}
	}
	return 0
}

// Allow returns the value of the Allow header for a set from Match, sorted: "GET, POST".
func (t *Table) Allow(set MethodSet) string {
	var names []string
	for i, name := range t.methods {
		if set&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}
